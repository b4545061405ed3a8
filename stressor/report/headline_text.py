"""The headline as terminal text."""

from collections.abc import Iterator

from stressor.common.text import format_item, format_row, wrap_hanging
from stressor.model import Verdict
from stressor.report.model import CapacityLine, Headline, Outcome
from stressor.report.scorecard import truncate_lines


def render_headline(headline: Headline) -> Iterator[str]:
    """Render the title and its sentences, then the capacities, the bottleneck and the fixes."""
    title = f"Capacity: {headline.title.lower()}" if headline.outcome is Outcome.COMPLETED else headline.title
    yield f"{title}."
    for sentence in headline.sentences:
        yield from wrap_hanging(sentence, 0)
    for index, line in enumerate(headline.capacities):
        yield from format_row("" if index else "CARRIES", _format_capacity(line))
    if headline.bottleneck:
        yield from format_row("LIMIT", f"first bottleneck: {headline.bottleneck}")
    for number, fix in enumerate(headline.fixes, 1):
        yield from truncate_lines(format_row(f"FIX {number}", f"{fix.phase}: {fix.problem or fix.action}"))
        if fix.problem and fix.action:
            yield from truncate_lines(format_item(f"-> {fix.action}", 10))


def _format_capacity(line: CapacityLine) -> str:
    detail = f" ({line.detail})" if line.detail else ""
    return f"{line.resource}: {'FAIL, ' if line.verdict is Verdict.FAIL else ''}{line.amount}{detail}"
