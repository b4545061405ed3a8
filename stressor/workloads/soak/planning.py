"""Check whether a planned soak measures enough to reach a verdict."""

from collections.abc import Iterator

from stressor.stats.inference import count_pairs_needed
from stressor.workloads.base.evidence_gaps import PlannedEvidence, describe_short_span
from stressor.workloads.soak import trends


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[str]:
    """Without the probe, the verdict rests on drift: the first third of the hold is compared with the last."""
    if planned.probe_per_s:
        return  # The objective decides, and an undecided drift is only a note.
    third_s = trends.MIN_GROUP_SIZE * count_pairs_needed()
    yield from describe_short_span(planned, "hold", planned.phase.hold_s, 3 * third_s, "latency samples to show drift")
