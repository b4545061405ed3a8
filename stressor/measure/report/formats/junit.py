"""JUnit. A breached limit is a failure; an unknown result is an error, never a pass."""

from collections.abc import Sequence
from xml.etree import ElementTree

from stressor.base.common.markup import count_cases, render_test_suite
from stressor.base.common.results import PhaseResult
from stressor.base.common.soak_results import SoakStage
from stressor.base.common.text import escape_unprintable
from stressor.base.common.verdict import exit_code_to_verdict, format_verdict
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.formats.assessment_text import (
    CHECK_LABEL,
    describe_fix_state,
    describe_requirement,
    list_shown_remarks,
    name_requirements,
)
from stressor.measure.report.formats.headline_text import format_capacity, list_run_notes
from stressor.measure.report.formats.scorecard import describe_exclusions
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.assessment.model import Status
from stressor.measure.report.results.headline import RUNNING_TITLE
from stressor.measure.report.results.headline_requests import describe_objectives, describe_phase_misses, describe_soaks
from stressor.measure.report.results.reported_runs import ReportedRuns
from stressor.measure.report.results.search.headline import NOT_MEASURED, build_resource_line, describe_limit
from stressor.measure.report.results.soak.loads import NOT_STARTED, describe_stage

_JUNIT_ELEMENTS = {Verdict.FAIL: "failure", Verdict.UNKNOWN: "error"}
_STATUS_VERDICTS = {Status.MET: Verdict.PASS, Status.NOT_MET: Verdict.FAIL, Status.NOT_MEASURED: Verdict.UNKNOWN}


def render_junit_report(report: RunReport, *, is_running: bool = False) -> str:
    """Render one test suite, with a case for the run, for each phase and for each stage of a soak."""
    cases = [_build_run_case(report, is_running=is_running)]
    for phase in report.all_phases:
        cases += [_build_phase_case(phase), *map(_build_stage_case, phase.stages)]
    for entry in report.unmeasured:
        cases.append(_build_skipped_case(f"phase {entry.name}", f"{NOT_MEASURED}: {entry.reason}", entry.command))
    return _render_suite(f"{report.cluster or '?'}.{report.suite or '?'}", cases)


def render_junit_assessment(runs: ReportedRuns, *, verbose: bool = False) -> str:
    """Render a case for the verdict and one for each requirement. A fix that is no requirement fails no case."""
    assessment = runs.assessment
    assert assessment is not None
    opening = [f"{assessment.title}: {assessment.sentence}", RUNNING_TITLE if runs.live_runs else ""]
    opening += [f"accepted: {text}" for text in assessment.accepted]
    message = "; ".join(filter(None, opening))
    details = [message, assessment.scope, *assessment.changes]
    for number, fix in enumerate(assessment.fixes, 1):
        details += [f"fix {number}: {fix.problem}", describe_fix_state(fix), fix.evidence, fix.remedy]
        if fix.command:
            details.append(f"{CHECK_LABEL}: {fix.command}")
    details += [f"remarks: {text}" for text in list_shown_remarks(assessment, verbose=verbose)]
    details += [*list_run_notes(runs.runs), f"next: {runs.urgent.next_command}"]
    cases = [_build_case("run", exit_code_to_verdict(assessment.exit_code), message, "; ".join(filter(None, details)))]
    for name, row in name_requirements(assessment).items():
        message = f"{row.status}; {describe_requirement(row)}"
        text = "; ".join(filter(None, (message, row.command)))
        if row.status is Status.ACCEPTED:
            cases.append(_build_skipped_case(f"requirement {name}", message, text))
        else:
            cases.append(_build_case(f"requirement {name}", _STATUS_VERDICTS[row.status], message, text))
    return _render_suite(f"{assessment.cluster or '?'}.assessment", cases)


def _render_suite(name: str, cases: Sequence[ElementTree.Element]) -> str:
    skipped = count_cases(cases, "skipped")
    counts = {} if skipped == "0" else {"skipped": skipped}
    return render_test_suite("stressor run", name, cases, **counts)


def _build_run_case(report: RunReport, *, is_running: bool) -> ElementTree.Element:
    """Load that may be alive is an error, not a test failure."""
    is_unproven = report.exit_code in (None, ExitCode.NOT_PROVEN_DEAD)
    operator_stop = report.operator_stop
    verdict = Verdict.UNKNOWN if is_unproven else report.verdict
    message = RUNNING_TITLE if is_running else report.summary
    if operator_stop is not None:
        message = f"{format_verdict(verdict, operator_stop)}; {message}"
    note = f"{ETCD_NOT_WATCHED}; " if report.plan is not None and report.plan.workers_only else ""
    if exclusions := describe_exclusions(report):
        note += f"{exclusions}; "
    return _build_case("run", verdict, message, f"run {report.run}; {note}next: {report.next_command}")


def _build_phase_case(phase: PhaseResult) -> ElementTree.Element:
    """Many CI systems show only the message, so it has the misses too."""
    message = "; ".join((*_describe_answer(phase), *describe_phase_misses([phase])))
    details = [message, *describe_soaks([phase])]
    if objective := describe_objectives([phase]):
        details.append(f"objective: {objective}")
    details += [*phase.reasons, *(finding.text for finding in phase.findings)]
    return _build_case(f"phase {phase.phase}", phase.verdict, message, "; ".join(details))


def _describe_answer(phase: PhaseResult) -> list[str]:
    if phase.search is None:
        return [phase.measured]
    line = build_resource_line(phase)
    return list(filter(None, (format_capacity(line), line.evidence, describe_limit(phase))))


def _build_stage_case(stage: SoakStage) -> ElementTree.Element:
    name = f"phase {stage.phase}, stage {stage.share}"
    if stage.verdict is None:
        return _build_skipped_case(name, NOT_STARTED, "")
    return _build_case(name, stage.verdict, stage.cause, describe_stage(stage))


def _build_skipped_case(name: str, message: str, text: str) -> ElementTree.Element:
    case = ElementTree.Element("testcase", name=escape_unprintable(name))
    ElementTree.SubElement(case, "skipped", message=escape_unprintable(message)).text = escape_unprintable(text)
    return case


def _build_case(name: str, verdict: Verdict, message: str, text: str) -> ElementTree.Element:
    case = ElementTree.Element("testcase", name=escape_unprintable(name))
    kind = _JUNIT_ELEMENTS.get(verdict)
    attributes = {} if kind is None else {"type": kind, "message": escape_unprintable(message)}
    ElementTree.SubElement(case, kind or "system-out", attributes).text = escape_unprintable(text)
    return case
