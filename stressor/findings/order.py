from collections.abc import Iterable, Mapping

from stressor.core.findings import Finding
from stressor.model import Verdict

_WORST_FIRST = (Verdict.FAIL, Verdict.UNKNOWN, Verdict.PASS)


def worst_first(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Sort by severity, most severe first, keeping the order of equal findings."""
    return tuple(sorted(findings, key=lambda one: _WORST_FIRST.index(one.severity)))


def step_reasons(void: Mapping[int, Iterable[str]]) -> tuple[str, ...]:
    """Prefix each reason with its step index."""
    return tuple(f"step {index}: {flaw}" for index, found in void.items() for flaw in found)
