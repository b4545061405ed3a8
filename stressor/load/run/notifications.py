"""Choose and word the notifications of `stressor run`."""

from collections.abc import Sequence

from stressor.base.common.results import PhaseResult
from stressor.base.common.text import mask_url_credentials, qualify_command
from stressor.base.errors import NOT_STARTED_CODES, ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import describe_phase_misses
from stressor.engine.controller.effects import Finish
from stressor.measure.notify.messages import Notification, NotificationEvent, has_failed_with_misses
from stressor.measure.report.model import RecoveryFact

MAX_SUMMARY_LINES = 8


def build_end_notification(
    run: str, finish: Finish, phases: Sequence[PhaseResult] = (), details: Sequence[str] = ()
) -> Notification:
    """Describe a run that did not pass. `run` is empty if it never began."""
    event, title = _classify_end(finish, phases)
    lines = [f"run {run}, exit code {finish.exit_code:d}" if run else f"no run, exit code {finish.exit_code:d}"]
    # The next command comes before the details, because a chat message is cut at its end.
    if event is NotificationEvent.LOAD_MAY_BE_ALIVE:
        lines.append("next: " + qualify_command(f"stressor abort --run {run}" if run else "stressor abort"))
    elif run:
        lines.append("next: " + qualify_command(f"stressor report {run}"))
    lines += finish.summary.splitlines()[:MAX_SUMMARY_LINES]
    causes = describe_phase_causes(phases)
    lines += [*causes[:1], *describe_phase_misses(phases), *causes[1:]]
    return Notification(event, mask_url_credentials((*lines, *details)), custom_title=title)


def describe_phase_causes(phases: Sequence[PhaseResult]) -> list[str]:
    """Give the first cause of each phase that did not pass, failed phases first."""
    lines = []
    for phase in sorted(phases, key=lambda phase: phase.verdict is not Verdict.FAIL):
        if phase.verdict is not Verdict.PASS:
            lines.append(f"{phase.phase}: {phase.verdict}: {phase.first_cause}")
    return lines


def _classify_end(finish: Finish, phases: Sequence[PhaseResult]) -> tuple[NotificationEvent, str]:
    """Return the event, and a title if the event's own does not fit."""
    if finish.exit_code == ExitCode.NOT_PROVEN_DEAD:
        return NotificationEvent.LOAD_MAY_BE_ALIVE, ""
    if finish.exit_code == ExitCode.FAILED:
        event = NotificationEvent.REQUESTS_MISSED if has_failed_with_misses(phases) else NotificationEvent.RUN_FAILED
        return event, "Run failed"
    if finish.by_operator:
        title = "Run was stopped by the operator"
    elif finish.exit_code in NOT_STARTED_CODES:
        title = "Run was not started"
    elif finish.exit_code == ExitCode.INCONCLUSIVE:
        title = "Run was inconclusive"
    elif finish.exit_code == ExitCode.INTERNAL:
        title = "Run ended with an error"
    else:
        title = "Run was stopped"
    return NotificationEvent.UNMEASURED, title


def build_recovery_notification(run: str, recovery: RecoveryFact) -> Notification:
    action = "diagnosis" if recovery.budget_s is None else "automatic recovery"
    lines = [f"run {run}, etcd quorum {recovery.quorum} after the stop: {recovery.reason}"]
    if recovery.next_command:
        lines.append(f"next: {recovery.next_command}")
    lines.append(f"{action}: {recovery.verdict or 'did not finish'}")
    return Notification(NotificationEvent.ETCD_CHECKED, (*lines, *recovery.levels))
