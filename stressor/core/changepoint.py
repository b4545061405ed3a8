"""Which night a metric became slower: changes of its level over a history of runs.

core.edivisive finds borders between levels; this module knows what nights are. Some are missing,
some are odd, and one odd night is no change: a change is suspected after its first night, and
confirmed when another one shows it, too. bench/changepoint measures how often that is wrong.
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
"""Fewer measured nights are not judged. Orion once called a second run a change (orion#263)."""
MIN_BASELINE_RUNS = 3
"""Runs that a level needs before a later level is compared with it. The t-test pools the variance,
so a long level after two unusual runs would make any difference significant."""
MAX_P = 0.0001
"""Of a change. With 0.001, Otava's default, chance alone confirms one up to ten times as often
(docs/changepoint.md). Ten times as much makes a border worth a closer look."""
WINDOW = 50
"""Nights in which borders are looked for at a time: Otava's default."""
BACK_P = 0.01
"""A regression is over when it is likelier than that that nothing is left of it. With `MAX_P`, two
nights after half a fix would pass for a whole one."""
MOST = 1e100
"""A larger value is no measurement, and its square would be no number."""


class Night(NamedTuple):
    """A run that began at `at_s` (Unix time) and measured `value`; None: not measured, or not
    valid."""

    at_s: float
    value: float | None


class Worse(StrEnum):
    """Which way a metric gets worse. EITHER: it is to stay as it is."""

    HIGHER = "higher"
    LOWER = "lower"
    EITHER = "either"


@wire.names("precision worse max_p")
@dataclass(frozen=True, slots=True)
class Rules:
    """What counts as a change of a metric.

    `precision` is the least difference that does, in the metric's unit: at least what its
    measurement can tell apart (1000 for milliseconds from time stamps of whole seconds). `max_p` is
    how likely chance may be in its place.
    """

    precision: float = 0.0
    worse: Worse = Worse.EITHER
    max_p: float = MAX_P


class Standing(StrEnum):
    """SUSPECT: only one of the newest nights shows it. RESOLVED: a regression, after which the
    metric was again no worse than before it, and that is confirmed."""

    SUSPECT = "suspect"
    CONFIRMED = "confirmed"
    RESOLVED = "resolved"


@wire.names("last_before first_after before after ratio p standing regression resolved_by")
@dataclass(frozen=True, slots=True)
class Change:
    """A metric went over from one level to another, somewhere between the nights `last_before` and
    `first_after`: positions in the history. What lies between them was not measured, or is an
    outlier.

    `before` and `after` are the medians of the two levels; `ratio` is after / before, None where
    `before` is not positive or `after` is negative. `p` is that of Student's t. `regression`: for
    the worse. `resolved_by` is the first night of the level that made it RESOLVED.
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
    """What is known of a history however it goes on. With it the next night is judged without
    looking for borders among all others again. Numbers and text, as JSON has them.

    `nights` counts measured nights, `outliers` are positions among them; `start` and `borders` are
    an `edivisive.Search` over the others. `digest` is of the values and rules that it stands on.
    """

    nights: int = 0
    outliers: tuple[int, ...] = ()
    start: int = 0
    borders: tuple[int, ...] = ()
    digest: str = ""


@wire.names("changes outliers unknown settled short_baseline?")
@dataclass(frozen=True, slots=True)
class Judgement:
    """`outliers` are single odd nights that were left out, by their positions in the history.
    `unknown` says why the newest night was not judged; empty: it was. `short_baseline` has the
    positions of runs that were left out because their level is too short for a baseline."""

    changes: tuple[Change, ...]
    outliers: tuple[int, ...]
    unknown: str
    settled: Settled
    short_baseline: tuple[int, ...] = ()

    def verdict(self, since: int = 0) -> Verdict:
        """FAIL: a regression is confirmed and not resolved, and began in night `since` or later. A
        suspect is none yet."""
        if any(is_open(one) and one.first_after >= since for one in self.changes):
            return Verdict.FAIL
        return Verdict.UNKNOWN if self.unknown else Verdict.PASS


def is_open(change: Change) -> bool:
    """A confirmed regression that nothing has resolved."""
    return change.regression and change.standing is Standing.CONFIRMED


def judge(nights: Sequence[Night], rules: Rules, settled: Settled = Settled()) -> Judgement:
    """Every change in a history, oldest first. ValueError: the nights are not in order of time, or
    a rule is out of range.

    `settled` comes from the judgement of the same history when it was shorter. It saves time and
    changes nothing: where the history or the rules have changed since, it is not used.
    """
    if not (0 <= rules.precision < math.inf and 0 < rules.max_p < 1):
        raise ValueError(f"precision {rules.precision}, max_p {rules.max_p}")
    starts_s = [night.at_s for night in nights]
    if starts_s != sorted(starts_s):
        raise ValueError("the nights are not in order of time")
    measured = {
        at: night.value for at, night in enumerate(nights) if night.value is not None and abs(night.value) <= MOST
    }
    places, values = list(measured), list(measured.values())
    if len(values) < LEAST_NIGHTS:
        few = f"too few runs have measured it: {len(values)} of {LEAST_NIGHTS}"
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
        "" if places[-1] == len(nights) - 1 else "the newest run has not measured it",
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
    """Measured nights without outliers, and what counts as a change of them."""

    def __init__(self, values: Sequence[float], rules: Rules) -> None:
        self._values, self._rules = values, rules
        self._middle: Callable[[Level], float] = cache(self._median)
        self._chance: edivisive.Odds = cache(odds)
        self._is_shown: Callable[[Level, Level], bool] = cache(self._shows)

    def search(self, final: int, settled: Settled) -> tuple[frozenset[int], Search]:
        """As `edivisive.search`, going on from what is settled."""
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
        """Those of `borders` that hold; `nights` are the positions of the values in the history."""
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
            # Back to where it was is no regression, though for this metric EITHER way is worse.
            found.append(replace(change, regression=False) if undone else change)
        return tuple(found)

    def _undone(self, found: Sequence[Change], levels: Sequence[Level], up: bool) -> list[int]:
        """Which open regressions the next change undoes: it goes the other way, `up` or not, and to
        a level no worse than before them. Before `found[at]` the metric was at `levels[at]`."""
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
            # From nothing or less a ratio says nothing: -10 is half of -20, and more.
            ratio=new / old if old > 0 and 0 <= new / old < math.inf else None,
            p=self._chance(before, after),
            standing=Standing.CONFIRMED if self._is_shown(before, after) else Standing.SUSPECT,
            regression=self._is_worse(before, after, self._rules.max_p),
        )

    def _odds(self, before: Level, after: Level) -> float:
        """As `odds`, and 1 more where that is no border, or one that a single night makes which is
        not the newest. The likelier is still the higher: such a night joins whom it is like."""
        p = self._chance(before, after)
        is_newest = after.start + after.count == len(self._values)
        holds = p < self._rules.max_p and self._is_shown(after, before)
        return p if holds and (is_newest or self._is_shown(before, after)) else 1 + p

    def _shows(self, other: Level, level: Level) -> bool:
        """Whether more than one night of `level` shows that it is not `other`: so it does without
        its strangest night."""
        own = sorted(self._values[level.start : level.start + level.count])
        own.pop(-1 if own[-1] - other.mean > other.mean - own[0] else 0)
        if not own:
            return False
        return odds(other, edivisive.level(own, 0, len(own))) <= 10 * self._rules.max_p

    def _steps(self, before: Level, after: Level) -> float:
        """How far apart they are, in least differences that count. By medians: one night that was
        rounded up would bring a step of a second to less than a second."""
        old, new = self._middle(before), self._middle(after)
        # What is computed in another order may differ in its last digits.
        if math.isclose(old, new, rel_tol=1e-12):
            return 0.0
        if self._rules.precision == 0:
            return math.inf
        # 0.3 - 0.2 is a little less than 0.1.
        return abs(new - old) / self._rules.precision * (1 + 1e-9)

    def _is_worse(self, before: Level, after: Level, max_p: float) -> bool:
        """Whether it would be a regression if the one followed the other."""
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
    """One night is no level, unless it is the newest: it joins the neighbour that it is nearer."""
    kept, at = list(levels), 0
    while at < len(kept) - 1:
        if kept[at].count == 1:
            far = [abs(kept[beside].mean - kept[at].mean) for beside in (at - 1, at + 1)]
            at -= at > 0 and far[0] <= far[1]
            kept[at : at + 2] = [edivisive.joined(kept[at], kept[at + 1])]
        at += 1
    return kept
