"""Markdown. The scorecard omits the user and machine that ran it, so that it can be committed."""

import re
from collections.abc import Callable, Iterator, Sequence

from stressor.core.findings import Measurement, PhaseResult
from stressor.model import Verdict
from stressor.report.facts import RunReport
from stressor.report.lines import ascii_only, moment, number, observed
from stressor.report.scorecard import HEAD, SEVERITIES, all_phases, cells, overridden, ranked

_MEANS = re.compile(r"([\\`*\[\]<>|~&]|(?<!\w)_|_(?!\w))")
"""Characters that Markdown or inline HTML would interpret."""
_WORD = re.compile(r"""([^\s\\`|<>()\[\]"]*[^\s\\`|<>()\[\]".,;])""")
"""Text that is safe in a code span, also in a table, without trailing punctuation."""
_AUTOLINK = re.compile(r"://|www\.|@\w|[#!]\d|\bgh-\d|\$|(?<![\w:]):[a-z0-9_+-]+:(?!\w)", re.IGNORECASE)
"""What GitHub or GitLab turn into a link, mention, reference, formula or emoji. A backslash does
not prevent that; a code span does."""
_BLOCK_MARKER = re.compile(r"^( *(?:\d+(?=[.)](?: |$))|(?=(?:#+|\+|-+)(?: |$))))")
"""Matches up to the character that would start a heading, list or rule."""


def render(report: RunReport) -> str:
    return "\n".join(_lines(report)) + "\n"


def plain(text: str) -> str:
    """Escape text from users, hosts and tools so that it renders as it is and links nowhere."""
    parts = _WORD.split(ascii_only(text))
    escaped = "".join(
        f"`{part}`" if index % 2 and _AUTOLINK.search(part) else _MEANS.sub(r"\\\1", part)
        for index, part in enumerate(parts)
    )
    return _BLOCK_MARKER.sub(r"\1\\", escaped)


def _lines(report: RunReport) -> Iterator[str]:
    phases = all_phases(report)
    yield f"# Scorecard: {plain(report.suite or '?')} on {plain(report.cluster or '?')}"
    yield ""
    code = "no exit code" if report.exit_code is None else f"exit code {report.exit_code}"
    yield f"**{report.verdict.upper()}** ({code}): {plain(report.summary)}"
    yield ""
    yield f"Run {plain(report.run or '?')}, started {moment(report.started_unix_s)}."
    if report.continued is not None:
        yield f"Resumed from run {plain(report.continued.run)}."
    yield ""
    yield from table([name.capitalize() for name in HEAD], [cells(phase) for phase in phases])
    yield from _findings(phases)
    yield from _rules(report)
    yield from _measured(phases)


def _findings(phases: Sequence[PhaseResult]) -> Iterator[str]:
    found = ranked(phases)
    if found:
        yield from ("", "## Findings", "")
    for phase, finding in found:
        yield f"- **{SEVERITIES[finding.severity]}** {plain(phase)}: {plain(finding.text)}"
        if finding.advice:
            yield f"  - {plain(finding.advice)}"


def _rules(report: RunReport) -> Iterator[str]:
    rules = overridden(report)
    if rules:
        yield from ("", "## Rules broken or overridden", "")
    yield from (f"- {plain(rule)}" for rule in rules)


def _measured(phases: Sequence[PhaseResult]) -> Iterator[str]:
    told = [phase for phase in phases if phase.measurements or phase.reasons]
    if told:
        yield from ("", "## Measurements")
    for phase in told:
        yield from ("", f"### {plain(phase.phase)} ({plain(phase.kind)})", "")
        yield from (f"- {_reason(phase)}: {plain(reason)}" for reason in phase.reasons)
        if phase.measurements:
            yield from ("",) if phase.reasons else ()
            head = ("Measurement", "Value", "Interval", "Observations", "Source")
            yield from table(head, [_figure(figure) for figure in phase.measurements])


def _reason(phase: PhaseResult) -> str:
    return "Invalid" if phase.verdict is Verdict.UNKNOWN else "Excluded"


def _figure(figure: Measurement) -> tuple[str, ...]:
    known = figure.low is not None or figure.high is not None
    interval = f"{number(figure.low)} to {number(figure.high)}" if known else ""
    count = observed(figure.n, figure.expected)
    return (figure.name, number(figure.value), interval, count, figure.source)


def table(head: Sequence[str], rows: Sequence[Sequence[str]], shown: Callable[[str], str] = plain) -> Iterator[str]:
    yield f"| {' | '.join(head)} |"
    yield f"|{'---|' * len(head)}"
    for row in rows:
        yield f"| {' | '.join(shown(cell) for cell in row)} |"
