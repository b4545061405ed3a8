"""Evaluate a `pod_rate` phase that is no capacity search."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.access.kube.job import MIB
from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base import process_costs, work_counts
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    TimeWindow,
    find_invalid_reasons,
    get_number,
)
from stressor.measure.workloads.base.fill_rules import READY_METRIC
from stressor.measure.workloads.base.metric import (
    ALLOCATION,
    HIGHER,
    LOWER,
    MEMORY,
    TIME,
    WORK_COUNT,
    Evidence,
    Metric,
    MetricType,
)
from stressor.measure.workloads.base.paced_pods import (
    PACED_TOPIC,
    evaluate_fixed_levels,
    list_outcomes,
    report_obstacle,
)
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.requests import add_requests, summarize_requests
from stressor.measure.workloads.base.start_metrics import KUBELET_CPU, RUNTIME_CPU, START_TIME
from stressor.measure.workloads.base.work_counts import WORK_SOURCE, MissingWork, Window, Work, measure_work
from stressor.measure.workloads.base.written_objective import apply_objective, check_objective
from stressor.measure.workloads.pod_rate import fill
from stressor.measure.workloads.pod_rate.fill_timings import (
    MEAN_ERROR_METRIC,
    MEAN_METRIC,
    MEDIAN_METRIC,
    NEAR_RATE_LIMIT,
    RATE_METRIC,
    SLOWEST_METRIC,
)

_SOURCE = "a fill of one node"
"""It identifies a series in the history, so it names no host."""
START_RATE = Metric("pod_starts_per_s", LOWER, TIME, "starts a second", decides=True)
FILL_REACHED = Metric(
    "fill_reached_ratio", LOWER, MetricType(Evidence.OTHER, 0.03), "share of pods started", decides=True
)
KUBELET_MEMORY = Metric("kubelet_memory_bytes", HIGHER, MEMORY, "kubelet's memory", decides=True)
RUNTIME_MEMORY = Metric("runtime_memory_bytes", HIGHER, MEMORY, "runtime's memory", decides=True)
_COSTS = {Program.KUBELET: (KUBELET_CPU, KUBELET_MEMORY), Program.RUNTIME: (RUNTIME_CPU, RUNTIME_MEMORY)}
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
METRICS = (
    START_TIME,
    START_RATE,
    FILL_REACHED,
    *_COSTS[Program.KUBELET],
    *_COSTS[Program.RUNTIME],
    ALLOCATED,
    REQUESTS,
)
_COUNTERS = {ALLOCATED.name: work_counts.ALLOCATED_BYTES, REQUESTS.name: work_counts.SENT_REQUESTS}


def evaluate_pod_rate_phase(phase: PhaseEvidence) -> PhaseResult:
    if any(fill.is_fill(step.params) for step in phase.steps):
        return _evaluate_fill(phase)
    return evaluate_fixed_levels(phase, "pod-start-missed", _judge_shortfall)


def _judge_shortfall(step: StepEvidence) -> Iterator[Finding]:
    """A rate that was not offered in full is not shown to hold."""
    for outcome in list_outcomes(step):
        if outcome.shortfall:
            text = f"step {step.index} did not reach its rate: {outcome.shortfall}"
            yield Finding(Verdict.UNKNOWN, text, "lower `starts_per_s`", code="pod-rate-not-reached")
            return


def _evaluate_fill(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate how fast the node started its pods, and what that cost the kubelet and the container runtime."""
    step = phase.steps[0]
    result = evaluate_fixed_levels(phase, Code.PODS_NOT_HELD, lambda _step: iter(()))
    is_valid = not find_invalid_reasons(phase, step)
    if is_valid:
        result = _add_measurements(result, step)
    # The fill and the drain are the load. The hold between them is almost idle.
    ends_s = [fact.at_s for fact in step.facts if fact.topic == PACED_TOPIC]
    if ends_s and not step.stopped:
        phase = replace(phase, steps=(replace(step, held=TimeWindow(step.ordered_s, ends_s[-1])),))
    if phase.is_objective_written and is_valid:
        result = apply_objective(result, check_objective(phase, "pod starts"))
    return add_requests(phase, result, summarize_requests(phase))


def _add_measurements(result: PhaseResult, step: StepEvidence) -> PhaseResult:
    metrics, plan = step.results[0].metrics, fill.plan_costs(step.params)
    assert plan is not None
    pods, planned = int(metrics.get(READY_METRIC, 0)), int(get_number(step.params, fill.PODS_PARAM) or 0)
    # A fill that was timed has started pods, so a count of 0 is damaged too.
    if READY_METRIC not in metrics or (MEAN_METRIC in metrics and pods <= 0):
        text = f"the count of pods that started on {step.nodes[0]} is unknown: the journal's value is damaged"
        finding = Finding(Verdict.UNKNOWN, text, "run the phase again", code="measurement-invalid")
        return process_costs.add_findings(result, (finding,))
    findings = list(_report_fewer_pods(step, pods, planned))
    if MEAN_METRIC not in metrics:
        text = f"only {pods} pods started on {step.nodes[0]} (minimum {fill.MIN_PODS}), which is too few to time"
        finding = Finding(Verdict.UNKNOWN, text, "choose a node with more room", code="fill-too-small")
        return process_costs.add_findings(result, (finding, *findings))
    if plan.counts_work:
        findings += process_costs.report_missing_profile(step, plan.profiled)
        # The pace hides how fast the node is, so its times would say nothing.
        ready = Measurement(READY_METRIC, pods, _SOURCE)
        result = replace(result, measured=f"{pods} pods on {step.nodes[0]}", measurements=(ready,))
        return _add_counts(process_costs.add_findings(result, findings), step, pods)
    measurements = list(_measure_starts(step, metrics, pods, planned))
    for program in plan.programs:
        cost = process_costs.measure_process_cost(step, program)
        per_start_s = None if cost.cpu_s is None else cost.cpu_s / pods
        cpu, memory = _COSTS[program]
        measurements.append(Measurement(cpu.name, per_start_s, process_costs.COUNTERS_SOURCE))
        measurements.append(Measurement(memory.name, cost.memory_bytes, process_costs.COUNTERS_SOURCE))
        findings += cost.findings
    findings += process_costs.report_missing_profile(step, plan.profiled)
    result = replace(result, measured=_describe_fill(step, pods, measurements), measurements=tuple(measurements))
    return process_costs.add_findings(result, findings)


def _measure_starts(step: StepEvidence, metrics: Mapping[str, float], pods: int, planned: int) -> Iterator[Measurement]:
    if not fill.has_slow_pace(step.params):
        # At the slow pace, the rate would only repeat that pace.
        yield Measurement(START_RATE.name, metrics.get(RATE_METRIC), _SOURCE, pods)
    mean_s, error_s = metrics[MEAN_METRIC], metrics.get(MEAN_ERROR_METRIC, 0.0)
    yield Measurement(START_TIME.name, mean_s, _SOURCE, pods, None, max(0.0, mean_s - error_s), mean_s + error_s)
    for name in (MEDIAN_METRIC, SLOWEST_METRIC):
        yield Measurement(name, metrics.get(name), _SOURCE, pods)
    yield Measurement(READY_METRIC, pods, _SOURCE)
    # A node that can suddenly start fewer pods also needs less CPU time and memory, which must not look healthy.
    yield Measurement(FILL_REACHED.name, pods / max(pods, planned), _SOURCE)


def _report_fewer_pods(step: StepEvidence, pods: int, planned: int) -> Iterator[Finding]:
    node = step.nodes[0]
    if limit := step.params.get(fill.LIMIT_PARAM):
        text = f"the fill added only {planned} pods to {node}, because of {limit}"
        yield Finding(Verdict.PASS, text, code=Code.FILL_LIMITED)
    for outcome in list_outcomes(step):
        if not outcome.shortfall:
            continue
        text = f"{node} started only {pods} of {planned} pods: {outcome.reason or outcome.shortfall}"
        # Unless the node is known to be full, its runtime or network plug-in may be broken or very slow.
        yield report_obstacle(outcome, text, Verdict.UNKNOWN)


def _describe_fill(step: StepEvidence, pods: int, measurements: Sequence[Measurement]) -> str:
    values = {measurement.name: measurement.value for measurement in measurements}
    clauses = [f"{pods} pods on {step.nodes[0]}"]
    if fill.has_slow_pace(step.params):
        clauses.append(f"paced at {fill.get_rate_limit(step.params):g} a second")
    elif rate_per_s := values[START_RATE.name]:
        is_capped = rate_per_s >= NEAR_RATE_LIMIT * fill.get_rate_limit(step.params)
        clauses.append(f"{'at least ' if is_capped else ''}{rate_per_s:.2g} starts a second")
    clauses.append(f"mean start {format_duration(values[START_TIME.name] or 0.0)}")
    if cpu_s := values[KUBELET_CPU.name]:
        clauses.append(f"{format_duration(cpu_s)} of kubelet CPU each")
    return ", ".join(clauses)


def _add_counts(result: PhaseResult, step: StepEvidence, pods: int) -> PhaseResult:
    """Add what the kubelet allocated, and asked of the API, for each start."""
    counts = _count_work(step, pods)
    if isinstance(counts, MissingWork):
        measurements = [counts.build_measurement(name) for name in _COUNTERS]
        result = process_costs.add_findings(result, (counts.build_finding(tuple(_COUNTERS)),))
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
