"""The capacity search of a node's memory: how much a pod can hold without an OOM kill, eviction or MemoryPressure."""

import math
from dataclasses import replace

from stressor.base.model.plans import LoadLimit
from stressor.base.model.signals import Comparison
from stressor.measure.workloads.base import host_memory, memory_stress
from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.search_spec import Answer, AnswerDetails, SearchSpec
from stressor.measure.workloads.base.spec import Params
from stressor.measure.workloads.memory import analysis

BYTES_PER_FILL_WORKER = 32 * 2**30
"""One worker fills this in about a minute. Few machines have less than one core for this much memory."""
MAX_FILL_WORKERS = 4
"""Each can keep a core busy, and the search must not turn into CPU load."""
_WRITTEN_METRIC = "written_bytes"
_FILL_LIMIT = LoadLimit(
    _WRITTEN_METRIC, "bytes written", Comparison.BELOW, 0.99, is_share_of_level=True, is_shortfall=True
)


def count_fill_workers(size_bytes: float) -> int:
    return min(MAX_FILL_WORKERS, max(1, math.ceil(size_bytes / BYTES_PER_FILL_WORKER)))


def _build_level_params(size_bytes: float) -> Params:
    return {**memory_stress.SCALE.build_params(size_bytes), "fill_workers": count_fill_workers(size_bytes)}


def _estimate_fill_s(size_bytes: float) -> float:
    """Never less than for a smaller level, because the plan allows every level only the ceiling's time."""
    share_bytes = max(min(size_bytes, BYTES_PER_FILL_WORKER), size_bytes / MAX_FILL_WORKERS)
    return memory_stress.SCALE.estimate_warm_up_s(share_bytes)


def find_details(phase: PhaseEvidence, _answer: Answer | None) -> AnswerDetails:
    """The steps' facts also show faults that the polls leave out, or that came just before a stop (I12)."""
    return AnswerDetails(
        faults=tuple(host_memory.report_node_failures(phase)), findings=tuple(analysis.report_notes(phase))
    )


SEARCH = SearchSpec(
    resource="Memory",
    metric_unit="bytes",
    start=None,
    ceiling="75%",
    scale=replace(memory_stress.SCALE, build_params=_build_level_params, estimate_warm_up_s=_estimate_fill_s),
    build_limits=lambda params, objective: (_FILL_LIMIT,),
    # stress-ng also exits with 0 if its time ends before the memory is filled.
    achieved_metric=_WRITTEN_METRIC,
    find_details=find_details,
)
