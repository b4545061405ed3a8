"""Find the knee of a ramp: the load at which latency starts to rise.

The knee is the first load whose latency exceeds a multiple of the baseline, confirmed by a second measurement. An
invalid step never counts as fast: it makes the result inconclusive, unless the knee is visible without it.
"""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby
from statistics import median

from stressor.core import hinge
from stressor.core.hinge import Hinge
from stressor.formatting import format_duration, format_number

SLO_RATIO = 1.5
"""A step above this multiple of the baseline is slow. Ramps with 8 % noise never reach it by chance; a real cluster
rose 2.6 times at its knee."""
MIN_SAMPLES = 5
"""Per step. These rules were tested on synthetic ramps with medians of five."""

MIN_RISE_Z = 3.0
"""The required rank-sum z of slow over fast latencies. Of 3,200 flat ramps with noise factors of 1.2 to 2.7, 43 had two
slow steps in a row by chance, and 4 of those reached it. Five fast and ten slow samples can reach it."""


LoadFormatter = Callable[[float], str]
"""Formats a load with its unit."""


@dataclass(frozen=True, slots=True)
class RampStep:
    """One measured step of a ramp, without its warm-up.

    `load` is in any unit, such as workers per node. The lowest load is the baseline, and loads may repeat.
    `latencies_s` are values of one kind in time order (single probes, or a quantile per window); None is a timeout.
    """

    load: float
    latencies_s: tuple[float | None, ...]
    invalid_reasons: tuple[str, ...] = ()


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
    baseline_s: float


@dataclass(frozen=True, slots=True)
class InconclusiveRamp:
    """Why the ramp has no answer. There was no knee up to `flat_up_to`, if that is known."""

    reasons: tuple[str, ...]
    flat_up_to: float | None = None


@dataclass(frozen=True, slots=True)
class _LoadLevel:
    """All valid steps at one load: their pooled latencies and each step's median."""

    load: float
    latencies_s: tuple[float, ...]
    medians_s: tuple[float, ...]
    ratio: float


def find_knee(
    steps: Sequence[RampStep],
    *,
    seed: int,
    slo_ratio: float = SLO_RATIO,
    format_load: LoadFormatter = lambda load: f"load {format_number(load)}",
) -> Knee | NoKnee | InconclusiveRamp:
    """Find the knee in steps of any order. `seed` is for the hinge's interval."""
    invalid = {step: f"{format_load(step.load)}: {problem}" for step in steps if (problem := _get_invalid_reason(step))}
    levels = _group_by_load(step for step in steps if step not in invalid)
    if not levels or levels[0].load > min(step.load for step in steps):
        return InconclusiveRamp((*invalid.values(), "the ramp has no baseline"))
    if confound := _detect_confound(levels, slo_ratio, format_load):
        return InconclusiveRamp((*invalid.values(), confound))
    slow = _find_first_slow(levels, slo_ratio)
    if slow is None:
        return _conclude_without_knee(levels, invalid, slo_ratio, format_load)
    knee_level, below = levels[slow], levels[slow - 1]
    if _compute_rise_z(levels, slow) < MIN_RISE_Z:
        reason = f"{format_load(knee_level.load)}: the latency rise is within the noise; use longer steps"
        return InconclusiveRamp((*invalid.values(), reason))
    baseline_s = median(levels[0].latencies_s)
    return Knee(knee_level.load, below.load, knee_level.ratio, baseline_s, _fit_hinge(levels, seed))


def _get_invalid_reason(step: RampStep) -> str:
    answered = [latency for latency in step.latencies_s if latency is not None]
    if step.invalid_reasons:
        return "; ".join(step.invalid_reasons)
    if not all(0 < latency < math.inf for latency in answered):
        return "a latency is not a positive number"
    if len(step.latencies_s) < MIN_SAMPLES:
        return f"{len(step.latencies_s)} samples are too few: {MIN_SAMPLES} are needed"
    if 2 * len(answered) <= len(step.latencies_s):
        return f"only {len(answered)} of {len(step.latencies_s)} requests were answered in time"
    return ""


def _group_by_load(steps: Iterable[RampStep]) -> list[_LoadLevel]:
    """Group steps by ascending load, each with its ratio to the lowest."""
    levels: list[_LoadLevel] = []
    for load, same in groupby(sorted(steps, key=_get_load), key=_get_load):
        per_step = [_fill_timeouts(step) for step in same]
        latencies_s = tuple(latency for step_latencies in per_step for latency in step_latencies)
        baseline_s = median(levels[0].latencies_s if levels else latencies_s)
        ratio = median(latencies_s) / baseline_s
        levels.append(_LoadLevel(load, latencies_s, tuple(map(median, per_step)), ratio))
    return levels


def _get_load(step: RampStep) -> float:
    return step.load


def _fill_timeouts(step: RampStep) -> tuple[float, ...]:
    """Count a timeout as the slowest response. Dropping it would make a cluster that times out look faster."""
    slowest = max(latency for latency in step.latencies_s if latency is not None)
    return tuple(slowest if latency is None else latency for latency in step.latencies_s)


def _detect_confound(levels: Sequence[_LoadLevel], slo_ratio: float, format_load: LoadFormatter) -> str:
    """Return a reason if something other than the load moves the latency: it fell as much as a knee rises."""
    if len(levels) < 2:
        return "the ramp has only one load level"
    lowest, highest = min(levels[0].medians_s), max(levels[0].medians_s)
    if highest > slo_ratio * lowest:
        return f"the baseline latency varied from {format_duration(lowest)} to {format_duration(highest)}"
    top = levels[0]
    for level in levels:
        if top.ratio > slo_ratio * level.ratio:
            fell = f"from {format_number(top.ratio, 2)} to {format_number(level.ratio, 2)} times the baseline"
            return f"latency fell {fell} while load grew: {format_load(top.load)}, {format_load(level.load)}"
        top = max(top, level, key=lambda candidate: candidate.ratio)
    return ""


def _find_first_slow(levels: Sequence[_LoadLevel], slo_ratio: float) -> int | None:
    """Return the first slow level that the next level or a repeat confirms."""
    limit_s = slo_ratio * median(levels[0].latencies_s)
    for index, level in enumerate(levels):
        is_repeated = sum(median_s > limit_s for median_s in level.medians_s) > 1
        is_next_slow = index + 1 < len(levels) and levels[index + 1].ratio > slo_ratio
        if level.ratio > slo_ratio and (is_repeated or is_next_slow):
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


def _fit_hinge(levels: Sequence[_LoadLevel], seed: int) -> Hinge | None:
    loads = [level.load for level in levels]
    return hinge.find_hinge(loads, [level.latencies_s for level in levels], seed=seed)


def _conclude_without_knee(
    levels: Sequence[_LoadLevel], invalid: dict[RampStep, str], slo_ratio: float, format_load: LoadFormatter
) -> NoKnee | InconclusiveRamp:
    """Without a confirmed rise, return NoKnee only if the highest load was valid and fast."""
    top, below = levels[-1], levels[-2]
    if top.ratio > slo_ratio:
        # Two slow steps of one load would have been a knee.
        count = len(top.medians_s)
        caveat = "and nothing confirms it" if count == 1 else f"but only 1 of {count} steps was slow"
        rise = f"{format_load(top.load)}: {format_number(top.ratio, 2)} times the baseline latency"
        reason = f"{rise}, {caveat}: repeat the step, or add a higher one"
        return InconclusiveRamp((*invalid.values(), reason), below.load)
    above = {step: problem for step, problem in invalid.items() if step.load > top.load}
    if above:
        return InconclusiveRamp(tuple(above.values()), top.load)
    ratio = max(level.ratio for level in levels)
    return NoKnee(top.load, ratio, median(levels[0].latencies_s))
