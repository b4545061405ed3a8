"""Add to the answer of an API search what the cluster served besides its load."""

from dataclasses import replace

from stressor.base.common.results import PhaseResult
from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.api_rate import WRITE_P99
from stressor.measure.workloads.base.search_result import list_confirmations


def add_write_rates(phase: PhaseEvidence, result: PhaseResult, write_percent: int) -> PhaseResult:
    """The probe's writes use capacity that the load then lacks. The load wrote `write_percent` of the answer."""
    capacity = result.capacity
    if capacity is None or capacity.search is None or capacity.carried is None:
        return result
    summary = capacity.search
    if summary.total_sent is None or not summary.confirmed_s:
        return result
    probe_writes = summary.total_sent - (summary.total_missed or 0) if phase.has_probe_writes else 0
    probe_per_s = probe_writes / summary.confirmed_s
    summary = replace(
        summary,
        probe_writes_per_s=round(probe_per_s, 2),
        total_writes_per_s=round(probe_per_s + capacity.carried * write_percent / 100, 2),
        load_p99_s=_find_load_p99_s(phase),
    )
    return replace(result, capacity=replace(capacity, search=summary))


def _find_load_p99_s(phase: PhaseEvidence) -> float | None:
    confirming = {trial.step for trial in list_confirmations(phase)}
    p99s_s = []
    for step in phase.steps:
        if step.index in confirming:
            p99s_s += [load.metrics[WRITE_P99] for load in step.results if WRITE_P99 in load.metrics]
    return max(p99s_s, default=None)
