"""E-divisive change point search, and outlier detection.

Matteson & James, Journal of the American Statistical Association 109 (2014), with the windows, t-test and merging of
Fleming et al., "Hunter", ICPE 2023 (doi 10.1145/3578244.3583719), now Apache Otava.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import accumulate, chain
from operator import add, truediv

from stressor.core import student


@dataclass(frozen=True, slots=True)
class Level:
    """`count` consecutive values from `start`, with their mean and sum of squared deviations."""

    start: int
    count: int
    mean: float
    squares: float


@dataclass(frozen=True, slots=True)
class Search:
    """The next window's `start`, and the candidate boundaries in earlier windows."""

    start: int = 0
    borders: frozenset[int] = frozenset()


Odds = Callable[[Level, Level], float]
Size = Callable[[Level, Level], float]
"""The step between two segments, in multiples of the smallest step that counts."""


MOST_DF = 500
"""Each costs time, and more change a p near 0.001 by at most 7 %."""


def odds(before: Level, after: Level) -> float:
    """Return the two-sided p of Student's t with pooled variance.

    Without variance, any difference gives 0. Two single values give 1.
    """
    df = before.count + after.count - 2
    difference = abs(after.mean - before.mean)
    if df < 1 or difference == 0:
        return 1.0
    shares = 1 / before.count + 1 / after.count
    error = math.sqrt((before.squares + after.squares) / df * shares)
    return max(0.0, student.p_value(difference / error, min(df, MOST_DF))) if error else 0.0


def search(
    values: Sequence[float],
    *,
    window: int,
    max_p: float,
    final: int,
    known: Search = Search(),
    odds: Odds = odds,
    to_end: bool = False,
) -> tuple[frozenset[int], Search]:
    """Return candidate boundaries, and the state that values after the first `final` cannot change.

    Windows overlap by half, or start at the last boundary. `max_p` applies between the values before a candidate and
    the most different run of values after it. With `to_end`, all values up to the next boundary are used, as in Otava,
    which can hide a level that has ended. `merge_segments` decides which candidates hold.
    """
    start, borders = known.start, known.borders
    while start < len(values):
        own = [start + cut for cut in _cuts(values[start : start + window], max_p, odds, to_end)]
        borders = borders.union(own)
        is_final = start + window <= final
        start = max([start + window // 2, *own])
        if is_final:
            known = Search(start, borders)
    return borders, known


def levels(values: Sequence[float], borders: frozenset[int]) -> list[Level]:
    edges = [0, *sorted(borders), len(values)]
    return [level(values, edges[at], edges[at + 1]) for at in range(len(edges) - 1)]


def merge(found: Sequence[Level], max_p: float, size: Size, odds: Odds = odds) -> list[Level]:
    """Merge until every p is below `max_p` and every size is at least 1: highest p first, then smallest step."""
    kept = list(found)
    chances = [odds(kept[at], kept[at + 1]) for at in range(len(kept) - 1)]
    while chances:
        weakest = max(chances)
        at = chances.index(weakest)
        if weakest < max_p:
            sizes = [size(kept[at], kept[at + 1]) for at in range(len(chances))]
            smallest = min(sizes)
            if smallest >= 1:
                break
            at = sizes.index(smallest)
        kept[at : at + 2] = [joined(kept[at], kept[at + 1])]
        del chances[at]
        for beside in (at - 1, at):
            if 0 <= beside < len(chances):
                chances[beside] = odds(kept[beside], kept[beside + 1])
    return kept


def level(values: Sequence[float], start: int, stop: int) -> Level:
    """Summarise values[start:stop], which must not be empty."""
    own = values[start:stop]
    mean = math.fsum(own) / len(own)
    return Level(start, len(own), mean, sum([(value - mean) * (value - mean) for value in own]))


def joined(one: Level, other: Level) -> Level:
    """Combine two neighbours: Chan, Golub & LeVeque, The American Statistician 37 (1983)."""
    count, apart = one.count + other.count, other.mean - one.mean
    squares = one.squares + other.squares + apart * apart * one.count * other.count / count
    return Level(one.start, count, one.mean + apart * other.count / count, squares)


def _cuts(values: Sequence[float], max_p: float, odds: Odds, to_end: bool) -> list[int]:
    """Split a window recursively at its strongest boundary, until that is no longer significant."""
    spreads = _spreads(values)
    parts = [_best(spreads, 0, len(values))]
    cuts: list[int] = []
    while parts:
        at = max(range(len(parts)), key=lambda at: parts[at].apart)
        part = parts[at]
        if part.cut == part.start:
            break
        after = level(values, part.cut, part.stop if to_end else part.end)
        if odds(level(values, part.start, part.cut), after) > max_p:
            break
        cuts.append(part.cut)
        parts[at : at + 1] = [
            _best(spreads, part.start, part.cut),
            _best(spreads, part.cut, part.stop),
        ]
    return cuts


@dataclass(frozen=True, slots=True)
class _Part:
    """The best split of values[start:stop]: before `cut` against `cut` to `end`. Without one, `cut` is `start`."""

    start: int
    cut: int
    end: int
    stop: int
    apart: float


def _spreads(values: Sequence[float]) -> list[list[float]]:
    """Return [stop][start]: the sum of |x - y| over all pairs of values[start:stop], divided by their count - 1."""
    pairs: list[float] = []
    found: list[list[float]] = [[]]
    for stop, new in enumerate(values, 1):
        far = accumulate([abs(new - old) for old in reversed(values[: stop - 1])])
        # By start, the nearest first: one value, then two, ...
        pairs = [0.0, *map(add, pairs, far)]
        found.append(list(map(truediv, pairs, chain((1,), range(1, stop))))[::-1])
    return found


def _best(spreads: Sequence[Sequence[float]], start: int, stop: int) -> _Part:
    """Find the boundary and end with the largest statistic.

    That is mn/(m+n) (2 E|x-y| - E|x-x'| - E|y-y'|) of Matteson & James for the n values before and the m after. In
    terms of spreads it is 2 (m+n-1)/(m+n) (spread of both - spread before - spread after).
    """
    before = [spreads[cut][start] for cut in range(start + 1, stop)]
    best, best_cut, best_end = -math.inf, start, stop
    for end in range(start + 2, stop + 1):
        own, count = spreads[end], end - start
        apart = list(map(add, before, own[start + 1 : end]))
        least = min(apart)
        found = 2 * (count - 1) / count * (own[start] - least)
        if found > best:
            best, best_cut, best_end = found, start + 1 + apart.index(least), end
    return _Part(start, best_cut, best_end, stop, best)
