"""Render the abort tables of docs/benchmarks.md from results.json. No I/O."""

from collections.abc import Mapping, Sequence
from typing import Any

from bench.abort.judge import TargetResult, compute_typical_ms, compute_worst_ms, evaluate_targets
from bench.abort.speed_targets import evaluate_speed_targets

_KIND_ORDER = ("floor", "armed", "warm", "cold")
_STATUS = {True: "met", False: "missed", None: "not measured"}
_TARGET_HEADER = ("Case", "Target", "Measured", "Status")
_SCENARIO_LABELS = {
    "cannot_fork": "host cannot fork",
    "cpu_weight_64_to_1": "CPU starvation",
    "throttled_fio": "throttled fio",
    "two_frozen_hosts": "frozen hosts",
}
_VARIANT_LABELS = {"all_well": "none frozen", "two_frozen": "two frozen"}
_LEGEND = (
    "Each cell reads `median / p99 → p99`, in milliseconds from the kill command. The first two\n"
    "values are the time until a host replied, and the third is the time until its load was gone.\n"
    "`verified` marks a reply that includes the scans for remaining load. `–` means that there\n"
    "is no value, because some hosts did not reply or were not stopped."
)

Document = Mapping[str, Any]


def render(document: Document) -> str:
    """Render the generated section: provenance, speed ratios, latency by host count, faults and targets."""
    parts = (
        _render_provenance(document),
        _render_speed(document),
        _render_sizes(document["sizes"]),
        _render_scenarios(document["scenarios"]),
        _render_targets(evaluate_targets(document)),
    )
    return "\n\n".join(part for part in parts if part) + "\n"


def format_target(target: TargetResult) -> str:
    """Format one target as a Markdown table row."""
    return _format_row((target.label, target.goal, target.measured, _STATUS[target.met]))


def _render_provenance(document: Document) -> str:
    """Name every commit and date: parts of the benchmark can be rerun separately."""
    parts = [client for size in document["sizes"].values() for client in size.values()]
    parts += [*document["scenarios"].values(), document.get("cost") or {}]
    parts += document.get("speed", {}).values()
    stamps = [part["made"] for part in parts if "made" in part]
    commits = ", ".join(sorted({stamp["revision"] for stamp in stamps}))
    dates = ", ".join(sorted({stamp["at"][:10] for stamp in stamps}))
    machine = document["machine"]
    hardware = f"{machine['cores']} cores ({machine['cpu']}), {machine['memory_gib']} GiB, Linux {machine['kernel']}"
    row = _format_row(("`make bench-abort`", commits, dates, hardware))
    return _format_table(("Command", "Commit", "Date", "Machine"), [row])


def _render_speed(document: Document) -> str:
    rows = [format_target(target) for target in evaluate_speed_targets(document)]
    return "#### Speed targets\n\n" + _format_table(_TARGET_HEADER, rows)


def _render_sizes(sizes: Document) -> str:
    if not sizes:
        return ""
    counts = sorted(sizes, key=int)
    kinds = {name: client["kind"] for count in counts for name, client in sizes[count].items()}
    rows = []
    for name in sorted(kinds, key=lambda name: (_KIND_ORDER.index(kinds[name]), name)):
        clients = (sizes[count].get(name) for count in counts)
        cells = (_format_times(c["trials"]) if c else "not measured" for c in clients)
        rows.append(_format_row((_label_client(name, kinds[name]), *cells)))
    header = ("Client", *(f"{count} host{'' if count == '1' else 's'}" for count in counts))
    return f"#### By number of hosts\n\n{_LEGEND}\n\n" + _format_table(header, rows)


def _label_client(name: str, kind: str) -> str:
    return name if kind in name else f"{name} ({kind})"


def _render_scenarios(scenarios: Document) -> str:
    rows = []
    for name, scenario in scenarios.items():
        label = _SCENARIO_LABELS.get(name, name)
        for client, results in scenario.get("clients", {}).items():
            variants = results if isinstance(results, dict) else {"": results}
            for variant, trials in variants.items():
                suffix = f": {_VARIANT_LABELS.get(variant, variant)}" if variant else ""
                rows.append(_format_row((label + suffix, client, _format_outcome(trials))))
        if "not_measured" in scenario:
            rows.append(_format_row((label, "", f"not measured: {scenario['not_measured']}")))
    if not rows:
        return ""
    return "#### Under faults\n\n" + _format_table(("Scenario", "Client", "Result"), rows)


def _render_targets(results: Sequence[TargetResult]) -> str:
    """Count the targets met and list the rest. `python -m bench.abort table` prints them all."""
    rows = [format_target(target) for target in results if target.met is not True]
    summary = f"#### Other targets\n\n{len(results) - len(rows)} of {len(results)} targets were met."
    if not rows:
        return summary
    table = _format_table(_TARGET_HEADER, rows)
    return f"{summary} These were not:\n\n{table}"


def _format_outcome(trials: list[Document]) -> str:
    missing = [trial["emptied"]["missing"] for trial in trials if trial.get("emptied")]
    if missing and max(missing):
        return f"load still running on {max(missing)} hosts"
    return _format_times(trials) if missing else trials[0].get("error", "–")


def _format_times(trials: list[Document]) -> str:
    is_verified = any(t.get("proven") for t in trials) and compute_typical_ms(trials) is None
    clock = "proven" if is_verified else "acked"
    reply = f"{_format_ms(compute_typical_ms(trials, clock))} / {_format_ms(compute_worst_ms(trials, clock))}"
    return f"{reply}{' verified' if is_verified else ''} → {_format_ms(compute_worst_ms(trials, 'emptied'))}"


def _format_ms(value: float | None) -> str:
    if value is None:
        return "–"
    return f"{value:.1f}" if value < 20 else f"{value:.0f}"


def _format_table(header: Sequence[str], rows: Sequence[str]) -> str:
    return "\n".join((_format_row(header), "|" + "---|" * len(header), *rows))


def _format_row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"
