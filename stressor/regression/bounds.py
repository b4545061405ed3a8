"""The bounds of one value: what its baseline's variation predicts, and at least its metric's smallest step."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from stressor.regression.metrics import Metric
from stressor.stats.changepoint import WorseDirection
from stressor.stats.prediction import Prediction, predict_next_value

MAX_ASSUMED_CHANGE = 0.25
"""The largest change that passes while the variation is only assumed, unless the metric's smallest step is larger."""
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

    `step` is the interval of the smallest step alone.
    """

    level: float
    step: Interval
    usual: Interval
    passing: Interval
    prediction: Prediction
    is_logarithmic: bool

    def compute_p_value(self, value: float) -> float:
        if not self.is_logarithmic:
            return self.prediction.compute_p_value(value)
        return self.prediction.compute_p_value(math.log(value)) if value > 0 else 0.0


def compute_bounds(levels: Sequence[Sequence[float]], metric: Metric, max_p: float) -> Bounds:
    """`levels` are the baseline's values, with the current level last. None may be empty."""
    # Noise multiplies a time. A series that reaches zero has no logarithm.
    is_logarithmic = min(map(min, levels)) > 0
    if is_logarithmic:
        prediction = predict_next_value([list(map(math.log, values)) for values in levels], metric.assumed_variation)
    else:
        prediction = predict_next_value(levels, metric.assumed_variation * max(map(abs, levels[-1])))
    margin = prediction.compute_margin(max_p)
    low, level, high = prediction.center - margin, prediction.center, prediction.center + margin
    if is_logarithmic:
        low, level, high = (math.exp(min(logarithm, _MAX_LOGARITHM)) for logarithm in (low, level, high))
    step = _widen(level, metric.step, metric.precision)
    passing = usual = Interval(min(low, step.low), max(high, step.high))
    if prediction.is_assumed:
        # Runs that could not be told join the baseline. Held to its first run too, a slowdown cannot pass as the level.
        for reference in (levels[-1][0], levels[-1][-1]):
            allowed = _widen(reference, max(metric.step, MAX_ASSUMED_CHANGE), metric.precision)
            passing = Interval(max(passing.low, allowed.low), min(passing.high, allowed.high))
    return Bounds(level, step, usual, passing, prediction, is_logarithmic)


def _widen(level: float, share: float, precision: float) -> Interval:
    """A rate that falls by a fifth is a time that rises by a quarter."""
    # The logarithm and the mean leave a rounding error, which must not make an equal value differ.
    rise = max(share, 1e-9) * abs(level)
    return Interval(level - max(rise / (1 + share), precision), level + max(rise, precision))
