"""Word the notifications about regressions: one for all that got worse in the same first run."""

from collections.abc import Iterator, Sequence

from stressor.common.text import format_timestamp
from stressor.nightly.result import NightlyResult, describe_rerun_checks, format_compare_command
from stressor.notify.messages import Notification, NotificationEvent
from stressor.regression import render
from stressor.regression.ack_matching import has_same_start
from stressor.regression.detect import RegressionUpdate
from stressor.regression.model import HistoryRun
from stressor.regression.node_changes import describe_undecided_change
from stressor.stats.changepoint import ChangeStatus, is_open_regression

MAX_METRIC_NOTIFICATIONS = 10
"""Per nightly run; one more notification counts the rest."""
_EVENTS = {
    ChangeStatus.CONFIRMED: NotificationEvent.CONFIRMED,
    ChangeStatus.SUSPECT: NotificationEvent.SUSPECTED,
    ChangeStatus.RESOLVED: NotificationEvent.RESOLVED,
}
_MOST_URGENT_FIRST = (
    NotificationEvent.EXPIRED,
    NotificationEvent.CONFIRMED,
    NotificationEvent.UNDECIDED,
    NotificationEvent.RESOLVED,
    NotificationEvent.SUSPECTED,
)


def build_regression_notifications(nightly: NightlyResult, build_url: str) -> list[Notification]:
    """Return a notification for each regression whose status the latest run changed."""
    notifications = []
    for group in _group_by_first_run(nightly.updates):
        event = min(map(_select_event, group), key=_MOST_URGENT_FIRST.index)
        if _has_status_changed(nightly, group, event):
            updates = [update for update in group if _select_event(update) is event]
            notifications.append(_build_notification(nightly, updates, event))
    shown, omitted = notifications[:MAX_METRIC_NOTIFICATIONS], notifications[MAX_METRIC_NOTIFICATIONS:]
    if omitted:
        summary = f"{len(omitted)} more: run stressor changepoints"
        shown.append(Notification(NotificationEvent.MORE, (summary,), build_url))
    return shown


def _group_by_first_run(updates: Sequence[RegressionUpdate]) -> list[list[RegressionUpdate]]:
    groups: list[list[RegressionUpdate]] = []
    for update in updates:
        group = next((group for group in groups if has_same_start(group[0].change, update.change)), None)
        if group is None:
            groups.append([update])
        else:
            group.append(update)
    return groups


def _select_event(update: RegressionUpdate) -> NotificationEvent:
    if update.expired:
        return NotificationEvent.EXPIRED
    if update.is_undecided:
        return NotificationEvent.UNDECIDED
    return _EVENTS[update.change.status]


def _has_status_changed(nightly: NightlyResult, group: Sequence[RegressionUpdate], event: NotificationEvent) -> bool:
    """A regression is confirmed with its first metric, and resolved with its last."""
    if event in (NotificationEvent.EXPIRED, NotificationEvent.UNDECIDED):
        return True
    updated = {(update.metric, update.change) for update in group}
    for entry in nightly.context.acknowledged:
        # An acknowledged part is not fixed, although it is not among the evaluations.
        if event is NotificationEvent.RESOLVED and has_same_start(entry.change, group[0].change):
            return False
    for name, evaluation in nightly.evaluations.items():
        others = [change for change in evaluation.changes if is_open_regression(change)]
        if event is NotificationEvent.RESOLVED:
            others += evaluation.undecided
        if any((name, other) not in updated and has_same_start(other, group[0].change) for other in others):
            return False
    return True


def _build_notification(
    nightly: NightlyResult, updates: Sequence[RegressionUpdate], event: NotificationEvent
) -> Notification:
    change, runs = updates[0].change, nightly.history.runs
    first = runs[change.first_after]
    since = f"since run {_format_run(first)}, p {render.format_p_value(change.p)}"
    # A recovery on other nodes has resolved nothing, so no receiver may read it as a fix.
    resolving_run = None if change.resolved_by is None or updates[0].is_undecided else runs[change.resolved_by]
    if resolving_run is not None:
        lines = [*_describe_metrics(nightly, updates), since, f"resolved by run {_format_run(resolving_run)}"]
    else:
        diff = nightly.context.causes.get((updates[0].metric, change.first_after))
        # The next command comes before the details, because a chat message is cut at its end.
        lines = [
            *(render.describe_version_changes(diff) if diff else ()),
            *_describe_metrics(nightly, updates),
            since,
            *_describe_status(nightly, updates, event),
            f"next: {format_compare_command(nightly, change)}",
        ]
        for update in updates:
            lines += render.describe_causes(nightly.context, update.metric, update.change)
    document = _build_change_document(updates, first, resolving_run)
    return Notification(event, tuple(dict.fromkeys(lines)), (resolving_run or first).build_url, document)


def _describe_metrics(nightly: NightlyResult, updates: Sequence[RegressionUpdate]) -> Iterator[str]:
    """Yield the metrics, then the functions."""
    series = nightly.history.metrics
    measured = [update for update in updates if series[update.metric].function is None]
    for update in measured[: render.MAX_NAMED_METRICS]:
        change = update.change
        text = f"{update.metric} {render.format_change_delta(change)}: {render.format_change_levels(change)}"
        yield text if series[update.metric].slowdown is None else f"{text} at the machine's usual speed"
    if len(measured) > render.MAX_NAMED_METRICS:
        yield f"and {len(measured) - render.MAX_NAMED_METRICS} more metrics"
    for update in updates:
        yield from render.describe_grown_functions(series[update.metric], update.change)


def _describe_status(
    nightly: NightlyResult, updates: Sequence[RegressionUpdate], event: NotificationEvent
) -> Iterator[str]:
    first = updates[0]
    if first.is_undecided:
        yield describe_undecided_change(nightly.history, nightly.history.metrics[first.metric], first.change)
    if first.expired:
        yield f"it was acknowledged with the reason: {first.expired.reason}"
    if event is NotificationEvent.SUSPECTED:
        rerun_results = describe_rerun_checks(nightly)
        for update in updates[: render.MAX_NAMED_METRICS]:
            if update.metric in rerun_results:
                yield f"{update.metric}: {rerun_results[update.metric]}"
        yield "seen in one run; the next run will confirm or clear it"


def _format_run(run: HistoryRun) -> str:
    return f"{run.name or '?'}, {format_timestamp(run.at_s)}"


def _build_change_document(
    updates: Sequence[RegressionUpdate], first: HistoryRun, resolving_run: HistoryRun | None
) -> dict[str, object]:
    """The values are those of the first metric. `metrics` names all."""
    change = updates[0].change
    return {
        "metric": updates[0].metric,
        "metrics": [update.metric for update in updates],
        "before": change.before,
        "after": change.after,
        "ratio": change.ratio,
        "p": change.p,
        "first_run": first.name or None,
        "first_run_at": format_timestamp(first.at_s),
        "resolved_by_run": resolving_run.name or None if resolving_run else None,
    }
