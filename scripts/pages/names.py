"""Generate docs/names.md from the code's tables and types (`make docs`)."""

from collections.abc import Iterable, Iterator
from dataclasses import fields
from typing import Any, get_args

from stressor import wire
from stressor.config import schema, values
from stressor.core.effects import Effect
from stressor.core.events import Event
from stressor.errors import EXIT_CODE_DESCRIPTIONS
from stressor.guard.protocol import GuardMessage
from stressor.probes import SIGNALS
from stressor.report.exposition import HELP
from stressor.workloads import WORKLOADS

HEAD = "# Names\n\nAs the code has them; `make docs` writes this page. Each heading leads to more.\n"
PARTS: dict[str, type[schema.Strict]] = {
    "": schema.SuiteEntry,
    "guard.": schema.GuardEntry,
    "phases[].": schema.PhaseEntry,
    "phases[].placement.": schema.PlacementEntry,
    "phases[].gates[].": schema.GateEntry,
}
Row = tuple[object, ...]


def names() -> str:
    variables = {"a host": values.HOST_VARIABLES, "the cluster": values.CLUSTER_VARIABLES}
    read = (
        (name, of, _said(one).removeprefix("Parse ")) for of, some in variables.items() for name, one in some.items()
    )
    kinds = ((w.KIND, ", ".join(f"`{k}: {v}`" for k, v in w.DEFAULTS.items())) for w in WORKLOADS)
    records = (*_list_journal_records(Event, "event"), *_list_journal_records(Effect, "effect"))
    signals = ((one.name, f"{one.period_s:g} s", one.meaning) for one in SIGNALS)
    codes = ((int(code), meaning) for code, meaning in EXIT_CODE_DESCRIPTIONS.items())
    return HEAD + "".join(
        (
            _section("[Phase file](phase-file.md)", "Key | Required", _keys()),
            _section("[Kinds of load](phase-file.md)", "Kind | Defaults of its params", kinds),
            _section("[Signals](signals.md)", "Signal | Period | Meaning", signals),
            _section("[Inventory](inventory.md)", "Variable | Of | Value", read),
            _section("[Journal](journal.md)", "Kind | Fields | Meaning", records),
            _section("[Guard](guard-protocol.md)", "Line | Fields | Meaning", _records(GuardMessage)),
            _section("[Metrics](exporter.md)", "Metric | Meaning", HELP.items()),
            _section("[Exit codes](exit-codes.md)", "Code | Meaning", codes),
        )
    )


def _keys() -> Iterator[Row]:
    for place, part in PARTS.items():
        for key, field in part.model_fields.items():
            yield place + key, "yes" if field.is_required() else ""


def _list_journal_records(union: Any, family: str) -> Iterator[Row]:
    for kind in get_args(union):
        keys = ", ".join(f"`{field.key}`" for field in wire.get_fields(kind))
        yield f"{family}.{wire.DECLARATIONS[kind].tag}", keys, _said(kind)


def _records(union: Any) -> Iterator[Row]:
    for kind in get_args(union):
        yield kind.__name__, ", ".join(f"`{f.name}`" for f in fields(kind)), _said(kind)


def _said(thing: object) -> str:
    return " ".join((thing.__doc__ or "").split())


def _section(title: str, head: str, rows: Iterable[Row]) -> str:
    lines = "".join(f"| `{name}` | {' | '.join(map(str, rest))} |\n" for name, *rest in rows)
    return f"\n## {title}\n\n| {head} |\n|---|{'---|' * head.count('|')}\n{lines}"
