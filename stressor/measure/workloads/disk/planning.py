"""Check whether a planned disk phase measures enough to reach a verdict."""

import math
from collections.abc import Iterator

from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence, describe_short_span
from stressor.measure.workloads.base.spec import parse_int_param
from stressor.measure.workloads.disk import spec


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """fio also counts the fsyncs of the warm-up."""
    phase = planned.phase
    for params in planned.list_step_params():
        if params.get("profile") == spec.DiskProfile.FSYNC:
            rate_per_s = parse_int_param(params.get("rate_iops", spec.MAX_PROBE_PER_S))
            needed_s = math.ceil(spec.MIN_FSYNC_COUNT / rate_per_s) - phase.warm_up_s
            yield from describe_short_span(planned, "hold", phase.hold_s, needed_s, "fsyncs")
