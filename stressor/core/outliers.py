"""Outliers. A single one inflates the variance enough to hide a real change for weeks."""

from collections.abc import Sequence

OUTLIER_RADIUS = 10
"""Neighbours on each side that a value is compared with. Near an end, the window shifts inwards."""
OUTLIER_MIN_MADS = 3.5 / 0.6745
"""In median absolute deviations. Iglewicz & Hoaglin, How to Detect and Handle Outliers (1993)."""


def count_final_values(count: int) -> int:
    """Return how many of `count` values have an outlier status that later values cannot change."""
    return max(0, count - 2 * OUTLIER_RADIUS)


def find_outliers(values: Sequence[float], min_deviation: float, begin: int = 0) -> list[int]:
    """Return the indexes of isolated outliers from `begin` on.

    An outlier is more than `min_deviation` and many MADs from the local median, and neither neighbour deviates half as
    much. The last value is never one. If a nearby value deviates at least half as much, neither is one.
    """
    first = max(0, begin - OUTLIER_RADIUS)
    deviations = [0.0] * first + [
        _measure_deviation(values, index, min_deviation) for index in range(first, len(values) - 1)
    ]
    return [index for index in range(begin, len(deviations)) if deviations[index] and _is_isolated(deviations, index)]


def _is_isolated(deviations: Sequence[float], index: int) -> bool:
    near = deviations[max(0, index - OUTLIER_RADIUS) : index + OUTLIER_RADIUS + 1]
    return sum(2 * other >= deviations[index] for other in near) == 1


def _measure_deviation(values: Sequence[float], index: int, min_deviation: float) -> float:
    """Return the value's deviation if it stands out, else 0."""
    start = max(0, min(index - OUTLIER_RADIUS, len(values) - 2 * OUTLIER_RADIUS - 1))
    near = values[start : start + 2 * OUTLIER_RADIUS + 1]
    local_median = _get_upper_median(near)
    deviation = values[index] - local_median
    neighbours = (*values[max(0, index - 1) : index], values[index + 1])
    if abs(deviation) <= min_deviation or any((value - local_median) / deviation > 0.5 for value in neighbours):
        return 0.0
    mad = _get_upper_median([abs(value - local_median) for value in near])
    return abs(deviation) if abs(deviation) > OUTLIER_MIN_MADS * mad else 0.0


def _get_upper_median(values: Sequence[float]) -> float:
    return sorted(values)[len(values) // 2]
