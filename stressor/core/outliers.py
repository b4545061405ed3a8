"""Outliers. A single one inflates the variance enough to hide a real change for weeks."""

from collections.abc import Sequence

REACH = 10
"""Neighbours on each side that a value is compared with. Near an end, the window shifts inwards."""
LEAST_OFF = 3.5 / 0.6745
"""In median absolute deviations. Iglewicz & Hoaglin, How to Detect and Handle Outliers (1993)."""


def final(count: int) -> int:
    """Return how many of `count` values have an outlier status that later values cannot change."""
    return max(0, count - 2 * REACH)


def lone(values: Sequence[float], least: float, begin: int = 0) -> list[int]:
    """Return the indexes of isolated outliers from `begin` on.

    An outlier is more than `min_deviation` and many MADs from the local median, and neither neighbour deviates half as
    much. The last value is never one. If a nearby value deviates at least half as much, neither is one.
    """
    first = max(0, begin - REACH)
    off = [0.0] * first + [_off(values, at, least) for at in range(first, len(values) - 1)]
    return [at for at in range(begin, len(off)) if off[at] and _is_alone(off, at)]


def _is_alone(off: Sequence[float], at: int) -> bool:
    near = off[max(0, at - REACH) : at + REACH + 1]
    return sum(2 * other >= off[at] for other in near) == 1


def _off(values: Sequence[float], at: int, least: float) -> float:
    """Return the value's deviation if it stands out, else 0."""
    start = max(0, min(at - REACH, len(values) - 2 * REACH - 1))
    near = values[start : start + 2 * REACH + 1]
    middle = _median(near)
    off = values[at] - middle
    beside = (*values[max(0, at - 1) : at], values[at + 1])
    if abs(off) <= least or any((value - middle) / off > 0.5 for value in beside):
        return 0.0
    scatter = _median([abs(value - middle) for value in near])
    return abs(off) if abs(off) > LEAST_OFF * scatter else 0.0


def _median(values: Sequence[float]) -> float:
    return sorted(values)[len(values) // 2]
