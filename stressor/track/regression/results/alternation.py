"""Find a regression in one of several series that alternate or share their runs, where no column tells them apart.

Together such series look like one with much noise, in which the detector finds nothing.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from statistics import median, mode

from stressor.base.stats.changepoint import MIN_DATA_POINTS
from stressor.track.regression.model import RunHistory, apply_default_precision
from stressor.track.tables.series import MIN_ALTERNATIONS, MIN_LEVEL_RATIO

MAX_PERIOD = 7
"""In runs: one setup for each day of the week."""
MIN_GAP_RATIO = 2
"""Without a period, two levels need a gap this wide in which there is no value."""
MAX_RANKED_SAMPLES = 20
"""More samples per run are a distribution. Each rank is one more chance of a false alarm."""


def split_samples_by_rank(history: RunHistory, name: str) -> Iterator[RunHistory]:
    """Yield the history of the series with each run's second smallest sample, then its third smallest, and so on.

    The smallest and the largest are left to --aggregate.
    """
    metric = history.metrics[name]
    usual_count = mode([len(samples) for samples in metric.mixed_samples if samples] or [0])
    if usual_count > MAX_RANKED_SAMPLES:
        return
    for rank in range(1, usual_count - 1):
        # In a run with another number of samples, the same rank may be another series.
        values = tuple(samples[rank] if len(samples) == usual_count else None for samples in metric.mixed_samples)
        yield replace(history, metrics={name: apply_default_precision(replace(metric, values=values))})


def split_alternating_runs(history: RunHistory, name: str) -> Iterator[RunHistory]:
    """Yield the history of the series once for each level, with only the values of that level."""
    metric = history.metrics[name]
    measured = {index: value for index, value in enumerate(metric.values) if value is not None}
    values = list(measured.values())
    for levels in (_find_levels_by_period(values), _find_levels_by_gap(values)):
        for level in sorted(set(levels)):
            level_values: list[float | None] = [None] * len(metric.values)
            for index, value_level in zip(measured, levels, strict=True):
                if value_level == level:
                    level_values[index] = measured[index]
            # The precision of all levels together could hide a regression of the lowest.
            level_metric = apply_default_precision(replace(metric, values=tuple(level_values)))
            yield replace(history, metrics={name: level_metric})


def _find_levels_by_period(values: Sequence[float]) -> list[int]:
    """Return each value's place in the period, or nothing if the values have no period."""
    longest_period = min(MAX_PERIOD, len(values) // MIN_DATA_POINTS)
    if longest_period < 2:
        return []
    usual_step = _measure_step(values, 1)
    for period in range(2, longest_period + 1):
        if usual_step > MIN_LEVEL_RATIO * _measure_step(values, period):
            return [position % period for position in range(len(values))]
    return []


def _measure_step(values: Sequence[float], distance: int) -> float:
    return median(abs(later - earlier) for earlier, later in zip(values, values[distance:], strict=False))


def _find_levels_by_gap(values: Sequence[float]) -> list[int]:
    """Return the number of wide gaps below each value, or nothing if the values do not alternate across them."""
    positive = sorted(value for value in values if value > 0)
    level_floors = [higher for lower, higher in pairwise(positive) if higher >= MIN_GAP_RATIO * lower]
    if not level_floors:
        return []
    levels = [sum(value >= floor for floor in level_floors) for value in values]
    switches = sum(earlier != later for earlier, later in pairwise(levels))
    # A few outliers also switch levels. The detector sets those aside by itself.
    return levels if switches >= max(2 * MIN_ALTERNATIONS, len(values) / 5) else []
