"""Predict the next value of a series: the interval of Hahn & Meeker, Statistical Intervals (1991), section 4.7."""

import math
from collections.abc import Sequence
from functools import cache
from statistics import NormalDist, fmean, median
from typing import NamedTuple

from stressor.base.stats.inference import compute_t_p_value, find_critical_t

MIN_DEGREES_OF_FREEDOM = 9
"""Ten values at one level. With fewer, Student's t is so large that hardly anything would be outside the interval."""
ASSUMED_WEIGHT = 3
"""Until then, an assumed standard deviation counts like this many values."""
REFERENCE_VALUES = 20
"""The first values of a level, which give its center."""
MAX_OUTLIER_SHARE, OUTLIER_DEVIATIONS = 0.1, 5
"""The share of values that may be left out, and how far from the rest they must be. Without them, the standard
deviation of normal values is a fifth too small, so this is four true ones."""


class Prediction(NamedTuple):
    """The expected value, and the standard deviation of the next value around it."""

    center: float
    error: float
    degrees_of_freedom: int

    @property
    def is_assumed(self) -> bool:
        return self.degrees_of_freedom < MIN_DEGREES_OF_FREEDOM

    def compute_margin(self, max_p: float) -> float:
        """Return the distance above the center, or below it, that a value exceeds with the probability `max_p`."""
        return self.error * _find_quantile(max_p, None if self.is_assumed else self.degrees_of_freedom)

    def compute_p_value(self, value: float) -> float:
        """Return the probability of a value this far from the center, on its side."""
        if not self.error:
            return 0.0 if value != self.center else 0.5
        distance = abs(value - self.center) / self.error
        if self.is_assumed:
            return NormalDist().cdf(-distance)
        return max(0.0, compute_t_p_value(distance, self.degrees_of_freedom) / 2)


def predict_next_value(levels: Sequence[Sequence[float]], assumed_deviation: float) -> Prediction:
    """The last of `levels` gives the center. All give the variation, each around its own. None may be empty."""
    squares, degrees_of_freedom = 0.0, 0
    for level in levels:
        reference, values = _drop_outliers(level[:REFERENCE_VALUES]), _drop_outliers(level)
        center = fmean(reference)
        distance = math.dist(values, [center] * len(values))
        squares += distance * distance
        degrees_of_freedom += len(values) - 1
    weight = ASSUMED_WEIGHT if degrees_of_freedom < MIN_DEGREES_OF_FREEDOM else 0
    variance = (squares + weight * assumed_deviation**2) / (degrees_of_freedom + weight)
    return Prediction(center, math.sqrt(variance * (1 + 1 / len(reference))), degrees_of_freedom)


def _drop_outliers(values: Sequence[float]) -> list[float]:
    middle = median(values)
    by_distance = sorted(values, key=lambda value: abs(value - middle))
    # Fewer than three values have no majority.
    core = by_distance[: max(2, int((1 - MAX_OUTLIER_SHARE) * len(values)))]
    limit = OUTLIER_DEVIATIONS * math.dist(core, [middle] * len(core)) / math.sqrt(max(1, len(core) - 1))
    return [value for value in by_distance if abs(value - middle) <= limit]


@cache
def _find_quantile(max_p: float, degrees_of_freedom: int | None) -> float:
    if max_p >= 0.5:
        return 0.0
    if degrees_of_freedom is None:
        return -NormalDist().inv_cdf(max_p)
    return find_critical_t(1 - 2 * max_p, degrees_of_freedom)
