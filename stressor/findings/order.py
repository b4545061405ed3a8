from collections.abc import Iterable, Mapping

from stressor.common.results import Finding
from stressor.model import Verdict

_SEVERITY_ORDER = (Verdict.FAIL, Verdict.UNKNOWN, Verdict.PASS)


def sort_findings(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Sort by severity, most severe first, keeping the order of equal findings."""
    return tuple(sorted(findings, key=lambda finding: _SEVERITY_ORDER.index(finding.severity)))


def format_step_reasons(invalid: Mapping[int, Iterable[str]]) -> tuple[str, ...]:
    """Prefix each reason with its step index."""
    return tuple(f"step {index}: {reason}" for index, reasons in invalid.items() for reason in reasons)
