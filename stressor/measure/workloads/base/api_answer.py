"""Measure what the cluster served besides the load of an API search."""

from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.api_rate import WRITE_P99
from stressor.measure.workloads.base.search_result import list_confirmations
from stressor.measure.workloads.base.search_spec import Answer, WriteRates


def measure_write_rates(phase: PhaseEvidence, answer: Answer | None, write_percent: int) -> WriteRates:
    """The probe's writes use capacity that the load then lacks. The load wrote `write_percent` of the answer."""
    if answer is None or answer.total_sent is None or not answer.confirmed_s:
        return WriteRates()
    probe_writes = answer.total_sent - (answer.total_missed or 0) if phase.has_probe_writes else 0
    probe_per_s = probe_writes / answer.confirmed_s
    total_per_s = probe_per_s + answer.carried * write_percent / 100
    return WriteRates(round(probe_per_s, 2), round(total_per_s, 2), _find_load_p99_s(phase))


def _find_load_p99_s(phase: PhaseEvidence) -> float | None:
    confirming = {trial.step for trial in list_confirmations(phase)}
    p99s_s = []
    for step in phase.steps:
        if step.index in confirming:
            p99s_s += [load.metrics[WRITE_P99] for load in step.results if WRITE_P99 in load.metrics]
    return max(p99s_s, default=None)
