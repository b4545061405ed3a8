"""Run comparison."""

from collections.abc import Iterator, Sequence

from stressor import wire
from stressor.core.comparison import Change, Difference, Side, Upgrade
from stressor.core.past import PastRun
from stressor.core.setups import diff_snapshots
from stressor.report import setups
from stressor.report.lines import WIDTH, item, moment, number, row
from stressor.report.table import table

OTHER = {
    "cluster": "the runs used different clusters",
    "suite": "the runs used different suites",
    "plan": "the plans differ, so the load may differ",
    "judged_by": "different stressor versions evaluated the runs: import both again",
}
NAMED = 9
"""JSON output lists all nodes."""


def render(
    before: PastRun,
    after: PastRun,
    found: Sequence[Difference],
    moved: Sequence[Upgrade],
    width: float = WIDTH,
) -> Iterator[str]:
    """Render both runs, what changed between them, and each measurement."""
    for name, run in (("A", before), ("B", after)):
        who = f"{run.run}  {moment(run.started_unix_s)}  {run.cluster}  {run.suite}"
        yield from row(name, f"{who}  {run.verdict.upper()}")
    before_values, after_values = wire.to_shallow_dict(before), wire.to_shallow_dict(after)
    for key, text in OTHER.items():
        if before_values[key] != after_values[key]:
            yield from row("NOTE", text)
    unknown = [name for name, run in (("A", before), ("B", after)) if not run.versions]
    if unknown:
        yield from row("NOTE", f"node versions are unknown for {' and '.join(unknown)}")
    setup = diff_snapshots(before.setup, after.setup)
    for line in setups.format_unrecorded_topics(setup):
        yield from row("NOTE", line)
    for line in (*map(upgrade, moved), *setups.format_config_changes(setup)):
        yield from row("CHANGED", line)
    yield ""
    if found:
        yield from table(("metric", "A", "B", "difference"), [_row(one) for one in found], width)
        yield ""
    yield from _legend(found)


def upgrade(one: Upgrade) -> str:
    many = len(one.nodes) > NAMED
    nodes = f"{len(one.nodes)} nodes" if many else ", ".join(one.nodes)
    what = f"{one.component} {one.before} -> {one.after}"
    return f"{what} on {nodes}" if nodes else what


def _row(one: Difference) -> tuple[str, ...]:
    name = f"{one.phase}/{one.name} ({one.source})"
    return name, _value(one.before), _value(one.after), _difference(one)


def _value(side: Side) -> str:
    """Show an invalid value in parentheses."""
    told = number(side.value)
    return f"({told})" if side.doubt and side.value is not None else told


def _difference(one: Difference) -> str:
    match one.change:
        case Change.NONE:
            return "none"
        case Change.UNKNOWN:
            return "unknown"
        case Change.PROVEN:
            return _by(one)
        case Change.UNPROVEN:
            return f"{_by(one)} ?"


def _by(one: Difference) -> str:
    """Return a percentage, or the absolute change if the first value is zero."""
    old, new = one.before.value, one.after.value
    assert old is not None
    assert new is not None
    sign = "+" if new > old else "-"
    if one.ratio is None:
        return f"{sign}{number(abs(new - old))}"
    return f"{sign}{number(abs(100 * one.ratio))} %"


def _legend(found: Sequence[Difference]) -> Iterator[str]:
    """Explain the table's symbols and why values are invalid."""
    if not found:
        yield from item("neither run has measurements", 0)
    changes = {one.change for one in found}
    if Change.NONE in changes:
        yield from item("none: within the uncertainty of the two values", 0)
    if Change.UNPROVEN in changes:
        yield from item("?: the uncertainty of one value is unknown", 0)
    sides = [("A", one.phase, one.before) for one in found]
    sides += [("B", one.phase, one.after) for one in found]
    doubts = dict.fromkeys((name, phase, side.doubt) for name, phase, side in sides if side.doubt)
    for name, phase, doubt in doubts:
        yield from item(f"unknown: {phase} of {name}: {doubt}", 0)
