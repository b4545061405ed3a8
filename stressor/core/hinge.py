"""Where a latency stops being flat: level up to a load, then a straight rise.

A line that must bend always bends somewhere, so the bend counts only where it explains far more
than chance does. kneed 0.9.0, which always answers, found a knee in 99 of 100 flat ramps.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from statistics import fmean, median

from stressor.core.chance import numbers
from stressor.core.neighbours import grouped

LEAST_F = 10.0
"""F of the bent line against the level one. Of flat ramps (6 to 11 loads, 8 to 30 % noise) one
in a hundred exceeds it, and no ramp that doubled after its knee fell short of it (200 each, medians
of five; tests/core/test_hinge.py). An F table does not apply: the bend is chosen to fit."""
LEAST_LOADS = 5
"""The bent line has three parameters, and needs something left over to be judged by."""
_TIE = 1e-12
"""Squares below this share of what they came from are rounding."""
_RESAMPLES = 1000
_MOST_VALUES = 25
"""Of one load in a resample. Of more, neighbours are taken together: they resemble each other, so
single ones would promise a precision that is not there."""


@dataclass(frozen=True, slots=True)
class Hinge:
    """The load `at` which the rise begins, `low` to `high` with 95 % confidence as far as the
    samples within each load tell; `f` is the F statistic."""

    at: float
    low: float
    high: float
    f: float


def find(loads: Sequence[float], latencies_s: Sequence[Sequence[float]], *, seed: int) -> Hinge | None:
    """The hinge of the loads' medians, or None where a level line does as well. `loads` ascend.

    The interval is a bootstrap percentile interval (Efron & Tibshirani, An Introduction to the
    Bootstrap, chapter 13): each load's latencies are drawn anew, with `seed`.
    """
    if len(loads) < LEAST_LOADS:
        return None
    found = bend(loads, [median(values) for values in latencies_s])
    if found is None or found[1] <= LEAST_F:
        return None
    at, f = found
    again = (bend(loads, medians) for medians in _resamples(latencies_s, seed))
    places = sorted(other[0] for other in again if other is not None) or [at]
    cut = len(places) // 40
    return Hinge(at, min(at, places[cut]), max(at, places[-1 - cut]), f)


def bend(loads: Sequence[float], medians: Sequence[float]) -> tuple[float, float] | None:
    """Where the best of all level-then-rising lines bends, and its F; None when none rises. For
    LEAST_LOADS loads or more, ascending.

    It bends at a load, or where a level line through the loads to the left meets a free one through
    those to the right (Hudson, Fitting segmented curves whose join points have to be estimated,
    JASA 61, 1966). At least two loads lie on the rise: one alone would bend it anywhere.
    """
    places = (*loads[:-2], *_meetings(loads, medians))
    explained, at = max((_explained(loads, medians, place), place) for place in places)
    mean = fmean(medians)
    whole = math.fsum((value - mean) ** 2 for value in medians)
    if explained <= 0 or whole <= _TIE * mean**2:
        return None
    left = whole - explained
    return at, math.inf if left <= _TIE * whole else explained / 2 / (left / (len(loads) - 3))


def _meetings(loads: Sequence[float], medians: Sequence[float]) -> Iterator[float]:
    for count in range(1, len(loads) - 1):
        products, squares = _moments(loads[count:], medians[count:])
        if products > 0:
            above = fmean(medians[count:]) - fmean(medians[:count])
            place = fmean(loads[count:]) - above * squares / products
            if loads[count - 1] < place < loads[count]:
                yield place


def _explained(loads: Sequence[float], medians: Sequence[float], place: float) -> float:
    """The squares around the mean that a rise from `place` on explains; 0: it falls."""
    products, squares = _moments([max(0.0, load - place) for load in loads], medians)
    return products**2 / squares if products > 0 else 0.0


def _moments(along: Sequence[float], values: Sequence[float]) -> tuple[float, float]:
    """Sums of products and of squares around the mean: their quotient is the line's slope."""
    mean = sum(along) / len(along)
    off = [x - mean for x in along]
    return sum(x * y for x, y in zip(off, values, strict=True)), sum(x * x for x in off)


def _resamples(latencies_s: Sequence[Sequence[float]], seed: int) -> Iterator[list[float]]:
    """Medians of each load's latencies, drawn with replacement."""
    drawn = [[median(own) for own in grouped(values, _MOST_VALUES)] for values in latencies_s]
    chance = iter(numbers(seed, _RESAMPLES * sum(map(len, drawn))))
    for _ in range(_RESAMPLES):
        yield [median([own[int(next(chance) * len(own))] for _ in own]) for own in drawn]
