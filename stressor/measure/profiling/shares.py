"""Summarize a profile as its functions' shares, and find the function under which work grew.

Work is added only if every function on its stack grew. A wrapper or a renamed function has a new name, but its callers
or its callees do what they did before, so it adds nothing. No name is matched or guessed.
"""

import math
import statistics
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property

from stressor.base import wire
from stressor.measure.profiling.model import KubeComponent
from stressor.measure.profiling.pprof import CpuProfile, Stack, format_share, shorten_function_name

MIN_SAMPLES = 125
"""Fewer cannot show that nothing grew. Against ten profiles, this many find 16 % of new work in 99 of 100."""
AMPLE_SAMPLES = 250
"""A profile with this many is usable beside any other. A fast node's kubelet has fewer."""
VISIBLE_GROWTH = 0.14
"""Against a single profile, AMPLE_SAMPLES find this share of new work in 99 of 100."""
MIN_GROWTH = 0.08
"""The floor: added work below this share of the program's CPU time is never reported."""
MIN_DEVIATIONS = 4.0
"""Growth must exceed this many standard deviations, because a profile has hundreds of functions."""
ASSUMED_VARIATION = 0.1
"""A share varies between runs by at least this fraction of itself, on top of the sampling error."""
MIN_STORED_SHARE = 0.005
"""Smaller functions are left out of a summary, and their time stays with their callers."""

_MIN_REFERENCE_SHARE = 0.02
"""Smaller functions have too few samples to show how the unchanged work was scaled."""
_MAX_WITNESS_SHARE = 0.8
"""The share of a larger function, such as a program's only loop, cannot show whether work was added under it."""
_UPPER_QUARTILE_DEVIATIONS = 1.15
"""Three quarters of a normal distribution lie within this many standard deviations."""
_SAME_WORK = 0.8
"""Two functions stand for the same work if they have this fraction of their samples in common."""
_MAX_EXTRA_OLD_WORK = 0.05
"""A caller is named instead of its callee only if at most this fraction more of its work existed before."""
_RUNTIME_PREFIXES = ("runtime.", "runtime/", "internal/")


@wire.names()
@dataclass(frozen=True)
class ProfileShares:
    """A summary of one profile. Each of `paths` is a sample count, then a stack of positions in `functions`.

    `samples` also counts Go's garbage collector and scheduler, which `paths` leaves out: their share depends on the
    heap's size and on the machine, and names no function to look at.
    """

    component: KubeComponent
    samples: int
    functions: tuple[str, ...]
    paths: tuple[tuple[int, ...], ...]

    @cached_property
    def stacks(self) -> Mapping[Stack, int]:
        """The sample count of each stack."""
        return {tuple(self.functions[position] for position in path[1:]): path[0] for path in self.paths}

    @cached_property
    def work_samples(self) -> int:
        """The samples outside the garbage collector and the scheduler."""
        return sum(self.stacks.values())

    @cached_property
    def shares(self) -> Mapping[str, float]:
        """Each function's share of `work_samples`, with all that it calls."""
        return compute_shares(self.stacks)


class GrowthStatus(StrEnum):
    """Whether work grew under a function. UNKNOWN: there are too few samples to tell."""

    NONE = "none"
    GREW = "grew"
    UNKNOWN = "unknown"


@wire.names(optional=["caller"])
@dataclass(frozen=True, slots=True)
class GrownFunction:
    """A function and its cumulative share of the program's CPU time, before and after. `caller` is its main caller."""

    function: str
    before: float
    after: float
    caller: str = ""


@dataclass(frozen=True, slots=True)
class ProfileGrowth:
    """The result of `find_growth`. `samples` is the count of the smaller side.

    `functions` has one function for each piece of added work, largest first. Sampling decides whether that is a
    function or its only callee, so use `grown_names`, which has all that grew, to match the results of two runs.
    """

    status: GrowthStatus
    samples: int
    functions: tuple[GrownFunction, ...] = ()
    grown_names: frozenset[str] = frozenset()


def summarize_profile(component: KubeComponent, profile: CpuProfile) -> ProfileShares:
    """Reduce a CPU profile to what `find_growth` needs."""
    return summarize_stacks(component, profile.stacks, profile.period_ns)


def summarize_stacks(component: KubeComponent, stacks: Mapping[Stack, int], period: int) -> ProfileShares:
    """Reduce CPU time or allocated bytes by stack to sample counts. One sample stands for `period`."""
    work: Counter[Stack] = Counter()
    samples = 0
    for stack, value in stacks.items():
        count = max(1, round(value / period))
        samples += count
        # Go's assembly routines, such as aeshashbody, have no package.
        frames = tuple(name for name in stack if "." in name and not name.startswith(_RUNTIME_PREFIXES))
        if frames:
            work[frames] += count
    shares = compute_shares(work)
    functions = tuple(name for name, share in shares.items() if share >= MIN_STORED_SHARE)
    positions = {name: position for position, name in enumerate(functions)}
    paths: Counter[tuple[int, ...]] = Counter()
    for stack, count in work.items():
        paths[tuple(positions[name] for name in dict.fromkeys(stack) if name in positions)] += count
    return ProfileShares(component, samples, functions, tuple((count, *path) for path, count in paths.items()))


def compute_shares(stacks: Mapping[Stack, int]) -> dict[str, float]:
    """Return each function's cumulative share. A recursive function counts once per sample."""
    counts: Counter[str] = Counter()
    for stack, count in stacks.items():
        for name in dict.fromkeys(stack):
            counts[name] += count
    total = sum(stacks.values())
    return {name: count / total for name, count in counts.items()}


class AddedWork:
    """The work of a profile that earlier shares do not explain.

    `counts` are the samples of both sides. `vanished` is the earlier share of the stacks of which no function remains.
    """

    def __init__(
        self,
        before: Mapping[str, float],
        stacks: Mapping[Stack, int],
        counts: tuple[float, float],
        vanished: float = 0.0,
    ) -> None:
        total = sum(stacks.values())
        self._stacks = {stack: weight / total for stack, weight in stacks.items()}
        self._counts = counts
        self._vanished = vanished
        self._before = before
        self._after = compute_shares(stacks)
        self._scale = self._estimate_scale()

    def measure(self, function: str) -> float:
        """Return the share of the profile that was added under `function`."""
        remaining: dict[str, float] = {}
        added = all_new = 0.0
        for stack, share in self._stacks.items():
            if function not in stack:
                continue
            for name in stack:
                if name not in remaining:
                    remaining[name] = self._compute_max_growth(name)
            stack_added = min(share, *(remaining[name] for name in stack))
            for name in set(stack):
                remaining[name] -= stack_added
            added += stack_added
            if not any(self._before.get(name) for name in stack):
                all_new += stack_added
        # A goroutine whose functions were all renamed has no caller or callee to show that it did this work before.
        added -= min(all_new, self._vanished)
        # The share itself must have risen, and by more than the fall of other work explains.
        expected = self._before.get(function, 0.0) * max(self._scale, 1.0)
        return max(0.0, min(added, self._after[function] - expected))

    def is_significant(self, function: str) -> bool:
        """Return whether the work added under `function` exceeds the sampling error and the assumed variation."""
        added, after = self.measure(function), self._after[function]
        # For a wrapper or a renamed function, this is the share that the same work had under other names.
        explained = after - added
        assumed = ASSUMED_VARIATION * explained * (1 - explained)
        return added > MIN_DEVIATIONS * math.hypot(self._compute_sampling_error(explained, after), assumed)

    def _compute_sampling_error(self, before: float, after: float) -> float:
        """Return the standard error of the difference between two shares."""
        n_before, n_after = self._counts
        pooled = min(1.0, (before * n_before + after * n_after) / (n_before + n_after))
        return math.sqrt(pooled * (1 - pooled) * (1 / n_before + 1 / n_after))

    def _compute_max_growth(self, name: str) -> float:
        """Allow one standard error: otherwise the unluckiest of a stack's many functions would hide added work."""
        before, after = self._before.get(name, 0.0), self._after[name]
        if before > _MAX_WITNESS_SHARE:
            return after
        return max(0.0, after - before * self._scale + self._compute_sampling_error(before, after))

    def _estimate_scale(self) -> float:
        """Return the factor by which the shares of unchanged work moved: above 1 if other work fell.

        It is the weighted median over the samples, each represented by its innermost large function.
        """
        ratios = []
        for stack, share in self._stacks.items():
            large = [name for name in stack if self._before.get(name, 0.0) >= _MIN_REFERENCE_SHARE]
            if large:
                ratio = self._after[large[-1]] / self._before[large[-1]]
                # Weigh by the smaller of both shares, so that a large regression cannot become the reference.
                ratios.append((ratio, share / max(ratio, 1.0)))
        remaining = sum(weight for _, weight in ratios) / 2
        for ratio, weight in sorted(ratios):
            remaining -= weight
            if remaining <= 0:
                return ratio
        return 1.0


def compute_min_samples(profiles: Sequence[ProfileShares]) -> float:
    """Return the samples that a profile needs to count beside these. A far shorter one has missed the load."""
    return min(AMPLE_SAMPLES, statistics.median(profile.samples for profile in profiles) / 2)


def estimate_visible_growth(samples: int) -> float:
    """Return the share that a new function needs to be found against a single earlier profile."""
    return VISIBLE_GROWTH * max(1.0, AMPLE_SAMPLES / samples)


def find_growth(earlier: Sequence[ProfileShares], latest: ProfileShares) -> ProfileGrowth:
    """Find the functions under which `latest` does far more work than the `earlier` profiles of its component.

    Up to a quarter of `earlier` may have the regression themselves. Growth is reported even from too few samples.
    """
    usable = [profile for profile in earlier if profile.work_samples]
    if not usable or not latest.work_samples:
        return ProfileGrowth(GrowthStatus.UNKNOWN, 0)
    # An unusually short profile would add its sampling error to the variation.
    min_samples = compute_min_samples(usable)
    usable = [profile for profile in usable if profile.samples >= min_samples]
    samples = min(latest.samples, sum(profile.samples for profile in usable))
    added = _measure_significant_growth(usable, latest)
    if not added:
        return ProfileGrowth(GrowthStatus.NONE if samples >= MIN_SAMPLES else GrowthStatus.UNKNOWN, samples)
    # Shares are shown as pprof shows them: of the whole program.
    work_before = statistics.median(profile.work_samples / profile.samples for profile in usable)
    work_after = latest.work_samples / latest.samples
    before, functions = _compute_usual_shares(usable, added), []
    for name in _choose_functions(added, before, latest):
        caller = _find_main_caller(name, latest)
        functions.append(GrownFunction(name, before[name] * work_before, latest.shares[name] * work_after, caller))
    return ProfileGrowth(GrowthStatus.GREW, samples, functions=tuple(functions), grown_names=frozenset(added))


def format_growth(grown: GrownFunction) -> str:
    """Format a function and its shares: `kubelet.(*Kubelet).getAllocatedPods 0.2 -> 19.1 %`."""
    return f"{shorten_function_name(grown.function)} {format_share(grown.before)} -> {format_share(grown.after)} %"


def _compute_usual_shares(earlier: Sequence[ProfileShares], names: Iterable[str]) -> dict[str, float]:
    return {name: statistics.median([profile.shares.get(name, 0.0) for profile in earlier]) for name in names}


def _measure_significant_growth(earlier: Sequence[ProfileShares], latest: ProfileShares) -> dict[str, float]:
    """Return the added work of each function where it exceeds the floor and the variation."""
    floor = MIN_GROWTH * latest.samples / latest.work_samples
    # Most nights end here, after the few large functions.
    large = _compute_usual_shares(earlier, [name for name, share in latest.shares.items() if share >= floor])
    candidates = [name for name, share in large.items() if latest.shares[name] - share >= floor]
    if not candidates:
        return {}
    before = _compute_usual_shares(earlier, latest.shares)
    counts = sum(profile.work_samples for profile in earlier), latest.work_samples
    vanished = 0.0
    for stack, count in earlier[-1].stacks.items():
        if stack and latest.shares.keys().isdisjoint(stack):
            vanished += count / earlier[-1].work_samples
    work = AddedWork(before, latest.stacks, counts, vanished)
    significant = {}
    for name in candidates:
        added = work.measure(name)
        distances = sorted(abs(profile.shares.get(name, 0.0) - before[name]) for profile in earlier)
        observed = distances[3 * (len(distances) - 1) // 4] / _UPPER_QUARTILE_DEVIATIONS
        if added >= max(floor, MIN_DEVIATIONS * observed) and work.is_significant(name):
            significant[name] = added
    return significant


def _choose_functions(added: Mapping[str, float], before: Mapping[str, float], latest: ProfileShares) -> list[str]:
    """Choose one function for each piece of added work.

    Outer loops and shared helpers also do other work, so they rank low. Of a chain of functions that do the same work,
    the outermost is chosen: it is the one that the component's own code calls.
    """
    stacks = {name: {stack for stack in latest.stacks if name in stack} for name in added}
    scores = {name: share * share / latest.shares[name] for name, share in added.items()}
    old_work = {name: before[name] / latest.shares[name] for name in added}

    def count_samples(selected: set[Stack]) -> int:
        return sum(latest.stacks[stack] for stack in selected)

    chosen = []
    while scores:
        best = max(scores, key=scores.__getitem__)
        main_stack = max(sorted(stacks[best]), key=latest.stacks.__getitem__)
        path = [name for name in main_stack if scores.get(name, 0.0) >= _SAME_WORK * scores[best]]
        innermost = path[-1]
        for name in path:
            overlap = count_samples(stacks[name] & stacks[innermost]) / count_samples(stacks[name] | stacks[innermost])
            if overlap >= _SAME_WORK and old_work[name] <= old_work[innermost] + _MAX_EXTRA_OLD_WORK:
                chosen.append(name)
                break
        for name in list(scores):
            covered = count_samples(stacks[name] & stacks[best]) / latest.work_samples
            if added[name] - covered < MIN_GROWTH:
                del scores[name]
    return chosen


def _find_main_caller(function: str, profile: ProfileShares) -> str:
    """Return "" for a function that starts a goroutine."""
    callers: Counter[str] = Counter()
    for stack, count in profile.stacks.items():
        if function in stack:
            position = stack.index(function)
            callers[stack[position - 1] if position else ""] += count
    return callers.most_common(1)[0][0]
