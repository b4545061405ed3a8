from stressor.core.evidence import PhaseEvidence
from stressor.core.findings import PhaseResult
from stressor.core.validity import flaws
from stressor.findings.order import step_reasons
from stressor.model import Verdict


def judge(phase: PhaseEvidence) -> PhaseResult:
    """PASS if every step ran its load at the requested size and duration. There is no other limit."""
    void = {step.index: found for step in phase.steps if (found := flaws(phase, step))}
    steps = len(phase.steps)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.UNKNOWN if void or not steps else Verdict.PASS,
        measured=f"{steps - len(void)} of {steps} steps completed",
        reasons=step_reasons(void),
    )
