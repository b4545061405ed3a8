"""Render run lists and metric series as 80 columns of printable text."""

import textwrap
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise

from stressor.base.common.table import render_table
from stressor.base.common.text import (
    WIDTH,
    escape_unprintable,
    format_compact,
    format_item,
    format_name_list,
    format_row,
    format_sample_count,
    format_timestamp,
)
from stressor.base.common.verdict import format_verdict
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.model.outcomes import OperatorStop
from stressor.track.history.model import HistoryMetric, HistoryPoint, StoredRun
from stressor.track.history.run_diff import VersionChange
from stressor.track.history.search_answers import is_search_answer

SPARKLINE_LEVELS = "0123456789"
"""Digits read the same on every terminal, in logs and with a screen reader."""
UNMEASURED = "?"
SPARKLINE_RUNS = 30
MAX_REASON_CHARS = 60
"""JSON output has the full reason."""
MAX_NAMED_NODES = 9
"""JSON output lists all nodes."""
_OPERATOR_STOP_CELLS = {OperatorStop.STOPPED: "STOPPED", OperatorStop.AFTER_FAILURE: "FAIL"}


def render_import_result(
    run: StoredRun | None, problem: str, kept: Sequence[str] = (), invalidated: Sequence[str] = ()
) -> list[str]:
    if run is None:
        return format_row("FAILED", f"not imported: {problem}")
    valid, total = count_valid_measurements(run)
    ended = "" if run.exit_code is not None else "; not finished"
    summary = f"{valid} of {total} measurements valid" if total else "nothing measured"
    verdict = format_verdict(run.verdict, run.operator_stop).lower()
    changes = f"; kept stored figures of {', '.join(kept)}: the run's files no longer give them" if kept else ""
    for phase in run.phases:
        if phase.phase in invalidated:
            changes += f"; the figures of {phase.phase} are no longer valid: {phase.invalid_reason}"
    return format_item(f"{run.run}  {format_timestamp(run.started_unix_s)} {verdict}, {summary}{ended}{changes}", 0)


def count_valid_measurements(run: StoredRun) -> tuple[int, int]:
    """Return the number of valid measurements and the total."""
    validity = [
        stored.measurement.value is not None and not phase.invalid_reason
        for phase in run.phases
        for stored in phase.measurements
    ]
    return sum(validity), len(validity)


def render_import_summary(imported: int, total: int, store: str) -> Iterator[str]:
    yield from format_row("IMPORTED", f"{imported} of {total} runs into {store}")
    yield from format_row("NEXT", "stressor history show")


def render_run_list(runs: Sequence[StoredRun], width: float = WIDTH) -> Iterator[str]:
    if not runs:
        yield from format_item("No runs imported yet. Run `stressor history import`.", 0)
    head = ("started", "run", "cluster", "suite", "verdict", "exit", "plan", "revision")
    rows = [
        (
            _format_minute(run.started_unix_s),
            run.run,
            run.cluster,
            run.suite,
            run.verdict.upper() if run.operator_stop is None else _OPERATOR_STOP_CELLS[run.operator_stop],
            "none" if run.exit_code is None else str(run.exit_code),
            run.plan[:8],
            run.job.revision[:8],
        )
        for run in runs
    ]
    yield from render_table(head, rows, width)
    stopped_runs = [run.run for run in runs if run.operator_stop is not None]
    if stopped_runs:
        yield from format_row("note", f"stopped by the operator: {format_name_list(stopped_runs)}")
    yield from render_workers_only_notes(runs)


def render_workers_only_notes(runs: Sequence[StoredRun]) -> Iterator[str]:
    for cluster in dict.fromkeys(run.cluster for run in runs if run.workers_only):
        yield from format_row("NOTE", f"cluster {cluster}: {ETCD_NOT_WATCHED}")


def _format_minute(unix_s: float) -> str:
    timestamp = format_timestamp(unix_s)
    return f"{timestamp[:16]}Z" if timestamp.endswith("Z") else timestamp


def render_series(
    all_series: Sequence[tuple[HistoryMetric, Sequence[HistoryPoint]]], width: float = WIDTH
) -> Iterator[str]:
    """Render one metric run by run, or several with one line each."""
    if len(all_series) == 1:
        yield from _render_single_series(*all_series[0], width)
        return
    names = Counter((*_get_scope(metric), metric.phase, metric.name) for metric, _ in all_series)
    for index, (scope, group) in enumerate(groupby(all_series, lambda entry: _get_scope(entry[0]))):
        if index:
            yield ""
        yield from format_item(f"cluster {scope[0]}, suite {scope[1]}", 0)
        rows = [
            _build_summary_row(*entry, is_unique=names[(*scope, entry[0].phase, entry[0].name)] == 1) for entry in group
        ]
        yield from render_table(("metric", "last", "range", "oldest to newest"), rows, width)
    yield ""
    yield from _render_sparkline_legend()


def render_sparkline(points: Sequence[HistoryPoint]) -> str:
    """Return one digit per run, scaled from the lowest value to the highest; `?` for no valid value."""
    values = [point.valid_value for point in points]
    valid = [value for value in values if value is not None]
    low, high = min(valid, default=0.0), max(valid, default=0.0)
    return "".join(UNMEASURED if value is None else _scale_to_digit(value, low, high) for value in values)


def _scale_to_digit(value: float, low: float, high: float) -> str:
    """Halve first: the difference of two floats can overflow."""
    span = high / 2 - low / 2
    share = (value / 2 - low / 2) / span if span else 0.0
    return SPARKLINE_LEVELS[round(share * (len(SPARKLINE_LEVELS) - 1))]


def _render_sparkline_legend() -> Iterator[str]:
    yield from format_item(f"0 is the lowest value, 9 the highest; {UNMEASURED}: no valid value", 0)


def _get_scope(metric: HistoryMetric) -> tuple[str, str]:
    return metric.cluster, metric.suite


def _build_summary_row(metric: HistoryMetric, points: Sequence[HistoryPoint], *, is_unique: bool) -> tuple[str, ...]:
    name = f"{metric.phase}/{metric.name}" if is_unique else str(metric)
    last = points[-1].valid_value if points else None
    valid = [value for point in points if (value := point.valid_value) is not None]
    span = format_interval(min(valid, default=None), max(valid, default=None))
    bound = ">=" if points and _is_lower_bound(metric, points[-1]) else ""
    return name, bound + format_compact(last), span, render_sparkline(points[-SPARKLINE_RUNS:])


def _render_single_series(metric: HistoryMetric, points: Sequence[HistoryPoint], width: float) -> Iterator[str]:
    yield from format_item(str(metric), 0)
    yield from format_item(f"cluster {metric.cluster}, suite {metric.suite}", 0)
    yield ""
    plan_changes = [False, *(old.plan != new.plan for old, new in pairwise(points))]
    value = f"value, {metric.unit}" if metric.unit else "value"
    yield from render_table(
        ("started", "run", value, "interval", "n", "note"),
        [_build_point_row(metric, *entry) for entry in zip(points, plan_changes, strict=True)],
        width,
    )
    yield ""
    yield render_sparkline(points[-SPARKLINE_RUNS:])
    yield from _render_sparkline_legend()


def _is_lower_bound(metric: HistoryMetric, point: HistoryPoint) -> bool:
    return is_search_answer(metric.source) and point.valid_value is not None and point.high is None


def _build_point_row(metric: HistoryMetric, point: HistoryPoint, plan_changed: bool) -> tuple[str, ...]:
    notes = ["plan changed"] if plan_changed else []
    if _is_lower_bound(metric, point):
        notes.append("no limit found")
    if point.invalid_reason:
        notes.append(textwrap.shorten(escape_unprintable(point.invalid_reason), MAX_REASON_CHARS, placeholder=" ..."))
    return (
        format_timestamp(point.started_unix_s),
        point.run,
        format_stored_value(point.value, point.invalid_reason),
        format_interval(point.low, point.high),
        format_sample_count(point.n, point.expected),
        "; ".join(notes),
    )


def format_interval(low: float | None, high: float | None) -> str:
    """Return `low..high`, or "" if either is unknown."""
    return "" if low is None or high is None else f"{format_compact(low)}..{format_compact(high)}"


def format_stored_value(value: float | None, invalid_reason: str) -> str:
    """Show an invalid value in parentheses."""
    text = format_compact(value)
    return f"({text})" if invalid_reason and value is not None else text


def format_version_change(change: VersionChange) -> str:
    many = len(change.nodes) > MAX_NAMED_NODES
    nodes = f"{len(change.nodes)} nodes" if many else ", ".join(change.nodes)
    text = f"{change.component} {change.before} -> {change.after}"
    return f"{text} on {nodes}" if nodes else text
