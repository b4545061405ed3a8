"""Analyses are pure functions of the journal. A kind without one is only checked for having run its load."""

from collections.abc import Callable, Mapping

from stressor.core.evidence import PhaseEvidence
from stressor.core.findings import PhaseResult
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

JUDGES: Mapping[str, Callable[[PhaseEvidence], PhaseResult]] = {
    "api": api.judge,
    "control_plane": control_plane.judge,
    "cpu": cpu.judge,
    "density": density.judge,
    "disk": disk.judge,
    "isolation": isolation.judge,
    "memory": memory.judge,
    "network": network.judge,
    "soak": soak.judge,
    "soak_disk": soak.judge,
}


def judge(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate a phase, including whether API latency returned to baseline afterwards."""
    own = JUDGES.get(phase.kind, plain.judge)
    # These verdicts are based on API latency, so they already include its recovery.
    if (
        own is soak.judge
        or (own is memory.judge and memory.is_latency_compared(phase))
        or (own is cpu.judge and cpu.is_ramp(phase))
    ):
        return own(phase)
    return afterwards.told(phase, own(phase))
