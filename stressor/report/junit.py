"""JUnit. A breached limit is a failure; an unknown result is an error, never a pass."""

from xml.etree import ElementTree

from stressor.common.results import PhaseResult
from stressor.common.text import escape_to_ascii
from stressor.errors import ExitCode
from stressor.model import Verdict
from stressor.report.model import RunReport
from stressor.report.scorecard import list_all_phases

_JUNIT_ELEMENTS = {Verdict.FAIL: "failure", Verdict.UNKNOWN: "error"}


def render_junit_report(report: RunReport) -> str:
    """Render one test suite, with a case for the run and for each phase."""
    suite_name = escape_to_ascii(f"{report.cluster or '?'}.{report.suite or '?'}")
    cases = [_build_run_case(report), *map(_build_phase_case, list_all_phases(report))]
    root = ElementTree.Element("testsuites", name="stressor run")
    suite = ElementTree.SubElement(root, "testsuite", name=suite_name, tests=str(len(cases)))
    for kind in _JUNIT_ELEMENTS.values():
        suite.set(f"{kind}s", str(sum(case.find(kind) is not None for case in cases)))
    for case in cases:
        case.set("classname", suite_name)
        suite.append(case)
    return ElementTree.tostring(root, encoding="unicode") + "\n"


def _build_run_case(report: RunReport) -> ElementTree.Element:
    """Load that may be alive is an error, not a test failure."""
    is_unproven = report.exit_code in (None, ExitCode.NOT_PROVEN_DEAD)
    verdict = Verdict.UNKNOWN if is_unproven else report.verdict
    return _build_case("run", verdict, report.summary, f"run {report.run}; next: {report.next_command}")


def _build_phase_case(phase: PhaseResult) -> ElementTree.Element:
    details = (phase.measured, *phase.reasons, *(finding.text for finding in phase.findings))
    return _build_case(f"phase {phase.phase}", phase.verdict, phase.measured, "; ".join(details))


def _build_case(name: str, verdict: Verdict, message: str, text: str) -> ElementTree.Element:
    case = ElementTree.Element("testcase", name=escape_to_ascii(name))
    kind = _JUNIT_ELEMENTS.get(verdict)
    attributes = {} if kind is None else {"type": kind, "message": escape_to_ascii(message)}
    ElementTree.SubElement(case, kind or "system-out", attributes).text = escape_to_ascii(text)
    return case
