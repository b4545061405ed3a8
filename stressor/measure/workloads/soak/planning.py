"""Check whether a planned soak measures enough to reach a verdict."""

from collections.abc import Iterator

from stressor.base.common.phase_change import PhaseChange
from stressor.base.stats.inference import count_pairs_needed
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence, describe_short_span
from stressor.measure.workloads.soak import trends


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """Without the probe, the verdict rests on the drift of etcd's fsyncs: the hold's first third against its last."""
    if planned.probe_per_s:
        return  # The objective decides, and an undecided drift is only a note.
    phase, needed_s = planned.phase, 3 * trends.MIN_GROUP_SIZE * count_pairs_needed()
    for gap in describe_short_span(planned, "hold", phase.hold_s, needed_s, "latency samples to show drift"):
        # The command may already have --for, which refuses a `hold` beside it.
        yield EvidenceGap(gap.text, PhaseChange(phase.name, soak_for_s=needed_s * len(phase.steps)))
