"""Render notifications: one JSON message per event, or a Slack digest.

Metric, run and host names come from journals and are untrusted. In chat they go in a code block, where markup and
mentions have no effect.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base.common.results import PhaseResult
from stressor.base.common.text import SCHEMA_VERSION, escape_unprintable, format_timestamp
from stressor.base.model.outcomes import Verdict

SAFE_URL = re.compile(r"https?://[!-;=?-\[\]-{}~]{1,2000}")
"""Printable ASCII without `<`, `>`, `|` and backslash."""
SLACK_MAX_CHARS = 3830
"""Length of a chat message after escaping. With the note of a delay, it is below the 4,000 that Slack asks for."""
_DELAY_NOTE_MAX_CHARS = 150
_MIN_SECTIONS_PER_MESSAGE = 4
"""Twelve notifications then fit in three messages."""
_LINK_TRIGGER = re.compile(r"@|:(?=//)|\bwww(?=\.)", re.IGNORECASE)


class NotificationEvent(StrEnum):
    """The subject of a notification."""

    LOAD_MAY_BE_ALIVE = "load_may_be_alive"
    UNMEASURED = "not_measured"
    REQUESTS_MISSED = "requests_missed"
    RUN_FAILED = "run_failed"
    ETCD_CHECKED = "etcd_checked"
    CONFIRMED = "regression_confirmed"
    SUSPECTED = "regression_suspected"
    UNDECIDED = "regression_undecided"
    RESOLVED = "regression_resolved"
    EXPIRED = "acceptance_expired"
    MORE = "more"
    TEST = "test"


_TITLES: Mapping[NotificationEvent, str] = {
    NotificationEvent.LOAD_MAY_BE_ALIVE: "LOAD MAY BE ALIVE",
    NotificationEvent.UNMEASURED: "Nightly run has missing measurements",
    NotificationEvent.REQUESTS_MISSED: "API requests failed or were slow",
    NotificationEvent.RUN_FAILED: "Run failed",
    NotificationEvent.ETCD_CHECKED: "State of etcd after the stop",
    NotificationEvent.CONFIRMED: "Regression confirmed",
    NotificationEvent.SUSPECTED: "Regression suspected",
    NotificationEvent.UNDECIDED: "Regression undecided: the runs are not comparable",
    NotificationEvent.RESOLVED: "Regression resolved",
    NotificationEvent.EXPIRED: "Regression acknowledgement expired",
    NotificationEvent.MORE: "Further regressions omitted",
    NotificationEvent.TEST: "Test message",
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


@dataclass(frozen=True, slots=True)
class NotificationSource:
    """The command that sends a notification, with its `exit_code`, and its run. Unknown names are empty."""

    command: str
    cluster: str
    suite: str
    run: str
    run_exit_code: int
    exit_code: int


def _describe_subject(source: NotificationSource) -> str:
    return f"{source.suite or 'an unknown suite'} on {source.cluster or 'an unknown cluster'}"


def _describe_delay(run: str, created_unix_s: float) -> str:
    origin = f"run {run}" if run else "a command that started no run"
    return f"delayed message of {format_timestamp(created_unix_s)}, from {origin}"


def mark_json_message_delayed(body: str, run: str, created_unix_s: float) -> bytes:
    document = json.loads(body)
    document["text"] = f"{_describe_delay(run, created_unix_s)}\n{document['text']}"
    document["delayed_since"] = format_timestamp(created_unix_s)
    return json.dumps(document).encode("ascii")


def mark_slack_message_delayed(body: str, run: str, created_unix_s: float) -> bytes:
    note = _truncate_escaped(_escape_code(_describe_delay(run, created_unix_s)), _DELAY_NOTE_MAX_CHARS)
    return json.dumps({"text": f"```\n{note}\n```\n{json.loads(body)['text']}"}).encode("ascii")


def render_json_notification(source: NotificationSource, notification: Notification) -> bytes:
    """Render one JSON object. Text from hosts is included unchanged."""
    lines = notification.lines
    if not source.cluster or not source.suite:
        lines = (*lines, _describe_subject(source))
    document = {
        "schema_version": SCHEMA_VERSION,
        "event": notification.event,
        "title": notification.title,
        "text": "\n".join(lines),
        "command": source.command,
        "cluster": source.cluster or None,
        "suite": source.suite or None,
        "run": source.run or None,
        "run_exit_code": source.run_exit_code,
        "exit_code": source.exit_code,
        "build_url": notification.link or None,
        "change": dict(notification.change) or None,
        "delayed_since": None,
    }
    return json.dumps(document, allow_nan=False).encode("ascii")


def render_slack_messages(source: NotificationSource, events: Sequence[Notification]) -> list[bytes]:
    """Pack the notifications, in order, into as few Slack messages as possible: usually one."""
    scope = _describe_subject(source)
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
    lines = (scope, *notification.lines)
    code = "\n".join(_truncate_escaped(_escape_code(line), available // 2) for line in lines)
    return head + _truncate_escaped(code, available) + tail


def _escape_code(line: str) -> str:
    """Escape a line for a code block. Slack links addresses there, and Rocket.Chat has resolved
    mentions (its issues 7759 and 16510): a zero-width space breaks both."""
    text = escape_unprintable(line).replace("`", "'")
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


def has_failed_with_misses(phases: Iterable[PhaseResult]) -> bool:
    """Misses in a phase that passed are no reason to notify: the objective allows some, and a ramp seeks them."""
    return any(phase.verdict is Verdict.FAIL and phase.requests and phase.requests.periods for phase in phases)
