"""Read the CPU profiles that a run recorded next to its journal, and add their functions' shares to the run."""

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from stressor.errors import ProfileError
from stressor.history.model import StoredProfile, StoredRun
from stressor.profiling.model import KubeComponent, ProfileCollection, RecordingState, merge_profiles
from stressor.profiling.shares import summarize_profile
from stressor.profiling.store import get_run_profiles_dir, load_collection, read_profiles


def add_run_profiles(run: StoredRun, journal: Path, profiled_phases: Collection[str]) -> StoredRun:
    """Give each of `profiled_phases` its shares, or the reason why it has none. A bad profile never loses the run."""
    phases = []
    for phase in run.phases:
        if phase.phase not in profiled_phases:
            profiles: tuple[StoredProfile, ...] = ()
        elif phase.invalid_reason:
            # The profile shows another load than that of the other runs.
            profiles = (StoredProfile("", reason=phase.invalid_reason),)
        else:
            profiles = _read_phase_profiles(get_run_profiles_dir(journal, phase.phase))
        phases.append(replace(phase, profiles=profiles))
    return replace(run, phases=tuple(phases))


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
            remedy = f" -> {recording.remedy}" if recording.remedy else ""
            return StoredProfile(component, reason=f"no profile from {recording.host}: {recording.reason}{remedy}")
    try:
        profile = merge_profiles(read_profiles(folder, recordings))
    except ProfileError as error:
        return StoredProfile(component, reason=str(error))
    return StoredProfile(component, summarize_profile(component, profile))
