"""Detect changes in the level of a metric over a history of runs.

`stats.edivisive` finds the boundaries between levels; this module handles missing values and outliers. A change is
suspected after one run and confirmed when a second run shows it. bench/changepoint measures the error rates.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cache
from itertools import pairwise
from statistics import median
from typing import NamedTuple

from stressor.base import wire
from stressor.base.model.outcomes import Verdict
from stressor.base.stats import edivisive
from stressor.base.stats.edivisive import Segment, compute_p_value

MIN_DATA_POINTS = 10
"""Shorter histories are not evaluated. Orion once reported a change at the second run (orion#263)."""
MIN_BASELINE_RUNS = 3
"""Runs that a level needs before a later level is compared with it. The t-test pools the variance,
so a long level after two unusual runs would make any difference significant."""
RECENT_RUNS = 10
MAX_P = 0.0001
"""Otava's default of 0.001 gives up to ten times as many false positives (bench/changepoint). Candidate boundaries
use ten times this value."""
SEARCH_WINDOW = 50
"""Points that are searched at a time; Otava's default."""
RESOLVED_MIN_P = 0.01
"""A regression is resolved if the remaining difference has at least this p. With MAX_P, two runs after a partial fix
would count as a full one."""
MIN_INTERMITTENT_RUNS = 3
"""This many worse outliers in RECENT_RUNS runs are no accident: the metric does not pass."""
MAX_VALUE = 1e100
"""A larger value is not a measurement, and its square could overflow."""


class DataPoint(NamedTuple):
    """A run's start (Unix time) and value; None if missing or invalid."""

    at_s: float
    value: float | None


class WorseDirection(StrEnum):
    """The direction in which a metric gets worse. EITHER: any change is a regression."""

    HIGHER = "higher"
    LOWER = "lower"
    EITHER = "either"


@wire.names()
@dataclass(frozen=True, slots=True)
class DetectionRules:
    """What counts as a change.

    `precision` is the smallest difference that counts, in the metric's unit. It should be at least the measurement's
    resolution (1000 for milliseconds from whole-second timestamps). `max_p` is the significance level.
    """

    precision: float = 0.0
    worse: WorseDirection = WorseDirection.EITHER
    max_p: float = MAX_P


class ChangeStatus(StrEnum):
    """SUSPECT: only one recent run shows it. RESOLVED: a regression whose recovery is confirmed.

    UNDECIDED: a regression in the stored history that later runs can neither confirm nor resolve.
    """

    SUSPECT = "suspect"
    CONFIRMED = "confirmed"
    UNDECIDED = "undecided"
    RESOLVED = "resolved"


@wire.names(renamed={"status": "standing"})
@dataclass(frozen=True, slots=True)
class ChangePoint:
    """A change of level between the history positions `last_before` and `first_after`.

    Runs between them are missing or outliers. `before` and `after` are the levels' medians. `ratio` is after / before;
    None unless before > 0 and after >= 0. `p` is from Student's t-test, and None for a function.
    `resolved_by` is the first run of the level that resolved a regression.
    """

    last_before: int
    first_after: int
    before: float
    after: float
    ratio: float | None
    p: float | None
    status: ChangeStatus
    regression: bool
    resolved_by: int | None = None


@dataclass(frozen=True, slots=True)
class MetricEvaluation:
    """The changes of one metric.

    `outliers` and `short_baseline` are the positions of excluded runs: outliers, and levels too short for a baseline.
    `unknown` says why the latest run was not evaluated.
    `worse_outliers` are the recent runs that were far worse than their neighbours, and started no change.
    """

    changes: tuple[ChangePoint, ...]
    outliers: tuple[int, ...]
    unknown: str
    short_baseline: tuple[int, ...] = ()
    worse_outliers: tuple[int, ...] = ()

    def get_verdict(self, since: int = 0) -> Verdict:
        """FAIL if an open regression starts at position `since` or later. A suspect does not fail."""
        if any(is_open_regression(change) and change.first_after >= since for change in self.changes):
            return Verdict.FAIL
        return Verdict.UNKNOWN if self.unknown else Verdict.PASS


def is_open_regression(change: ChangePoint) -> bool:
    """Return whether the change is a confirmed, unresolved regression."""
    return change.regression and change.status is ChangeStatus.CONFIRMED


def detect_changes(points: Sequence[DataPoint], rules: DetectionRules) -> MetricEvaluation:
    """Return every change, oldest first. Raises ValueError for unordered points or a rule out of range."""
    if not (0 <= rules.precision < math.inf and 0 < rules.max_p < 1):
        raise ValueError(f"precision {rules.precision}, max_p {rules.max_p}")
    starts_s = [point.at_s for point in points]
    if starts_s != sorted(starts_s):
        raise ValueError("the data points are not in time order")
    measured = {
        index: point.value
        for index, point in enumerate(points)
        if point.value is not None and abs(point.value) <= MAX_VALUE
    }
    if len(measured) < MIN_DATA_POINTS:
        reason = f"measured by {len(measured)} runs; {MIN_DATA_POINTS} are needed"
        return MetricEvaluation((), (), reason)
    evaluation = _search_changes(measured, rules)
    if max(measured) < len(points) - 1:
        return replace(evaluation, unknown="not measured in the latest run")
    return evaluation


def _add_worse_outliers(
    evaluation: MetricEvaluation, outliers: Sequence[int], positions: Sequence[int]
) -> MetricEvaluation:
    """Add the `outliers` among the last of `positions`. Too many make the metric unknown: a suspect counts as one."""
    regressions = [change for change in evaluation.changes if change.regression]
    recent = set(positions[-RECENT_RUNS:])
    worse = recent.intersection(outliers) - {change.first_after for change in regressions}
    suspects = recent.intersection(item.first_after for item in regressions if item.status is ChangeStatus.SUSPECT)
    count, reason = len(worse | suspects), ""
    if count >= MIN_INTERMITTENT_RUNS:
        reason = (
            f"{count} of the last {len(recent)} runs were far worse than the others, and the limit is"
            f" {MIN_INTERMITTENT_RUNS - 1}: find out what those runs share"
        )
    return replace(evaluation, worse_outliers=tuple(sorted(worse)), unknown=reason)


def _search_changes(measured: Mapping[int, float], rules: DetectionRules) -> MetricEvaluation:
    positions, values = list(measured), list(measured.values())
    outlier_indexes = edivisive.find_outliers(values, rules.precision)
    excluded = frozenset(outlier_indexes)
    included = [index for index in range(len(values)) if index not in excluded]
    included_values = [values[index] for index in included]
    boundaries = edivisive.find_boundaries(included_values, window=SEARCH_WINDOW, max_p=10 * rules.max_p)
    detector = _ChangeDetector(included_values, rules)
    changes, short_baseline = detector.evaluate_boundaries(boundaries, [positions[index] for index in included])
    evaluation = MetricEvaluation(changes, tuple(positions[index] for index in outlier_indexes), "", short_baseline)
    starts = [change.first_after for change in changes if change.status is not ChangeStatus.SUSPECT]
    worse = _find_worse_outliers(values, bisect_left(positions, max(starts, default=0)), rules)
    return _add_worse_outliers(evaluation, [positions[index] for index in worse], positions)


def _find_worse_outliers(values: Sequence[float], level_start: int, rules: DetectionRules) -> list[int]:
    """Return the indexes of the recent worse outliers. They need not be isolated: several of them are the finding."""
    first_recent = len(values) - RECENT_RUNS
    first_runs = sorted(values[level_start:first_recent][:RECENT_RUNS])
    outliers = []
    for index in range(first_recent, len(values)):
        deviation = edivisive.measure_deviation(values, index, rules.precision)
        if not deviation or not _is_worse_direction(rules, is_higher=deviation > 0):
            continue
        # A value that the level had twice from its start is usual, as for a small count or machines that take turns.
        if len(first_runs) > 1:
            excess = values[index] - first_runs[-2] if deviation > 0 else first_runs[1] - values[index]
            if excess <= rules.precision:
                continue
        outliers.append(index)
    return outliers


def _is_worse_direction(rules: DetectionRules, *, is_higher: bool) -> bool:
    return rules.worse is WorseDirection.EITHER or is_higher == (rules.worse is WorseDirection.HIGHER)


def compute_ratio(old: float, new: float) -> float | None:
    """A ratio to zero or less is meaningless: -10 is half of -20, yet larger."""
    return new / old if old > 0 and 0 <= new / old < math.inf else None


class _ChangeDetector:
    """Detects changes in a metric's measured values, without outliers."""

    def __init__(self, values: Sequence[float], rules: DetectionRules) -> None:
        self._values, self._rules = values, rules
        self._get_median: Callable[[Segment], float] = cache(self._compute_median)
        self._get_p_value: edivisive.PValueFunction = cache(compute_p_value)
        self._is_supported: Callable[[Segment, Segment], bool] = cache(self._check_support)

    def evaluate_boundaries(
        self, boundaries: frozenset[int], positions: Sequence[int]
    ) -> tuple[tuple[ChangePoint, ...], tuple[int, ...]]:
        """Return the changes, and the positions of the runs that are too few for a baseline.
        `positions` has the position of each value in the history."""
        detector, skipped = self, list[int]()
        while True:
            changes = detector.list_changes(boundaries, positions)
            short = _find_short_baselines(changes, positions)
            if not short:
                return changes, tuple(sorted(skipped))
            skipped += short
            remaining = [index for index, position in enumerate(positions) if position not in short]
            detector = _ChangeDetector([detector._values[index] for index in remaining], self._rules)
            boundaries = frozenset(bisect_left(remaining, boundary) for boundary in boundaries) - {0}
            positions = [positions[index] for index in remaining]

    def list_changes(self, boundaries: frozenset[int], positions: Sequence[int]) -> tuple[ChangePoint, ...]:
        """Return the changes at significant boundaries. `positions` maps values to the history."""
        candidates = _merge_single_points(edivisive.split_segments(self._values, boundaries))
        levels = edivisive.merge_segments(candidates, self._rules.max_p, self._measure_step, self._score_boundary)
        changes: list[ChangePoint] = []
        for before, after in pairwise(levels):
            change = self._build_change(before, after, positions)
            undone = self._find_undone(changes, levels, change.after > change.before)
            if change.status is ChangeStatus.CONFIRMED:
                for index in undone:
                    resolved_by = change.first_after
                    changes[index] = replace(changes[index], status=ChangeStatus.RESOLVED, resolved_by=resolved_by)
            # A return to the old level is not a regression, even if EITHER direction is worse.
            changes.append(replace(change, regression=False) if undone else change)
        return tuple(changes)

    def _find_undone(self, changes: Sequence[ChangePoint], levels: Sequence[Segment], up: bool) -> list[int]:
        """Return the open regressions that the next change reverses, to a level no worse than before them.

        The level before `changes[i]` is `levels[i]`.
        """
        next_level, max_p = levels[len(changes) + 1], max(RESOLVED_MIN_P, self._rules.max_p)
        return [
            index
            for index, change in enumerate(changes)
            if is_open_regression(change)
            and (change.after > change.before) != up
            and not self._is_worse(levels[index], next_level, max_p)
        ]

    def _build_change(self, before: Segment, after: Segment, positions: Sequence[int]) -> ChangePoint:
        old, new = self._get_median(before), self._get_median(after)
        return ChangePoint(
            last_before=positions[after.start - 1],
            first_after=positions[after.start],
            before=old,
            after=new,
            ratio=compute_ratio(old, new),
            p=self._get_p_value(before, after),
            status=ChangeStatus.CONFIRMED if self._is_supported(before, after) else ChangeStatus.SUSPECT,
            regression=self._is_worse(before, after, self._rules.max_p),
        )

    def _score_boundary(self, before: Segment, after: Segment) -> float:
        """Return the p-value, plus 1 if the boundary is insignificant or rests on one run other than the latest.

        The order is preserved, so such a run merges with its most similar neighbour.
        """
        p = self._get_p_value(before, after)
        is_newest = after.start + after.count == len(self._values)
        is_significant = p < self._rules.max_p and self._is_supported(after, before)
        return p if is_significant and (is_newest or self._is_supported(before, after)) else 1 + p

    def _check_support(self, other: Segment, level: Segment) -> bool:
        """Return whether `level` still differs from `other` without its most extreme value."""
        values = sorted(self._values[level.start : level.start + level.count])
        values.pop(-1 if values[-1] - other.mean > other.mean - values[0] else 0)
        if not values:
            return False
        return compute_p_value(other, edivisive.build_segment(values, 0, len(values))) <= 10 * self._rules.max_p

    def _measure_step(self, before: Segment, after: Segment) -> float:
        """Return the distance in multiples of the smallest step that counts.

        It uses medians: with means, one rounded value could shrink a one-second step below one second.
        """
        old, new = self._get_median(before), self._get_median(after)
        # Allow for floating-point differences from the order of operations.
        if math.isclose(old, new, rel_tol=1e-12):
            return 0.0
        if self._rules.precision == 0:
            return math.inf
        # 0.3 - 0.2 is a little less than 0.1.
        return abs(new - old) / self._rules.precision * (1 + 1e-9)

    def _is_worse(self, before: Segment, after: Segment, max_p: float) -> bool:
        """Return whether going from `before` to `after` would be a regression."""
        if not _is_worse_direction(self._rules, is_higher=self._get_median(after) > self._get_median(before)):
            return False
        return self._measure_step(before, after) >= 1 and self._get_p_value(before, after) < max_p

    def _compute_median(self, level: Segment) -> float:
        return median(self._values[level.start : level.start + level.count])


def _find_short_baselines(changes: Sequence[ChangePoint], positions: Sequence[int]) -> set[int]:
    """Return the positions of the runs in levels that are too short to be a baseline: the first
    level, and a brief improvement whose end would count as a regression. A brief fix of a
    regression is not one of them, because the level before that regression supports it."""
    fixes = {change.resolved_by for change in changes}
    short: set[int] = set()
    for previous, change in zip((None, *changes), changes, strict=False):
        start = bisect_left(positions, previous.first_after) if previous else 0
        level = positions[start : bisect_left(positions, change.first_after)]
        if len(level) < MIN_BASELINE_RUNS and (
            previous is None
            or (
                not previous.regression
                and previous.first_after not in fixes
                and change.regression
                and change.status is not ChangeStatus.SUSPECT
            )
        ):
            short.update(level)
    return short


def _merge_single_points(levels: Sequence[Segment]) -> list[Segment]:
    """Merge each one-point level, except the latest, into its nearer neighbour."""
    merged, index = list(levels), 0
    while index < len(merged) - 1:
        if merged[index].count == 1:
            distances = [abs(merged[neighbour].mean - merged[index].mean) for neighbour in (index - 1, index + 1)]
            index -= index > 0 and distances[0] <= distances[1]
            merged[index : index + 2] = [edivisive.combine_segments(merged[index], merged[index + 1])]
        index += 1
    return merged
