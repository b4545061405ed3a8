"""JUnit. A breached limit is a failure; an unknown result is an error, never a pass."""

from xml.etree import ElementTree

from stressor.core.findings import PhaseResult
from stressor.errors import ExitCode
from stressor.model import Verdict
from stressor.report.facts import RunReport
from stressor.report.lines import ascii_only
from stressor.report.scorecard import all_phases

_KINDS = {Verdict.FAIL: "failure", Verdict.UNKNOWN: "error"}


def render(report: RunReport) -> str:
    """Render one test suite, with a case for the run and for each phase."""
    where = ascii_only(f"{report.cluster or '?'}.{report.suite or '?'}")
    cases = [_run(report), *map(_phase, all_phases(report))]
    root = ElementTree.Element("testsuites", name="stressor run")
    suite = ElementTree.SubElement(root, "testsuite", name=where, tests=str(len(cases)))
    for kind in _KINDS.values():
        suite.set(f"{kind}s", str(sum(case.find(kind) is not None for case in cases)))
    for case in cases:
        case.set("classname", where)
        suite.append(case)
    return ElementTree.tostring(root, encoding="unicode") + "\n"


def _run(report: RunReport) -> ElementTree.Element:
    """Load that may be alive is an error, not a test failure."""
    is_open = report.exit_code in (None, ExitCode.NOT_PROVEN_DEAD)
    verdict = Verdict.UNKNOWN if is_open else report.verdict
    return _case("run", verdict, report.summary, f"run {report.run}; next: {report.next_command}")


def _phase(phase: PhaseResult) -> ElementTree.Element:
    said = (phase.measured, *phase.reasons, *(one.text for one in phase.findings))
    return _case(f"phase {phase.phase}", phase.verdict, phase.measured, "; ".join(said))


def _case(name: str, verdict: Verdict, message: str, text: str) -> ElementTree.Element:
    case = ElementTree.Element("testcase", name=ascii_only(name))
    kind = _KINDS.get(verdict)
    words = {} if kind is None else {"type": kind, "message": ascii_only(message)}
    ElementTree.SubElement(case, kind or "system-out", words).text = ascii_only(text)
    return case
