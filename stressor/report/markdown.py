"""The scorecard of a run as a page that can be committed: no names of people or machines that ran
it, but what was measured, how it came about, and what to do."""

import re
from collections.abc import Callable, Iterator, Sequence

from stressor.core.findings import Figure, PhaseResult
from stressor.model import Verdict
from stressor.report.facts import RunReport
from stressor.report.lines import ascii_only, moment, number, observed
from stressor.report.scorecard import HEAD, SEVERITIES, all_phases, cells, overridden, ranked

_MEANS = re.compile(r"([\\`*\[\]<>|~&]|(?<!\w)_|_(?!\w))")
"""What Markdown, or the HTML in it, would take for its own."""
_WORD = re.compile(r"""([^\s\\`|<>()\[\]"]*[^\s\\`|<>()\[\]".,;])""")
"""Text that can stand in a code span, in a table too; without punctuation at its end."""
_AUTOLINK = re.compile(r"://|www\.|@\w|[#!]\d|\bgh-\d|\$|(?<![\w:]):[a-z0-9_+-]+:(?!\w)", re.IGNORECASE)
"""What GitHub or GitLab turn into a link, mention, reference, formula or emoji. A backslash does
not prevent that; a code span does."""
_BLOCK_MARKER = re.compile(r"^( *(?:\d+(?=[.)](?: |$))|(?=(?:#+|\+|-+)(?: |$))))")
"""Matches up to the character that would start a heading, list or rule."""


def render(report: RunReport) -> str:
    """The page, ending in a newline."""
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
        yield f"It goes on from run {plain(report.continued.run)}."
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
    told = [phase for phase in phases if phase.figures or phase.reasons]
    if told:
        yield from ("", "## Figures")
    for phase in told:
        yield from ("", f"### {plain(phase.phase)} ({plain(phase.kind)})", "")
        yield from (f"- {_reason(phase)}: {plain(reason)}" for reason in phase.reasons)
        if phase.figures:
            yield from ("",) if phase.reasons else ()
            head = ("Figure", "Value", "Interval", "Observations", "By")
            yield from table(head, [_figure(figure) for figure in phase.figures])


def _reason(phase: PhaseResult) -> str:
    return "Not valid" if phase.verdict is Verdict.UNKNOWN else "Left out"


def _figure(figure: Figure) -> tuple[str, ...]:
    known = figure.low is not None or figure.high is not None
    interval = f"{number(figure.low)} to {number(figure.high)}" if known else ""
    count = observed(figure.n, figure.expected)
    return (figure.name, number(figure.value), interval, count, figure.source)


def table(head: Sequence[str], rows: Sequence[Sequence[str]], shown: Callable[[str], str] = plain) -> Iterator[str]:
    """`shown` makes Markdown of a cell."""
    yield f"| {' | '.join(head)} |"
    yield f"|{'---|' * len(head)}"
    for row in rows:
        yield f"| {' | '.join(shown(cell) for cell in row)} |"
