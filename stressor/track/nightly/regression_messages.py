"""Word the notifications about regressions: one for all phases that got worse in the same first run."""

from collections.abc import Iterator, Sequence

from stressor.base.common.text import format_timestamp, qualify_command
from stressor.base.stats.changepoint import ChangeStatus
from stressor.measure.notify.messages import Notification, NotificationEvent
from stressor.track.history.render import format_version_change
from stressor.track.nightly.result import NightlyResult, describe_rerun_checks, format_compare_command
from stressor.track.regression import verdict_render
from stressor.track.regression.metric_view import build_change_point
from stressor.track.regression.render import MAX_NAMED_METRICS, describe_causes
from stressor.track.regression.tracking import Regression

MAX_METRIC_NOTIFICATIONS = 10
"""Per nightly run; one more notification counts the rest."""
_EVENTS = {
    ChangeStatus.CONFIRMED: NotificationEvent.CONFIRMED,
    ChangeStatus.UNDECIDED: NotificationEvent.UNDECIDED,
    ChangeStatus.SUSPECT: NotificationEvent.SUSPECTED,
    ChangeStatus.RESOLVED: NotificationEvent.RESOLVED,
}
_MOST_URGENT_FIRST = (NotificationEvent.EXPIRED, *_EVENTS.values())


def build_regression_notifications(nightly: NightlyResult, build_url: str) -> list[Notification]:
    """Return a notification for each regression whose status the latest run changed."""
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
