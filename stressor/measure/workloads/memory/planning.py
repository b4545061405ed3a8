"""Check whether a planned memory phase measures enough to reach a verdict."""

from collections.abc import Iterator

from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence, find_latency_gaps


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    if any(params.get("compare_latency", True) for params in planned.list_step_params()):
        yield from find_latency_gaps(planned)
