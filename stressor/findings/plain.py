from stressor.common.results import PhaseResult
from stressor.core.evidence import PhaseEvidence
from stressor.core.validity import find_invalid_reasons
from stressor.findings.order import format_step_reasons
from stressor.model import Verdict


def evaluate_load_only_phase(phase: PhaseEvidence) -> PhaseResult:
    """PASS if every step ran its load at the requested size and duration. There is no other limit."""
    invalid = {step.index: reasons for step in phase.steps if (reasons := find_invalid_reasons(phase, step))}
    steps = len(phase.steps)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.UNKNOWN if invalid or not steps else Verdict.PASS,
        measured=f"{steps - len(invalid)} of {steps} steps completed",
        reasons=format_step_reasons(invalid),
    )
