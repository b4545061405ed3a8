"""Render the abort table of docs/benchmarks.md from results.json. No I/O."""

from collections.abc import Mapping, Sequence
from typing import Any

from bench.abort.judge import ARMED, COLD_ABORT, TargetResult, compute_worst_ms

_KIND_ORDER = ("floor", "armed", "warm", "cold")
_SHOWN_SIZES = ("3", "200")
"""The other sizes were recorded with guards that scanned before every host had the kill."""
_STATUS = {True: "met", False: "missed", None: ""}
_SCENARIO_LABELS = {"cpu_weight_64_to_1": "Starved", "throttled_fio": "Throttled"}

Document = Mapping[str, Any]
Trials = list[Document]


def render(document: Document) -> str:
    """Render the time until the load is gone, for each client by host count and by fault."""
    columns: dict[str, dict[str, Trials]] = {}
    kinds = {}
    for count in _SHOWN_SIZES:
        clients = document["sizes"].get(count, {})
        columns[count] = {name: client["trials"] for name, client in clients.items()}
        kinds |= {name: client["kind"] for name, client in clients.items()}
    for name, label in _SCENARIO_LABELS.items():
        if scenario := document["scenarios"].get(name):
            columns[label] = scenario.get("clients", {})
    # The guard lifts fio's limit, so this is its equal in that scenario.
    kinds["floor, limit lifted"] = "floor"

    rows = []
    for name in sorted(kinds, key=lambda name: (_KIND_ORDER.index(kinds[name]), name)):
        label = name if kinds[name] in name else f"{name} ({kinds[name]})"
        trials_by_column = [column.get(name) for column in columns.values()]
        rows.append(_format_client(label, trials_by_column, "emptied"))
        if name in ARMED:
            rows.append(_format_client("until acknowledged", trials_by_column, "acked"))
        if name == COLD_ABORT:
            rows.append(_format_client("until verified", trials_by_column, "proven"))
    return _format_table(("Client, by hosts", *columns), rows) + "\n"


def format_target(target: TargetResult) -> str:
    """Format one target as a Markdown table row."""
    return _format_row((target.label, target.goal, target.format_comparison(), _STATUS[target.met]))


def _format_client(label: str, trials_by_column: Sequence[Trials | None], clock: str) -> str:
    cells = [label]
    for trials in trials_by_column:
        cells.append(_format_ms(compute_worst_ms(trials, clock)) if trials else "")
    return _format_row(cells)


def _format_ms(value: float | None) -> str:
    if value is None:
        return "failed"
    return f"{value:.1f}" if value < 20 else f"{value:.0f}"


def _format_table(header: Sequence[str], rows: Sequence[str]) -> str:
    return "\n".join((_format_row(header), "|" + "---|" * len(header), *rows))


def _format_row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"
