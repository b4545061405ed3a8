"""Repeat the cleanup of a completed run whose namespace takes minutes to delete.

Every paced pod leaves several Events, and the namespace controller deletes them one by one. The controller's own wait
for the cleanup stays short, because the guards are armed during it and schedulers size their grace period by it.
"""

from collections.abc import Callable
from dataclasses import dataclass

from stressor.base.common.concurrency import DeadlineExceeded
from stressor.base.errors import StressorError
from stressor.base.model.plans import Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.parts import expand_parts
from stressor.engine.controller.state import RunState
from stressor.load.run.cleanup_process import build_cleanup_command, describe_cleanup_output
from stressor.load.run.subcommand import SubcommandRunner
from stressor.measure.registry import get_workload
from stressor.measure.report.model import CleanupFact

DELETION_TIMEOUT_S = 300.0
HOST_CLEANUP_S = 90.0
"""For the rest of the cleanup, which scans each host and removes the run's files."""


@dataclass(slots=True)
class CleanupObserver:
    """Records whether a run that was not stopped ended without a successful cleanup."""

    is_unfinished: bool = False

    def observe_event(self, _state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        if isinstance(event, ev.CleanupDone) and event.ok:
            self.is_unfinished = False
        for effect in effects:
            if isinstance(effect, fx.CleanUp):
                # A stopped run only suspends its Jobs, and its exit code must not be delayed.
                self.is_unfinished = not effect.suspend_only


def has_paced_pods(plan: Plan) -> bool:
    """Other runs leave few objects. If their namespace stays, something blocks it, and a longer wait would not help."""
    return any(get_workload(step.kind).pacing is not None for step in expand_parts(plan.steps))


def repeat_cleanup(run: str, run_child: SubcommandRunner, print_line: Callable[[str], None]) -> CleanupFact:
    """Clean up again, with a longer limit."""
    print_line(
        f"the load is proven dead; waiting up to {DELETION_TIMEOUT_S:g} s for Kubernetes to delete the run's namespace "
        "and its pods' events; Ctrl-C skips the wait"
    )
    argv = build_cleanup_command(run, suspend_only=False, timeout_s=DELETION_TIMEOUT_S)
    try:
        result = run_child(argv, DELETION_TIMEOUT_S + HOST_CLEANUP_S, lambda _line: None)
    except (StressorError, DeadlineExceeded, OSError, RuntimeError) as error:
        cleanup = CleanupFact(False, f"{type(error).__name__} {error}".rstrip())
    else:
        detail = describe_cleanup_output(result.stdout) or result.last_line or "it ended without a result"
        cleanup = CleanupFact(result.exit_code == 0, detail)
    print_line(f"{'cleaned' if cleanup.ok else 'NOT cleaned'}: {cleanup.detail}")
    return cleanup
