"""Check whether a planned CPU phase measures enough to reach a verdict."""

from collections.abc import Iterator

from stressor.base.common.phase_change import PhaseChange
from stressor.base.stats.inference import count_pairs_needed
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence, find_latency_gaps
from stressor.measure.workloads.cpu import leader_effect, spec


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """A phase with a single load is only checked for having run, so it has no gaps."""
    phase = planned.phase
    loads = {(params.get("cpu"), spec.build_cpu_options(params)) for params in planned.list_step_params()}
    if not planned.probe_per_s and (phase.turns is not None or len(loads) > 1):
        yield EvidenceGap("it compares latencies, but the latency probe is off; see `stressor docs capacity-method`")
    if phase.turns is not None:
        needed = count_pairs_needed() if phase.turns.spread else leader_effect.MIN_BLOCKS
        if not phase.turns.spread and 0 < len(phase.nodes) < leader_effect.MIN_NODES:
            yield EvidenceGap(
                f"it has {len(phase.nodes)} nodes, but `spread: false` needs {leader_effect.MIN_NODES} etcd hosts"
            )
        if phase.turns.blocks < needed:
            text = f"`turns` is {phase.turns.blocks}, too few blocks to show a difference: use {needed} or more"
            yield EvidenceGap(text, PhaseChange(phase.name, (f"placement.turns={needed}",)))
        return
    if len(loads) > 1:
        yield from find_latency_gaps(planned)
