"""Choose and word the notifications of a nightly run."""

from collections.abc import Iterator
from dataclasses import replace

from stressor.base.common.text import mask_url_credentials, qualify_command
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.base.stats.changepoint import ChangeStatus
from stressor.engine.controller.effects import Finish
from stressor.load.run.notifications import build_end_notification, describe_phase_causes
from stressor.measure.notify.messages import Notification, NotificationEvent, has_failed_with_misses
from stressor.track.nightly.regression_messages import build_regression_notifications
from stressor.track.nightly.result import (
    NightlyResult,
    describe_missed_requests,
    describe_missing_values,
    describe_run_details,
    describe_run_problem,
    format_run_headline,
    is_load_possibly_alive,
    suggest_next_command,
)
from stressor.track.regression.verdict_render import describe_gaps


def build_notifications(nightly: NightlyResult, command_line: str, build_url: str) -> list[Notification]:
    """Return the notifications of a nightly run; usually none.

    `command_line` is the only thing that identifies a refused run. `build_url` is this run's CI job.
    """
    notifications = []
    # An open regression keeps the exit code at 8 for many nights. It must not hide a run that did not pass.
    has_run_problem = nightly.run_exit_code != ExitCode.PASS or describe_run_problem(nightly)
    # A suspect has a message of its own, which names the gaps too. A history that is still short needs no action.
    history = nightly.history
    is_explained = nightly.is_learning or history.is_too_early or history.list_regressions(ChangeStatus.SUSPECT)
    if has_run_problem or (nightly.exit_code == ExitCode.INCONCLUSIVE and not is_explained):
        notifications.append(_build_run_notification(nightly, command_line, build_url))
    if nightly.rerun is not None and nightly.combined_run_code != nightly.run_exit_code:
        notifications.append(_build_run_notification(nightly.rerun, command_line, build_url))
    return notifications + build_regression_notifications(nightly, build_url)


def build_exit_notifications(
    nightly: NightlyResult, finish: Finish, command_line: str, build_url: str
) -> list[Notification]:
    """Return the notifications for an error or a signal in `nightly` itself, which had come as far as this result."""
    if nightly.combined_run_code not in COMPLETED_CODES:
        return build_notifications(nightly, command_line, build_url)
    unrecorded_rerun = NightlyResult(finish.exit_code, 0.0)
    if is_load_possibly_alive(unrecorded_rerun):
        # The advised abort must not be limited to the first run, which has ended.
        first = _build_run_notification(unrecorded_rerun, command_line, build_url)
    else:
        details = [f"arguments: {command_line}"]
        first = build_end_notification(nightly.run_id, finish, nightly.report.all_phases, details)
    return [replace(first, link=build_url), *build_regression_notifications(nightly, build_url)]


def _build_run_notification(nightly: NightlyResult, command_line: str, build_url: str) -> Notification:
    """The next command comes before the details, because a chat message is cut at its end."""
    event = NotificationEvent.LOAD_MAY_BE_ALIVE if is_load_possibly_alive(nightly) else NotificationEvent.UNMEASURED
    phases = nightly.report.all_phases
    if nightly.run_exit_code == ExitCode.FAILED:
        event = NotificationEvent.REQUESTS_MISSED if has_failed_with_misses(phases) else NotificationEvent.RUN_FAILED
    command = qualify_command(suggest_next_command(nightly))
    head = (format_run_headline(nightly), f"next: {command}" if command else "")
    causes = describe_phase_causes(phases)
    lines = [*head, *describe_run_details(nightly), *causes[:1], *describe_missed_requests(nightly), *causes[1:]]
    title = "Nightly run was stopped" if nightly.run_exit_code == ExitCode.BREACH else ""
    if nightly.exit_code == ExitCode.INCONCLUSIVE:
        title = "Nightly run was inconclusive"
        lines += _describe_unevaluated_metrics(nightly)
    lines.append(f"arguments: {command_line}")
    if nightly.report.operator_stop is not None and not is_load_possibly_alive(nightly):
        title = "Nightly run was stopped by the operator"
    return Notification(event, mask_url_credentials(filter(None, lines)), build_url, custom_title=title)


def _describe_unevaluated_metrics(nightly: NightlyResult) -> Iterator[str]:
    yield from describe_missing_values(nightly)
    yield from describe_gaps(nightly.history.phases)
    for regression in nightly.history.list_regressions(ChangeStatus.UNDECIDED):
        yield f"{regression.phase}: worse since run {regression.first.run.run}, and undecided: {regression.reason}"
