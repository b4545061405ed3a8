"""The charts of a capacity search: p99 latency and misses against load, each with the objective and the answer."""

from collections.abc import Callable

from stressor.base.common.results import Capacity
from stressor.base.common.search_results import SearchSummary, SearchTrial, TrialOutcome
from stressor.base.common.text import format_compact
from stressor.base.common.units import format_amount, format_duration, format_number
from stressor.measure.report.formats.html.plots import QUIET_SHARE, LineChart, Marker, Point, build_axis
from stressor.measure.report.results.search.text import describe_trial, format_answer, get_miss_counts

_HEADROOM = 1.05
_ReadValue = Callable[[SearchTrial], float | None]


def build_search_charts(capacity: Capacity, search: SearchSummary, *, has_passed: bool) -> list[LineChart]:
    """Each level shows its last trial. The idle check is at load 0."""
    latest = {trial.value: trial for trial in search.trials}
    trials = [latest[load] for load in sorted(latest)]
    if not any(trial.step is not None for trial in trials):
        return []
    unit, objective, highest_load = capacity.unit, search.objective, trials[-1].value
    if unit == "bytes":
        tick_unit = 1024.0 ** (max(0, int(highest_load).bit_length() - 1) // 10)
        x = build_axis(highest_load, lambda load: format_amount(load, unit), tick_unit)
    else:
        x = build_axis(highest_load, format_compact)
    x_label = f"{'memory' if unit == 'bytes' else unit} {capacity.scope}"
    answer = Marker(capacity.carried, f"answer: {format_answer(capacity)}") if has_passed and capacity.carried else None
    latencies = _list_points(trials, unit, _get_p99_s)
    misses = _list_points(trials, unit, _get_missed_percent)
    allowed_percent = 100 * (1 - objective.share)
    crosses = [Marker(trial.value, describe_trial(trial, unit)) for trial in trials if _get_p99_s(trial) is None]
    # A level without a value is never hidden (I4).
    is_fast = not crosses and all(point.y < QUIET_SHARE * objective.within_s for point in latencies)
    has_no_miss = len(misses) == len(trials) and not any(get_miss_counts(trial)[0] for trial in search.trials)
    latency_chart = LineChart(
        title="p99 latency against load",
        caption=f"Of the probe's {search.judged} to the worst API server, in the last trial at each level.",
        x_label=x_label,
        x=x,
        y=build_axis(_HEADROOM * max((objective.within_s, *(point.y for point in latencies))), format_duration),
        lines=(("p99", latencies),),
        limit=Marker(objective.within_s, f"objective: within {format_duration(objective.within_s)}"),
        crosses=tuple(crosses),
        mark=answer,
        quiet_note="far below the objective at every level" if is_fast else "",
    )
    miss_chart = LineChart(
        title="Misses against load",
        caption=f"The share of the probe's {search.judged} that failed or were too slow. Too many end a trial early.",
        x_label=x_label,
        x=x,
        y=build_axis(_HEADROOM * max((allowed_percent, *(point.y for point in misses))), _format_percent),
        lines=(("missed", misses),),
        limit=Marker(allowed_percent, f"objective: at most {_format_percent(allowed_percent)}"),
        mark=answer,
        quiet_note="none" if has_no_miss else "",
    )
    return [latency_chart, miss_chart]


def _get_p99_s(trial: SearchTrial) -> float | None:
    return None if trial.outcome is TrialOutcome.INVALID else trial.p99_s


def _get_missed_percent(trial: SearchTrial) -> float | None:
    missed, sent = get_miss_counts(trial)
    return None if trial.outcome is TrialOutcome.INVALID or not sent else 100 * missed / sent


def _format_percent(percent: float) -> str:
    return f"{format_number(percent, 3)} %"


def _list_points(trials: list[SearchTrial], unit: str, read_value: _ReadValue) -> tuple[Point, ...]:
    """No line crosses a level without a value, where it would show a good result that was not measured (I4)."""
    points, is_after_gap = [], False
    for trial in trials:
        value = read_value(trial)
        if value is not None:
            points.append(Point(trial.value, value, describe_trial(trial, unit), after_gap=is_after_gap))
        is_after_gap = value is None
    return tuple(points)
