"""Generate docs/names.md from the code's tables and types (`make docs`)."""

from collections.abc import Iterable, Iterator
from dataclasses import fields
from typing import Any, get_args

from stressor import wire
from stressor.config import schema, values
from stressor.controller.effects import Effect
from stressor.controller.events import Event
from stressor.errors import EXIT_CODE_DESCRIPTIONS
from stressor.guard.protocol import GuardMessage
from stressor.report.prometheus import HELP
from stressor.signals.registry import SIGNALS
from stressor.workloads.registry import WORKLOADS

HEAD = "# Names\n\nAs the code has them; `make docs` writes this page. Each heading leads to more.\n"
PARTS: dict[str, type[schema.StrictModel]] = {
    "": schema.SuiteEntry,
    "guard.": schema.GuardEntry,
    "phases[].": schema.PhaseEntry,
    "phases[].placement.": schema.PlacementEntry,
    "phases[].gates[].": schema.GateEntry,
}
Row = tuple[object, ...]


def render_names() -> str:
    variables = {"a host": values.HOST_VARIABLES, "the cluster": values.CLUSTER_VARIABLES}
    read = (
        (name, of, _get_doc(item).removeprefix("Parse "))
        for of, parsers in variables.items()
        for name, item in parsers.items()
    )
    kinds = ((w.KIND, ", ".join(f"`{k}: {v}`" for k, v in w.DEFAULTS.items())) for w in WORKLOADS)
    records = (*_list_journal_records(Event, "event"), *_list_journal_records(Effect, "effect"))
    signals = ((item.name, f"{item.period_s:g} s", item.meaning) for item in SIGNALS)
    codes = ((int(code), meaning) for code, meaning in EXIT_CODE_DESCRIPTIONS.items())
    return HEAD + "".join(
        (
            _render_section("[Phase file](phase-file.md)", "Key | Required", _list_phase_file_keys()),
            _render_section("[Kinds of load](phase-file.md)", "Kind | Defaults of its params", kinds),
            _render_section("[Signals](signals.md)", "Signal | Period | Meaning", signals),
            _render_section("[Inventory](inventory.md)", "Variable | Of | Value", read),
            _render_section("[Journal](journal.md)", "Kind | Fields | Meaning", records),
            _render_section("[Guard](guard-protocol.md)", "Line | Fields | Meaning", _list_records(GuardMessage)),
            _render_section("[Metrics](exporter.md)", "Metric | Meaning", HELP.items()),
            _render_section("[Exit codes](exit-codes.md)", "Code | Meaning", codes),
        )
    )


def _list_phase_file_keys() -> Iterator[Row]:
    for prefix, part in PARTS.items():
        for key, field in part.model_fields.items():
            yield prefix + key, "yes" if field.is_required() else ""


def _list_journal_records(union: Any, family: str) -> Iterator[Row]:
    for kind in get_args(union):
        keys = ", ".join(f"`{field.key}`" for field in wire.get_fields(kind))
        yield f"{family}.{wire.DECLARATIONS[kind].tag}", keys, _get_doc(kind)


def _list_records(union: Any) -> Iterator[Row]:
    for kind in get_args(union):
        yield kind.__name__, ", ".join(f"`{f.name}`" for f in fields(kind)), _get_doc(kind)


def _get_doc(obj: object) -> str:
    return " ".join((obj.__doc__ or "").split())


def _render_section(title: str, head: str, rows: Iterable[Row]) -> str:
    lines = "".join(f"| `{name}` | {' | '.join(map(str, rest))} |\n" for name, *rest in rows)
    return f"\n## {title}\n\n| {head} |\n|---|{'---|' * head.count('|')}\n{lines}"
