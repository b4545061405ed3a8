"""Idle pods as a part of a soak. They are added at the nodes' pace, before the soak's other load starts."""

import math

from stressor.base.common.results import Finding
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Step, StepPart
from stressor.measure.workloads.base import pod_fill
from stressor.measure.workloads.base.analysis import get_number
from stressor.measure.workloads.base.fill_rules import END_BY_S, READY_METRIC, count_paced_pods
from stressor.measure.workloads.base.soak_part import (
    HELD_PODS,
    MAX_IDLE_PODS,
    NO_PODS,
    PartEvidence,
    PartResult,
    PartSpec,
    Resource,
)
from stressor.measure.workloads.base.spec import parse_int_param, require_range
from stressor.measure.workloads.pods_held import spec

IDLE_PODS = "idle_pods"


def _plan_pods(step: Step, inventory: Inventory) -> StepPart | None:
    """The pods stay until the step's other load has ended, at most until its deadline."""
    if NO_PODS in step.params:
        return StepPart(spec.KIND, (), {}, step.deadline_s, str(step.params[NO_PODS]))
    level = step.params.get(HELD_PODS, step.params.get(IDLE_PODS))
    if level is None:
        return None
    params = {spec.PARAM: level}
    pods, nodes = spec.count_held_pods(params), len(step.nodes)
    paced_pods = count_paced_pods(pods, nodes)
    return StepPart(
        spec.KIND,
        step.nodes,
        params,
        step.deadline_s,
        fill_s=math.ceil(pod_fill.estimate_warm_up_s(paced_pods)),
        drain_s=math.ceil(pod_fill.estimate_wind_down_s(paced_pods) + END_BY_S),
    )


def _evaluate_pods(evidence: PartEvidence) -> PartResult:
    findings, advice = [], "check that node's kubelet, runtime and memory, or hold fewer pods"
    for _, result in evidence.list_results(Verdict.FAIL):
        findings.append(Finding(Verdict.FAIL, "; ".join(result.problems), advice, code="soak-pods-lost"))
    return PartResult(tuple(findings))


PART = PartSpec(
    title="idle pods",
    checks={IDLE_PODS: require_range(parse_int_param, "1", str(MAX_IDLE_PODS))},
    resource=Resource.PODS,
    read_level=lambda part: get_number(part.params, spec.PARAM),
    describe=lambda part: f"{part.params[spec.PARAM]} on each node",
    plan=_plan_pods,
    measure_delivered=lambda part, result: result.metrics.get(READY_METRIC),
    evaluate=_evaluate_pods,
)
