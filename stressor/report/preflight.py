"""Render preflight findings as text, JSON or JUnit.

The text has a line per host as it responds, then the problems with their remedies, the verdict and the next command.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from xml.etree import ElementTree

from stressor.checks.base import Finding, Level, by_host, repeated, worst
from stressor.errors import ExitCode
from stressor.journal import encode
from stressor.report.document import document
from stressor.report.lines import RULE, ascii_only, command, item, row


@dataclass(frozen=True, slots=True)
class Preflight:
    """All findings, with the hosts in inventory order."""

    cluster: str
    hosts: tuple[str, ...]
    findings: tuple[Finding, ...]
    took_s: float
    load: str = "PHASEFILE"
    """The checked phase file or plan, quoted for a shell."""
    by_hand: tuple[str, ...] = ()
    """A manual abort command for each route with a known host key. It needs no local state."""
    recover: str = ""
    """The plan's automatic recovery policy; empty without a plan."""

    @property
    def verdict(self) -> Level:
        return worst(self.findings)

    @property
    def exit_code(self) -> ExitCode:
        """3 if any check failed."""
        return ExitCode.REFUSED if self.verdict is Level.FAIL else ExitCode.PASS

    @property
    def next_command(self) -> str:
        return "stressor preflight" if self.verdict is Level.FAIL else f"stressor run {self.load}"

    def ordered(self) -> tuple[Finding, ...]:
        """Return the findings in a stable order."""
        return by_host(self.findings, self.hosts)


def host_line(host: str, findings: Iterable[Finding], at_s: float) -> str:
    """Format a host's progress line. An empty `host` means the cluster."""
    counts = Counter(finding.level for finding in findings)
    words = "  ".join(f"{counts[level]:>2} {level}" for level in Level)
    return f"{at_s:6.1f}s {ascii_only(host or '(cluster)')[:16]:<16} {words}"


def ending(preflight: Preflight) -> str:
    """Render the problems, the verdict and the next command."""
    return "\n".join(_ending(preflight)) + "\n"


def _ending(preflight: Preflight) -> Iterator[str]:
    if preflight.by_hand:
        yield from row("BY HAND", "to abort from any machine that has the SSH key:")
        for line in preflight.by_hand:
            yield from command(line)
    bad = repeated(preflight.ordered())
    if bad:
        yield RULE
    for finding in bad:
        yield from finding_lines(finding)
    yield RULE
    counts = Counter(finding.level for finding in preflight.findings)
    said = ", ".join(f"{counts[level]} {level}" for level in Level)
    if preflight.recover:
        yield from row("RECOVER", preflight.recover)
    yield from row(preflight.verdict.upper(), f"cluster {preflight.cluster}: {said}")
    yield from row("NEXT", preflight.next_command)


def finding_lines(finding: Finding) -> Iterator[str]:
    """Render a finding and its remedy."""
    where = f"{finding.host}: " if finding.host else ""
    yield from row(finding.level.upper(), f"{where}{finding.check}: {finding.text}")
    yield from item(f"-> {finding.remedy}", 10)


def as_json(preflight: Preflight) -> str:
    """Render one JSON object with a trailing newline."""
    facts = {
        "cluster": preflight.cluster,
        "took_s": round(preflight.took_s, 3),
        "by_hand": list(preflight.by_hand),
        "recover": preflight.recover,
        "findings": [encode(finding) for finding in preflight.ordered()],
    }
    return document(preflight.verdict, preflight.exit_code, preflight.next_command, facts)


def as_junit(preflight: Preflight) -> str:
    """Render a suite per host and a case per finding.

    FAIL is a failure, or an error if unknown. JUnit has no warnings, so WARN passes with its text as output.
    """
    root = ElementTree.Element("testsuites", name=f"stressor preflight {preflight.cluster}")
    ordered = preflight.ordered()
    for host in ("", *preflight.hosts):
        own = [finding for finding in ordered if finding.host == host]
        if own:
            root.append(_suite(host, own))
    return ElementTree.tostring(root, encoding="unicode") + "\n"


def _suite(host: str, findings: Sequence[Finding]) -> ElementTree.Element:
    failed = [f for f in findings if f.level is Level.FAIL]
    errors = len([f for f in failed if f.unknown])
    suite = ElementTree.Element(
        "testsuite",
        name=host or "cluster",
        tests=str(len(findings)),
        failures=str(len(failed) - errors),
        errors=str(errors),
        skipped=str(len([f for f in findings if f.level is Level.SKIP])),
    )
    for finding in findings:
        suite.append(_case(host, finding))
    return suite


def _case(host: str, finding: Finding) -> ElementTree.Element:
    case = ElementTree.Element("testcase", classname=host or "cluster", name=finding.check)
    text = ascii_only(finding.text)
    match finding.level:
        case Level.FAIL:
            kind = "error" if finding.unknown else "failure"
            ElementTree.SubElement(case, kind, message=text).text = ascii_only(finding.remedy)
        case Level.SKIP:
            ElementTree.SubElement(case, "skipped", message=text)
        case Level.WARN:
            words = f"WARN {text} -> {ascii_only(finding.remedy)}"
            ElementTree.SubElement(case, "system-out").text = words
        case Level.PASS:
            ElementTree.SubElement(case, "system-out").text = text
    return case
