"""The headline as terminal text."""

from collections.abc import Iterable, Iterator

from stressor.common.text import format_item, format_row, wrap_command, wrap_hanging
from stressor.model import Verdict
from stressor.report.model import CapacityLine, Fix, Headline
from stressor.report.scorecard import MAX_FINDING_LINES, truncate_lines


def render_headline(headline: Headline) -> Iterator[str]:
    """Render the title and its sentences, then the misses, the answers, the bottleneck and the fixes."""
    yield f"{headline.heading}."
    for sentence in headline.sentences:
        yield from wrap_hanging(sentence, 0)
    yield from render_rows("MISSED", headline.misses)
    if headline.objective:
        yield from format_row("OBJECTIVE", headline.objective)
    for index, line in enumerate(headline.capacities):
        yield from format_row("" if index else "ANSWER", format_capacity(line))
    yield from render_rows("SOAK", headline.soak)
    if headline.bottleneck and not headline.is_soak:
        yield from format_row("LIMIT", f"first bottleneck: {headline.bottleneck}")
    for number, fix in enumerate(headline.fixes, 1):
        yield from render_fix(number, fix)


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
