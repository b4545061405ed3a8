"""Evaluate a fill that counts work: what the kubelet allocated, and asked of the API, for each start."""

from dataclasses import replace

from stressor.access.kube.job import MIB
from stressor.base.common.results import Measurement, PhaseResult
from stressor.measure.workloads.base import work_counts
from stressor.measure.workloads.base.analysis import StepEvidence
from stressor.measure.workloads.base.metric import ALLOCATION, HIGHER, WORK_COUNT, Metric
from stressor.measure.workloads.base.process_costs import add_findings
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.work_counts import WORK_SOURCE, MissingWork, Window, Work, measure_work
from stressor.measure.workloads.pod_rate import fill

ALLOCATED = Metric(
    "kubelet_allocated_per_start_bytes",
    HIGHER,
    ALLOCATION,
    "kubelet's allocation",
    decides=True,
    grows_with_pods=True,
    profiled="kubelet",
)
REQUESTS = Metric("kubelet_api_requests_per_start_count", HIGHER, WORK_COUNT, "kubelet's API requests", decides=True)
METRICS = (ALLOCATED, REQUESTS)
_COUNTERS = {ALLOCATED.name: work_counts.ALLOCATED_BYTES, REQUESTS.name: work_counts.SENT_REQUESTS}


def add_counts(result: PhaseResult, step: StepEvidence, pods: int) -> PhaseResult:
    counts = _count_work(step, pods)
    if isinstance(counts, MissingWork):
        measurements = [counts.build_measurement(name) for name in _COUNTERS]
        result = add_findings(result, (counts.build_finding(tuple(_COUNTERS)),))
    else:
        measurements = [Measurement(name, count, WORK_SOURCE, pods) for name, count in counts.items()]
        allocated_mib, requests = counts[ALLOCATED.name] / MIB, counts[REQUESTS.name]
        costs = f"for each, the kubelet allocated {allocated_mib:.1f} MiB and sent {requests:.1f} API requests"
        result = replace(result, measured=f"{result.measured}; {costs}")
    return replace(result, measurements=(*measurements, *result.measurements))


def _count_work(step: StepEvidence, pods: int) -> dict[str, float] | MissingWork:
    load, idle = measure_work(step, Program.KUBELET), measure_work(step, Program.KUBELET, Window.IDLE)
    if isinstance(load, MissingWork):
        return load
    if isinstance(idle, MissingWork):
        return idle
    pace_per_s = fill.get_rate_limit(step.params)
    counts = {name: _divide_work(counter, load, idle, pods, pace_per_s) for name, counter in _COUNTERS.items()}
    if min(counts.values()) <= 0:
        problem = "the kubelet did more work before the fill than during it"
        return MissingWork(problem, "run again when no other pods start or stop on the node")
    return counts


def _divide_work(counter: str, load: Work, idle: Work, pods: int, pace_per_s: float) -> float:
    """Give each start the idle work of one interval of the pace, however many pods the node started.

    The kubelet's periodic work for the new pods needs no such care. In a window of fixed length, a pod is there for
    half of it on average. But a start also costs more on a fuller node, so fewer pods still lower a count a little.
    """
    spare_s = load.length_s - pods / pace_per_s
    return (load.rates_per_s[counter] * load.length_s - idle.rates_per_s[counter] * spare_s) / pods
