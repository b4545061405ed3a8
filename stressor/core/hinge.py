"""Fit a hinge: flat latency up to a load, then a linear rise.

Such a fit always bends somewhere, so it counts only if it explains far more than chance. kneed 0.9.0, which always
answers, found a knee in 99 of 100 flat ramps.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from statistics import fmean, median

from stressor.core.chance import numbers
from stressor.core.neighbours import grouped

LEAST_F = 10.0
"""F of the hinge against a flat line. One in 100 flat ramps (6 to 11 loads, 8 to 30 % noise) exceeds it, and every ramp
that doubled after its knee did (200 each, medians of five). An F table does not apply, because the bend is fitted."""
LEAST_LOADS = 5
"""The fit has three parameters, and needs residual degrees of freedom."""
_TIE = 1e-12
"""Sums of squares below this share of their total are rounding error."""
_RESAMPLES = 1000
_MOST_VALUES = 25
"""Per load. More values are batched, because correlated samples would overstate the precision."""


@dataclass(frozen=True, slots=True)
class Hinge:
    """The load `at` which the rise starts, its 95 % interval from within-load variation, and the F statistic."""

    at: float
    low: float
    high: float
    f: float


def find(loads: Sequence[float], latencies_s: Sequence[Sequence[float]], *, seed: int) -> Hinge | None:
    """Fit the medians of ascending `loads`. Return None if a flat line fits as well.

    The interval is a bootstrap percentile interval (Efron & Tibshirani, An Introduction to the Bootstrap, chapter 13),
    seeded with `seed`.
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
    """Return the best bend and its F, or None if no fit rises. Needs at least MIN_HINGE_LOADS ascending loads.

    The bend is at a load, or where the flat line on the left meets the free line on the right (Hudson, Fitting
    segmented curves whose join points have to be estimated, JASA 61, 1966). At least two loads must be on the rise.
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
    """Return the sum of squares explained by a rise from `position`; 0 if it falls."""
    products, squares = _moments([max(0.0, load - place) for load in loads], medians)
    return products**2 / squares if products > 0 else 0.0


def _moments(along: Sequence[float], values: Sequence[float]) -> tuple[float, float]:
    """Return the centred sums of products and squares, whose quotient is the slope."""
    mean = sum(along) / len(along)
    off = [x - mean for x in along]
    return sum(x * y for x, y in zip(off, values, strict=True)), sum(x * x for x in off)


def _resamples(latencies_s: Sequence[Sequence[float]], seed: int) -> Iterator[list[float]]:
    """Yield each load's median after resampling with replacement."""
    drawn = [[median(own) for own in grouped(values, _MOST_VALUES)] for values in latencies_s]
    chance = iter(numbers(seed, _RESAMPLES * sum(map(len, drawn))))
    for _ in range(_RESAMPLES):
        yield [median([own[int(next(chance) * len(own))] for _ in own]) for own in drawn]
