"""Compare two CPU profiles of a program, and find the functions that regressed.

A share is CPU time divided by the duration, as in `top`, and by the core count if given. Absolute CPU time grows with
load and shrinks on a busy machine; the fraction of the program's time grows whenever another function disappears. A
function's change is therefore the part on which both views agree.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.profiles.decode import Profile, Stack
from stressor.profiles.stacks import Spent, by_function
from stressor.profiles.truncation import compute_hidden_time

CHANCE = 4.0
"""Standard errors (two-proportion z-test) that a change must exceed. Profiles have hundreds of functions; one unchanged
function in 30,000 exceeds 4 by chance."""
LEAST = 0.005
"""The smallest reported change, as a fraction of the program's CPU time. Two half-hour recordings, which have almost no
sampling noise, still differ by this much."""
BLIND = 0.15
"""Profiles that cannot detect a change of this size are inconclusive. The getAllocationPods regression in kubelet 1.33
was 15 % of its CPU time (Red Hat, performance of OpenShift 4.20)."""


@dataclass(frozen=True, slots=True)
class Side:
    """Totals of one recording: CPU time used, CPU time available (one core or all), and time per sample."""

    busy_ns: int
    room_ns: int
    period_ns: int

    @property
    def busy(self) -> float:
        """The program's share of the available CPU time."""
        return self.busy_ns / self.room_ns

    @property
    def samples(self) -> float:
        return self.busy_ns / self.period_ns


@dataclass(frozen=True, slots=True)
class Pair:
    """The common scale of two recordings.

    If `timed`, shares are of one core, or of the whole machine with `cores`. Otherwise a duration is unknown, and
    shares are of each program's CPU time.
    """

    before: Side
    after: Side
    timed: bool = True
    cores: tuple[int, int] | None = None

    @property
    def unit(self) -> str:
        """The text that follows `%`."""
        if not self.timed:
            return "of the program's CPU time"
        return "of a core" if self.cores is None else "of all cores"

    def shares(self, before_ns: int, after_ns: int) -> tuple[float, float]:
        return before_ns / self.before.room_ns, after_ns / self.after.room_ns

    def change(self, before_ns: int, after_ns: int) -> float:
        """Return the change in share, or 0 if load or sampling noise explains it."""
        if not self._beyond_chance(before_ns, after_ns):
            return 0.0
        before, after = self.shares(before_ns, after_ns)
        # Normalize to the program's earlier total CPU time.
        alike = after * self.before.busy / self.after.busy
        return max(min(after, alike) - before, 0.0) + min(max(after, alike) - before, 0.0)

    @property
    def visible(self) -> float:
        """The smallest fraction of the program's CPU time at which a new function is significant."""
        own, other = self.before.samples, self.after.samples
        return max(CHANCE**2 / (own + CHANCE**2 * other / (own + other)), LEAST)

    def _beyond_chance(self, before_ns: int, after_ns: int) -> bool:
        own, other = self.before.samples, self.after.samples
        difference = after_ns / self.after.busy_ns - before_ns / self.before.busy_ns
        hits = before_ns / self.before.period_ns + after_ns / self.after.period_ns
        pooled = min(hits / (own + other), 1.0)
        error = math.sqrt(pooled * (1 - pooled) * (1 / own + 1 / other))
        return abs(difference) > max(CHANCE * error, LEAST)


@wire.names("name self_before self_after cumulative_before cumulative_after change")
@dataclass(frozen=True, slots=True)
class Change:
    """A function's self and cumulative shares in both profiles. `change` is that of the cumulative share."""

    name: str
    self_before: float
    self_after: float
    cumulative_before: float
    cumulative_after: float
    change: float

    @property
    def weight(self) -> float:
        """The change times the fraction of the function that it makes up.

        This ranks a new or slower function above its callers, which only grew with it, and their other callees.
        """
        return self.change * part(self.cumulative_before, self.change)


def part(before: float, change: float) -> float:
    """Return the fraction of a function that was added (1 for a new one) or removed."""
    return abs(change) / max(before, before + change)


def pair(before: Profile, after: Profile, cores: tuple[int, int] | None = None) -> Pair:
    """`cores` are the core counts of the two machines. Without them, shares are of one core."""
    one, other = cores or (1, 1)
    if before.duration_ns is None or after.duration_ns is None:
        return Pair(_side(before, before.busy_ns), _side(after, after.busy_ns), timed=False)
    rooms = before.duration_ns * one, after.duration_ns * other
    return Pair(_side(before, rooms[0]), _side(after, rooms[1]), cores=cores)


def changes(before: Profile, after: Profile, scale: Pair) -> tuple[Change, ...]:
    """Return the changed functions: the most likely cause first, those that shrank last."""
    old, new = by_function(before.stacks), by_function(after.stacks)
    found = []
    for name in {**new, **old}:
        was, now = old.get(name, Spent()), new.get(name, Spent())
        change = scale.change(was.cumulative_ns, now.cumulative_ns)
        if change:
            inner = scale.shares(was.self_ns, now.self_ns)
            found.append(Change(name, *inner, *scale.shares(was.cumulative_ns, now.cumulative_ns), change))
    return tuple(sorted(found, key=lambda one: -one.weight))


def find_unverifiable(candidates: Sequence[Change], before: Profile, after: Profile, scale: Pair) -> tuple[Change, ...]:
    """Return the changes that truncated stacks alone can explain. A function's own time is always
    recorded, so a change of that is never one of them."""
    grown = [entry.name for entry in candidates if entry.change > 0]
    shrunk = [entry.name for entry in candidates if entry.change < 0]
    hidden_before = compute_hidden_time(before, after, grown)
    hidden_after = compute_hidden_time(after, before, shrunk)
    if not hidden_before and not hidden_after:
        return ()
    old, new = by_function(before.stacks), by_function(after.stacks)
    unverifiable = []
    for entry in candidates:
        was, now = old.get(entry.name, Spent()), new.get(entry.name, Spent())
        cumulative = scale.change(
            was.cumulative_ns + hidden_before[entry.name],
            now.cumulative_ns + hidden_after[entry.name],
        )
        own = scale.change(was.self_ns, now.self_ns)
        if cumulative * entry.change <= 0 and own * entry.change <= 0:
            unverifiable.append(entry)
    return tuple(unverifiable)


def way_to(name: str, before: Profile, after: Profile, scale: Pair) -> Stack:
    """Return the call path, outermost first and ending in `name`, that explains most of its growth."""
    grown: dict[Stack, float] = {}
    # As in `ProfileScale.compute_change`, growth is the part on which both views agree.
    now = min(1 / scale.after.room_ns, scale.before.busy / scale.after.busy_ns)
    for profile, unit in ((after, now), (before, -1 / scale.before.room_ns)):
        for stack, spent_ns in profile.stacks.items():
            if name in stack:
                way = stack[: stack.index(name) + 1]
                grown[way] = grown.get(way, 0.0) + spent_ns * unit
    return max(sorted(grown), key=grown.__getitem__)


def _side(profile: Profile, room_ns: int) -> Side:
    return Side(profile.busy_ns, room_ns, profile.period_ns)
