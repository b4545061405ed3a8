"""Build nightly notifications: one JSON message per event, a Slack digest, and Grafana annotations.

Metric, run and host names come from journals and are untrusted. In chat they go in a code block, where markup and
mentions have no effect.
"""

import html
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.common.text import SCHEMA_VERSION, escape_to_ascii, format_timestamp
from stressor.errors import ExitCode
from stressor.history.ingest import build_stored_run
from stressor.history.model import StoredRun
from stressor.journal.reader import Journal
from stressor.nightly.render import SAFE_URL
from stressor.nightly.result import (
    NightlyResult,
    describe_run_details,
    describe_run_problem,
    format_run_headline,
    is_load_possibly_alive,
    suggest_next_command,
)
from stressor.nightly.run_details import get_operator_stop
from stressor.regression.detect import RegressionUpdate
from stressor.regression.model import HistoryRun
from stressor.regression.render import describe_causes, format_change_delta, format_change_levels, format_p_value
from stressor.report.phases import list_load_spans
from stressor.stats.changepoint import ChangeStatus

MAX_METRIC_NOTIFICATIONS = 10
"""Per nightly run; one more notification counts the rest."""
SLACK_MAX_CHARS = 3990
"""Length of a chat message after escaping; Slack asks for less than 4,000 characters."""
_MIN_SECTIONS_PER_MESSAGE = 4
"""With at most MAX_METRIC_NOTIFICATIONS + 2 notifications, this makes at most three messages."""
_LINK_TRIGGER = re.compile(r"@|:(?=//)|\bwww(?=\.)", re.IGNORECASE)


class NotificationEvent(StrEnum):
    """The subject of a notification."""

    LOAD_MAY_BE_ALIVE = "load_may_be_alive"
    UNMEASURED = "not_measured"
    CONFIRMED = "regression_confirmed"
    SUSPECTED = "regression_suspected"
    RESOLVED = "regression_resolved"
    EXPIRED = "acceptance_expired"
    MORE = "more"


_TITLES: Mapping[NotificationEvent, str] = {
    NotificationEvent.LOAD_MAY_BE_ALIVE: "LOAD MAY BE ALIVE",
    NotificationEvent.UNMEASURED: "Nightly run has missing measurements",
    NotificationEvent.CONFIRMED: "Regression confirmed",
    NotificationEvent.SUSPECTED: "Regression suspected",
    NotificationEvent.RESOLVED: "Regression resolved",
    NotificationEvent.EXPIRED: "Regression acknowledgement expired",
    NotificationEvent.MORE: "Further regressions omitted",
}
_EVENTS = {
    ChangeStatus.CONFIRMED: NotificationEvent.CONFIRMED,
    ChangeStatus.SUSPECT: NotificationEvent.SUSPECTED,
    ChangeStatus.RESOLVED: NotificationEvent.RESOLVED,
}


@dataclass(frozen=True, slots=True)
class Notification:
    """One event: `lines` for people, `change` for programs (empty if no metric is involved), and a build `link`."""

    event: NotificationEvent
    lines: tuple[str, ...]
    link: str = ""
    change: Mapping[str, object] = field(default_factory=dict)
    custom_title: str = ""

    @property
    def title(self) -> str:
        return self.custom_title or _TITLES[self.event]


def build_notifications(nightly: NightlyResult, command_line: str, build_url: str) -> list[Notification]:
    """Return the notifications of a nightly run; usually none.

    `command_line` is the only thing that identifies a refused run. `build_url` is this run's CI job.
    """
    notifications = []
    if describe_run_problem(nightly):
        notifications.append(_build_run_notification(nightly, command_line, build_url))
    if nightly.rerun is not None and nightly.combined_run_code != nightly.run_exit_code:
        notifications.append(_build_run_notification(nightly.rerun, command_line, build_url))
    shown, omitted = nightly.updates[:MAX_METRIC_NOTIFICATIONS], nightly.updates[MAX_METRIC_NOTIFICATIONS:]
    notifications += (_build_metric_notification(nightly, update) for update in shown)
    if omitted:
        summary = f"{len(omitted)} more: run stressor changepoints"
        notifications.append(Notification(NotificationEvent.MORE, (summary,), build_url))
    return notifications


def _build_run_notification(nightly: NightlyResult, command_line: str, build_url: str) -> Notification:
    """The next command comes before the details, because a chat message is cut at its end."""
    event = NotificationEvent.LOAD_MAY_BE_ALIVE if is_load_possibly_alive(nightly) else NotificationEvent.UNMEASURED
    command = suggest_next_command(nightly)
    head = (format_run_headline(nightly), f"next: {command}" if command else "")
    lines = (*head, *describe_run_details(nightly), f"arguments: {command_line}")
    title = "Nightly run was stopped" if nightly.run_exit_code == ExitCode.BREACH else ""
    if get_operator_stop(nightly.report) is not None and not is_load_possibly_alive(nightly):
        title = "Nightly run was stopped by the operator"
    return Notification(event, tuple(filter(None, lines)), build_url, custom_title=title)


def _build_metric_notification(nightly: NightlyResult, update: RegressionUpdate) -> Notification:
    change, runs = update.change, nightly.history.runs
    first = runs[change.first_after]
    resolving_run = None if change.resolved_by is None else runs[change.resolved_by]
    event = NotificationEvent.EXPIRED if update.expired else _EVENTS[change.status]
    lines = (
        f"{update.metric} {format_change_delta(change)}: {format_change_levels(change)}",
        f"since run {_format_run(first)}, p {format_p_value(change.p)}",
        *_describe_update(nightly, update, resolving_run),
    )
    return Notification(event, lines, (resolving_run or first).build_url, _update_to_dict(update, first, resolving_run))


def _describe_update(
    nightly: NightlyResult, update: RegressionUpdate, resolving_run: HistoryRun | None
) -> Iterator[str]:
    if resolving_run is not None:
        yield f"resolved by run {_format_run(resolving_run)}"
        return
    yield from describe_causes(nightly.context, update.metric, update.change)
    if update.expired:
        yield f"it was acknowledged with the reason: {update.expired.reason}"
    if update.change.status is ChangeStatus.SUSPECT:
        yield "seen in one run; the next run will confirm or clear it"


def _format_run(run: HistoryRun) -> str:
    return f"{run.name or '?'}, {format_timestamp(run.at_s)}"


def _update_to_dict(update: RegressionUpdate, first: HistoryRun, resolving_run: HistoryRun | None) -> dict[str, object]:
    change = update.change
    return {
        "metric": update.metric,
        "before": change.before,
        "after": change.after,
        "ratio": change.ratio,
        "p": change.p,
        "first_run": first.name or None,
        "first_run_at": format_timestamp(first.at_s),
        "resolved_by_run": resolving_run.name or None if resolving_run else None,
    }


def render_json_notification(nightly: NightlyResult, notification: Notification) -> bytes:
    """Render one JSON object. Text from hosts is included unchanged."""
    document = {
        "schema_version": SCHEMA_VERSION,
        "event": notification.event,
        "title": notification.title,
        "text": "\n".join(notification.lines),
        "cluster": nightly.context.cluster or (nightly.run.cluster if nightly.run else None),
        "suite": nightly.context.suite or (nightly.run.suite if nightly.run else None),
        "run": nightly.run_id or None,
        "run_exit_code": nightly.run_exit_code,
        "exit_code": nightly.exit_code,
        "build_url": notification.link or None,
        "change": dict(notification.change) or None,
    }
    return json.dumps(document, allow_nan=False).encode("ascii")


def render_slack_messages(nightly: NightlyResult, events: Sequence[Notification]) -> list[bytes]:
    """Pack the notifications, in order, into as few Slack messages as possible: usually one."""
    scope = f"{nightly.context.suite} on {nightly.context.cluster}" if nightly.context.suite else ""
    messages: list[str] = []
    for notification in events:
        limit = SLACK_MAX_CHARS // min(len(events), _MIN_SECTIONS_PER_MESSAGE) - 1
        section = _render_slack_section(notification, scope, limit)
        if messages and len(messages[-1]) + len(section) < SLACK_MAX_CHARS:
            messages[-1] += f"\n{section}"
        else:
            messages.append(section)
    return [json.dumps({"text": text}).encode("ascii") for text in messages]


def _render_slack_section(notification: Notification, scope: str, limit: int) -> str:
    """Render one notification in at most `limit` characters.

    Neither the link nor one line may use them all, so that the next command survives a long line before it.
    """
    head, tail = f"*stressor: {notification.title}*\n```\n", "\n```"
    link = _escape_slack(notification.link)
    if SAFE_URL.fullmatch(notification.link) and len(link) <= limit // 2:
        tail += f"\n<{link}>"
    available = limit - len(head) - len(tail)
    lines = (scope, *notification.lines) if scope else notification.lines
    code = "\n".join(_truncate_escaped(_escape_code(line), available // 2) for line in lines)
    return head + _truncate_escaped(code, available) + tail


def _escape_code(line: str) -> str:
    """Escape a line for a code block. Slack links addresses there, and Rocket.Chat has resolved
    mentions (its issues 7759 and 16510): a zero-width space breaks both."""
    text = escape_to_ascii(line).replace("`", "'")
    return _escape_slack(_LINK_TRIGGER.sub("\\g<0>\u200b", text))


def _truncate_escaped(escaped: str, limit: int) -> str:
    """Cut escaped text to `limit` characters, but not inside an entity such as `&amp;`."""
    if len(escaped) <= limit:
        return escaped
    return re.sub(r"&[a-z]*$", "", escaped[: limit - 3]) + "..."


def _escape_slack(text: str) -> str:
    """Escape Slack's three control characters, which also disables `<!channel>` (docs.slack.dev, "Formatting message
    text")."""
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")


# Grafana annotations for a run and its phases.

ANNOTATION_TAG = "stressor"
"""The tag that dashboards filter on."""


@dataclass(frozen=True, slots=True)
class AnnotationRegion:
    """A wall-clock time range. `phase` is empty for the whole run."""

    phase: str
    from_unix_s: float
    to_unix_s: float
    text: str


def build_annotation_regions(journal: Journal, run: StoredRun | None = None) -> tuple[AnnotationRegion, ...]:
    """Return one region for the run and one for each phase's load; none if the journal has no times.

    `run` is the journal's evaluation, if the caller already has it.
    """
    if journal.header is None or not journal.records:
        return ()
    run, start_unix_s = run or build_stored_run(journal), journal.header.anchor_unix_s
    code = "no exit code" if run.exit_code is None else f"exit code {run.exit_code}"
    title = f"stressor run {run.run}: suite {run.suite} on {run.cluster}, {code}"
    regions = [AnnotationRegion("", start_unix_s, start_unix_s + journal.records[-1].t, title)]
    verdicts = {phase.phase: phase.verdict for phase in run.phases}
    for span in list_load_spans(journal):
        if not span.problem:
            text = f"phase {span.name} of run {run.run}: {verdicts.get(span.name, 'unknown')}"
            regions.append(AnnotationRegion(span.name, span.from_unix_s, span.to_unix_s, text))
    return tuple(regions)


def render_annotation(region: AnnotationRegion, cluster: str) -> bytes:
    """Render the body for Grafana's annotations API, which displays the text as HTML."""
    kind = f"phase:{region.phase}" if region.phase else "run"
    document = {
        "time": round(1000 * region.from_unix_s),
        "timeEnd": round(1000 * region.to_unix_s),
        "tags": [ANNOTATION_TAG, f"cluster:{cluster}", kind],
        "text": html.escape(region.text),
    }
    return json.dumps(document).encode("ascii")
