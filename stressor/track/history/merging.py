"""Merge the records of runs: a follow-up with the run before it, and an imported run with its stored copy."""

from collections import Counter
from dataclasses import replace

from stressor.track.history.model import StoredMeasurement, StoredPhase, StoredRun


def join_runs(earlier: StoredRun, run: StoredRun) -> StoredRun:
    """Add the phases that only `earlier` has. A rerun of suspects has another suite, and stays by itself."""
    if (earlier.cluster, earlier.suite) != (run.cluster, run.suite):
        return run
    phases = tuple({phase.phase: phase for phase in (*earlier.phases, *run.phases)}.values())
    conditions = run.conditions
    if conditions is not None and earlier.conditions is not None:
        conditions = replace(
            conditions,
            loads={**earlier.conditions.loads, **conditions.loads},
            searches={**earlier.conditions.searches, **conditions.searches},
            nodes={**earlier.conditions.nodes, **conditions.nodes},
            fills={**earlier.conditions.fills, **conditions.fills},
        )
    joined_runs = {*earlier.joined_runs, earlier.run, *run.joined_runs} - {run.run}
    return replace(run, phases=phases, conditions=conditions, joined_runs=tuple(sorted(joined_runs)))


def keep_stored_figures(stored: StoredRun, run: StoredRun) -> tuple[StoredRun, list[str]]:
    """Return `run` with the stored figures that it lacks, and the names of their phases.

    The history may be the only place that still has such a figure: an analysis was removed, or a file is gone.
    """
    new_phases = {phase.phase: phase for phase in run.phases}
    has_finished_since = stored.exit_code is None and run.exit_code is not None
    kept = {}
    for phase in stored.phases:
        new_phase = new_phases.get(phase.phase)
        if new_phase is None:
            kept[phase.phase] = phase
        elif has_finished_since and phase.invalid_reason:
            continue  # The phase was still running, so its stored figures were not its result.
        elif _count_figures(phase) - _count_figures(new_phase):
            kept[phase.phase] = _add_missing_figures(phase, new_phase) if _count_figures(new_phase) else phase
    if not kept:
        return run, []
    joined = join_runs(stored, run)
    return replace(joined, phases=tuple(kept.get(phase.phase, phase) for phase in joined.phases)), list(kept)


def _count_figures(phase: StoredPhase) -> Counter[str]:
    """Count by name, because a corrected analysis may give a measurement another source."""
    figures = Counter(entry.measurement.name for entry in phase.measurements if entry.measurement.value is not None)
    figures.update(f"profile of {profile.component}" for profile in phase.profiles if profile.shares is not None)
    return figures


def _add_missing_figures(stored: StoredPhase, new: StoredPhase) -> StoredPhase:
    missing = _count_figures(stored) - _count_figures(new)
    known = {_get_series_key(entry) for entry in new.measurements if entry.measurement.value is not None}
    added = []
    for entry in stored.measurements:
        name = entry.measurement.name
        if missing[name] and entry.measurement.value is not None and _get_series_key(entry) not in known:
            missing[name] -= 1
            added.append(entry)
    added_keys = set(map(_get_series_key, added))
    measurements = [entry for entry in new.measurements if _get_series_key(entry) not in added_keys]
    profiles = {profile.component: profile for profile in new.profiles}
    for profile in stored.profiles:
        if missing[f"profile of {profile.component}"]:
            profiles[profile.component] = profile
            profiles.pop("", None)  # This said why the phase has no profile.
        elif profile.component:
            profiles.setdefault(profile.component, profile)
    # A figure that was invalid must not become valid by being kept.
    reason = new.invalid_reason or stored.invalid_reason
    return replace(new, measurements=(*measurements, *added), profiles=tuple(profiles.values()), invalid_reason=reason)


def _get_series_key(entry: StoredMeasurement) -> tuple[str, str]:
    return entry.measurement.name, entry.measurement.source


def list_invalidated_phases(stored: StoredRun, run: StoredRun) -> list[str]:
    """Return the phases whose stored figures were valid, and are not valid in `run`."""
    valid = {phase.phase for phase in stored.phases if _count_figures(phase) and not phase.invalid_reason}
    return [phase.phase for phase in run.phases if phase.invalid_reason and phase.phase in valid]
