"""The bounds of one value: what its baseline's variation predicts, and at least its metric's smallest step."""

import math
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from stressor.base.stats.changepoint import WorseDirection
from stressor.base.stats.edivisive import build_segment, compute_p_value
from stressor.base.stats.prediction import ASSUMED_WEIGHT, Prediction, predict_next_value
from stressor.measure.workloads.base.metric import Evidence, Metric
from stressor.track.regression.baseline import LEARNING_RUNS

MAX_ASSUMED_CHANGE = 0.25
"""The largest change that passes while the variation is only assumed, unless the metric's smallest step is larger."""
FIXED_STEP_VARIATIONS = 4
"""However noisy a cluster is, the median of its latest runs may change by this many assumed variations at most."""
TIME_MARGIN_FACTOR, RATIO_MEDIAN_FACTOR = 4 / 3, 0.62
"""A machine's slow nights come in a row, so a time varies more than its baseline shows, and its median no less.
A ratio is free of them. Chosen on simulated nights, with other seeds than those of the tests."""
_MAX_LOGARITHM = 700.0
"""Beyond this, the exponential overflows."""


class Interval(NamedTuple):
    low: float
    high: float

    def is_exceeded(self, value: float, direction: WorseDirection) -> bool:
        """Return whether `value` lies outside, on the side of `direction`."""
        is_above, is_below = value > self.high, value < self.low
        if direction is WorseDirection.EITHER:
            return is_above or is_below
        return is_above if direction is WorseDirection.HIGHER else is_below


class Bounds(NamedTuple):
    """A value outside `usual` has changed. Only one inside `passing` is shown not to have; that is never wider.

    `steady` is like `usual`, with half of the smallest step. A lasting change beyond it is no variation.
    `lasting` is like `usual`, for the median of the latest runs. `reference` is what `passing` is measured from:
    the level, or the run that narrows it most.
    """

    level: float
    steady: Interval
    usual: Interval
    passing: Interval
    lasting: Interval
    prediction: Prediction
    is_logarithmic: bool
    reference: float

    def is_better(self, value: float, metric: Metric) -> bool:
        is_steady = not self.steady.is_exceeded(value, WorseDirection.EITHER)
        return not is_steady and not self.steady.is_exceeded(value, metric.worse)

    def is_step_worse(self, value: float, metric: Metric) -> bool:
        return _widen(self.level, metric.type.step, metric.type.precision).is_exceeded(value, metric.worse)

    def compute_p_value(self, value: float) -> float:
        if not self.is_logarithmic:
            return self.prediction.compute_p_value(value)
        return self.prediction.compute_p_value(math.log(value)) if value > 0 else 0.0


@lru_cache(maxsize=256)
def compute_bounds(levels: Sequence[Sequence[float]], metric: Metric, max_p: float) -> Bounds:
    """`levels` are the baseline's values, with the current level last. All are tuples, and none is empty."""
    first, last = levels[-1][0], levels[-1][-1]
    levels = _set_early_loss_apart(levels, metric, max_p)
    # Noise multiplies a time. A series that reaches zero has no logarithm.
    is_logarithmic = min(map(min, levels)) > 0
    if is_logarithmic:
        prediction = predict_next_value(
            [list(map(math.log, values)) for values in levels], metric.type.assumed_variation
        )
    else:
        prediction = predict_next_value(levels, metric.type.assumed_variation * max(map(abs, levels[-1])))
    is_mostly_measured = prediction.degrees_of_freedom > ASSUMED_WEIGHT
    if metric.type.evidence is Evidence.TIME and not metric.ratio_of and is_mostly_measured:
        prediction = prediction._replace(error=TIME_MARGIN_FACTOR * prediction.error)
    level = math.exp(prediction.center) if is_logarithmic else prediction.center

    def build_interval(margin: float, step_share: float = 1.0) -> Interval:
        low, high = prediction.center - margin, prediction.center + margin
        if is_logarithmic:
            low, high = math.exp(low), math.exp(min(high, _MAX_LOGARITHM))
        step = _widen(level, step_share * metric.type.step, step_share * metric.type.precision)
        return Interval(min(low, step.low), max(high, step.high))

    margin = median_margin = prediction.compute_margin(max_p)
    if metric.ratio_of and not prediction.is_assumed:
        median_margin *= RATIO_MEDIAN_FACTOR
    if is_logarithmic:
        median_margin = min(median_margin, FIXED_STEP_VARIATIONS * metric.type.assumed_variation)
    passing = usual = build_interval(margin)
    reference = level
    for value in (first, last) if prediction.is_assumed else ():
        allowed = _get_assumed_interval(value, metric)
        is_narrower = allowed.low > passing.low if metric.worse is WorseDirection.LOWER else allowed.high < passing.high
        reference = value if is_narrower else reference
        passing = Interval(max(passing.low, allowed.low), min(passing.high, allowed.high))
    steady, lasting = build_interval(margin, 0.5), build_interval(median_margin)
    return Bounds(level, steady, usual, passing, lasting, prediction, is_logarithmic, reference)


def _set_early_loss_apart(levels: Sequence[Sequence[float]], metric: Metric, max_p: float) -> Sequence[Sequence[float]]:
    """Make the last values a level of their own, if they are a proven loss from before the variation was known.

    Its runs could not be told. As part of the level, they would move it and widen the bound until they passed (I11).
    """
    values = levels[-1]
    # A loss that was inside the bound of the known variation too is part of the level.
    if len(values) > LEARNING_RUNS:
        return levels
    allowed, start = _get_assumed_interval(values[0], metric), len(values)
    while allowed.is_exceeded(values[start - 1], metric.worse):
        start -= 1
    if start == len(values):
        return levels
    p = compute_p_value(build_segment(values, 0, start), build_segment(values, start, len(values)))
    return (*levels[:-1], values[start:], values[:start]) if p < max_p else levels


def _get_assumed_interval(reference: float, metric: Metric) -> Interval:
    return _widen(reference, max(metric.type.step, MAX_ASSUMED_CHANGE), metric.type.precision)


def _widen(level: float, share: float, precision: float) -> Interval:
    """A rate that falls by a fifth is a time that rises by a quarter."""
    # The logarithm and the mean leave a rounding error, which must not make an equal value differ.
    rise = max(share, 1e-9) * abs(level)
    return Interval(level - max(rise / (1 + share), precision), level + max(rise, precision))
