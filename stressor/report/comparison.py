"""Run comparison."""

from collections.abc import Iterator, Sequence

from stressor import wire
from stressor.cluster import config_snapshot
from stressor.cluster.config_snapshot import diff_snapshots
from stressor.common.text import WIDTH, format_compact, format_item, format_row, format_timestamp, render_table
from stressor.core.comparison import ComparedValue, DifferenceStatus, MeasurementDifference, VersionChange
from stressor.core.past import StoredRun

COMPARISON_WARNINGS = {
    "cluster": "the runs used different clusters",
    "suite": "the runs used different suites",
    "plan": "the plans differ, so the load may differ",
    "judged_by": "different stressor versions evaluated the runs: import both again",
}
MAX_NAMED_NODES = 9
"""JSON output lists all nodes."""


def render_comparison(
    before: StoredRun,
    after: StoredRun,
    measurements: Sequence[MeasurementDifference],
    version_changes: Sequence[VersionChange],
    width: float = WIDTH,
) -> Iterator[str]:
    """Render both runs, what changed between them, and each measurement."""
    for name, run in (("A", before), ("B", after)):
        identity = f"{run.run}  {format_timestamp(run.started_unix_s)}  {run.cluster}  {run.suite}"
        yield from format_row(name, f"{identity}  {run.verdict.upper()}")
    before_values, after_values = wire.to_shallow_dict(before), wire.to_shallow_dict(after)
    for key, text in COMPARISON_WARNINGS.items():
        if before_values[key] != after_values[key]:
            yield from format_row("NOTE", text)
    unknown = [name for name, run in (("A", before), ("B", after)) if not run.versions]
    if unknown:
        yield from format_row("NOTE", f"node versions are unknown for {' and '.join(unknown)}")
    config_changes = diff_snapshots(before.config_snapshot, after.config_snapshot)
    for line in config_snapshot.format_unrecorded_topics(config_changes):
        yield from format_row("NOTE", line)
    for line in (*map(format_version_change, version_changes), *config_snapshot.format_config_changes(config_changes)):
        yield from format_row("CHANGED", line)
    yield ""
    if measurements:
        yield from render_table(
            ("metric", "A", "B", "difference"),
            [_build_difference_row(difference) for difference in measurements],
            width,
        )
        yield ""
    yield from _render_comparison_legend(measurements)


def format_version_change(change: VersionChange) -> str:
    many = len(change.nodes) > MAX_NAMED_NODES
    nodes = f"{len(change.nodes)} nodes" if many else ", ".join(change.nodes)
    text = f"{change.component} {change.before} -> {change.after}"
    return f"{text} on {nodes}" if nodes else text


def _build_difference_row(difference: MeasurementDifference) -> tuple[str, ...]:
    name = f"{difference.phase}/{difference.name} ({difference.source})"
    return (
        name,
        _format_compared_value(difference.before),
        _format_compared_value(difference.after),
        _format_difference(difference),
    )


def _format_compared_value(side: ComparedValue) -> str:
    """Show an invalid value in parentheses."""
    text = format_compact(side.value)
    return f"({text})" if side.invalid_reason and side.value is not None else text


def _format_difference(difference: MeasurementDifference) -> str:
    match difference.status:
        case DifferenceStatus.NONE:
            return "none"
        case DifferenceStatus.UNKNOWN:
            return "unknown"
        case DifferenceStatus.PROVEN:
            return _format_delta(difference)
        case DifferenceStatus.UNPROVEN:
            return f"{_format_delta(difference)} ?"


def _format_delta(difference: MeasurementDifference) -> str:
    """Return a percentage, or the absolute change if the first value is zero."""
    old, new = difference.before.value, difference.after.value
    assert old is not None
    assert new is not None
    sign = "+" if new > old else "-"
    if difference.ratio is None:
        return f"{sign}{format_compact(abs(new - old))}"
    return f"{sign}{format_compact(abs(100 * difference.ratio))} %"


def _render_comparison_legend(measurements: Sequence[MeasurementDifference]) -> Iterator[str]:
    """Explain the table's symbols and why values are invalid."""
    if not measurements:
        yield from format_item("neither run has measurements", 0)
    changes = {difference.status for difference in measurements}
    if DifferenceStatus.NONE in changes:
        yield from format_item("none: within the uncertainty of the two values", 0)
    if DifferenceStatus.UNPROVEN in changes:
        yield from format_item("?: the uncertainty of one value is unknown", 0)
    sides = [("A", difference.phase, difference.before) for difference in measurements]
    sides += [("B", difference.phase, difference.after) for difference in measurements]
    reasons = dict.fromkeys((name, phase, side.invalid_reason) for name, phase, side in sides if side.invalid_reason)
    for name, phase, reason in reasons:
        yield from format_item(f"unknown: {phase} of {name}: {reason}", 0)
