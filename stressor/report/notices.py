"""Build nightly notifications: one JSON message per event, a Slack digest, and Grafana annotations.

Metric, run and host names come from journals and are untrusted. In chat they go in a code block, where markup and
mentions have no effect.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.core.changepoint import Standing
from stressor.core.news import News, news
from stressor.core.nights import Run
from stressor.report.changepoints import causes, delta, odds
from stressor.report.document import SCHEMA_VERSION
from stressor.report.lines import ascii_only, moment, number
from stressor.report.night import Night, headline, may_be_alive, next_command, why
from stressor.report.night_markdown import LINK

MOST = 10
"""Per nightly run; one more notification counts the rest."""
SLACK_MAX_CHARS = 3990
"""Length of a chat message after escaping; Slack asks for less than 4,000 characters."""
_MIN_SECTIONS_PER_MESSAGE = 4
"""With at most MAX_METRIC_NOTIFICATIONS + 2 notifications, this makes at most three messages."""
_LINK_TRIGGER = re.compile(r"@|:(?=//)|\bwww(?=\.)", re.IGNORECASE)


class Event(StrEnum):
    """The subject of a notification."""

    ALIVE = "load_may_be_alive"
    UNMEASURED = "not_measured"
    CONFIRMED = "regression_confirmed"
    SUSPECTED = "regression_suspected"
    RESOLVED = "regression_resolved"
    EXPIRED = "acceptance_expired"
    MORE = "more"


_TITLES: Mapping[Event, str] = {
    Event.ALIVE: "LOAD MAY BE ALIVE",
    Event.UNMEASURED: "Nightly run has missing measurements",
    Event.CONFIRMED: "Regression confirmed",
    Event.SUSPECTED: "Regression suspected",
    Event.RESOLVED: "Regression resolved",
    Event.EXPIRED: "Regression acknowledgement expired",
    Event.MORE: "Further regressions omitted",
}
_EVENTS = {
    Standing.CONFIRMED: Event.CONFIRMED,
    Standing.SUSPECT: Event.SUSPECTED,
    Standing.RESOLVED: Event.RESOLVED,
}


@dataclass(frozen=True, slots=True)
class Notice:
    """One event: `lines` for people, `change` for programs (empty if no metric is involved), and a build `link`."""

    event: Event
    lines: tuple[str, ...]
    link: str = ""
    change: Mapping[str, object] = field(default_factory=dict)


def notices(night: Night, asked: str, build_url: str) -> tuple[Notice, ...]:
    """Return the notifications of a nightly run; usually none.

    `command_line` is the only thing that identifies a refused run. `build_url` is this run's CI job.
    """
    return tuple(_notices(night, asked, build_url))


def _notices(night: Night, asked: str, build_url: str) -> Iterator[Notice]:
    if why(night):
        event = Event.ALIVE if may_be_alive(night) else Event.UNMEASURED
        command = next_command(night)
        told = (headline(night), f"next: {command}" if command else "", f"arguments: {asked}")
        yield Notice(event, tuple(filter(None, told)), build_url)
    found = news(night.history, night.found, night.context.expired)
    yield from (_of_metric(night, one) for one in found[:MOST])
    if found[MOST:]:
        yield Notice(Event.MORE, (f"{len(found[MOST:])} more: see `stressor changepoints`",), build_url)


def _of_metric(night: Night, one: News) -> Notice:
    change, runs = one.change, night.history.runs
    first = runs[change.first_after]
    over = None if change.resolved_by is None else runs[change.resolved_by]
    event = Event.EXPIRED if one.expired else _EVENTS[change.standing]
    lines = (
        f"{one.metric} {delta(change)}: {number(change.before)} -> {number(change.after)}",
        f"since run {_run(first)}, p {odds(change.p)}",
        *_more(night, one, over),
    )
    return Notice(event, lines, (over or first).build_url, _facts(one, first, over))


def _more(night: Night, one: News, over: Run | None) -> Iterator[str]:
    if over is not None:
        yield f"resolved by run {_run(over)}"
        return
    yield from causes(night.context, one.metric, one.change)
    if one.expired:
        yield f"it was acknowledged with the reason: {one.expired.reason}"
    if one.change.standing is Standing.SUSPECT:
        yield "seen in one run; the next run will confirm or clear it"


def _run(run: Run) -> str:
    return f"{run.name or '?'}, {moment(run.at_s)}"


def _facts(one: News, first: Run, over: Run | None) -> dict[str, object]:
    change = one.change
    return {
        "metric": one.metric,
        "before": change.before,
        "after": change.after,
        "ratio": change.ratio,
        "p": change.p,
        "first_run": first.name or None,
        "first_run_at": moment(first.at_s),
        "resolved_by_run": over.name or None if over else None,
    }


def as_json(night: Night, notice: Notice) -> bytes:
    """Render one JSON object. Text from hosts is included unchanged."""
    document = {
        "schema_version": SCHEMA_VERSION,
        "event": notice.event,
        "title": _TITLES[notice.event],
        "text": "\n".join(notice.lines),
        "cluster": night.context.cluster or (night.run.cluster if night.run else None),
        "suite": night.context.suite or (night.run.suite if night.run else None),
        "run": night.name or None,
        "run_exit_code": night.run_code,
        "exit_code": night.exit_code,
        "build_url": notice.link or None,
        "change": dict(notice.change) or None,
    }
    return json.dumps(document, allow_nan=False).encode("ascii")


def render_slack_messages(night: Night, events: Sequence[Notice]) -> list[bytes]:
    """Pack the notifications, in order, into as few Slack messages as possible: usually one."""
    where = f"{night.context.suite} on {night.context.cluster}" if night.context.suite else ""
    messages: list[str] = []
    for notice in events:
        limit = SLACK_MAX_CHARS // min(len(events), _MIN_SECTIONS_PER_MESSAGE) - 1
        section = _render_slack_section(notice, where, limit)
        if messages and len(messages[-1]) + len(section) < SLACK_MAX_CHARS:
            messages[-1] += f"\n{section}"
        else:
            messages.append(section)
    return [json.dumps({"text": text}).encode("ascii") for text in messages]


def _render_slack_section(notice: Notice, where: str, limit: int) -> str:
    """Render one notification in at most `limit` characters.

    Neither the link nor one line may use them all, so that the next command survives a long line before it.
    """
    head, tail = f"*stressor: {_TITLES[notice.event]}*\n```\n", "\n```"
    link = _escaped(notice.link)
    if LINK.fullmatch(notice.link) and len(link) <= limit // 2:
        tail += f"\n<{link}>"
    room = limit - len(head) - len(tail)
    lines = (where, *notice.lines) if where else notice.lines
    code = "\n".join(_truncate(_escape_code(line), room // 2) for line in lines)
    return head + _truncate(code, room) + tail


def _escape_code(line: str) -> str:
    """Escape a line for a code block. Slack links addresses there, and Rocket.Chat has resolved
    mentions (its issues 7759 and 16510): a zero-width space breaks both."""
    text = ascii_only(line).replace("`", "'")
    return _escaped(_LINK_TRIGGER.sub("\\g<0>\u200b", text))


def _truncate(escaped: str, limit: int) -> str:
    """Cut escaped text to `limit` characters, but not inside an entity such as `&amp;`."""
    if len(escaped) <= limit:
        return escaped
    return re.sub(r"&[a-z]*$", "", escaped[: limit - 3]) + "..."


def _escaped(text: str) -> str:
    """Escape Slack's three control characters, which also disables `<!channel>` (docs.slack.dev, "Formatting message
    text")."""
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
