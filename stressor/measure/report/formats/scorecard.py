"""The scorecard: one table of phases, the findings, and the rules that were broken or overridden."""

from collections import Counter
from collections.abc import Iterable, Iterator

from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.table import render_table
from stressor.base.common.text import WIDTH, escape_unprintable, format_command, format_item, format_row
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.next_step import format_resume_command
from stressor.measure.report.results.search.text import format_answer

SCORECARD_COLUMNS = ("phase", "measured", "limit", "verdict", "bottleneck", "confidence")
SEVERITY_LABELS = {Verdict.FAIL: "FAIL", Verdict.UNKNOWN: "UNKNOWN", Verdict.PASS: "note"}
"""The worst first."""
MAX_FINDING_LINES = 4
"""For a finding and for its advice. The phase's details have the full text."""


def render_scorecard(report: RunReport, width: float = WIDTH, requirements_file: str = "") -> Iterator[str]:
    """Render the section; nothing if no phase was planned."""
    if not report.phases:
        return
    phases = report.all_phases
    yield ""
    yield "SCORECARD"
    yield from render_table(SCORECARD_COLUMNS, [build_scorecard_row(phase) for phase in phases], width)
    yield from _render_inherited_note(report)
    yield from _render_resume_hint(report, requirements_file)
    yield from _render_findings(phases)
    rules = list_overrides(report)
    if rules:
        yield ""
        yield "RULES BROKEN OR OVERRIDDEN"
    for rule in rules:
        yield from format_item(rule)


def build_scorecard_row(phase: PhaseResult) -> tuple[str, ...]:
    verdict = phase.verdict.upper()
    return (phase.phase, describe_measured(phase), phase.limit, verdict, phase.bottleneck, phase.confidence)


def describe_measured(phase: PhaseResult) -> str:
    """A search's `measured` names the level that it asked for. Its answer, what the load got, can be lower."""
    if phase.verdict is Verdict.PASS and phase.capacity is not None and phase.capacity.search is not None:
        return f"confirmed {format_answer(phase.capacity)}"
    return phase.measured


def rank_findings(phases: Iterable[PhaseResult]) -> list[tuple[str, Finding]]:
    """Return (phase, finding) pairs, the worst first. An invalid phase also yields a finding."""
    findings = [(phase.phase, entry) for phase in phases for entry in (*phase.findings, *_build_invalid_finding(phase))]
    order = list(SEVERITY_LABELS)
    return sorted(findings, key=lambda entry: order.index(entry[1].severity))


def list_overrides(report: RunReport) -> list[str]:
    """Describe the safety rules that were overridden for this run."""
    if report.plan is None:
        return []
    return _describe_overrides(report.plan.storage_overrides, report.plan.accepted)


def summarize_overrides(report: RunReport) -> list[str]:
    """Like `list_overrides`, with one entry for a check that was accepted on several hosts."""
    if report.plan is None:
        return []
    notes_by_override: dict[tuple[str, str], list[str]] = {}
    for failure in report.plan.accepted_failures:
        # A note whose check is unknown is shown whole.
        override = (failure.check or failure.note, failure.reason)
        notes_by_override.setdefault(override, []).append(failure.note)
    accepted = []
    for (check, reason), notes in notes_by_override.items():
        accepted.append(notes[0] if len(notes) == 1 else f"{check}, {len(notes)} times; accepted: {reason}")
    return _describe_overrides(report.plan.storage_overrides, accepted)


def _describe_overrides(storage_reasons: Iterable[str], accepted_notes: Iterable[str]) -> list[str]:
    lines = []
    for reason, count in Counter(storage_reasons).items():
        pairs = "1 pair" if count == 1 else f"{count} pairs"
        lines.append(f"load on storage that etcd may share ({pairs}): {reason}")
    for note in accepted_notes:
        lines.append(f"preflight failed: {note}")
    return lines


def get_resume_hint(report: RunReport, requirements_file: str = "") -> tuple[tuple[str, ...], str]:
    """Return the interrupted soak and the phases that were not run, and the command that resumes them."""
    # A new run would add to load that may be alive (I5).
    if report.verified_unix_s is None and (report.exit_code is None or report.has_unproven_load):
        return (), ""
    soaks = [phase.phase for phase in report.phases if phase.soak is not None and phase.soak.is_resumable]
    pending = [phase.phase for phase in report.phases if phase.is_pending]
    if not soaks and not pending:
        return (), ""
    return (*soaks, *pending), format_resume_command(report, requirements_file)


def _build_invalid_finding(phase: PhaseResult) -> Iterator[Finding]:
    if phase.verdict is Verdict.UNKNOWN and phase.reasons:
        first, *others = phase.reasons
        more = f" (and {len(others)} more)" if others else ""
        yield Finding(Verdict.UNKNOWN, f"invalid: {first}{more}", code="measurement-invalid")


def _render_inherited_note(report: RunReport) -> Iterator[str]:
    names = [phase.phase for phase in report.inherited_phases]
    if report.continued is not None and names:
        yield from format_item(f"{', '.join(names)}: measured by run {report.continued.run}")


def _render_resume_hint(report: RunReport, requirements_file: str) -> Iterator[str]:
    remaining, command = get_resume_hint(report, requirements_file)
    if remaining:
        yield from format_item(f"to resume with {', '.join(remaining)}:")
        yield escape_unprintable(f"      {command}")


def _render_findings(phases: Iterable[PhaseResult]) -> Iterator[str]:
    findings = rank_findings(phases)
    if findings:
        yield ""
        yield "FINDINGS"
    for phase, finding in findings:
        yield from _render_finding(phase, finding)


def _render_finding(phase: str, finding: Finding) -> Iterator[str]:
    yield from truncate_lines(format_row(SEVERITY_LABELS[finding.severity], f"{phase}: {finding.text}"))
    if finding.advice:
        yield from truncate_lines(format_item(f"-> {finding.advice}", 10))
    if finding.command:
        yield format_command(finding.command, indent=13)


def truncate_lines(lines: list[str], limit: int = MAX_FINDING_LINES) -> list[str]:
    """Keep `limit` lines, and end with an ellipsis if there were more."""
    if len(lines) <= limit:
        return lines
    *first_lines, last = lines[:limit]
    shortened = last if len(last) <= WIDTH - 4 else last[: WIDTH - 3].rpartition(" ")[0]
    if shortened.count("`") % 2:
        shortened = last  # A part of a command could be pasted and run.
    return [*first_lines, f"{shortened} ..."]


def describe_exclusions(report: RunReport) -> str:
    """Return the excluded nodes with their reasons, or ""."""
    latest = () if report.plan is None else report.plan.excluded_nodes
    names = {node.name for node in latest}
    only_earlier = [node for node in report.excluded_nodes if node.name not in names]
    texts = [describe_excluded_nodes(latest)] if latest else []
    if only_earlier:
        texts.append(f"in the resumed run, {describe_excluded_nodes(only_earlier)}")
    return "; ".join(texts)
