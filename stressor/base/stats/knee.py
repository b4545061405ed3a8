"""Find the knee of a ramp: the load at which latency starts to rise.

The knee is the first load whose latency exceeds a multiple of the baseline, confirmed by a second measurement. An
invalid step never counts as fast: it makes the result inconclusive, unless the knee is visible without it.
"""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations, groupby, pairwise
from operator import attrgetter
from statistics import fmean, median

from stressor.base.stats.inference import draw_uniform, split_into_batches

# Fit a hinge: flat latency up to a load, then a linear rise.
#
# Such a fit always bends somewhere, so it counts only if it explains far more than chance. kneed 0.9.0, which always
# answers, found a knee in 99 of 100 flat ramps.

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
    """The load `at` which the rise starts, and its 95 % interval from within-load variation."""

    at: float
    low: float
    high: float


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
    at = fit[0]
    refits = (fit_bend(loads, medians) for medians in _resample_medians(latencies_s, seed))
    positions = sorted(other[0] for other in refits if other is not None) or [at]
    cut = len(positions) // 40
    return Hinge(at, min(at, positions[cut]), max(at, positions[-1 - cut]))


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


SLO_RATIO = 1.5
"""A step above this multiple of the baseline is slow. Ramps with 8 % noise never reach it by chance; a real cluster
rose 2.6 times at its knee."""
MIN_SAMPLES = 5
"""Per step. These rules were tested on synthetic ramps with medians of five."""

MIN_RISE_Z = 3.0
"""The required rank-sum z of slow over fast latencies. Of 3,200 flat ramps with noise factors of 1.2 to 2.7, 43 had two
slow steps in a row by chance, and 4 of those reached it. Five fast and ten slow samples can reach it."""


@dataclass(frozen=True, slots=True)
class RampStep:
    """One measured step of a ramp, without its warm-up.

    `load` is in any unit, such as workers per node. The lowest load is the baseline, and loads may repeat.
    `latencies_s` are values of one kind in time order (single probes, or a quantile per window); None is a timeout.
    """

    load: float
    latencies_s: tuple[float | None, ...]
    is_valid: bool = True


@dataclass(frozen=True, slots=True)
class Knee:
    """From `load` on, latency stays high, starting at `ratio` times the baseline.

    `flat_up_to` is the next lower valid load. `hinge` is where the rise starts, if a piecewise linear fit describes the
    ramp.
    """

    load: float
    flat_up_to: float
    ratio: float
    baseline_s: float
    hinge: Hinge | None


@dataclass(frozen=True, slots=True)
class NoKnee:
    """No knee up to the load `up_to`. The slowest step had `ratio` times the baseline latency."""

    up_to: float
    ratio: float


@dataclass(frozen=True, slots=True)
class _LoadLevel:
    """All valid steps at one load: their pooled latencies and each step's median."""

    load: float
    latencies_s: tuple[float, ...]
    medians_s: tuple[float, ...]
    ratio: float


def find_knee(steps: Sequence[RampStep], *, seed: int) -> Knee | NoKnee | None:
    """Find the knee in steps of any order, or return None if they are inconclusive. `seed` is for the hinge."""
    levels = _group_by_load(filter(_is_usable, steps))
    if len(levels) < 2 or levels[0].load > min(step.load for step in steps) or _is_confounded(levels):
        return None
    slow = _find_first_slow(levels)
    if slow is None:
        top = levels[-1]
        is_flat = top.load == max(step.load for step in steps) and top.ratio <= SLO_RATIO
        return NoKnee(top.load, max(level.ratio for level in levels)) if is_flat else None
    if _compute_rise_z(levels, slow) < MIN_RISE_Z:
        return None
    hinge = find_hinge([level.load for level in levels], [level.latencies_s for level in levels], seed=seed)
    return Knee(levels[slow].load, levels[slow - 1].load, levels[slow].ratio, median(levels[0].latencies_s), hinge)


def _is_usable(step: RampStep) -> bool:
    answered = [latency for latency in step.latencies_s if latency is not None]
    has_enough = len(step.latencies_s) >= MIN_SAMPLES and 2 * len(answered) > len(step.latencies_s)
    return step.is_valid and has_enough and all(0 < latency < math.inf for latency in answered)


def _group_by_load(steps: Iterable[RampStep]) -> list[_LoadLevel]:
    """Group steps by ascending load, each with its ratio to the lowest."""
    levels: list[_LoadLevel] = []
    for load, same in groupby(sorted(steps, key=attrgetter("load")), key=attrgetter("load")):
        per_step = [_fill_timeouts(step) for step in same]
        latencies_s = tuple(latency for step_latencies in per_step for latency in step_latencies)
        baseline_s = median(levels[0].latencies_s if levels else latencies_s)
        ratio = median(latencies_s) / baseline_s
        levels.append(_LoadLevel(load, latencies_s, tuple(map(median, per_step)), ratio))
    return levels


def _fill_timeouts(step: RampStep) -> tuple[float, ...]:
    """Count a timeout as the slowest response. Dropping it would make a cluster that times out look faster."""
    slowest = max(latency for latency in step.latencies_s if latency is not None)
    return tuple(slowest if latency is None else latency for latency in step.latencies_s)


def _is_confounded(levels: Sequence[_LoadLevel]) -> bool:
    """Return whether something other than the load moves the latency: it varied or fell as much as a knee rises."""
    if max(levels[0].medians_s) > SLO_RATIO * min(levels[0].medians_s):
        return True
    return any(lower.ratio > SLO_RATIO * higher.ratio for lower, higher in combinations(levels, 2))


def _find_first_slow(levels: Sequence[_LoadLevel]) -> int | None:
    """Return the first slow level that the next level or a repeat confirms."""
    limit_s = SLO_RATIO * median(levels[0].latencies_s)
    for index, level in enumerate(levels):
        is_repeated = sum(median_s > limit_s for median_s in level.medians_s) > 1
        is_next_slow = index + 1 < len(levels) and levels[index + 1].ratio > SLO_RATIO
        if level.ratio > SLO_RATIO and (is_repeated or is_next_slow):
            return index
    return None


def _compute_rise_z(levels: Sequence[_LoadLevel], slow: int) -> float:
    """Return the rank-sum z of the latencies from `levels[slow]` on against those below.

    Mann & Whitney, Annals of Mathematical Statistics 18 (1947). Without a tie correction it is conservative.
    """
    below = sorted(latency for level in levels[:slow] for latency in level.latencies_s)
    above = [latency for level in levels[slow:] for latency in level.latencies_s]
    wins = sum(bisect_left(below, latency_s) + bisect_right(below, latency_s) for latency_s in above) / 2
    pairs = len(below) * len(above)
    return (wins - pairs / 2) / math.sqrt(pairs * (len(below) + len(above) + 1) / 12)


_MAX_FITTED_RATIO = 1000.0
"""Stands for the infinite ratio of a level at which most requests failed."""


def interpolate_crossing(points: Iterable[tuple[float, float, float]]) -> float | None:
    """Return the load at which latency reaches SLO_RATIO times the baseline, or None if it never does.

    `points` are (load, ratio, weight) by ascending load. Neighbours whose ratios fall are averaged until the curve only
    rises, which is isotonic regression; the crossing is interpolated on a logarithmic latency scale.
    """
    blocks: list[tuple[float, float, float]] = []
    for load, ratio, weight in points:
        blocks.append((load, math.log(min(ratio, _MAX_FITTED_RATIO)), weight))
        while len(blocks) > 1 and blocks[-2][1] > blocks[-1][1]:
            loads, logs, weights = zip(blocks.pop(), blocks.pop(), strict=True)
            blocks.append((fmean(loads, weights), fmean(logs, weights), sum(weights)))
    limit = math.log(SLO_RATIO)
    for (load, log, _), (next_load, next_log, _) in pairwise(((0.0, 0.0, 0.0), *blocks)):
        if next_log > limit:
            return load + (next_load - load) * (limit - log) / (next_log - log)
    return None
