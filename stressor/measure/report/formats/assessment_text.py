"""An assessment as terminal text, and the wording that its formats share. It needs no run."""

from collections import Counter
from collections.abc import Iterator

from stressor.base.common.text import (
    escape_unprintable,
    format_command,
    format_item,
    format_row,
    qualify_command,
    wrap_hanging,
)
from stressor.measure.report.results.assessment.model import Assessment, ClusterFix, RequirementRow

CHECK_LABEL = "check it with"
_STATUS_INDENT = len("NOT MEASURED  ")
_FIX_INDENT = 10


def render_assessment_lines(assessment: Assessment, *, verbose: bool = False) -> list[str]:
    """Render the verdict in the first line, then the rest. No requirement or fix is left out to fit a screen."""
    lines = format_row("VERDICT", f"{assessment.title}  exit code {assessment.exit_code}")
    lines += wrap_hanging(assessment.sentence, 0)
    lines += _render_texts("ACCEPTED", assessment.accepted)
    lines += _render_texts("SCOPE", (assessment.scope,))
    lines += _render_texts("CHANGED", assessment.changes)
    lines.append("")
    for row in assessment.requirements:
        lines += _render_requirement(row)
    details: list[str] = []
    for number, fix in enumerate(assessment.fixes, 1):
        details += _render_fix(number, fix)
    details += _render_texts("REMARK", list_shown_remarks(assessment, verbose=verbose))
    return [*lines, "", *details] if details else lines


def _render_texts(label: str, texts: tuple[str, ...]) -> list[str]:
    lines: list[str] = []
    for text in filter(None, texts):
        lines += format_row("" if lines else label, text)
    return lines


def _render_requirement(row: RequirementRow) -> Iterator[str]:
    yield from wrap_hanging(f"{row.status.upper():<{_STATUS_INDENT}}{row.title}", _STATUS_INDENT)
    yield from wrap_hanging(" " * _STATUS_INDENT + describe_requirement(row), _STATUS_INDENT)
    if row.command:
        yield format_command(row.command, _STATUS_INDENT)


def _render_fix(number: int, fix: ClusterFix) -> Iterator[str]:
    yield from format_row(f"FIX {number}", fix.problem)
    yield from _render_texts("", (describe_fix_state(fix), fix.evidence))
    if fix.remedy:
        yield from format_item(f"-> {fix.remedy}", _FIX_INDENT)
    if fix.command:
        # Not wrapped, so that it can be copied.
        yield f"{' ' * _FIX_INDENT}{CHECK_LABEL}: {escape_unprintable(qualify_command(fix.command))}"


def describe_requirement(row: RequirementRow) -> str:
    source = f"; source: {row.source}" if row.source else ""
    return f"needed: {row.needed}; found: {row.found}{source}"


def describe_fix_state(fix: ClusterFix) -> str:
    """Name the code that `accept:` takes, and what the fix means for the verdict."""
    if fix.accepted:
        return f"code: {fix.code}; accepted: {fix.accepted}"
    return f"code: {fix.code}; {'blocks' if fix.is_blocking else 'does not block'} READY"


def list_shown_remarks(assessment: Assessment, *, verbose: bool) -> tuple[str, ...]:
    """Without `verbose`, the remarks are only counted."""
    if verbose or not assessment.remarks:
        return assessment.remarks
    return (f"{len(assessment.remarks)} not shown; add -v to see them",)


def name_requirements(assessment: Assessment) -> dict[str, RequirementRow]:
    """Return the rows by a unique name: the title, with the need and a number only where the title is not enough."""
    title_counts = Counter(row.title for row in assessment.requirements)
    rows: dict[str, RequirementRow] = {}
    name_counts = Counter[str]()
    for row in assessment.requirements:
        name = row.title if title_counts[row.title] == 1 else f"{row.title} ({row.needed})"
        name_counts[name] += 1
        rows[name if name_counts[name] == 1 else f"{name} #{name_counts[name]}"] = row
    return rows
