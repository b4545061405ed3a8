"""Render preflight findings as text, JSON or JUnit.

The text has a line per host as it responds, then the problems with their remedies, the verdict and the next command.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from xml.etree import ElementTree

from stressor.common.checks import (
    CheckFinding,
    CheckLevel,
    get_worst_level,
    render_finding,
    select_problems,
    sort_by_host,
)
from stressor.common.text import RULE, escape_to_ascii, format_row, render_json_document, wrap_command
from stressor.errors import ExitCode
from stressor.journal.writer import encode_value


@dataclass(frozen=True, slots=True)
class PreflightResult:
    """All findings, with the hosts in inventory order."""

    cluster: str
    hosts: tuple[str, ...]
    findings: tuple[CheckFinding, ...]
    took_s: float
    load: str = "PHASEFILE"
    """The checked phase file or plan, quoted for a shell."""
    manual_abort_commands: tuple[str, ...] = ()
    """A manual abort command for each route with a known host key. It needs no local state."""
    recover: str = ""
    """The plan's automatic recovery policy; empty without a plan."""

    @property
    def verdict(self) -> CheckLevel:
        return get_worst_level(self.findings)

    @property
    def exit_code(self) -> ExitCode:
        """3 if any check failed."""
        return ExitCode.REFUSED if self.verdict is CheckLevel.FAIL else ExitCode.PASS

    @property
    def next_command(self) -> str:
        return "stressor preflight" if self.verdict is CheckLevel.FAIL else f"stressor run {self.load}"

    def sort_findings(self) -> tuple[CheckFinding, ...]:
        """Return the findings in a stable order."""
        return sort_by_host(self.findings, self.hosts)


def format_host_line(host: str, findings: Iterable[CheckFinding], elapsed_s: float) -> str:
    """Format a host's progress line. An empty `host` means the cluster."""
    counts = Counter(finding.level for finding in findings)
    summary = "  ".join(f"{counts[level]:>2} {level}" for level in CheckLevel)
    return f"{elapsed_s:6.1f}s {escape_to_ascii(host or '(cluster)')[:16]:<16} {summary}"


def render_preflight_text(result: PreflightResult) -> str:
    """Render the problems, the verdict and the next command."""
    return "\n".join(_render_summary(result)) + "\n"


def _render_summary(result: PreflightResult) -> Iterator[str]:
    if result.manual_abort_commands:
        yield from format_row("BY HAND", "to abort from any machine that has the SSH key:")
        for line in result.manual_abort_commands:
            yield from wrap_command(line)
    problems = select_problems(result.sort_findings())
    if problems:
        yield RULE
    for finding in problems:
        yield from render_finding(finding)
    yield RULE
    if result.recover:
        yield from format_row("RECOVER", result.recover)
    yield from format_row(result.verdict.upper(), f"cluster {result.cluster}: {format_level_counts(result.findings)}")
    yield from format_row("NEXT", result.next_command)


def render_audit_text(result: PreflightResult) -> str:
    """Render the problems and the verdict of the host audit playbook."""
    lines = (
        *(line for finding in select_problems(result.findings) for line in render_finding(finding)),
        f"VERDICT  {result.verdict.upper()}: {len(result.hosts)} hosts, {len(result.findings)} findings",
        "         Not checked: logins, the guard, the clock, the API. Run stressor preflight for those.",
    )
    return "\n".join(lines) + "\n"


def format_level_counts(findings: Iterable[CheckFinding]) -> str:
    """Format as `3 pass, 1 warn, 0 fail, 0 skip`."""
    counts = Counter(finding.level for finding in findings)
    return ", ".join(f"{counts[level]} {level}" for level in CheckLevel)


def render_preflight_json(result: PreflightResult) -> str:
    """Render one JSON object with a trailing newline."""
    facts = {
        "cluster": result.cluster,
        "took_s": round(result.took_s, 3),
        "by_hand": list(result.manual_abort_commands),
        "recover": result.recover,
        "findings": [encode_value(finding) for finding in result.sort_findings()],
    }
    return render_json_document(result.verdict, result.exit_code, result.next_command, facts)


def render_preflight_junit(result: PreflightResult) -> str:
    """Render a suite per host and a case per finding.

    FAIL is a failure, or an error if unknown. JUnit has no warnings, so WARN passes with its text as output.
    """
    root = ElementTree.Element("testsuites", name=f"stressor preflight {result.cluster}")
    ordered = result.sort_findings()
    for host in ("", *result.hosts):
        host_findings = [finding for finding in ordered if finding.host == host]
        if host_findings:
            root.append(_build_test_suite(host, host_findings))
    return ElementTree.tostring(root, encoding="unicode") + "\n"


def _build_test_suite(host: str, findings: Sequence[CheckFinding]) -> ElementTree.Element:
    failed = [f for f in findings if f.level is CheckLevel.FAIL]
    errors = len([f for f in failed if f.unknown])
    suite = ElementTree.Element(
        "testsuite",
        name=host or "cluster",
        tests=str(len(findings)),
        failures=str(len(failed) - errors),
        errors=str(errors),
        skipped=str(len([f for f in findings if f.level is CheckLevel.SKIP])),
    )
    for finding in findings:
        suite.append(_build_test_case(host, finding))
    return suite


def _build_test_case(host: str, finding: CheckFinding) -> ElementTree.Element:
    case = ElementTree.Element("testcase", classname=host or "cluster", name=finding.check)
    text = escape_to_ascii(finding.text)
    match finding.level:
        case CheckLevel.FAIL:
            kind = "error" if finding.unknown else "failure"
            ElementTree.SubElement(case, kind, message=text).text = escape_to_ascii(finding.remedy)
        case CheckLevel.SKIP:
            ElementTree.SubElement(case, "skipped", message=text)
        case CheckLevel.WARN:
            output = f"WARN {text} -> {escape_to_ascii(finding.remedy)}"
            ElementTree.SubElement(case, "system-out").text = output
        case CheckLevel.PASS:
            ElementTree.SubElement(case, "system-out").text = text
    return case
