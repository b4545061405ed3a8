"""Add to an API phase what each request cost the API servers and etcd in CPU time."""

from dataclasses import replace

from stressor.base.common.results import Code, Finding, Measurement, PhaseResult
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.api import rates, spec, work_analysis
from stressor.measure.workloads.api.analysis import evaluate_api_phase
from stressor.measure.workloads.base import api_rate, process_costs
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, find_invalid_reasons
from stressor.measure.workloads.base.metric import HIGHER, TIME, Metric
from stressor.measure.workloads.base.process_costs import CostPlan
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.written_objective import apply_objective, check_objective

CPU_PER_REQUEST = {
    Program.API_SERVER: Metric("apiserver_cpu_per_request_s", HIGHER, TIME, "API servers' CPU time", decides=True),
    Program.ETCD: Metric("etcd_cpu_per_request_s", HIGHER, TIME, "etcd's CPU time", decides=True),
}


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
        result = work_analysis.add_counts(result, phase, step)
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
