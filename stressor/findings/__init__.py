"""What the phases of a run found out: one module a kind of load, each a pure judgement of evidence.

Judged is what the journal holds, after the run; a kind without a module of its own is judged by
whether its load was there.
"""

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
    """What a phase came to, and whether the API was itself again after it."""
    own = JUDGES.get(phase.kind, plain.judge)
    # These are judged by the API's latency, so their verdict hangs on its return as well.
    if (
        own is soak.judge
        or (own is memory.judge and memory.is_latency_compared(phase))
        or (own is cpu.judge and cpu.is_ramp(phase))
    ):
        return own(phase)
    return afterwards.told(phase, own(phase))
