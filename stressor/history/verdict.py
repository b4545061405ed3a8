"""The verdict of `stressor compare`: what is worse, under which function work grew, and what cannot be told."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.cluster.node_hardware import parse_hardware
from stressor.common.text import format_compact, format_name_list
from stressor.errors import ExitCode
from stressor.history.compare import DifferenceStatus, MeasurementDifference, MeasurementRole, compare_runs
from stressor.history.conditions import find_fill_difference, select_like_runs
from stressor.history.machine_speed import describe_slowdown
from stressor.history.model import StoredPhase, StoredProfile, StoredRun
from stressor.history.search_answers import is_search_answer
from stressor.model import Verdict
from stressor.profiling.shares import (
    AMPLE_SAMPLES,
    MIN_SAMPLES,
    GrownFunction,
    GrowthStatus,
    ProfileGrowth,
    ProfileShares,
    compute_min_samples,
    estimate_visible_growth,
    find_growth,
)


@wire.names()
@dataclass(frozen=True, slots=True)
class FunctionComparison:
    """The functions of one component in one phase. `reason` says why the status is UNKNOWN."""

    phase: str
    component: str
    status: GrowthStatus
    functions: tuple[GrownFunction, ...] = ()
    reason: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class ComparisonGap:
    """What a comparison cannot tell. With `is_blocking`, "nothing is worse" is no pass."""

    text: str
    is_blocking: bool = False


@dataclass(frozen=True, slots=True)
class RunComparison:
    """Run B against run A."""

    measurements: tuple[MeasurementDifference, ...]
    functions: tuple[FunctionComparison, ...]
    gaps: tuple[ComparisonGap, ...]

    @property
    def is_worse(self) -> bool:
        has_growth = any(entry.status is GrowthStatus.GREW for entry in self.functions)
        return has_growth or any(entry.is_worse for entry in self.measurements)

    @property
    def is_inconclusive(self) -> bool:
        return not self.is_worse and any(gap.is_blocking for gap in self.gaps)

    def get_exit_code(self, *, fail_if_worse: bool) -> ExitCode:
        if not fail_if_worse:
            is_comparable = any(entry.status is not DifferenceStatus.UNKNOWN for entry in self.measurements)
            return ExitCode.PASS if is_comparable else ExitCode.INCONCLUSIVE
        if self.is_worse:
            return ExitCode.REGRESSION
        return ExitCode.INCONCLUSIVE if self.is_inconclusive else ExitCode.PASS


def evaluate_comparison(before: StoredRun, after: StoredRun, earlier: Sequence[StoredRun] = ()) -> RunComparison:
    """`earlier` are the runs that show the usual variation: those before `before`, with its versions."""
    measurements = compare_runs(before, after, earlier)
    gaps: list[ComparisonGap] = []
    functions: list[FunctionComparison] = []
    old_phases, new_phases = ({phase.phase: phase for phase in run.phases} for run in (before, after))
    for name in old_phases | new_phases:
        old, new = old_phases.get(name), new_phases.get(name)
        if old is None or new is None:
            gaps.append(ComparisonGap(f"{name}: only in {'B' if old is None else 'A'}", is_blocking=new is None))
        elif reason := _explain_incomparable(old, new, find_fill_difference(before, after, name)):
            gaps.append(ComparisonGap(f"{name}: not compared: {reason}", is_blocking=True))
        else:
            gaps += _list_phase_gaps(old, new, measurements)
            gaps += _list_node_gaps(before, after, name)
            gaps += _list_speed_gaps(name, measurements)
            functions += _compare_functions(old, new, select_like_runs(earlier, before, name))
    if after.verdict is not Verdict.PASS:
        # What made B fail may be in no measurement (I12).
        gaps.append(ComparisonGap(f"B did not pass: run `stressor report {after.run}`", is_blocking=True))
    roles = {entry.role for entry in measurements if entry.status is not DifferenceStatus.UNKNOWN}
    if MeasurementRole.DECIDING not in roles and all(entry.status is GrowthStatus.UNKNOWN for entry in functions):
        gaps.append(ComparisonGap("no measurement that decides is valid in both runs", is_blocking=True))
    if MeasurementRole.NEEDS_HISTORY in roles:
        gaps.append(ComparisonGap("CPU and memory totals were not judged: the history has too few runs like A"))
    return RunComparison(measurements, tuple(functions), tuple(gaps))


def _explain_incomparable(old: StoredPhase, new: StoredPhase, fill_difference: str) -> str:
    for label, phase in (("B", new), ("A", old)):
        if phase.invalid_reason:
            return f"in {label}, {phase.invalid_reason}"
    return fill_difference


def _list_phase_gaps(
    old: StoredPhase, new: StoredPhase, measurements: Sequence[MeasurementDifference]
) -> Iterator[ComparisonGap]:
    """A run that loses evidence must not pass more easily than one that has it (I11)."""
    for profile in old.profiles:
        if profile.shares is not None:
            yield from _list_profile_gaps(old.phase, profile.shares, _get_profile(new, profile.component).shares)
    # Another host may have measured it in B.
    names_in_b = {stored.measurement.name for stored in new.measurements}
    for entry in measurements:
        if entry.phase != old.phase or entry.role is MeasurementRole.CONTEXT:
            continue
        is_expected = entry.after.measurement is not None or entry.name not in names_in_b
        if entry.before.value is not None and entry.after.value is None and is_expected:
            yield ComparisonGap(f"{old.phase}/{entry.name}: B has no value", is_blocking=True)
        elif entry.may_be_worse:
            values = f"{format_compact(entry.before.value)} -> {format_compact(entry.after.value)}"
            text = f"{old.phase}/{entry.name} {values} rests on too few samples: run the phase for longer"
            yield ComparisonGap(text, is_blocking=True)
        elif is_search_answer(entry.source) and entry.status is DifferenceStatus.UNPROVEN and (entry.ratio or 0.0) < 0:
            yield ComparisonGap(
                f"{old.phase}: the capacity is lower, but that may have another cause: repeat the search",
                is_blocking=True,
            )


def _list_profile_gaps(phase: str, first: ProfileShares, second: ProfileShares | None) -> Iterator[ComparisonGap]:
    # B is held to A's length. With a fixed minimum, a healthy node near it would get no answer by chance.
    if second is None or (first.samples >= MIN_SAMPLES and second.samples < compute_min_samples([first])):
        yield ComparisonGap(f"{phase}: only A has a usable profile of {first.component}", is_blocking=True)
        return
    samples = min(first.samples, second.samples)
    if MIN_SAMPLES <= samples < AMPLE_SAMPLES:
        yield ComparisonGap(
            f"{phase}: a profile of {first.component} has only {samples} samples, so added work "
            f"under {estimate_visible_growth(samples):.0%} of its CPU time may be missed"
        )


def _list_speed_gaps(phase: str, measurements: Sequence[MeasurementDifference]) -> Iterator[ComparisonGap]:
    """The correction would also hide a regression of every process, so the verdict names it (I12)."""
    slowdowns = [entry.machine_slowdown for entry in measurements if entry.phase == phase and entry.machine_slowdown]
    if slowdowns and (text := describe_slowdown(slowdowns[0], "in A")):
        yield ComparisonGap(f"{phase}: in B, {text}")


def _list_node_gaps(before: StoredRun, after: StoredRun, phase: str) -> Iterator[ComparisonGap]:
    """A larger node can hide a regression. A capacity search names its nodes with its answer."""
    if before.conditions is None or after.conditions is None or phase in after.conditions.searches:
        return
    old, new = before.conditions.nodes.get(phase, ()), after.conditions.nodes.get(phase, ())
    if not old or not new or old == new:
        return
    text = f"{phase}: A loaded {format_name_list(old)}, and B loaded {format_name_list(new)}"
    unmatched = [parse_hardware(after.config_snapshot, node) for node in new if node not in old]
    for node in old:
        hardware = None if node in new else parse_hardware(before.config_snapshot, node)
        # A node whose hardware is unknown is like no other (I11).
        alike = [other for other in unmatched if hardware and other and hardware.is_like(other)]
        if alike:
            unmatched.remove(alike[0])
    if unmatched or len(old) != len(new):
        yield ComparisonGap(f"{text}, of another or unknown size: run both on the same nodes", is_blocking=True)
    else:
        yield ComparisonGap(f"{text}, of the same size")


def _compare_functions(
    old: StoredPhase, new: StoredPhase, earlier: Sequence[StoredRun]
) -> Iterator[FunctionComparison]:
    profiles = (*old.profiles, *new.profiles)
    components = dict.fromkeys(profile.component for profile in profiles if profile.component)
    if profiles and not components:
        components[""] = None
    for component in components:
        first, second = _get_profile(old, component), _get_profile(new, component)
        if first.shares is None or second.shares is None:
            reason = f"in B, {second.reason}" if second.shares is None else f"in A, {first.reason}"
            yield FunctionComparison(old.phase, component, GrowthStatus.UNKNOWN, reason=reason)
            continue
        growth = _find_growth_since(first.shares, second.shares, list(_list_shares(earlier, old.phase, component)))
        reason = ""
        if growth.status is GrowthStatus.UNKNOWN:
            reason = f"a profile has only {growth.samples} samples (minimum {MIN_SAMPLES})"
        yield FunctionComparison(old.phase, component, growth.status, growth.functions, reason)


def _find_growth_since(first: ProfileShares, second: ProfileShares, earlier: Sequence[ProfileShares]) -> ProfileGrowth:
    """B must have grown against A. The `earlier` profiles can only show that this growth is usual."""
    growth = find_growth([first], second)
    if growth.status is not GrowthStatus.GREW:
        return growth
    alike = []
    for profile in earlier:
        # Earlier runs that had the regression would hide it.
        if not find_growth([first], profile).functions and not find_growth([profile], first).functions:
            alike.append(profile)
    return find_growth([*alike, first], second)


def _get_profile(phase: StoredPhase, component: str) -> StoredProfile:
    for profile in phase.profiles:
        if profile.component in (component, ""):
            return profile
    return StoredProfile(component, reason="no profile was planned")


def _list_shares(runs: Sequence[StoredRun], phase_name: str, component: str) -> Iterator[ProfileShares]:
    for run in runs:
        for phase in run.phases:
            if phase.phase == phase_name and (shares := _get_profile(phase, component).shares):
                yield shares
