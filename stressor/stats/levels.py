"""Follow a series run by run, and confirm a step, or its end, with two runs in a row.

This is for series in which only a large step counts. E-divisive needs several runs to be sure of one, and may revise
what it found. Here a later run never changes an earlier decision. Runs are given by their position in the history.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import fmean, linear_regression, median, stdev
from typing import Protocol

MIN_BASELINE_RUNS = 3
"""Runs that a level needs before a later level is compared with it. The t-test pools the variance,
so a long level after two unusual runs would make any difference significant."""
RECENT_RUNS = 10
_MAX_LEVEL_RUNS = 100
_VARIATION_RUNS = 50
_MIN_DEVIATIONS = 3.4
"""A step must exceed this many standard deviations of its baseline. That bounds false alarms where runs vary or drift
more than the smallest step allows for."""
_MAX_USUAL_DIFFERENCES = 5.0
"""A difference between two runs of over this many median differences is a step or an outlier, and not variation."""


@dataclass(slots=True)
class Step:
    """The `runs` that are worse than the `baseline` before them. With one run, the step is not confirmed yet.

    `resolved_by` is the first of the two runs that were back at the baseline.
    """

    baseline: Sequence[int]
    runs: Sequence[int]
    resolved_by: int | None = None


class StepTest(Protocol):
    """Compares runs with a level. `open_steps` are the confirmed steps that are not resolved, oldest first."""

    def is_worse(self, level: Sequence[int], runs: Sequence[int], open_steps: Sequence[Step]) -> bool: ...

    def is_resolved(self, step: Step, runs: Sequence[int], open_steps: Sequence[Step]) -> bool: ...


@dataclass(slots=True)
class TrackedLevels:
    """The steps of a series, oldest first. `outliers` are worse runs that the next run did not confirm."""

    steps: list[Step] = field(default_factory=list)
    outliers: list[Step] = field(default_factory=list)


def track_levels(positions: Sequence[int], test: StepTest) -> TrackedLevels:
    """Find the steps among the runs at `positions`. Worse runs never join the baseline that they are compared with."""
    tracked, level = TrackedLevels(), list[int]()
    previous: int | None = None
    is_suspect = False
    for run in positions:
        open_steps = [step for step in tracked.steps if step.resolved_by is None]
        if previous is not None:
            pair = [previous, run]
            resolved = [step for step in open_steps if test.is_resolved(step, pair, open_steps)]
            for step in resolved:
                step.resolved_by = previous
            if resolved:
                has_later_step = open_steps[-1].resolved_by is None
                level, previous = pair if has_later_step else [*resolved[0].baseline, *pair], None
                continue
            if len(level) >= MIN_BASELINE_RUNS and test.is_worse(level, pair, open_steps):
                tracked.steps.append(Step(level, pair))
                level, previous = list(pair), None
                continue
            if is_suspect:
                tracked.outliers.append(Step(list(level), [previous]))
            else:
                level.append(previous)
        previous = run
        is_suspect = len(level) >= MIN_BASELINE_RUNS and test.is_worse(level, [run], open_steps)
    if previous is not None and is_suspect:
        tracked.steps.append(Step(level, [previous]))
    return tracked


def sample_level(level: Sequence[int], count: int) -> Sequence[int]:
    """Return at most `count` runs from the whole level. With only the newest, a slow rise would never be found."""
    return level[:: -math.ceil(len(level) / count)]


def _measure_scatter(values: Sequence[float]) -> float:
    """Return the standard deviation around the values' trend, so that a slow rise cannot hide itself."""
    slope, _ = linear_regression(range(len(values)), values)
    return stdev(value - slope * position for position, value in enumerate(values))


@dataclass(frozen=True, slots=True)
class RatioTest:
    """Compares the logarithms of values, of which a higher one is worse.

    A step must be at least `min_step`, which slow drift does not reach. It must also be unlikely, by `max_p`, for the
    variation between one run and the next.
    """

    logarithms: Mapping[int, float]
    min_step: float
    max_p: float

    def is_worse(self, level: Sequence[int], runs: Sequence[int], open_steps: Sequence[Step]) -> bool:
        rises = self._measure_rises(level, runs)
        # Each run must show the step, so that one outlier is not confirmed by the ordinary run beside it.
        if fmean(rises) < self.min_step or min(rises) < max(self.min_step / 2, max(rises) / 3):
            return False
        if fmean(rises) < _MIN_DEVIATIONS * _measure_scatter(self._list_baseline_values(level)):
            return False
        error = self._estimate_variation(runs[0]) * math.sqrt(1 / len(runs) + 1 / len(level))
        p = math.erfc(fmean(rises) / error / math.sqrt(2)) if error else 0.0
        return p < self.max_p

    def is_resolved(self, step: Step, runs: Sequence[int], open_steps: Sequence[Step]) -> bool:
        """Less than half of the smallest step must remain, so that a partial fix or one lucky run resolves nothing."""
        rises = self._measure_rises(step.baseline, runs)
        return fmean(rises) < self.min_step / 2 and max(rises) < self.min_step

    def _measure_rises(self, level: Sequence[int], runs: Sequence[int]) -> list[float]:
        usual = median(self._list_baseline_values(level))
        return [self.logarithms[run] - usual for run in runs]

    def _list_baseline_values(self, level: Sequence[int]) -> list[float]:
        values = [self.logarithms[run] for run in sample_level(level, _MAX_LEVEL_RUNS)]
        recent = [self.logarithms[run] for run in level[-RECENT_RUNS:]]
        # A lasting improvement is the new baseline: to lose it again is a regression.
        if median(recent) < median(values) - self.min_step:
            values = recent
        # Runs from before an improvement are not variation.
        usual = median(values)
        near = [value for value in values if abs(value - usual) < 2 * self.min_step]
        return near if len(near) >= MIN_BASELINE_RUNS else values

    def _estimate_variation(self, before: int) -> float:
        """Estimate the standard deviation from successive runs, so that earlier steps and drift do not count."""
        earlier = [value for run, value in self.logarithms.items() if run < before][-_VARIATION_RUNS:]
        differences = [abs(new - old) for old, new in pairwise(earlier)]
        limit = _MAX_USUAL_DIFFERENCES * median(differences)
        return fmean(difference for difference in differences if difference <= limit) * math.sqrt(math.pi) / 2
