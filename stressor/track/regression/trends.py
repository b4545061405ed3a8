"""Build the charts of the trends page: each metric over its runs, with one line for each level between changes."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from itertools import groupby

from stressor.base.common.text import format_compact, format_count, format_signal_value, format_timestamp
from stressor.base.stats.changepoint import (
    MAX_VALUE,
    ChangePoint,
    ChangeStatus,
    MetricEvaluation,
    is_open_regression,
)
from stressor.measure.report.formats.html.plots import Axis, LineChart, Marker, Point, build_axis
from stressor.track.regression import render
from stressor.track.regression.model import MetricSeries, RunHistory, find_changed_labels
from stressor.track.regression.render import Evaluations, RegressionContext

RECENT_RUNS = 30
"""The runs shown for a metric without changes, and before a metric's first change."""
MAX_RUNS = 365
"""Per chart, to keep the page small."""
_DATE_LABELS = 4


class TrendState(IntEnum):
    """In the order of the page."""

    REGRESSION = 0
    UNDECIDED = 1
    SUSPECT = 2
    UNKNOWN = 3
    CHANGED = 4
    FLAT = 5
    LEARNING = 6


@dataclass(frozen=True, slots=True)
class ChangeSummary:
    """One change in words. `details` are its runs and possible causes."""

    status: str
    text: str
    details: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class MetricTrend:
    """`chart` is None if the runs shown have no value. `changes` are newest first."""

    name: str
    state: TrendState
    caption: str
    chart: LineChart | None
    changes: tuple[ChangeSummary, ...]


def build_trends(
    history: RunHistory, evaluations: Evaluations, since: int, context: RegressionContext
) -> list[MetricTrend]:
    """Return all metrics with their changes from run `since` on, the most urgent first."""
    trends = []
    for name, evaluation in evaluations.items():
        reported = [change for change in evaluation.changes if change.first_after >= since]
        changes = [item for item in context.all_changes.get(name, reported) if item.first_after >= since]
        metric, state = history.metrics[name], _classify_metric(reported, changes, evaluation)
        caption = "; ".join(filter(None, (render.DIRECTION_LABELS[metric.rules.worse], evaluation.unknown)))
        summaries = tuple(_summarize_change(history, name, change, context) for change in reversed(changes))
        trends.append(
            MetricTrend(name, state, caption, _build_chart(history, name, caption, metric, changes), summaries)
        )
    for name, metric in context.learning.items():
        caption = f"measured by {format_count(context.too_new[name], 'run')}, which is too few"
        trends.append(
            MetricTrend(name, TrendState.LEARNING, caption, _build_chart(history, name, caption, metric, ()), ())
        )
    return sorted(trends, key=lambda trend: trend.state)


def _classify_metric(
    reported: Sequence[ChangePoint], changes: Sequence[ChangePoint], evaluation: MetricEvaluation
) -> TrendState:
    if any(map(is_open_regression, reported)):
        return TrendState.REGRESSION
    if any(change.status is ChangeStatus.UNDECIDED for change in reported):
        return TrendState.UNDECIDED
    if any(change.regression and change.status is ChangeStatus.SUSPECT for change in reported):
        return TrendState.SUSPECT
    if evaluation.unknown:
        return TrendState.UNKNOWN
    return TrendState.CHANGED if changes else TrendState.FLAT


def _summarize_change(history: RunHistory, name: str, change: ChangePoint, context: RegressionContext) -> ChangeSummary:
    acks = [entry for entry in context.acknowledged if (entry.metric, entry.change) == (name, change)]
    last, first = history.runs[change.last_before], history.runs[change.first_after]
    labels = find_changed_labels(history.metrics[name], change.last_before, change.first_after)
    details = (
        *(f"acknowledged until {render.format_ack_terms(entry.ack)}" for entry in acks),
        *((f"last run before: {last.name}; first run after: {first.name}",) if last.name and first.name else ()),
        *filter(None, (first.build_url,)),
        *(f"changed: {label} {old or '(empty)'} -> {new or '(empty)'}" for label, (old, new) in labels.items()),
        *render.describe_causes(context.causes.get(change.first_after)),
    )
    levels = f"from {_format_value(name, change.before)} to {_format_value(name, change.after)}"
    text = f"{render.format_change_since(history, change)}, {levels} (p {render.format_p_value(change.p)})"
    status = "acknowledged" if acks else render.format_change_status(change)
    if context.suite and not change.regression:
        # In the stored history, this may be a change for the worse that stayed inside its bound.
        status = "changed"
    return ChangeSummary(status, text, details)


def _format_value(name: str, value: float) -> str:
    """A metric's name may end in its source. Ratios stay plain numbers, because most are multiples."""
    measurement = name.partition(" (")[0]
    return format_signal_value(measurement, value) if measurement.endswith("_s") else format_compact(value)


def _build_chart(
    history: RunHistory, name: str, caption: str, metric: MetricSeries, changes: Sequence[ChangePoint]
) -> LineChart | None:
    count = len(history.runs)
    first = max(0, count - MAX_RUNS, (changes[0].first_after if changes else count) - RECENT_RUNS)
    values = {
        index: value
        for index, value in enumerate(metric.values[first:], first)
        if value is not None and abs(value) <= MAX_VALUE
    }
    if not values:
        return None
    lowest = min(values.values())
    floor = -build_axis(-lowest, str).end if lowest < 0 else 0.0
    y = build_axis(max(values.values()) - floor, str)
    y = replace(y, ticks=tuple((at, _format_value(name, at + floor) if at + floor else "0") for at, _ in y.ticks))
    starts = [change.first_after for change in changes]
    lines = tuple(
        (
            _label_level(history, name, changes, level),
            tuple(Point(i - first, values[i] - floor, _describe_run(history, name, i, values[i])) for i in indexes),
        )
        for level, indexes in groupby(values, lambda index: bisect_right(starts, index))
    )
    regressions = (item for item in reversed(changes) if item.regression and item.last_before >= first)
    band = next(
        (Marker(item.first_after - first, "became worse", item.last_before - first) for item in regressions), None
    )
    x = Axis(max(1, count - 1 - first), tuple(_list_date_ticks(history, first)))
    return LineChart(name, caption, "runs, by date (UTC)", x, y, lines, band=band)


def _label_level(history: RunHistory, name: str, changes: Sequence[ChangePoint], level: int) -> str:
    if level == 0:
        return f"median {_format_value(name, changes[0].before)}" if changes else "each run"
    change = changes[level - 1]
    return f"{_format_value(name, change.after)} since {format_timestamp(history.runs[change.first_after].at_s)[:10]}"


def _describe_run(history: RunHistory, name: str, index: int, value: float) -> str:
    run = history.runs[index]
    return ", ".join(filter(None, (_format_value(name, value), format_timestamp(run.at_s), run.name)))


def _list_date_ticks(history: RunHistory, first: int) -> Iterator[tuple[float, str]]:
    span = len(history.runs) - 1 - first
    for offset in sorted({round(span * number / (_DATE_LABELS - 1)) for number in range(_DATE_LABELS)}):
        yield offset, format_timestamp(history.runs[first + offset].at_s)[5:10]
