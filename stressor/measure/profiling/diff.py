"""Compare two CPU profiles of a program, and find the functions that regressed.

A share is CPU time divided by the duration, as in `top`, and by the core count if given. Absolute CPU time grows with
load and shrinks on a busy machine; the fraction of the program's time grows whenever another function disappears. A
function's change is therefore the part on which both views agree.
"""

import json
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice

from stressor.base import wire
from stressor.measure.profiling.pprof import CpuProfile, Stack, escape_unprintable
from stressor.measure.profiling.shares import AddedWork, compute_shares


@dataclass(frozen=True, slots=True)
class FunctionTime:
    """A function's self and cumulative CPU time in ns (`flat` and `cum` in `go tool pprof`)."""

    self_ns: int = 0
    cumulative_ns: int = 0


def aggregate_by_function(stacks: Mapping[Stack, int]) -> dict[str, FunctionTime]:
    """A recursive function counts once per sample. Callers are ordered before their exclusive callees."""
    self_ns: dict[str, int] = {}
    cumulative_ns: dict[str, int] = {}
    for stack, spent_ns in stacks.items():
        self_ns[stack[-1]] = self_ns.get(stack[-1], 0) + spent_ns
        for name in dict.fromkeys(stack):
            cumulative_ns[name] = cumulative_ns.get(name, 0) + spent_ns
    return {name: FunctionTime(self_ns.get(name, 0), spent_ns) for name, spent_ns in cumulative_ns.items()}


def format_folded_stacks(profile: CpuProfile) -> Iterator[str]:
    """Yield `outer;inner 12` lines with sample counts, as stackcollapse-go.pl writes them for flamegraph.pl.

    A semicolon in a name becomes a comma.
    """
    for stack, spent_ns in sorted(profile.stacks.items()):
        names = ";".join(escape_unprintable(name).replace(";", ",") for name in stack)
        yield f"{names} {round(spent_ns / profile.period_ns)}"


def render_speedscope(profiles: Mapping[str, CpuProfile], exporter: str) -> str:
    """Render named profiles for https://www.speedscope.app, which also works offline.

    The format is file-format-schema.json in npm's speedscope.
    """
    frames: dict[str, int] = {}
    views = [_build_speedscope_profile(name, profile, frames) for name, profile in profiles.items()]
    document = {
        "$schema": "https://www.speedscope.app/file-format-schema.json",
        "exporter": exporter,
        "shared": {"frames": [{"name": escape_unprintable(name)} for name in frames]},
        "profiles": views,
    }
    return json.dumps(document) + "\n"


def _build_speedscope_profile(name: str, profile: CpuProfile, frames: dict[str, int]) -> dict[str, object]:
    """Also adds new functions to `frames`."""
    ordered = sorted(profile.stacks.items())
    return {
        "type": "sampled",
        "name": escape_unprintable(name),
        "unit": "nanoseconds",
        "startValue": 0,
        "endValue": profile.busy_ns,
        "samples": [[frames.setdefault(function, len(frames)) for function in stack] for stack, _ in ordered],
        "weights": [spent_ns for _, spent_ns in ordered],
    }


MAX_RECORDED_DEPTH = 64
"""Go records only this many innermost calls (maxCPUProfStack). When a call chain gets shorter, outer callers become
visible and seem to have grown, although the program does the same work."""
EDGE_CALLS = 8
"""The outermost calls of a truncated stack, by which it is matched with stacks that show more. One
would not do: it may be the very function that the other version no longer calls."""


def is_truncated(stack: Sequence[str]) -> bool:
    """Return whether outer calls may be missing. A profile does not mark this."""
    return len(stack) >= MAX_RECORDED_DEPTH


def compute_hidden_time(profile: CpuProfile, other: CpuProfile, names: Iterable[str]) -> Counter[str]:
    """Return, for each of `names`, the time in ns of the truncated stacks of `profile` that lack
    the function, but begin with calls that it makes somewhere in either profile."""
    truncated = {stack: ns for stack, ns in profile.stacks.items() if is_truncated(stack)}
    if not truncated:
        return Counter()
    # Sets of functions are bit masks, which keeps this linear in the number of calls.
    bits = {name: 1 << index for index, name in enumerate(names)}
    callers = {name: 0 for stack in truncated for name in stack[:EDGE_CALLS]}
    for stack in (*profile.stacks, *other.stacks):
        outer = 0
        for name in stack:
            if name in callers:
                callers[name] |= outer
            outer |= bits.get(name, 0)
    time_by_mask: Counter[int] = Counter()
    for stack, spent_ns in truncated.items():
        mask = 0
        for name in stack[:EDGE_CALLS]:
            mask |= callers[name]
        for name in stack:
            mask &= ~bits.get(name, 0)
        time_by_mask[mask] += spent_ns
    return Counter({name: sum(ns for mask, ns in time_by_mask.items() if mask & bit) for name, bit in bits.items()})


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


@wire.names()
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
        return ProfileScale(_get_totals(before, before.busy_ns), _get_totals(after, after.busy_ns), timed=False)
    totals = _get_totals(before, before.duration_ns * cores_before), _get_totals(after, after.duration_ns * cores_after)
    return ProfileScale(*totals, cores=cores)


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


def drop_moved_work(
    candidates: Sequence[FunctionChange], before: CpuProfile, after: CpuProfile, scale: ProfileScale
) -> tuple[FunctionChange, ...]:
    """Leave out the functions that grew only by work that ran under other names before, such as a new wrapper."""
    work = AddedWork(compute_shares(before.stacks), after.stacks, (scale.before.samples, scale.after.samples))
    return tuple(entry for entry in candidates if entry.change < 0 or work.is_significant(entry.name))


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


def _get_totals(profile: CpuProfile, available_ns: int) -> ProfileTotals:
    return ProfileTotals(profile.busy_ns, available_ns, profile.period_ns)


MAX_RENAME_CANDIDATES = 500
"""Only a malicious profile has more significant candidates."""


def detect_renames(before: CpuProfile, after: CpuProfile, scale: ProfileScale) -> dict[str, str]:
    """Map old function names to new ones. Renamed, moved and renumbered functions would look like the largest changes.

    A match is a removed function and a new one with the same caller and, within noise, the same CPU time. It may be a
    rewrite instead; neither is a regression. Matches that sampling noise explains are left out.
    """
    removed, new = _find_exclusive_functions(before, after), _find_exclusive_functions(after, before)
    callers_before, callers_after = _find_callers(before.stacks, removed), _find_callers(after.stacks, new)
    renames: dict[str, str] = {}
    # Callers come first, so that a renamed callee of a renamed caller is recognized.
    for name, now_ns in new.items():
        candidates = [
            old
            for old, was_ns in removed.items()
            if old not in renames
            and any(renames.get(caller, caller) in callers_after[name] for caller in callers_before[old])
            and not scale.compute_change(was_ns, now_ns)
        ]
        if candidates:
            base_name = name.rpartition(".")[2]
            # Prefer a function that only moved to another package.
            best = min(candidates, key=lambda old: (not old.endswith(base_name), abs(removed[old] - now_ns)))
            renames[best] = name
    return {
        old: name
        for old, name in renames.items()
        if scale.compute_change(removed[old], 0) or scale.compute_change(0, new[name])
    }


def apply_renames(profile: CpuProfile, names: Mapping[str, str]) -> CpuProfile:
    stacks = {tuple(names.get(name, name) for name in stack): ns for stack, ns in profile.stacks.items()}
    return replace(profile, stacks=stacks)


def _find_exclusive_functions(profile: CpuProfile, other: CpuProfile) -> dict[str, int]:
    """Return the CPU time of the significant functions that only `profile` has, callers first."""
    other_names = {name for stack in other.stacks for name in stack}
    min_ns = MIN_CHANGE * profile.busy_ns
    exclusive = (
        (name, spent.cumulative_ns)
        for name, spent in aggregate_by_function(profile.stacks).items()
        if name not in other_names and spent.cumulative_ns > min_ns
    )
    return dict(islice(exclusive, MAX_RENAME_CANDIDATES))


def _find_callers(stacks: Iterable[Stack], names: Iterable[str]) -> dict[str, set[str]]:
    """Return the direct callers of each function. A root frame has the caller ""."""
    callers: dict[str, set[str]] = {name: set() for name in names}
    for stack in stacks:
        for caller, name in zip(("", *stack), stack, strict=False):
            if name in callers:
                callers[name].add(caller)
    return callers
