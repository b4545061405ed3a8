"""Markdown, for a CI step summary, an issue or a chat."""

import re
from collections.abc import Iterable, Iterator, Sequence

from stressor.core.changepoint import Change, is_open
from stressor.core.tonight import Known
from stressor.core.verdict import of_exit_code
from stressor.report.changepoints import causes, day, delta, marked, odds, word
from stressor.report.lines import moment, number
from stressor.report.markdown import plain, table
from stressor.report.night import Night, headline, next_command, no_values, repeats, second

MOST_BYTES = 900_000
"""GitHub rejects a step summary above 1 MiB (docs.github.com, "Workflow commands")."""
_HEAD = ("Metric", "Before", "After", "Delta", "p", "Since", "")
_RUNS = ("ID", "UUID", "timestamp", "build_url", "value", "is_changepoint", "delta")
"""Orion's columns."""
LINK = re.compile(r"https?://[!-;=?-\[\]-{}~]{1,2000}")
"""Printable ASCII without `<`, `>`, `|` and backslash."""
_CUT = "Truncated. Run `stressor changepoints` for the rest."


def render(night: Night) -> str:
    """Render regressions first, in at most MAX_SUMMARY_BYTES."""
    return "".join(f"{line}\n" for line in _fitting(_lines(night)))


def _fitting(lines: Iterable[str]) -> Iterator[str]:
    left = MOST_BYTES - len(_CUT) - 3
    for line in lines:
        left -= len(line.encode()) + 1
        if left < 0:
            yield from ("", _CUT)
            return
        yield line


def _lines(night: Night) -> Iterator[str]:
    where = f": {night.context.suite} on {night.context.cluster}" if night.context.suite else ""
    yield f"## Nightly{plain(where)}"
    yield ""
    verdict = of_exit_code(night.exit_code).upper()
    yield f"**{verdict}** (exit code {night.exit_code}): {plain(headline(night))}"
    if next_command(night):
        yield ""
        yield f"Next: {plain(next_command(night))}"
    yield from _again(night)
    yield from _summary(night)
    yield from _unknown(night)
    for name, one in sorted(night.found.items(), key=lambda item: not _fails(item[1].changes)):
        if one.changes:
            yield from ("", f"### {plain(name)}", "")
            yield from table(_RUNS, _runs(night, name, one.changes), str)
            yield ""
        for change in one.changes:
            yield from (f"- {plain(cause)}" for cause in causes(night.context, name, change))


def _again(night: Night) -> Iterator[str]:
    if night.again:
        yield from ("", f"Rerun: {plain(second(night))}")
    told = repeats(night)
    if told:
        yield ""
    yield from (f"- {plain(name)}: {plain(words)}" for name, words in told.items())


def _fails(changes: Sequence[Change]) -> bool:
    return any(map(is_open, changes))


def _summary(night: Night) -> Iterator[str]:
    found = [(name, change) for name, one in night.found.items() for change in one.changes]
    rows = [
        _change(night, name, change, word(change))
        for name, change in sorted(found, key=lambda one: not is_open(one[1]))
    ]
    rows += [_known(night, one, "acknowledged until") for one in night.context.known]
    if rows:
        yield ""
        yield from table(_HEAD, rows)
    if night.context.expired:
        yield ""
    for one in night.context.expired:
        yield f"- {plain(one.metric)} was acknowledged until {day(one)}: {plain(one.ack.reason)}"


def _change(night: Night, name: str, change: Change, state: str) -> tuple[str, ...]:
    levels = (number(change.before), number(change.after))
    when = moment(night.history.runs[change.first_after].at_s)
    return (name, *levels, delta(change), odds(change.p), when, state)


def _known(night: Night, one: Known, state: str) -> tuple[str, ...]:
    return _change(night, one.metric, one.change, f"{state} {day(one)}: {one.ack.reason}")


def _unknown(night: Night) -> Iterator[str]:
    lines = [f"- {plain(name)}: {plain(one.unknown)}" for name, one in night.found.items() if one.unknown]
    lines += [f"- {plain(told)}" for told in no_values(night)]
    lines += [f"- {plain(name)}: too new, measured by {runs} runs" for name, runs in night.context.young.items()]
    if lines:
        yield from ("", "### Not evaluated", "")
    yield from lines


def _runs(night: Night, name: str, changes: Sequence[Change]) -> list[tuple[str, ...]]:
    """Return rows of Markdown, in which only the build URL is a link."""
    metric, runs = night.history.metrics[name], night.history.runs
    return [
        (
            str(at),
            plain(runs[at].name),
            moment(runs[at].at_s),
            link(runs[at].build_url),
            number(metric.values[at]),
            *map(plain, words),
        )
        for at, *words in marked(metric, changes)
    ]


def link(cell: str) -> str:
    """Format a URL as a link, and anything else as plain text."""
    return f"<{cell}>" if LINK.fullmatch(cell) else plain(cell)
