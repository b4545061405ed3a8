"""Follow-up runs: the deferred phases of a suite with `follow_up: true`, and the rerun of `stressor nightly`.

A follow-up is a new run with its own guards. It starts only after a run that completed without a stop (I3), and only
if its reservation on the hosts shows no abort.
"""

import os
import signal
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from stressor.access.state.lifeline import get_lifeline_path, get_state_dir, read_lifeline
from stressor.access.state.lookup import find_journal, find_run_entry
from stressor.base.common.results import PhaseResult
from stressor.base.errors import COMPLETED_CODES, ExitCode, Refused
from stressor.base.model.plans import Plan
from stressor.engine.controller.schedule import validate_plan_duration
from stressor.load.plan.service import PlanSource, restrict_to_phases
from stressor.measure.report.runs import list_follow_ups, load_run
from stressor.safety.cluster.reservation import Reservation

RESERVE_VARIABLE = "_STRESSOR_RESERVE_FOLLOW_UP"
"""Set by `stressor nightly` for a run that it may follow with a rerun."""
FOLLOWS_VARIABLE = "_STRESSOR_FOLLOWS"
"""Set by `stressor nightly` for the rerun, to the ID of the run before it."""


class ChainComplete(Exception):
    """--resume names a run whose suite has already run to its end. `journal` is that of the last run."""

    def __init__(self, journal: Path) -> None:
        super().__init__(journal)
        self.journal = journal


def list_follow_up_plans(source: PlanSource) -> Iterator[Plan]:
    """Yield the plans of the runs that follow automatically."""
    while source.has_follow_up:
        source = restrict_to_phases(source, tuple(phase.name for phase in source.plan.deferred))
        yield source.plan


def enforce_chain_duration(source: PlanSource) -> None:
    """Raise Refused if the run and its follow-ups together can exceed --max-duration."""
    total_s = source.plan.deadline_s + sum(plan.deadline_s for plan in list_follow_up_plans(source))
    if errors := validate_plan_duration(replace(source.plan, deadline_s=total_s), source.max_duration_s):
        raise Refused(
            f"REFUSED: with the follow-up run, {'; '.join(errors)}. Nothing was started.", code="max-duration-exceeded"
        )


def plan_reservation(run: str, source: PlanSource) -> Reservation | None:
    """Return the reservation that `run` needs for its follow-up, on the hosts of both; None if nothing follows."""
    plans = tuple(list_follow_up_plans(source))
    if not plans and not os.environ.get(RESERVE_VARIABLE):
        return None
    names = {name for plan in (source.plan, *plans) for name in plan.guarded}
    return Reservation(run, [host for host in source.inventory.hosts if host.name in names])


def load_reservation(previous_run: str, guarded: Collection[str] = ()) -> Reservation:
    """Return the reservation on the hosts of `previous_run` and on `guarded`. Raises ConfigError for an unknown run."""
    cluster, entry = find_run_entry(previous_run)
    hosts = read_lifeline(get_lifeline_path(get_state_dir(os.environ), cluster)).hosts
    return Reservation(previous_run, [host for host in hosts if host.name in {*entry.hosts, *guarded}])


def release_reservation(reservation: Reservation | None) -> None:
    if reservation is not None:
        reservation.release()


def is_reservation_kept(exit_code: int, *, was_stop_requested: bool) -> bool:
    """Return whether `nightly` takes over the reservation, or the exit must not wait because load may be alive."""
    is_rerun_possible = (
        exit_code in COMPLETED_CODES and not was_stop_requested and bool(os.environ.get(RESERVE_VARIABLE))
    )
    return is_rerun_possible or exit_code == ExitCode.NOT_PROVEN_DEAD


def is_follow_up_due(plan: Plan, source: PlanSource, exit_code: int, phases: Sequence[PhaseResult]) -> bool:
    """Return whether the run of `plan` completed and has left a deferred phase that can run."""
    waiting = {phase.phase for phase in phases if phase.is_pending}
    return (
        exit_code in COMPLETED_CODES and any(phase.name in waiting for phase in plan.deferred) and source.has_follow_up
    )


def select_run_to_resume(run: str, source: PlanSource) -> str:
    """Return the last run of the chain that `run` is in. Raises ChainComplete if it left no phase to run."""
    given = load_run(find_journal(run))
    last = [given, *list_follow_ups(given)][-1]
    report = last.report
    is_same_suite = (report.cluster, report.suite) == (source.inventory.cluster, source.suite.name)
    if is_same_suite and report.exit_code in COMPLETED_CODES and all(not phase.is_pending for phase in report.phases):
        raise ChainComplete(last.path)
    return run if last is given else report.run


def merge_phase_results(earlier: Sequence[PhaseResult], later: Sequence[PhaseResult]) -> tuple[PhaseResult, ...]:
    """Return each phase once, in its original order and with its latest result."""
    return tuple({phase.phase: phase for phase in (*earlier, *later)}.values())


def restore_default_signals() -> None:
    """Make Ctrl-C and SIGTERM end the process again. The handlers of a finished run would only queue them."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
