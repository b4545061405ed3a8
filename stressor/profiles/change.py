"""Compare two CPU profiles of a program, and find the functions that regressed.

A share is CPU time divided by the duration, as in `top`, and by the core count if given. Absolute CPU time grows with
load and shrinks on a busy machine; the fraction of the program's time grows whenever another function disappears. A
function's change is therefore the part on which both views agree.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.profiles.decode import CpuProfile, Stack
from stressor.profiles.stacks import FunctionTime, aggregate_by_function
from stressor.profiles.truncation import compute_hidden_time

Z_THRESHOLD = 4.0
"""Standard errors (two-proportion z-test) that a change must exceed. Profiles have hundreds of functions; one unchanged
function in 30,000 exceeds 4 by chance."""
MIN_CHANGE = 0.005
"""The smallest reported change, as a fraction of the program's CPU time. Two half-hour recordings, which have almost no
sampling noise, still differ by this much."""
MAX_DETECTION_LIMIT = 0.15
"""Profiles that cannot detect a change of this size are inconclusive. The getAllocationPods regression in kubelet 1.33
was 15 % of its CPU time (Red Hat, performance of OpenShift 4.20)."""


@dataclass(frozen=True, slots=True)
class ProfileTotals:
    """Totals of one recording: CPU time used, CPU time available (one core or all), and time per sample."""

    busy_ns: int
    available_ns: int
    period_ns: int

    @property
    def utilization(self) -> float:
        """The program's share of the available CPU time."""
        return self.busy_ns / self.available_ns

    @property
    def samples(self) -> float:
        return self.busy_ns / self.period_ns


@dataclass(frozen=True, slots=True)
class ProfileScale:
    """The common scale of two recordings.

    If `timed`, shares are of one core, or of the whole machine with `cores`. Otherwise a duration is unknown, and
    shares are of each program's CPU time.
    """

    before: ProfileTotals
    after: ProfileTotals
    timed: bool = True
    cores: tuple[int, int] | None = None

    @property
    def unit(self) -> str:
        """The text that follows `%`."""
        if not self.timed:
            return "of the program's CPU time"
        return "of a core" if self.cores is None else "of all cores"

    def compute_shares(self, before_ns: int, after_ns: int) -> tuple[float, float]:
        return before_ns / self.before.available_ns, after_ns / self.after.available_ns

    def compute_change(self, before_ns: int, after_ns: int) -> float:
        """Return the change in share, or 0 if load or sampling noise explains it."""
        if not self._is_significant(before_ns, after_ns):
            return 0.0
        before, after = self.compute_shares(before_ns, after_ns)
        # Normalize to the program's earlier total CPU time.
        normalized = after * self.before.utilization / self.after.utilization
        return max(min(after, normalized) - before, 0.0) + min(max(after, normalized) - before, 0.0)

    @property
    def detection_limit(self) -> float:
        """The smallest fraction of the program's CPU time at which a new function is significant."""
        n_before, n_after = self.before.samples, self.after.samples
        return max(Z_THRESHOLD**2 / (n_before + Z_THRESHOLD**2 * n_after / (n_before + n_after)), MIN_CHANGE)

    def _is_significant(self, before_ns: int, after_ns: int) -> bool:
        n_before, n_after = self.before.samples, self.after.samples
        difference = after_ns / self.after.busy_ns - before_ns / self.before.busy_ns
        hits = before_ns / self.before.period_ns + after_ns / self.after.period_ns
        pooled = min(hits / (n_before + n_after), 1.0)
        error = math.sqrt(pooled * (1 - pooled) * (1 / n_before + 1 / n_after))
        return abs(difference) > max(Z_THRESHOLD * error, MIN_CHANGE)


@wire.names("name self_before self_after cumulative_before cumulative_after change")
@dataclass(frozen=True, slots=True)
class FunctionChange:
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
        return self.change * compute_changed_fraction(self.cumulative_before, self.change)


def compute_changed_fraction(before: float, change: float) -> float:
    """Return the fraction of a function that was added (1 for a new one) or removed."""
    return abs(change) / max(before, before + change)


def build_scale(before: CpuProfile, after: CpuProfile, cores: tuple[int, int] | None = None) -> ProfileScale:
    """`cores` are the core counts of the two machines. Without them, shares are of one core."""
    cores_before, cores_after = cores or (1, 1)
    if before.duration_ns is None or after.duration_ns is None:
        return ProfileScale(
            _summarize_profile(before, before.busy_ns), _summarize_profile(after, after.busy_ns), timed=False
        )
    available_ns = before.duration_ns * cores_before, after.duration_ns * cores_after
    return ProfileScale(
        _summarize_profile(before, available_ns[0]), _summarize_profile(after, available_ns[1]), cores=cores
    )


def find_changes(before: CpuProfile, after: CpuProfile, scale: ProfileScale) -> tuple[FunctionChange, ...]:
    """Return the changed functions: the most likely cause first, those that shrank last."""
    old, new = aggregate_by_function(before.stacks), aggregate_by_function(after.stacks)
    changed = []
    for name in {**new, **old}:
        was, now = old.get(name, FunctionTime()), new.get(name, FunctionTime())
        change = scale.compute_change(was.cumulative_ns, now.cumulative_ns)
        if change:
            self_shares = scale.compute_shares(was.self_ns, now.self_ns)
            changed.append(
                FunctionChange(name, *self_shares, *scale.compute_shares(was.cumulative_ns, now.cumulative_ns), change)
            )
    return tuple(sorted(changed, key=lambda entry: -entry.weight))


def find_unverifiable(
    candidates: Sequence[FunctionChange], before: CpuProfile, after: CpuProfile, scale: ProfileScale
) -> tuple[FunctionChange, ...]:
    """Return the changes that truncated stacks alone can explain. A function's own time is always
    recorded, so a change of that is never one of them."""
    grown = [entry.name for entry in candidates if entry.change > 0]
    shrunk = [entry.name for entry in candidates if entry.change < 0]
    hidden_before = compute_hidden_time(before, after, grown)
    hidden_after = compute_hidden_time(after, before, shrunk)
    if not hidden_before and not hidden_after:
        return ()
    old, new = aggregate_by_function(before.stacks), aggregate_by_function(after.stacks)
    unverifiable = []
    for entry in candidates:
        was, now = old.get(entry.name, FunctionTime()), new.get(entry.name, FunctionTime())
        cumulative = scale.compute_change(
            was.cumulative_ns + hidden_before[entry.name], now.cumulative_ns + hidden_after[entry.name]
        )
        self_change = scale.compute_change(was.self_ns, now.self_ns)
        if cumulative * entry.change <= 0 and self_change * entry.change <= 0:
            unverifiable.append(entry)
    return tuple(unverifiable)


def find_growth_path(name: str, before: CpuProfile, after: CpuProfile, scale: ProfileScale) -> Stack:
    """Return the call path, outermost first and ending in `name`, that explains most of its growth."""
    growth: dict[Stack, float] = {}
    # As in `ProfileScale.compute_change`, growth is the part on which both views agree.
    now = min(1 / scale.after.available_ns, scale.before.utilization / scale.after.busy_ns)
    for profile, unit in ((after, now), (before, -1 / scale.before.available_ns)):
        for stack, spent_ns in profile.stacks.items():
            if name in stack:
                path = stack[: stack.index(name) + 1]
                growth[path] = growth.get(path, 0.0) + spent_ns * unit
    return max(sorted(growth), key=growth.__getitem__)


def _summarize_profile(profile: CpuProfile, available_ns: int) -> ProfileTotals:
    return ProfileTotals(profile.busy_ns, available_ns, profile.period_ns)
