"""Choose and word the notifications of a nightly run."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.text import format_timestamp, mask_url_credentials, qualify_command
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.base.stats.changepoint import ChangeStatus
from stressor.engine.controller.effects import Finish
from stressor.load.run.notifications import build_end_notification, describe_phase_causes
from stressor.measure.notify.messages import Notification, NotificationEvent, has_failed_with_misses
from stressor.track.history.render import format_version_change
from stressor.track.nightly.result import (
    NightlyResult,
    describe_missed_requests,
    describe_missing_values,
    describe_rerun_checks,
    describe_run_details,
    describe_run_problem,
    format_compare_command,
    format_run_headline,
    is_load_possibly_alive,
    suggest_next_command,
)
from stressor.track.regression import verdict_render
from stressor.track.regression.metric_view import build_change_point
from stressor.track.regression.render import MAX_NAMED_METRICS, describe_causes
from stressor.track.regression.tracking import Regression
from stressor.track.regression.verdict_render import describe_gaps

MAX_METRIC_NOTIFICATIONS = 10
"""Per nightly run; one more notification counts the rest."""
_EVENTS = {
    ChangeStatus.CONFIRMED: NotificationEvent.CONFIRMED,
    ChangeStatus.UNDECIDED: NotificationEvent.UNDECIDED,
    ChangeStatus.SUSPECT: NotificationEvent.SUSPECTED,
    ChangeStatus.RESOLVED: NotificationEvent.RESOLVED,
}
_MOST_URGENT_FIRST = (NotificationEvent.EXPIRED, *_EVENTS.values())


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


def build_regression_notifications(nightly: NightlyResult, build_url: str) -> list[Notification]:
    """Notify of the regressions whose status the latest run changed: once for all phases with the same first run."""
    groups: dict[tuple[NotificationEvent, int], list[Regression]] = {}
    for regression in nightly.updates:
        has_expired = regression.ack is not None and regression.resolved_by is None
        event = NotificationEvent.EXPIRED if has_expired else _EVENTS[regression.status]
        groups.setdefault((event, regression.first_after), []).append(regression)
    keys = sorted(groups, key=lambda key: _MOST_URGENT_FIRST.index(key[0]))
    notifications = [_build_notification(nightly, groups[key], key[0]) for key in keys[:MAX_METRIC_NOTIFICATIONS]]
    if omitted := keys[MAX_METRIC_NOTIFICATIONS:]:
        summary = f"{len(omitted)} more: run {qualify_command('stressor changepoints')}"
        notifications.append(Notification(NotificationEvent.MORE, (summary,), build_url))
    return notifications


def _build_notification(nightly: NightlyResult, group: Sequence[Regression], event: NotificationEvent) -> Notification:
    regression, history = group[0], nightly.history
    first, diff = regression.first.run, history.causes.get(regression.first_after)
    resolving_run = None if regression.resolved_by is None else history.runs[regression.resolved_by]
    # The next command comes before the details, because a chat message is cut at its end.
    lines = [*_describe_metrics(group), f"since run {verdict_render.format_run(first)}"]
    lines += [text for item in group for text in verdict_render.describe_status(history, item)]
    if resolving_run is None:
        lines[:0] = [f"changed: {format_version_change(change)}" for change in diff.version_changes] if diff else []
        if event is NotificationEvent.SUSPECTED:
            lines += [f"{name}: {text}" for name, text in describe_rerun_checks(nightly).items()][:MAX_NAMED_METRICS]
            if nightly.is_suspect_refuted:
                lines.append("the rerun showed that no suspected value is worse; no action is needed")
            else:
                lines.append("seen in one run; the next run will confirm or clear it")
        lines.append(f"next: {qualify_command(format_compare_command(nightly, regression))}")
        lines += verdict_render.describe_same_work(history.phases)
        lines += describe_causes(diff)
        lines += [f"cannot be told: {text}" for text in verdict_render.describe_gaps(history.phases)]
    names = [name for item in group for name in item.metrics]
    change = build_change_point(regression, regression.metrics[names[0]])
    # The values are those of the first metric.
    document = {
        "metric": names[0],
        "metrics": names,
        "before": change.before,
        "after": change.after,
        "ratio": change.ratio,
        "p": change.p,
        "first_run": first.run,
        "first_run_at": format_timestamp(first.started_unix_s),
        "resolved_by_run": resolving_run.run if resolving_run else None,
    }
    return Notification(event, tuple(dict.fromkeys(lines)), (resolving_run or first).job.build_url, document)


def _describe_metrics(group: Sequence[Regression]) -> Iterator[str]:
    for regression in group:
        lines = list(verdict_render.describe_metrics(regression))
        yield from lines[:MAX_NAMED_METRICS]
        if len(lines) > MAX_NAMED_METRICS:
            yield f"and {len(lines) - MAX_NAMED_METRICS} more in {regression.phase}"
