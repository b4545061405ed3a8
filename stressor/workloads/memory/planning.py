"""Check whether a planned memory phase measures enough to reach a verdict."""

from collections.abc import Iterator

from stressor.workloads.base.api_latency import MIN_COOL_DOWN_S
from stressor.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence, describe_short_span, find_latency_gaps


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """Without the probe, each hold is tested in two halves, and the return to baseline is part of the verdict."""
    if not any(params.get("compare_latency", True) for params in planned.list_step_params()):
        return
    yield from find_latency_gaps(planned, readyz_parts=2)
    if not planned.probe_per_s:
        yield from describe_short_span(planned, "cool_down", planned.cool_down_s, MIN_COOL_DOWN_S, "samples of /readyz")
