"""Idle pods as a part of a soak. They are added at the nodes' pace, before the soak's other load starts."""

import math
from collections.abc import Iterator
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.need import DEFAULT_PODS_PER_WORKER, Delivery, NeedLoad, holds_need
from stressor.base.common.results import Finding
from stressor.base.common.text import format_count
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Step, StepPart
from stressor.measure.workloads.base import need_params, pod_fill
from stressor.measure.workloads.base.analysis import StepEvidence, get_number
from stressor.measure.workloads.base.fill_rules import END_BY_S, READY_METRIC, count_paced_pods
from stressor.measure.workloads.base.paced_pods import ADDRESSES_EXHAUSTED, NodeOutcome, list_outcomes, report_obstacle
from stressor.measure.workloads.base.soak_part import (
    HELD_PODS,
    MAX_IDLE_PODS,
    NO_PODS,
    PartEvidence,
    PartResult,
    PartSpec,
    Resource,
)
from stressor.measure.workloads.base.spec import Params, parse_int_param, require_range
from stressor.measure.workloads.pods_held import spec

IDLE_PODS = "idle_pods"


def _plan_pods(step: Step, inventory: Inventory) -> StepPart | None:
    """The pods stay until the step's other load has ended, at most until its deadline."""
    if NO_PODS in step.params:
        return StepPart(spec.KIND, (), {}, step.deadline_s, str(step.params[NO_PODS]))
    if holds_need(step.params):
        return _plan_needed_pods(step)
    level = step.params.get(HELD_PODS, step.params.get(IDLE_PODS))
    return None if level is None else _build_part(step, step.nodes, {spec.PARAM: level})


def _plan_needed_pods(step: Step) -> StepPart:
    if need_params.POD_LAYOUT not in step.params:
        # The cluster has not been read, so this plan can only be shown.
        required = need_params.count_pods(need_params.read_required_pods(step.params))
        level = math.ceil(min(required, spec.MAX_PODS) / len(step.nodes)) or DEFAULT_PODS_PER_WORKER
        return _build_part(step, step.nodes[: spec.MAX_PODS // level], {spec.PARAM: level})
    layout = need_params.read_layout(step.params)
    if not layout:
        return StepPart(spec.KIND, (), {}, step.deadline_s, "none fits on the loaded workers")
    most = max(map(need_params.count_pods, layout.values()))
    return _build_part(
        step, tuple(layout), {spec.PARAM: most, need_params.POD_LAYOUT: step.params[need_params.POD_LAYOUT]}
    )


def _build_part(step: Step, nodes: tuple[str, ...], params: Params) -> StepPart:
    paced_pods = count_paced_pods(spec.count_held_pods(params), len(nodes))
    fill_s = math.ceil(pod_fill.estimate_warm_up_s(paced_pods))
    drain_s = math.ceil(pod_fill.estimate_wind_down_s(paced_pods) + END_BY_S)
    return StepPart(spec.KIND, nodes, params, step.deadline_s, fill_s=fill_s, drain_s=drain_s)


def _read_pods_per_node(part: StepPart) -> float | None:
    counts = [need_params.count_pods(groups) for groups in need_params.read_layout(part.params).values()]
    return min(counts) if counts else get_number(part.params, spec.PARAM)


def _describe_pods(part: StepPart) -> str:
    fewest, most = _read_pods_per_node(part), get_number(part.params, spec.PARAM)
    return f"{part.params[spec.PARAM]} on each node" if fewest == most else f"{fewest:g} to {most:g} on each node"


def _list_stuck_outcomes(step: StepEvidence) -> list[NodeOutcome]:
    """Return those of the nodes on which a pod was given up."""
    return [outcome for outcome in list_outcomes(step) if outcome.component]


def _describe_outcome(outcome: NodeOutcome) -> str:
    reason = outcome.reason or f"one waited for the {outcome.component}"
    return f"{outcome.node} started only {outcome.pods} pods: {reason}"


def _measure_need(evidence: PartEvidence) -> Delivery | None:
    step, part = evidence.step, evidence.part
    needed = get_number(step.params, need_params.NEEDED_PODS)
    if needed is None:
        return None
    planned = sum(map(need_params.count_pods, need_params.read_layout(part.params).values()))
    delivery = Delivery(NeedLoad.PODS, needed, planned, None if part.nodes else 0.0)
    fewer_pods = step.params.get(need_params.FEWER_PODS)
    if fewer_pods == need_params.FewerPods.SAMPLE:
        reason = f"{format_count(len(part.nodes), 'worker')} are a sample at the same density, and the rest is computed"
        delivery = replace(delivery, reason=reason, is_sample=True)
    elif fewer_pods == need_params.FewerPods.NO_SLOTS:
        delivery = replace(delivery, reason="the other loads need some of the pod slots", is_generator_limit=True)
    elif fewer_pods == need_params.FewerPods.ELSEWHERE:
        reason = "the rest fits only on workers without load: add those to the inventory and to the phase's placement"
        delivery = replace(delivery, reason=reason, is_generator_limit=True)
    elif planned < needed:
        # The computed fit says whether that proves anything about the cluster.
        delivery = replace(delivery, reason="no more fit on the loaded workers")
    ready = [result.metrics.get(READY_METRIC) for _, result in evidence.list_results(Verdict.PASS)]
    if ready and len(ready) == len(part.nodes) and None not in ready:
        delivery = replace(delivery, delivered=sum(filter(None, ready)))
    if stuck := _list_stuck_outcomes(step):
        started = sum(outcome.pods for outcome in list_outcomes(step))
        return replace(delivery, delivered=started, reason=_describe_outcome(stuck[0]), is_cluster_limit=True)
    if failed := evidence.list_results(Verdict.FAIL):
        return replace(delivery, reason="; ".join(failed[0][1].problems), is_cluster_limit=True)
    return delivery


def _report_missing_pods(step: StepEvidence) -> Iterator[Finding]:
    """A need has no pod to spare."""
    for outcome in _list_stuck_outcomes(step):
        finding = report_obstacle(outcome, _describe_outcome(outcome), Verdict.FAIL)
        code = Code.NEED_POD_ADDRESSES if finding.code == ADDRESSES_EXHAUSTED else "soak-pods-lost"
        yield replace(finding, severity=Verdict.FAIL, code=code)


def _evaluate_pods(evidence: PartEvidence) -> PartResult:
    if holds_need(evidence.step.params) and (missing := tuple(_report_missing_pods(evidence.step))):
        return PartResult(missing)
    findings, advice = [], "check that node's kubelet, runtime and memory, or hold fewer pods"
    for _, result in evidence.list_results(Verdict.FAIL):
        findings.append(Finding(Verdict.FAIL, "; ".join(result.problems), advice, code="soak-pods-lost"))
    return PartResult(tuple(findings))


PART = PartSpec(
    title="idle pods",
    checks={IDLE_PODS: require_range(parse_int_param, "1", str(MAX_IDLE_PODS))},
    resource=Resource.PODS,
    read_level=_read_pods_per_node,
    describe=_describe_pods,
    plan=_plan_pods,
    measure_delivered=lambda part, result: result.metrics.get(READY_METRIC),
    measure_need=_measure_need,
    evaluate=_evaluate_pods,
)
