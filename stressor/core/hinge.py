"""Fit a hinge: flat latency up to a load, then a linear rise.

Such a fit always bends somewhere, so it counts only if it explains far more than chance. kneed 0.9.0, which always
answers, found a knee in 99 of 100 flat ramps.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from statistics import fmean, median

from stressor.core.chance import draw_uniform
from stressor.core.neighbours import split_into_batches

MIN_HINGE_F = 10.0
"""F of the hinge against a flat line. One in 100 flat ramps (6 to 11 loads, 8 to 30 % noise) exceeds it, and every ramp
that doubled after its knee did (200 each, medians of five). An F table does not apply, because the bend is fitted."""
MIN_HINGE_LOADS = 5
"""The fit has three parameters, and needs residual degrees of freedom."""
_ROUNDING_TOLERANCE = 1e-12
"""Sums of squares below this share of their total are rounding error."""
_RESAMPLES = 1000
_MAX_RESAMPLE_VALUES = 25
"""Per load. More values are batched, because correlated samples would overstate the precision."""


@dataclass(frozen=True, slots=True)
class Hinge:
    """The load `at` which the rise starts, its 95 % interval from within-load variation, and the F statistic."""

    at: float
    low: float
    high: float
    f: float


def find_hinge(loads: Sequence[float], latencies_s: Sequence[Sequence[float]], *, seed: int) -> Hinge | None:
    """Fit the medians of ascending `loads`. Return None if a flat line fits as well.

    The interval is a bootstrap percentile interval (Efron & Tibshirani, An Introduction to the Bootstrap, chapter 13),
    seeded with `seed`.
    """
    if len(loads) < MIN_HINGE_LOADS:
        return None
    fit = fit_bend(loads, [median(values) for values in latencies_s])
    if fit is None or fit[1] <= MIN_HINGE_F:
        return None
    at, f = fit
    refits = (fit_bend(loads, medians) for medians in _resample_medians(latencies_s, seed))
    positions = sorted(other[0] for other in refits if other is not None) or [at]
    cut = len(positions) // 40
    return Hinge(at, min(at, positions[cut]), max(at, positions[-1 - cut]), f)


def fit_bend(loads: Sequence[float], medians: Sequence[float]) -> tuple[float, float] | None:
    """Return the best bend and its F, or None if no fit rises. Needs at least MIN_HINGE_LOADS ascending loads.

    The bend is at a load, or where the flat line on the left meets the free line on the right (Hudson, Fitting
    segmented curves whose join points have to be estimated, JASA 61, 1966). At least two loads must be on the rise.
    """
    candidates = (*loads[:-2], *_find_intersections(loads, medians))
    explained, at = max((_compute_explained_squares(loads, medians, candidate), candidate) for candidate in candidates)
    mean = fmean(medians)
    total = math.fsum((value - mean) ** 2 for value in medians)
    if explained <= 0 or total <= _ROUNDING_TOLERANCE * mean**2:
        return None
    residual = total - explained
    return at, math.inf if residual <= _ROUNDING_TOLERANCE * total else explained / 2 / (residual / (len(loads) - 3))


def _find_intersections(loads: Sequence[float], medians: Sequence[float]) -> Iterator[float]:
    for count in range(1, len(loads) - 1):
        products, squares = _compute_moments(loads[count:], medians[count:])
        if products > 0:
            above = fmean(medians[count:]) - fmean(medians[:count])
            position = fmean(loads[count:]) - above * squares / products
            if loads[count - 1] < position < loads[count]:
                yield position


def _compute_explained_squares(loads: Sequence[float], medians: Sequence[float], position: float) -> float:
    """Return the sum of squares explained by a rise from `position`; 0 if it falls."""
    products, squares = _compute_moments([max(0.0, load - position) for load in loads], medians)
    return products**2 / squares if products > 0 else 0.0


def _compute_moments(xs: Sequence[float], values: Sequence[float]) -> tuple[float, float]:
    """Return the centred sums of products and squares, whose quotient is the slope."""
    mean = sum(xs) / len(xs)
    centred = [x - mean for x in xs]
    return sum(x * y for x, y in zip(centred, values, strict=True)), sum(x * x for x in centred)


def _resample_medians(latencies_s: Sequence[Sequence[float]], seed: int) -> Iterator[list[float]]:
    """Yield each load's median after resampling with replacement."""
    drawn = [[median(batch) for batch in split_into_batches(values, _MAX_RESAMPLE_VALUES)] for values in latencies_s]
    uniform = iter(draw_uniform(seed, _RESAMPLES * sum(map(len, drawn))))
    for _ in range(_RESAMPLES):
        yield [median([batch[int(next(uniform) * len(batch))] for _ in batch]) for batch in drawn]
