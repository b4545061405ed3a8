"""Detect changes in the level of a metric over a history of runs.

`stats.edivisive` finds the boundaries between levels; this module handles missing values and outliers. A change is
suspected after one run and confirmed when a second run shows it. bench/changepoint measures the error rates.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cache
from hashlib import blake2b
from itertools import pairwise
from statistics import median
from struct import pack
from typing import NamedTuple

from stressor import wire
from stressor.core import edivisive, outliers
from stressor.core.edivisive import Level, Search, odds
from stressor.model import Verdict

LEAST_NIGHTS = 10
"""Shorter histories are not evaluated. Orion once reported a change at the second run (orion#263)."""
MIN_BASELINE_RUNS = 3
"""Runs that a level needs before a later level is compared with it. The t-test pools the variance,
so a long level after two unusual runs would make any difference significant."""
MAX_P = 0.0001
"""Otava's default of 0.001 gives up to ten times as many false positives (docs/changepoint.md). Candidate boundaries
use ten times this value."""
WINDOW = 50
"""Points that are searched at a time; Otava's default."""
BACK_P = 0.01
"""A regression is resolved if the remaining difference has at least this p. With MAX_P, two runs after a partial fix
would count as a full one."""
MOST = 1e100
"""A larger value is not a measurement, and its square could overflow."""


class Night(NamedTuple):
    """A run's start (Unix time) and value; None if missing or invalid."""

    at_s: float
    value: float | None


class Worse(StrEnum):
    """The direction in which a metric gets worse. EITHER: any change is a regression."""

    HIGHER = "higher"
    LOWER = "lower"
    EITHER = "either"


@wire.names("precision worse max_p")
@dataclass(frozen=True, slots=True)
class Rules:
    """What counts as a change.

    `precision` is the smallest difference that counts, in the metric's unit. It should be at least the measurement's
    resolution (1000 for milliseconds from whole-second timestamps). `max_p` is the significance level.
    """

    precision: float = 0.0
    worse: Worse = Worse.EITHER
    max_p: float = MAX_P


class Standing(StrEnum):
    """SUSPECT: only one recent run shows it. RESOLVED: a regression whose recovery is confirmed."""

    SUSPECT = "suspect"
    CONFIRMED = "confirmed"
    RESOLVED = "resolved"


@wire.names("last_before first_after before after ratio p standing regression resolved_by")
@dataclass(frozen=True, slots=True)
class Change:
    """A change of level between the history positions `last_before` and `first_after`.

    Runs between them are missing or outliers. `before` and `after` are the levels' medians. `ratio` is after / before;
    None unless before > 0 and after >= 0. `p` is from Student's t-test. `resolved_by` is the first run of the level
    that resolved a regression.
    """

    last_before: int
    first_after: int
    before: float
    after: float
    ratio: float | None
    p: float
    standing: Standing
    regression: bool
    resolved_by: int | None = None


@wire.names("nights outliers start borders digest")
@dataclass(frozen=True, slots=True)
class Settled:
    """The part of a search that later runs cannot change, so that the next evaluation can resume from it.

    `point_count` counts measured points, and `outliers` are positions among them. `start` and `boundaries` are the
    search state over the rest. `digest` covers the values and rules.
    """

    nights: int = 0
    outliers: tuple[int, ...] = ()
    start: int = 0
    borders: tuple[int, ...] = ()
    digest: str = ""


@wire.names("changes outliers unknown settled short_baseline?")
@dataclass(frozen=True, slots=True)
class Judgement:
    """The changes of one metric.

    `outliers` and `short_baseline` are the positions of excluded runs: outliers, and levels too short for a baseline.
    `unknown` says why the latest run was not evaluated.
    """

    changes: tuple[Change, ...]
    outliers: tuple[int, ...]
    unknown: str
    settled: Settled
    short_baseline: tuple[int, ...] = ()

    def verdict(self, since: int = 0) -> Verdict:
        """FAIL if an open regression starts at position `since` or later. A suspect does not fail."""
        if any(is_open(one) and one.first_after >= since for one in self.changes):
            return Verdict.FAIL
        return Verdict.UNKNOWN if self.unknown else Verdict.PASS


def is_open(change: Change) -> bool:
    """Return whether the change is a confirmed, unresolved regression."""
    return change.regression and change.standing is Standing.CONFIRMED


def judge(nights: Sequence[Night], rules: Rules, settled: Settled = Settled()) -> Judgement:
    """Return every change, oldest first. Raises ValueError for unordered points or a rule out of range.

    `checkpoint` comes from evaluating a prefix of this history. It only saves time, and is ignored if the values or
    rules have changed.
    """
    if not (0 <= rules.precision < math.inf and 0 < rules.max_p < 1):
        raise ValueError(f"precision {rules.precision}, max_p {rules.max_p}")
    starts_s = [night.at_s for night in nights]
    if starts_s != sorted(starts_s):
        raise ValueError("the data points are not in time order")
    measured = {
        at: night.value for at, night in enumerate(nights) if night.value is not None and abs(night.value) <= MOST
    }
    places, values = list(measured), list(measured.values())
    if len(values) < LEAST_NIGHTS:
        few = f"measured by {len(values)} runs; {LEAST_NIGHTS} are needed"
        return Judgement((), (), few, Settled())
    if settled.digest != _digest(values[: settled.nights], rules):
        settled = Settled()
    odd = (*settled.outliers, *outliers.lone(values, rules.precision, settled.nights))
    left_out = frozenset(odd)
    kept = [at for at in range(len(values)) if at not in left_out]
    metric = _Metric([values[at] for at in kept], rules)
    final = outliers.final(len(values))
    final_odd = tuple(at for at in odd if at < final)
    borders, known = metric.search(final - len(final_odd), settled)
    changes, short_baseline = metric.evaluate_borders(borders, [places[at] for at in kept])
    return Judgement(
        changes,
        tuple(places[at] for at in odd),
        "" if places[-1] == len(nights) - 1 else "not measured in the latest run",
        Settled(
            final,
            final_odd,
            known.start,
            tuple(sorted(known.borders)),
            _digest(values[:final], rules),
        ),
        short_baseline,
    )


def _digest(values: Sequence[float], rules: Rules) -> str:
    method = (WINDOW, outliers.REACH, outliers.LEAST_OFF, rules.precision, rules.max_p)
    packed = pack(f"{len(method) + len(values)}d", *method, *values)
    return blake2b(packed, digest_size=16).hexdigest()


class _Metric:
    """Detects changes in a metric's measured values, without outliers."""

    def __init__(self, values: Sequence[float], rules: Rules) -> None:
        self._values, self._rules = values, rules
        self._middle: Callable[[Level], float] = cache(self._median)
        self._chance: edivisive.Odds = cache(odds)
        self._is_shown: Callable[[Level, Level], bool] = cache(self._shows)

    def search(self, final: int, settled: Settled) -> tuple[frozenset[int], Search]:
        """Search for candidate boundaries, resuming from `checkpoint`."""
        return edivisive.search(
            self._values,
            window=WINDOW,
            max_p=10 * self._rules.max_p,
            final=final,
            known=Search(settled.start, frozenset(settled.borders)),
        )

    def evaluate_borders(
        self, borders: frozenset[int], positions: Sequence[int]
    ) -> tuple[tuple[Change, ...], tuple[int, ...]]:
        """Return the changes, and the positions of the runs that are too few for a baseline.
        `positions` has the position of each value in the history."""
        metric, skipped = self, list[int]()
        while True:
            changes = metric.changes(borders, positions)
            short = _find_short_baselines(changes, positions)
            if not short:
                return changes, tuple(sorted(skipped))
            skipped += short
            remaining = [index for index, at in enumerate(positions) if at not in short]
            metric = _Metric([metric._values[index] for index in remaining], self._rules)
            borders = frozenset(bisect_left(remaining, border) for border in borders) - {0}
            positions = [positions[index] for index in remaining]

    def changes(self, borders: frozenset[int], nights: Sequence[int]) -> tuple[Change, ...]:
        """Return the changes at significant boundaries. `positions` maps values to the history."""
        possible = _without_single(edivisive.levels(self._values, borders))
        levels = edivisive.merge(possible, self._rules.max_p, self._steps, self._odds)
        found: list[Change] = []
        for before, after in pairwise(levels):
            change = self._change(before, after, nights)
            undone = self._undone(found, levels, change.after > change.before)
            if change.standing is Standing.CONFIRMED:
                for at in undone:
                    by = change.first_after
                    found[at] = replace(found[at], standing=Standing.RESOLVED, resolved_by=by)
            # A return to the old level is not a regression, even if EITHER direction is worse.
            found.append(replace(change, regression=False) if undone else change)
        return tuple(found)

    def _undone(self, found: Sequence[Change], levels: Sequence[Level], up: bool) -> list[int]:
        """Return the open regressions that the next change reverses, to a level no worse than before them.

        The level before `changes[i]` is `levels[i]`.
        """
        now, max_p = levels[len(found) + 1], max(BACK_P, self._rules.max_p)
        return [
            at
            for at, one in enumerate(found)
            if is_open(one) and (one.after > one.before) != up and not self._is_worse(levels[at], now, max_p)
        ]

    def _change(self, before: Level, after: Level, nights: Sequence[int]) -> Change:
        old, new = self._middle(before), self._middle(after)
        return Change(
            last_before=nights[after.start - 1],
            first_after=nights[after.start],
            before=old,
            after=new,
            # A ratio to zero or less is meaningless: -10 is half of -20, yet larger.
            ratio=new / old if old > 0 and 0 <= new / old < math.inf else None,
            p=self._chance(before, after),
            standing=Standing.CONFIRMED if self._is_shown(before, after) else Standing.SUSPECT,
            regression=self._is_worse(before, after, self._rules.max_p),
        )

    def _odds(self, before: Level, after: Level) -> float:
        """Return the p-value, plus 1 if the boundary is insignificant or rests on one run other than the latest.

        The order is preserved, so such a run merges with its most similar neighbour.
        """
        p = self._chance(before, after)
        is_newest = after.start + after.count == len(self._values)
        holds = p < self._rules.max_p and self._is_shown(after, before)
        return p if holds and (is_newest or self._is_shown(before, after)) else 1 + p

    def _shows(self, other: Level, level: Level) -> bool:
        """Return whether `level` still differs from `other` without its most extreme value."""
        own = sorted(self._values[level.start : level.start + level.count])
        own.pop(-1 if own[-1] - other.mean > other.mean - own[0] else 0)
        if not own:
            return False
        return odds(other, edivisive.level(own, 0, len(own))) <= 10 * self._rules.max_p

    def _steps(self, before: Level, after: Level) -> float:
        """Return the distance in multiples of the precision.

        It uses medians: with means, one rounded value could shrink a one-second step below one second.
        """
        old, new = self._middle(before), self._middle(after)
        # Allow for floating-point differences from the order of operations.
        if math.isclose(old, new, rel_tol=1e-12):
            return 0.0
        if self._rules.precision == 0:
            return math.inf
        # 0.3 - 0.2 is a little less than 0.1.
        return abs(new - old) / self._rules.precision * (1 + 1e-9)

    def _is_worse(self, before: Level, after: Level, max_p: float) -> bool:
        """Return whether going from `before` to `after` would be a regression."""
        higher = self._middle(after) > self._middle(before)
        if self._rules.worse is not Worse.EITHER and higher != (self._rules.worse is Worse.HIGHER):
            return False
        return self._steps(before, after) >= 1 and self._chance(before, after) < max_p

    def _median(self, level: Level) -> float:
        return median(self._values[level.start : level.start + level.count])


def _find_short_baselines(changes: Sequence[Change], positions: Sequence[int]) -> set[int]:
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
                and change.standing is not Standing.SUSPECT
            )
        ):
            short.update(level)
    return short


def _without_single(levels: Sequence[Level]) -> list[Level]:
    """Merge each one-point level, except the latest, into its nearer neighbour."""
    kept, at = list(levels), 0
    while at < len(kept) - 1:
        if kept[at].count == 1:
            far = [abs(kept[beside].mean - kept[at].mean) for beside in (at - 1, at + 1)]
            at -= at > 0 and far[0] <= far[1]
            kept[at : at + 2] = [edivisive.joined(kept[at], kept[at + 1])]
        at += 1
    return kept
