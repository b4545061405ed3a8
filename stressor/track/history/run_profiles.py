"""Read the profiles that a run recorded next to its journal, and add their functions' shares to the run."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from stressor.base.errors import ProfileError
from stressor.base.model.plans import Step
from stressor.measure.profiling.allocations import subtract_allocations
from stressor.measure.profiling.model import (
    KubeComponent,
    ProfileCollection,
    ProfileKind,
    ProfileRecording,
    RecordingState,
    find_profiled_component,
    merge_profiles,
)
from stressor.measure.profiling.shares import summarize_profile, summarize_stacks
from stressor.measure.profiling.store import (
    get_run_allocations_dir,
    get_run_profiles_dir,
    load_collection,
    read_profiles,
    read_raw_profile,
)
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.workloads.base.process_costs import PROFILE_PARAM, ReadingPoint
from stressor.track.history.model import ALLOCATIONS_SUFFIX, StoredPhase, StoredProfile, StoredRun


def add_run_profiles(run: StoredRun, journal: Path, profiled_phases: Mapping[str, Step]) -> StoredRun:
    """Give each of `profiled_phases` its shares, or the reason why it has none. A bad profile never loses the run."""
    phases = []
    for phase in run.phases:
        step = profiled_phases.get(phase.phase)
        profiles = () if step is None else tuple(_read_planned_profiles(journal, phase, step))
        phases.append(replace(phase, profiles=profiles))
    return replace(run, phases=tuple(phases))


def _read_planned_profiles(journal: Path, phase: StoredPhase, step: Step) -> Iterator[StoredProfile]:
    """The profiles of an invalid phase show another load than those of the other runs, so they are not read."""
    if step.params.get(PROFILE_PARAM) and phase.invalid_reason:
        yield StoredProfile("", reason=phase.invalid_reason)
    elif step.params.get(PROFILE_PARAM):
        yield from _read_phase_profiles(get_run_profiles_dir(journal, phase.phase))
    workload = WORKLOADS_BY_KIND.get(step.kind)
    costs = None if workload is None else workload.analysis.plan_costs(step.params)
    if component := find_profiled_component(costs, ProfileKind.ALLOCATIONS):
        yield _read_allocations(journal, phase, component)


def _read_allocations(journal: Path, phase: StoredPhase, component: KubeComponent) -> StoredProfile:
    name = f"{component}{ALLOCATIONS_SUFFIX}"
    if phase.invalid_reason:
        return StoredProfile(name, reason=phase.invalid_reason)
    try:
        before = _read_raw_allocations(get_run_allocations_dir(journal, phase.phase, ReadingPoint.BEFORE))
        after = _read_raw_allocations(get_run_allocations_dir(journal, phase.phase, ReadingPoint.AFTER))
        allocations = subtract_allocations(before, after)
    except ProfileError as error:
        return StoredProfile(name, reason=str(error))
    return StoredProfile(name, summarize_stacks(component, allocations.stacks, allocations.period_bytes))


def _read_raw_allocations(folder: Path) -> bytes:
    recordings = load_collection(folder).recordings
    if not recordings:
        raise ProfileError(f"{folder}: no profile was recorded")
    if recordings[0].state is not RecordingState.RECORDED:
        raise ProfileError(_describe_missing(recordings[0]))
    return read_raw_profile(folder, recordings[0])


def _describe_missing(recording: ProfileRecording) -> str:
    remedy = f" -> {recording.remedy}" if recording.remedy else ""
    return f"no profile from {recording.host}: {recording.reason}{remedy}"


def _read_phase_profiles(folder: Path) -> tuple[StoredProfile, ...]:
    try:
        collection = load_collection(folder)
    except ProfileError as error:
        return (StoredProfile("", reason=str(error)),)
    components = sorted({recording.component for recording in collection.recordings})
    if not components:
        return (StoredProfile("", reason=f"{folder}: no profile was recorded"),)
    return tuple(_read_component(folder, collection, component) for component in components)


def _read_component(folder: Path, collection: ProfileCollection, component: KubeComponent) -> StoredProfile:
    recordings = collection.get_recordings(component)
    for recording in recordings.values():
        if recording.state is RecordingState.IDLE:
            return StoredProfile(component, reason=f"it used no CPU time on {recording.host}")
        if recording.state is not RecordingState.RECORDED:
            return StoredProfile(component, reason=_describe_missing(recording))
    try:
        profile = merge_profiles(read_profiles(folder, recordings))
    except ProfileError as error:
        return StoredProfile(component, reason=str(error))
    return StoredProfile(component, summarize_profile(component, profile))
