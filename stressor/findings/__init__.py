"""Analyses are pure functions of the journal. A kind without one is only checked for having run its load."""

from collections.abc import Callable, Mapping

from stressor.common.results import PhaseResult
from stressor.core.evidence import PhaseEvidence
from stressor.findings import (
    afterwards,
    api,
    control_plane,
    cpu,
    density,
    disk,
    isolation,
    memory,
    network,
    plain,
    soak,
)

EVALUATORS: Mapping[str, Callable[[PhaseEvidence], PhaseResult]] = {
    "api": api.evaluate_api_phase,
    "control_plane": control_plane.evaluate_control_plane_phase,
    "cpu": cpu.evaluate_cpu_phase,
    "density": density.evaluate_density_phase,
    "disk": disk.evaluate_disk_phase,
    "isolation": isolation.evaluate_isolation_phase,
    "memory": memory.evaluate_memory_phase,
    "network": network.evaluate_network_phase,
    "soak": soak.evaluate_soak_phase,
    "soak_disk": soak.evaluate_soak_phase,
}


def evaluate_phase(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate a phase, including whether API latency returned to baseline afterwards."""
    evaluate = EVALUATORS.get(phase.kind, plain.evaluate_load_only_phase)
    # These verdicts are based on API latency, so they already include its recovery.
    if (
        evaluate is soak.evaluate_soak_phase
        or (evaluate is memory.evaluate_memory_phase and memory.is_latency_compared(phase))
        or (evaluate is cpu.evaluate_cpu_phase and cpu.is_ramp(phase))
    ):
        return evaluate(phase)
    return afterwards.add_api_recovery(phase, evaluate(phase))
