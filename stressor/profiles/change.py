"""Which function became slower, from two CPU profiles of a program.

Shares are of a core's time while it was recorded, which is what `top` shows: CPU time by duration
and, where that is told, by cores. Neither view of a change is enough alone. By CPU time everything
grows with the load, or shrinks on a busy machine; by share of the program's own time everything
grows when one function vanishes. So a function has changed by what both views agree on.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.profiles.decode import Profile, Stack
from stressor.profiles.stacks import Spent, by_function
from stressor.profiles.truncation import compute_hidden_time

CHANCE = 4.0
"""Standard errors (two-proportion z-test) that a change must exceed. Samples are taken by chance,
and profiles have hundreds of functions: beyond 4 lies one in 30,000 that did not grow."""
LEAST = 0.005
"""How much of the program's CPU time a change must be at least. In a recording of half an hour
chance explains next to nothing, and two runs still differ by as much."""
BLIND = 0.15
"""What got getAllocationPods of kubelet 1.33 found was 15 % of the kubelet's CPU time (Red Hat,
performance of OpenShift 4.20). Profiles that would not show as much show nothing."""


@dataclass(frozen=True, slots=True)
class Side:
    """One of two recordings: the CPU time that was taken, what one core, or all, could have given,
    and what one sample stands for."""

    busy_ns: int
    room_ns: int
    period_ns: int

    @property
    def busy(self) -> float:
        """The program's share."""
        return self.busy_ns / self.room_ns

    @property
    def samples(self) -> float:
        return self.busy_ns / self.period_ns


@dataclass(frozen=True, slots=True)
class Pair:
    """Two recordings side by side. `timed`: shares are of a core's time, or with `cores` of a whole
    machine's; else some duration is unknown, and they are of each program's own CPU time."""

    before: Side
    after: Side
    timed: bool = True
    cores: tuple[int, int] | None = None

    @property
    def unit(self) -> str:
        """What a share is a share of, after `%`."""
        if not self.timed:
            return "of the program's CPU time"
        return "of a core" if self.cores is None else "of all cores"

    def shares(self, before_ns: int, after_ns: int) -> tuple[float, float]:
        return before_ns / self.before.room_ns, after_ns / self.after.room_ns

    def change(self, before_ns: int, after_ns: int) -> float:
        """How much of the share came, or went if negative; 0 for what load or chance explains."""
        if not self._beyond_chance(before_ns, after_ns):
            return 0.0
        before, after = self.shares(before_ns, after_ns)
        # As if the program had taken as much CPU time as before.
        alike = after * self.before.busy / self.after.busy
        return max(min(after, alike) - before, 0.0) + min(max(after, alike) - before, 0.0)

    @property
    def visible(self) -> float:
        """The part of the program's CPU time from which on a new function is no chance: where
        `_beyond_chance` begins for one that was not there before."""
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
    """A function whose share has changed: by itself, and with all that it called. `change` is that
    of the latter, as Pair.change has it."""

    name: str
    self_before: float
    self_after: float
    cumulative_before: float
    cumulative_after: float
    change: float

    @property
    def weight(self) -> float:
        """The change, times the part of the function that it makes up. What is new or slower comes
        before its callers, which have only grown with it, and before what else they call."""
        return self.change * part(self.cumulative_before, self.change)


def part(before: float, change: float) -> float:
    """How much of a function is growth, 1 for a new one; or how much of it has gone."""
    return abs(change) / max(before, before + change)


def pair(before: Profile, after: Profile, cores: tuple[int, int] | None = None) -> Pair:
    """`cores` are those of the two machines; without them a share is of one core."""
    one, other = cores or (1, 1)
    if before.duration_ns is None or after.duration_ns is None:
        return Pair(_side(before, before.busy_ns), _side(after, after.busy_ns), timed=False)
    rooms = before.duration_ns * one, after.duration_ns * other
    return Pair(_side(before, rooms[0]), _side(after, rooms[1]), cores=cores)


def changes(before: Profile, after: Profile, scale: Pair) -> tuple[Change, ...]:
    """Functions that changed: which to look at first comes first, the ones that shrank last."""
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
    """The calls, outermost first, by which most of a function's growth came about; `name` last."""
    grown: dict[Stack, float] = {}
    # As Pair.change has it: growth is what both views agree on.
    now = min(1 / scale.after.room_ns, scale.before.busy / scale.after.busy_ns)
    for profile, unit in ((after, now), (before, -1 / scale.before.room_ns)):
        for stack, spent_ns in profile.stacks.items():
            if name in stack:
                way = stack[: stack.index(name) + 1]
                grown[way] = grown.get(way, 0.0) + spent_ns * unit
    return max(sorted(grown), key=grown.__getitem__)


def _side(profile: Profile, room_ns: int) -> Side:
    return Side(profile.busy_ns, room_ns, profile.period_ns)
