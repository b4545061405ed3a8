"""How much load a cluster takes before it answers more slowly: the knee of a ramp, or none.

A knee is the first load at which the latency is over a multiple of the baseline's, and only when a
second measurement says so too. Whatever could not be measured is no calm step: it makes the answer
"inconclusive", unless the knee shows without it.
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
"""Over it a step counts as slow. Ramps of 8 % noise never reach it by chance; field report 003 rose
2.6 times at its knee."""
LEAST_SAMPLES = 5
"""Of a step. The synthetic ramps that these rules were tried on had medians of five."""

LEAST_Z = 3.0
"""How far the slow latencies have to lie above the calm ones, in standard deviations of their rank
sum. Of 3,200 flat ramps whose latencies scattered by factors of 1.2 to 2.7, 43 had two slow steps
in a row by chance, and 4 of those reached it. Five calm and ten slow samples can."""


Named = Callable[[float], str]
"""A load in words, with its unit."""


@dataclass(frozen=True, slots=True)
class LoadStep:
    """One step of a ramp as it was measured, without the time in which it settled.

    `load` is how much there was (workers a node, requests a second); the lowest of a ramp is its
    baseline, and a load may come again. `latencies_s` are figures of one kind in order of time:
    single probes, or the p50 (or all the p99) of windows; None: no answer in time. `flaws` are why
    the step does not count ("the leader moved").
    """

    load: float
    latencies_s: tuple[float | None, ...]
    flaws: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Knee:
    """The latency is `ratio` times the baseline's at `load`, and stays up; at `calm_to`, the next
    lower load that counts, it was not over the multiple. `hinge`: where the rise begins, if a level
    line and then a straight one describe the ramp."""

    load: float
    calm_to: float
    ratio: float
    baseline_s: float
    hinge: Hinge | None


@dataclass(frozen=True, slots=True)
class NoKnee:
    """Up to the load `up_to`; the slowest step had `ratio` times the baseline's latency."""

    up_to: float
    ratio: float
    baseline_s: float


@dataclass(frozen=True, slots=True)
class Inconclusive:
    """The ramp says neither, and why. Up to `calm_to` there was no knee; None: not even that."""

    reasons: tuple[str, ...]
    calm_to: float | None = None


@dataclass(frozen=True, slots=True)
class _Level:
    """All steps of one load that count: `latencies_s` of all, `medians_s` of each."""

    load: float
    latencies_s: tuple[float, ...]
    medians_s: tuple[float, ...]
    ratio: float


def find(
    steps: Sequence[LoadStep],
    *,
    seed: int,
    slo_ratio: float = SLO_RATIO,
    named: Named = lambda load: f"load {format_number(load)}",
) -> Knee | NoKnee | Inconclusive:
    """The knee of a ramp, whose steps may come in any order. `seed` is for the hinge's interval,
    `named` for the reasons."""
    flawed = {step: f"{named(step.load)}: {flaw}" for step in steps if (flaw := _flaw(step))}
    levels = _levels(step for step in steps if step not in flawed)
    if not levels or levels[0].load > min(step.load for step in steps):
        return Inconclusive((*flawed.values(), "the ramp has no baseline"))
    if doubt := _doubt(levels, slo_ratio, named):
        return Inconclusive((*flawed.values(), doubt))
    slow = _first_slow(levels, slo_ratio)
    if slow is None:
        return _calm(levels, flawed, slo_ratio, named)
    own, calm = levels[slow], levels[slow - 1]
    if _rise_z(levels, slow) < LEAST_Z:
        reason = f"{named(own.load)}: the latencies scatter as much as they rise: measure longer"
        return Inconclusive((*flawed.values(), reason))
    baseline_s = median(levels[0].latencies_s)
    return Knee(own.load, calm.load, own.ratio, baseline_s, _hinge(levels, seed))


def _flaw(step: LoadStep) -> str:
    """Why a step does not count; empty: it does."""
    known = [latency for latency in step.latencies_s if latency is not None]
    if step.flaws:
        return "; ".join(step.flaws)
    if not all(0 < latency < math.inf for latency in known):
        return "a latency is no positive number"
    if len(step.latencies_s) < LEAST_SAMPLES:
        return f"{len(step.latencies_s)} samples are too few: {LEAST_SAMPLES} are needed"
    if 2 * len(known) <= len(step.latencies_s):
        return f"{len(known)} of {len(step.latencies_s)} answers came in time"
    return ""


def _levels(steps: Iterable[LoadStep]) -> list[_Level]:
    """By load, ascending, each with its ratio to the lowest."""
    levels: list[_Level] = []
    for load, same in groupby(sorted(steps, key=_load), key=_load):
        each = [_answers(step) for step in same]
        latencies_s = tuple(latency for own in each for latency in own)
        baseline_s = median(levels[0].latencies_s if levels else latencies_s)
        ratio = median(latencies_s) / baseline_s
        levels.append(_Level(load, latencies_s, tuple(map(median, each)), ratio))
    return levels


def _load(step: LoadStep) -> float:
    return step.load


def _answers(step: LoadStep) -> tuple[float, ...]:
    """An answer that did not come in time counts as the slowest that did: leaving it out would make
    a cluster faster that answers less. The median is the same as if its time were known."""
    slowest = max(latency for latency in step.latencies_s if latency is not None)
    return tuple(slowest if latency is None else latency for latency in step.latencies_s)


def _doubt(levels: Sequence[_Level], slo_ratio: float, named: Named) -> str:
    """Why something else than the load moves the latency: it fell, as far as would count as a rise,
    while the load grew or was the baseline's again."""
    if len(levels) < 2:
        return "the ramp has one load only"
    lowest, highest = min(levels[0].medians_s), max(levels[0].medians_s)
    if highest > slo_ratio * lowest:
        return f"the baseline itself went from {format_duration(lowest)} to {format_duration(highest)}"
    top = levels[0]
    for level in levels:
        if top.ratio > slo_ratio * level.ratio:
            fell = f"from {format_number(top.ratio, 2)} to {format_number(level.ratio, 2)} times the baseline's"
            return f"latency fell {fell} while load grew: {named(top.load)}, {named(level.load)}"
        top = max(top, level, key=lambda each: each.ratio)
    return ""


def _first_slow(levels: Sequence[_Level], slo_ratio: float) -> int | None:
    """The first load over the multiple that the next load, or a repeat of it, confirms."""
    limit_s = slo_ratio * median(levels[0].latencies_s)
    for index, level in enumerate(levels):
        again = sum(own > limit_s for own in level.medians_s) > 1
        after = index + 1 < len(levels) and levels[index + 1].ratio > slo_ratio
        if level.ratio > slo_ratio and (again or after):
            return index
    return None


def _rise_z(levels: Sequence[_Level], slow: int) -> float:
    """The rank sum of the latencies from `levels[slow]` on against those below (Mann & Whitney,
    Annals of Mathematical Statistics 18, 1947). Uncorrected for ties it errs towards caution."""
    calm = sorted(latency for level in levels[:slow] for latency in level.latencies_s)
    above = [latency for level in levels[slow:] for latency in level.latencies_s]
    wins = sum(bisect_left(calm, own) + bisect_right(calm, own) for own in above) / 2
    pairs = len(calm) * len(above)
    return (wins - pairs / 2) / math.sqrt(pairs * (len(calm) + len(above) + 1) / 12)


def _hinge(levels: Sequence[_Level], seed: int) -> Hinge | None:
    loads = [level.load for level in levels]
    return hinge.find(loads, [level.latencies_s for level in levels], seed=seed)


def _calm(
    levels: Sequence[_Level], flawed: dict[LoadStep, str], slo_ratio: float, named: Named
) -> NoKnee | Inconclusive:
    """No confirmed rise: nothing at all, if the highest load was measured and calm."""
    top, below = levels[-1], levels[-2]
    if top.ratio > slo_ratio:
        # Two slow steps of one load would have been a knee.
        count = len(top.medians_s)
        but = "and nothing confirms it" if count == 1 else f"but only 1 of {count} steps was slow"
        rise = f"{named(top.load)}: {format_number(top.ratio, 2)} times the baseline's latency"
        reason = f"{rise}, {but}: repeat it, or go one step higher"
        return Inconclusive((*flawed.values(), reason), below.load)
    above = {step: flaw for step, flaw in flawed.items() if step.load > top.load}
    if above:
        return Inconclusive(tuple(above.values()), top.load)
    ratio = max(level.ratio for level in levels)
    return NoKnee(top.load, ratio, median(levels[0].latencies_s))
