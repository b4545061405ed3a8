"""E-divisive change point search, and outlier detection.

Matteson & James, Journal of the American Statistical Association 109 (2014), with the windows, t-test and merging of
Fleming et al., "Hunter", ICPE 2023 (doi 10.1145/3578244.3583719), now Apache Otava.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import accumulate, chain
from operator import add, truediv

from stressor.base.stats import inference


@dataclass(frozen=True, slots=True)
class Segment:
    """`count` consecutive values from `start`, with their mean and sum of squared deviations."""

    start: int
    count: int
    mean: float
    squares: float


PValueFunction = Callable[[Segment, Segment], float]
StepSizeFunction = Callable[[Segment, Segment], float]
"""The step between two segments, in multiples of the smallest step that counts."""


MAX_DEGREES_OF_FREEDOM = 500
"""Each costs time, and more change a p near 0.001 by at most 7 %."""


def compute_p_value(before: Segment, after: Segment) -> float:
    """Return the two-sided p of Student's t with pooled variance.

    Without variance, any difference gives 0. Two single values give 1.
    """
    df = before.count + after.count - 2
    difference = abs(after.mean - before.mean)
    if df < 1 or difference == 0:
        return 1.0
    shares = 1 / before.count + 1 / after.count
    error = math.sqrt((before.squares + after.squares) / df * shares)
    return max(0.0, inference.compute_t_p_value(difference / error, min(df, MAX_DEGREES_OF_FREEDOM))) if error else 0.0


def find_boundaries(
    values: Sequence[float],
    *,
    window: int,
    max_p: float,
    get_p_value: PValueFunction = compute_p_value,
    to_end: bool = False,
) -> frozenset[int]:
    """Return candidate boundaries.

    Windows overlap by half, or start at the last boundary. `max_p` applies between the values before a candidate and
    the most different run of values after it. With `to_end`, all values up to the next boundary are used, as in Otava,
    which can hide a level that has ended. `merge_segments` decides which candidates hold.
    """
    start, boundaries = 0, frozenset[int]()
    while start < len(values):
        in_window = [start + cut for cut in _find_cuts(values[start : start + window], max_p, get_p_value, to_end)]
        boundaries = boundaries.union(in_window)
        start = max([start + window // 2, *in_window])
    return boundaries


def split_segments(values: Sequence[float], boundaries: frozenset[int]) -> list[Segment]:
    edges = [0, *sorted(boundaries), len(values)]
    return [build_segment(values, edges[index], edges[index + 1]) for index in range(len(edges) - 1)]


def merge_segments(
    segments: Sequence[Segment], max_p: float, size: StepSizeFunction, get_p_value: PValueFunction = compute_p_value
) -> list[Segment]:
    """Merge until every p is below `max_p` and every size is at least 1: highest p first, then smallest step."""
    merged = list(segments)
    p_values = [get_p_value(merged[index], merged[index + 1]) for index in range(len(merged) - 1)]
    while p_values:
        weakest = max(p_values)
        index = p_values.index(weakest)
        if weakest < max_p:
            sizes = [size(merged[index], merged[index + 1]) for index in range(len(p_values))]
            smallest = min(sizes)
            if smallest >= 1:
                break
            index = sizes.index(smallest)
        merged[index : index + 2] = [combine_segments(merged[index], merged[index + 1])]
        del p_values[index]
        for neighbour in (index - 1, index):
            if 0 <= neighbour < len(p_values):
                p_values[neighbour] = get_p_value(merged[neighbour], merged[neighbour + 1])
    return merged


def build_segment(values: Sequence[float], start: int, stop: int) -> Segment:
    """Summarise values[start:stop], which must not be empty."""
    members = values[start:stop]
    mean = math.fsum(members) / len(members)
    return Segment(start, len(members), mean, sum([(value - mean) * (value - mean) for value in members]))


def combine_segments(first: Segment, second: Segment) -> Segment:
    """Combine two neighbours: Chan, Golub & LeVeque, The American Statistician 37 (1983)."""
    count, distance = first.count + second.count, second.mean - first.mean
    squares = first.squares + second.squares + distance * distance * first.count * second.count / count
    return Segment(first.start, count, first.mean + distance * second.count / count, squares)


def _find_cuts(values: Sequence[float], max_p: float, get_p_value: PValueFunction, to_end: bool) -> list[int]:
    """Split a window recursively at its strongest boundary, until that is no longer significant."""
    spreads = _compute_spreads(values)
    parts = [_find_best_split(spreads, 0, len(values))]
    cuts: list[int] = []
    while parts:
        index = max(range(len(parts)), key=lambda index: parts[index].statistic)
        part = parts[index]
        if part.cut == part.start:
            break
        after = build_segment(values, part.cut, part.stop if to_end else part.end)
        if get_p_value(build_segment(values, part.start, part.cut), after) > max_p:
            break
        cuts.append(part.cut)
        parts[index : index + 1] = [
            _find_best_split(spreads, part.start, part.cut),
            _find_best_split(spreads, part.cut, part.stop),
        ]
    return cuts


@dataclass(frozen=True, slots=True)
class _Split:
    """The best split of values[start:stop]: before `cut` against `cut` to `end`. Without one, `cut` is `start`."""

    start: int
    cut: int
    end: int
    stop: int
    statistic: float


def _compute_spreads(values: Sequence[float]) -> list[list[float]]:
    """Return [stop][start]: the sum of |x - y| over all pairs of values[start:stop], divided by their count - 1."""
    pairs: list[float] = []
    spreads: list[list[float]] = [[]]
    for stop, new in enumerate(values, 1):
        distances = accumulate([abs(new - old) for old in reversed(values[: stop - 1])])
        # By start, the nearest first: one value, then two, ...
        pairs = [0.0, *map(add, pairs, distances, strict=True)]
        spreads.append(list(map(truediv, pairs, chain((1,), range(1, stop)), strict=True))[::-1])
    return spreads


def _find_best_split(spreads: Sequence[Sequence[float]], start: int, stop: int) -> _Split:
    """Find the boundary and end with the largest statistic.

    That is mn/(m+n) (2 E|x-y| - E|x-x'| - E|y-y'|) of Matteson & James for the n values before and the m after. In
    terms of spreads it is 2 (m+n-1)/(m+n) (spread of both - spread before - spread after).
    """
    before = [spreads[cut][start] for cut in range(start + 1, stop)]
    best, best_cut, best_end = -math.inf, start, stop
    for end in range(start + 2, stop + 1):
        row, count = spreads[end], end - start
        sums = list(map(add, before, row[start + 1 : end], strict=False))
        smallest = min(sums)
        statistic = 2 * (count - 1) / count * (row[start] - smallest)
        if statistic > best:
            best, best_cut, best_end = statistic, start + 1 + sums.index(smallest), end
    return _Split(start, best_cut, best_end, stop, best)


# Outliers. A single one inflates the variance enough to hide a real change for weeks.

OUTLIER_RADIUS = 10
"""Neighbours on each side that a value is compared with. Near an end, the window shifts inwards."""
OUTLIER_MIN_MADS = 3.5 / 0.6745
"""In median absolute deviations. Iglewicz & Hoaglin, How to Detect and Handle Outliers (1993)."""


def find_outliers(values: Sequence[float], min_deviation: float) -> list[int]:
    """Return the indexes of isolated outliers.

    An outlier is more than `min_deviation` and many MADs from the local median, and neither neighbour deviates half as
    much. The last value is never one. If a nearby value deviates at least half as much, neither is one.
    """
    deviations = [abs(measure_deviation(values, index, min_deviation)) for index in range(len(values) - 1)]
    return [index for index in range(len(deviations)) if deviations[index] and _is_isolated(deviations, index)]


def _is_isolated(deviations: Sequence[float], index: int) -> bool:
    near = deviations[max(0, index - OUTLIER_RADIUS) : index + OUTLIER_RADIUS + 1]
    return sum(2 * other >= deviations[index] for other in near) == 1


def measure_deviation(values: Sequence[float], index: int, min_deviation: float) -> float:
    """Return the value's signed deviation from the local median if it stands out, else 0."""
    start = max(0, min(index - OUTLIER_RADIUS, len(values) - 2 * OUTLIER_RADIUS - 1))
    near = values[start : start + 2 * OUTLIER_RADIUS + 1]
    local_median = _get_upper_median(near)
    deviation = values[index] - local_median
    neighbours = (*values[max(0, index - 1) : index], *values[index + 1 : index + 2])
    if abs(deviation) <= min_deviation or any((value - local_median) / deviation > 0.5 for value in neighbours):
        return 0.0
    mad = _get_upper_median([abs(value - local_median) for value in near])
    return deviation if abs(deviation) > OUTLIER_MIN_MADS * mad else 0.0


def _get_upper_median(values: Sequence[float]) -> float:
    return sorted(values)[len(values) // 2]
