"""The headline as terminal text."""

import math
from collections.abc import Iterable, Iterator, Sequence

from stressor.common.text import escape_to_ascii, format_item, format_row, wrap_command, wrap_hanging
from stressor.model import Verdict
from stressor.report.model import CapacityLine, Fix, Headline
from stressor.report.scorecard import MAX_FINDING_LINES, truncate_lines

_RESOURCE_WIDTH = 11
_MAX_RESOURCE_TEXT_LINES = 2
_MAX_LIMIT_LINES = 12
"""Enough for the longest message that is kept from Kubernetes. Such a message has its cause at the end."""


def render_headline(headline: Headline, max_lines: float = math.inf) -> list[str]:
    """Render the title and its sentences, then the misses, the answers, the bottleneck and the fixes.

    A capacity run's limits, and then its later fixes, are shortened to fit `max_lines`.
    """
    limit_lines, fix_count = _MAX_LIMIT_LINES * len(headline.limits), len(headline.fixes)
    while True:
        lines = list(_render_headline_lines(headline, limit_lines, fix_count))
        if not headline.is_capacity or len(lines) <= max_lines:
            return lines
        if limit_lines > len(headline.limits) or (limit_lines and fix_count <= 1):
            limit_lines -= 1
        elif fix_count > 1:
            fix_count -= 1
        else:
            return lines


def _render_headline_lines(headline: Headline, limit_lines: int, fix_count: int) -> Iterator[str]:
    yield f"{headline.heading}."
    for sentence in headline.sentences:
        yield from wrap_hanging(sentence, 0)
    yield from render_rows("MISSED", headline.misses)
    if headline.objective:
        yield from format_row("OBJECTIVE", headline.objective)
    for index, line in enumerate(headline.capacities):
        if headline.is_capacity:
            yield from render_resource(line)
        else:
            yield from format_row("" if index else "ANSWER", format_capacity(line))
    yield from render_limits(headline.limits, limit_lines)
    yield from render_search_checks(headline)
    yield from render_rows("SAFETY", [headline.safety])
    yield from render_rows("SOAK", headline.soak)
    if headline.bottleneck and not headline.is_soak:
        yield from format_row("LIMIT", f"first bottleneck: {headline.bottleneck}")
    for number, fix in enumerate(headline.fixes[:fix_count], 1):
        yield from render_fix(number, fix)
    if fix_count < len(headline.fixes):
        yield from format_row("", f"{len(headline.fixes) - fix_count} more to fix in the report")


def render_resource(line: CapacityLine) -> list[str]:
    """Render a resource of a capacity run: its answer, and below that the evidence or a command."""
    answer = f"{'FAIL, ' if line.verdict is Verdict.FAIL else ''}{line.amount}"
    if line.detail:
        # The detail of an answer begins with its scope. Without an answer, it is the reason.
        answer += f" {line.detail}" if line.verdict is Verdict.PASS else f": {line.detail}"
    indent = _RESOURCE_WIDTH + 1
    lines = wrap_hanging(f"{line.resource:<{_RESOURCE_WIDTH}} {answer}", indent)
    if line.evidence:
        evidence = wrap_hanging(" " * indent + line.evidence, indent)
        # An answer's evidence ends with what weakens it, so only the reason for a missing answer is shortened.
        lines += evidence if line.verdict is Verdict.PASS else truncate_lines(evidence, _MAX_RESOURCE_TEXT_LINES)
    if line.command:
        # Not wrapped, so that it can be copied.
        label = "go higher: " if line.verdict is Verdict.PASS else ""
        lines.append(" " * indent + label + escape_to_ascii(line.command))
    return lines


def render_limits(texts: Sequence[str], line_count: int) -> list[str]:
    """Share `line_count` lines evenly. The first limits get those that remain."""
    lines: list[str] = []
    for index, text in enumerate(texts[:line_count]):
        lines_each, spare_lines = divmod(line_count, len(texts))
        max_lines = lines_each + 1 if index < spare_lines else lines_each
        lines += truncate_lines(format_row("" if lines else "LIMIT", text), max_lines)
    if line_count < len(texts):
        lines += format_row("" if lines else "LIMIT", f"{len(texts) - line_count} more not shown")
    return lines


def render_search_checks(headline: Headline) -> list[str]:
    return [*render_rows("SEARCH", [headline.expected_misses]), *render_rows("IDLE", [headline.idle])]


def render_rows(label: str, texts: Iterable[str], max_lines: int = MAX_FINDING_LINES) -> list[str]:
    """Render the texts that are not empty under one label, each in at most `max_lines` lines."""
    lines: list[str] = []
    for text in filter(None, texts):
        lines += truncate_lines(format_row("" if lines else label, text), max_lines)
    return lines


def render_fix(number: int, fix: Fix) -> Iterator[str]:
    yield from truncate_lines(format_row(f"FIX {number}", f"{fix.phase}: {fix.problem or fix.action}"))
    if fix.problem and fix.action:
        yield from truncate_lines(format_item(f"-> {fix.action}", 10))
    if fix.command:
        yield from wrap_command(fix.command, indent=13)


def format_capacity(line: CapacityLine) -> str:
    detail = f" ({line.detail})" if line.detail else ""
    return f"{line.resource}: {'FAIL, ' if line.verdict is Verdict.FAIL else ''}{line.amount}{detail}"
