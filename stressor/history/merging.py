"""Merge the records of runs: a follow-up with the run before it, and an imported run with its stored copy."""

from collections import Counter
from dataclasses import replace

from stressor.history.model import StoredPhase, StoredRun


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
    """Return `run` with each stored phase of which it lacks a figure, and the names of those phases.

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
            kept[phase.phase] = _add_new_measurements(phase, new_phase)
    if not kept:
        return run, []
    joined = join_runs(stored, run)
    return replace(joined, phases=tuple(kept.get(phase.phase, phase) for phase in joined.phases)), list(kept)


def _count_figures(phase: StoredPhase) -> Counter[str]:
    """Count by name, because a corrected analysis may give a measurement another source."""
    figures = Counter(entry.measurement.name for entry in phase.measurements if entry.measurement.value is not None)
    figures.update(f"profile of {profile.component}" for profile in phase.profiles if profile.shares is not None)
    return figures


def _add_new_measurements(stored: StoredPhase, new: StoredPhase) -> StoredPhase:
    names = {entry.measurement.name for entry in stored.measurements}
    added = [entry for entry in new.measurements if entry.measurement.name not in names]
    return replace(stored, measurements=(*stored.measurements, *added))
