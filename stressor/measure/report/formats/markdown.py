"""Markdown. The scorecard omits the user and machine that ran it, so that it can be committed."""

from collections.abc import Collection, Iterator, Sequence
from functools import partial

from stressor.base.common.markup import escape_markdown, render_markdown_table
from stressor.base.common.results import Measurement, PhaseResult
from stressor.base.common.text import escape_unprintable, format_compact, format_sample_count, format_timestamp
from stressor.base.common.workers_only import describe_unwatched_etcd
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.formats.assessment_text import CHECK_LABEL, describe_fix_state, list_shown_remarks
from stressor.measure.report.formats.headline_text import list_run_notes
from stressor.measure.report.formats.scorecard import (
    SCORECARD_COLUMNS,
    SEVERITY_LABELS,
    build_scorecard_row,
    describe_exclusions,
    list_overrides,
    rank_findings,
)
from stressor.measure.report.model import CapacityLine, Headline, RunReport
from stressor.measure.report.results.cluster_text import list_cluster_lines
from stressor.measure.report.results.headline import RUNNING_TITLE, build_headline
from stressor.measure.report.results.reported_runs import ReportedRuns
from stressor.measure.report.results.run_end import format_run_verdict
from stressor.measure.report.results.soak.loads import STAGE_TABLE_CAPTION, build_stage_table


def render_markdown_report(report: RunReport, *, is_running: bool = False) -> str:
    return "\n".join(_render_markdown_lines(report, is_running=is_running)) + "\n"


def render_markdown_assessment(runs: ReportedRuns, *, verbose: bool) -> str:
    assessment = runs.assessment
    assert assessment is not None
    format_command = partial(_format_assessment_command, {report.user for report in runs.reports})
    lines = [f"# {assessment.title}: {escape_markdown(assessment.cluster or '?')}"]
    lines += ["", f"{RUNNING_TITLE}."] if runs.live_runs else []
    lines += ["", escape_markdown(assessment.sentence)]
    lines += _render_list("Accepted", assessment.accepted)
    for text in filter(None, (assessment.scope, *assessment.changes)):
        lines += ["", escape_markdown(text)]
    rows = [(row.title, row.needed, row.found, row.status, row.source) for row in assessment.requirements]
    lines += ["", "## Requirements", ""]
    lines += render_markdown_table(("Requirement", "Needed", "Found", "State", "Source"), rows)
    for row in assessment.requirements:
        if row.command:
            lines += ["", f"{escape_markdown(row.title)}: measure it with {format_command(row.command)}"]
    lines += ["", "## What to fix", ""] if assessment.fixes else []
    for number, fix in enumerate(assessment.fixes, 1):
        lines.append(f"{number}. {escape_markdown(fix.problem)}")
        for text in filter(None, (describe_fix_state(fix), fix.evidence, fix.remedy)):
            lines.append(f"    - {escape_markdown(text)}")
        if fix.command:
            lines.append(f"    - {CHECK_LABEL} {format_command(fix.command)}")
    lines += _render_list("Remarks", list_shown_remarks(assessment, verbose=verbose))
    lines += _render_list("Runs", list_run_notes(runs.runs))
    lines += ["", f"Exit code {assessment.exit_code}. Next: {format_command(runs.urgent.next_command)}"]
    return "\n".join(lines) + "\n"


def _format_assessment_command(users: Collection[str], command: str) -> str:
    """Show a command whole or not at all: without its runs and requirements, it could give another verdict."""
    if any(f"/{name}/" in command for name in ("home", "Users", *filter(None, users))):
        return "the command in the text report (its path names the operator)"
    if any(character in command for character in "`<["):
        return escape_markdown(command)
    return f"`{escape_unprintable(command)}`"


def _render_markdown_lines(report: RunReport, *, is_running: bool) -> Iterator[str]:
    phases = report.all_phases
    yield from _render_headline(build_headline(report, is_running=is_running))
    yield from ("", f"Next: {_format_command(report.next_command)}") if is_running else ()
    yield ""
    yield f"## Scorecard: {escape_markdown(report.suite or '?')} on {escape_markdown(report.cluster or '?')}"
    yield ""
    code = "no exit code" if report.exit_code is None else f"exit code {report.exit_code}"
    yield f"**{format_run_verdict(report)}** ({code}): {escape_markdown(report.summary)}"
    yield ""
    yield f"Run {escape_markdown(report.run or '?')}, started {format_timestamp(report.started_unix_s)}."
    if report.continued is not None:
        yield f"Resumed from run {escape_markdown(report.continued.run)}."
    if report.plan is not None and report.plan.workers_only:
        yield from ("", f"{escape_markdown(describe_unwatched_etcd(report.plan.omitted_gates))}.")
    if exclusions := describe_exclusions(report):
        yield from ("", f"Excluded: {escape_markdown(exclusions)}.")
    yield ""
    yield from render_markdown_table(
        [name.capitalize() for name in SCORECARD_COLUMNS], [build_scorecard_row(phase) for phase in phases]
    )
    yield from _render_list("Cluster", list_cluster_lines(report.cluster_facts))
    yield from _render_findings(phases)
    yield from _render_overrides(report)
    yield from _render_measurements(phases)


def _render_headline(headline: Headline) -> Iterator[str]:
    yield f"# {headline.heading}"
    if headline.first_limit:
        yield from ("", escape_markdown(headline.first_limit))
    if headline.sentences:
        yield from ("", " ".join(map(escape_markdown, headline.sentences)))
    yield from _render_list("Failed and slow requests", headline.misses)
    if headline.objective:
        yield from ("", f"**Objective:** {escape_markdown(headline.objective)}")
    yield from ("",) if headline.capacities else ()
    for line in headline.capacities:
        yield from _render_resource(line)
    if headline.stages:
        head, *stage_rows = build_stage_table(headline.stages)
        yield from ("", f"**Stages:** {STAGE_TABLE_CAPTION}", "", *render_markdown_table(head, stage_rows))
    yield from _render_list("Limits", headline.limits)
    rows = {"Search": headline.expected_misses, "Health": headline.health, "Idle": headline.idle}
    for label, text in (*rows.items(), ("Safety", headline.safety), ("Note", headline.etcd_growth)):
        if text:
            yield from ("", f"**{label}:** {escape_markdown(text)}")
    yield from _render_list("Soak", headline.soak)
    if headline.bottleneck and not headline.is_soak and not headline.is_capacity:
        yield from ("", f"**First bottleneck:** {escape_markdown(headline.bottleneck)}")
    yield from ("", "**What to fix:**", "") if headline.fixes else ()
    for number, fix in enumerate(headline.fixes, 1):
        yield f"{number}. {escape_markdown(fix.phase)}: {escape_markdown(fix.problem or fix.action)}"
        if fix.problem and fix.action:
            yield f"   - {escape_markdown(fix.action)}"
        if fix.command:
            yield f"   - {_format_command(fix.command)}"


def _render_resource(line: CapacityLine) -> Iterator[str]:
    failed = "**FAIL**, " if line.verdict is Verdict.FAIL else ""
    detail = f" ({escape_markdown(line.detail)})" if line.detail else ""
    yield f"- **{escape_markdown(line.resource.strip() or '?')}**: {failed}{escape_markdown(line.amount)}{detail}"
    for text in filter(None, (line.evidence, line.note)):
        yield f"  - {escape_markdown(text)}"
    if line.command:
        label = "go higher: " if line.verdict is Verdict.PASS else ""
        yield f"  - {label}{_format_command(line.command)}"


def _render_list(title: str, items: Sequence[str]) -> Iterator[str]:
    if items:
        yield from ("", f"**{title}:**", "")
    for item in items:
        yield f"- {escape_markdown(item)}"


def _format_command(command: str) -> str:
    """A path could name the operator, and a backtick would end the code span."""
    if "/" in command or "`" in command:
        return "`stressor report --verbose` prints the command"
    return f"`{escape_unprintable(command)}`"


def _render_findings(phases: Sequence[PhaseResult]) -> Iterator[str]:
    findings = rank_findings(phases)
    if findings:
        yield from ("", "## Findings", "")
    for phase, finding in findings:
        yield f"- **{SEVERITY_LABELS[finding.severity]}** {escape_markdown(phase)}: {escape_markdown(finding.text)}"
        if finding.advice:
            yield f"  - {escape_markdown(finding.advice)}"
        if finding.command:
            yield f"  - {_format_command(finding.command)}"


def _render_overrides(report: RunReport) -> Iterator[str]:
    rules = list_overrides(report)
    if rules:
        yield from ("", "## Rules broken or overridden", "")
    yield from (f"- {escape_markdown(rule)}" for rule in rules)


def _render_measurements(phases: Sequence[PhaseResult]) -> Iterator[str]:
    with_details = [phase for phase in phases if phase.measurements or phase.reasons]
    if with_details:
        yield from ("", "## Measurements")
    for phase in with_details:
        yield from ("", f"### {escape_markdown(phase.phase)} ({escape_markdown(phase.kind)})", "")
        yield from (f"- {_get_reason_label(phase)}: {escape_markdown(reason)}" for reason in phase.reasons)
        if phase.measurements:
            yield from ("",) if phase.reasons else ()
            head = ("Measurement", "Value", "Interval", "Observations", "Source")
            yield from render_markdown_table(
                head, [_build_measurement_row(measurement) for measurement in phase.measurements]
            )


def _get_reason_label(phase: PhaseResult) -> str:
    return "Invalid" if phase.verdict is Verdict.UNKNOWN else "Excluded"


def _build_measurement_row(measurement: Measurement) -> tuple[str, ...]:
    has_interval = measurement.low is not None or measurement.high is not None
    interval = f"{format_compact(measurement.low)} to {format_compact(measurement.high)}" if has_interval else ""
    count = format_sample_count(measurement.n, measurement.expected)
    return (measurement.name, format_compact(measurement.value), interval, count, measurement.source)
