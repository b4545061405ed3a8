"""Check whether a planned soak measures enough to reach a verdict."""

from collections.abc import Iterator

from stressor.stats.inference import count_pairs_needed
from stressor.workloads.base.evidence_gaps import PlannedEvidence, count_decidable_s, describe_short_span
from stressor.workloads.soak import trends


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[str]:
    """The first third of the hold is compared with the last."""
    rate_per_s = planned.probe_per_s
    third_s = count_decidable_s(rate_per_s) if rate_per_s else trends.MIN_GROUP_SIZE * count_pairs_needed()
    yield from describe_short_span(planned, "hold", planned.phase.hold_s, 3 * third_s, "latency samples to show drift")
