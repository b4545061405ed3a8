"""Add to an API phase what each request cost the API servers and etcd in CPU time and allocated memory."""

from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.api import rates, spec
from stressor.measure.workloads.api.analysis import evaluate_api_phase
from stressor.measure.workloads.base import api_rate, process_costs
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, find_invalid_reasons
from stressor.measure.workloads.base.metric import ALLOCATION, CPU_RATIO, HIGHER, MEMORY, TIME, Metric
from stressor.measure.workloads.base.probe_latency import PROBE_MEDIAN
from stressor.measure.workloads.base.process_costs import CostPlan
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.work_counts import (
    ALLOCATED_BYTES,
    FSYNC_TIME_S,
    FSYNCS,
    SERVED_REQUESTS,
    WORK_SOURCE,
    MissingWork,
    Work,
    measure_work,
)
from stressor.measure.workloads.base.written_objective import apply_objective, check_objective

CPU_PER_REQUEST = {
    Program.API_SERVER: Metric("apiserver_cpu_per_request_s", HIGHER, TIME, "API servers' CPU time", decides=True),
    Program.ETCD: Metric("etcd_cpu_per_request_s", HIGHER, TIME, "etcd's CPU time", decides=True),
}
_MANAGED = MissingWork("the provider runs the API servers and etcd", "", is_planned=False)
SERVER_ALLOCATION = Metric(
    "apiserver_allocated_per_request_bytes",
    HIGHER,
    ALLOCATION,
    "API servers' allocation",
    decides=True,
    profiled="kube-apiserver",
)
ETCD_ALLOCATION = Metric("etcd_allocated_per_request_bytes", HIGHER, ALLOCATION, "etcd's allocation", decides=True)
SERVER_MEMORY = Metric("apiserver_memory_bytes", HIGHER, MEMORY)
_RATIOS = (
    Metric(
        "write_to_etcd_cpu_ratio",
        HIGHER,
        TIME,
        "write latency over etcd's CPU time",
        decides=True,
        ratio_of=(replace(PROBE_MEDIAN, name="probe_write_p50_s"), CPU_PER_REQUEST[Program.ETCD]),
    ),
    Metric(
        "apiserver_to_etcd_cpu_ratio",
        HIGHER,
        CPU_RATIO,
        "API servers' over etcd's CPU time",
        decides=True,
        ratio_of=(CPU_PER_REQUEST[Program.API_SERVER], CPU_PER_REQUEST[Program.ETCD]),
    ),
)
METRICS = (*CPU_PER_REQUEST.values(), *_RATIOS, SERVER_ALLOCATION, ETCD_ALLOCATION, SERVER_MEMORY)


def evaluate_phase(phase: PhaseEvidence) -> PhaseResult:
    result, step = evaluate_api_phase(phase), phase.steps[0]
    plan = spec.plan_costs(step.params)
    if plan is None or find_invalid_reasons(phase, step, guard_visible=False):
        return result
    # A light, fixed rate says nothing about the capacity.
    result = replace(result, capacity=None)
    if phase.workers_only:
        text = "the provider runs the API servers and etcd, so their CPU time was not measured"
        result = process_costs.add_findings(result, (Finding(Verdict.PASS, text, code=Code.PROCESS_NOT_FOUND),))
    else:
        result = _add_costs(result, step, plan)
    if plan.counts_work:
        result = _add_counts(result, phase, step)
    result = process_costs.add_findings(result, tuple(process_costs.report_missing_profile(step, plan.profiled)))
    if not phase.is_objective_written:
        return result
    result = replace(result, limit="")
    return apply_objective(result, check_objective(phase, "API load"))


def _add_costs(result: PhaseResult, step: StepEvidence, plan: CostPlan) -> PhaseResult:
    """Divide all CPU time by the load's requests. The idle share is included: a difference would vary far more."""
    rate_per_s = sum(entry.metrics.get(api_rate.OFFERED, 0.0) for entry in step.results)
    # At a lower rate, the idle share of each request is larger, so the figure would not be comparable.
    has_full_rate = rate_per_s > 0 and rates.compute_sent_ratio(step) >= rates.MIN_SENT_RATIO
    measurements, costs = [], []
    findings: list[Finding] = []
    for program in plan.programs:
        cost = process_costs.measure_process_cost(step, program)
        per_request_s = cost.cores / rate_per_s if cost.cores is not None and has_full_rate else None
        measurements.append(Measurement(CPU_PER_REQUEST[program].name, per_request_s, process_costs.COUNTERS_SOURCE))
        findings += cost.findings
        if per_request_s is not None:
            costs.append(f"{format_duration(per_request_s)} in {process_costs.TITLES[program]}")
    measured = f"{result.measured}; CPU per request: {', '.join(costs)}" if costs else result.measured
    result = replace(result, measured=measured, measurements=(*measurements, *result.measurements))
    return process_costs.add_findings(result, findings)


def _add_counts(result: PhaseResult, phase: PhaseEvidence, step: StepEvidence) -> PhaseResult:
    servers = _MANAGED if phase.workers_only else measure_work(step, Program.API_SERVER)
    etcd = _MANAGED if phase.workers_only else measure_work(step, Program.ETCD)
    measurements = []
    names_by_reason: dict[MissingWork, list[str]] = {}
    for name, work in ((SERVER_ALLOCATION.name, servers), (ETCD_ALLOCATION.name, etcd)):
        count = _divide_allocation(step, work, servers)
        if isinstance(count, MissingWork):
            measurements.append(count.build_measurement(name))
            names_by_reason.setdefault(count, []).append(name)
        else:
            measurements.append(Measurement(name, count, WORK_SOURCE))
    if not phase.workers_only:
        memory_bytes = process_costs.measure_process_cost(step, Program.API_SERVER).memory_bytes
        measurements.append(Measurement(SERVER_MEMORY.name, memory_bytes, process_costs.COUNTERS_SOURCE))
    if isinstance(etcd, Work) and etcd.rates_per_s[FSYNCS]:
        mean_s = etcd.rates_per_s[FSYNC_TIME_S] / etcd.rates_per_s[FSYNCS]
        measurements.append(Measurement("etcd_fsync_mean_s", mean_s, WORK_SOURCE))
    findings = [missing.build_finding(names) for missing, names in names_by_reason.items()]
    return process_costs.add_findings(replace(result, measurements=(*measurements, *result.measurements)), findings)


def _divide_allocation(
    step: StepEvidence, work: Work | MissingWork, servers: Work | MissingWork
) -> float | MissingWork:
    """Divide by the requests of all clients, because the servers allocate for all of them."""
    if isinstance(work, MissingWork):
        return work
    if isinstance(servers, MissingWork):
        return servers
    # At a lower rate, each request has a larger share of the idle work, so the figure would not be comparable.
    if rates.compute_sent_ratio(step) < rates.MIN_SENT_RATIO or not servers.rates_per_s[SERVED_REQUESTS]:
        return MissingWork("the load did not reach its rate", "lower `requests_per_s`")
    return work.rates_per_s[ALLOCATED_BYTES] / servers.rates_per_s[SERVED_REQUESTS]
