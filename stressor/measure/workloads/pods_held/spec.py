"""The parameters and the schedule of `pods_held`: idle pods that are added during the warm-up, and then stay."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from stressor.access.kube.capacity import compute_pod_capacity
from stressor.access.kube.job import LoadRequirements
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import LoadLimit, Objective, Plan, Step
from stressor.base.model.signals import Comparison
from stressor.engine.controller.pod_schedule import PodSchedule
from stressor.measure.workloads.base.fill_rules import READY_METRIC
from stressor.measure.workloads.base.need_params import read_layout
from stressor.measure.workloads.base.paced_pods import (
    REQUEST_CHECKS,
    TOTAL_PARAM,
    count_free_slots,
    is_self_paced,
    limit_total_pods,
    size_idle_pod,
)
from stressor.measure.workloads.base.pod_fill import (
    MAX_JOBS_PER_S,
    STUCK_AFTER_S,
    estimate_warm_up_s,
    estimate_wind_down_s,
)
from stressor.measure.workloads.base.scaling import LoadScale, UsableResources, allow_relative, is_relative
from stressor.measure.workloads.base.soak_part import HELD_PODS
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    require_range,
)
from stressor.measure.workloads.pod_rate.fill import LIMIT_PARAM, get_rate_limit

KIND = "pods_held"
PARAM = HELD_PODS
DEFAULTS: Params = {PARAM: 10}
MIN_PODS, MAX_PODS = 1, 500
NODE_RATE_PER_S = 1.0
"""The highest rate at which a node gets or loses pods, unless the fill also measures how fast it starts them."""
MAX_NODES = 6
"""So many nodes can lose pods at EXPIRY_RATE_PER_S within MAX_JOBS_PER_S."""

_CHECKS: Mapping[str, ParamValidator] = {
    PARAM: allow_relative(require_range(parse_int_param, str(MIN_PODS), str(MAX_PODS))),
    TOTAL_PARAM: require_range(parse_int_param, str(MAX_NODES), str(MAX_NODES * MAX_PODS)),
    **REQUEST_CHECKS,
}


def validate_params(params: Params) -> tuple[ParamError, ...]:
    return tuple(find_param_errors(params, _CHECKS).values())


def count_held_pods(params: Params) -> int:
    """An unresolved percentage counts as the smallest load in offline checks. No run starts with one."""
    value = {**DEFAULTS, **params}[PARAM]
    return MIN_PODS if is_relative(value) else parse_int_param(value)


def get_requirements(params: Params) -> LoadRequirements:
    return replace(size_idle_pod(params), pods=count_held_pods(params))


def name_limiting_resource(params: Params, nodes: Sequence[UsableResources]) -> Params:
    """Plan the name of what runs out first for pods with written requests. The answer's scope shows it."""
    if REQUEST_CHECKS.keys().isdisjoint(params):
        return {}
    pod, capacities = size_idle_pod(params), []
    for node in nodes:
        if node.free and (capacity := compute_pod_capacity(node.free, pod.cpu_request_cores, pod.memory_request_bytes)):
            capacities.append((capacity.pods, capacity.bottleneck))
    return {LIMIT_PARAM: min(capacities)[1]} if capacities else {}


def compute_fill_rate(nodes: int) -> float:
    return min(NODE_RATE_PER_S * nodes, MAX_JOBS_PER_S)


def build_schedule(step: Step) -> PodSchedule:
    is_timed, requests_by_node = is_self_paced(step.params), {}
    for node, groups in read_layout(step.params).items():
        requests_by_node[node] = tuple(
            *[(pods.cpu_millicores / 1000, pods.memory_bytes)] * pods.count for pods in groups
        )
    pods = sum(map(len, requests_by_node.values())) or count_held_pods(step.params) * len(step.nodes)
    return PodSchedule(
        nodes=step.nodes,
        jobs=limit_total_pods(step.params, pods),
        jobs_per_s=get_rate_limit(step.params) if is_timed else compute_fill_rate(len(step.nodes)),
        start_within_s=STUCK_AFTER_S,
        fill_s=step.warm_up_s - STUCK_AFTER_S,
        is_timed=is_timed,
        requests_by_node=requests_by_node or None,
    )


def validate_plan(plan: Plan, inventory: Inventory) -> Iterator[str]:
    for step in plan.steps:
        if TOTAL_PARAM in step.params and step.phase in plan.ramps:
            yield f"phase {step.phase}: `{TOTAL_PARAM}` cannot be used with `ramp`: remove it, and set `ramp.to`"
        if step.kind == KIND and len(step.nodes) > MAX_NODES:
            yield (
                f"phase {step.phase}: `{KIND}` has {len(step.nodes)} nodes (limit {MAX_NODES}): "
                f"use --set {step.phase}.placement.max_count={MAX_NODES}"
            )


def describe_step(step: Step) -> Iterator[str]:
    yield (
        f"adds and deletes at most {NODE_RATE_PER_S:g} pod a second on each node, except in a fill that answers the pod"
        " start rate too; the warm-up ends when all are Ready"
    )


def build_limits(params: Params, objective: Objective) -> tuple[LoadLimit, ...]:
    return (LoadLimit(READY_METRIC, "Ready pods", Comparison.BELOW, 1.0, is_share_of_level=True, is_shortfall=True),)


SCALE = LoadScale(
    param=PARAM,
    unit="pods",
    parse_amount=parse_int_param,
    build_params=lambda pods: {PARAM: int(round(pods, 6))},
    measure_params=count_held_pods,
    format_amount=lambda pods: f"{pods:g} pods",
    minimum=MIN_PODS,
    maximum=MAX_PODS,
    get_usable=lambda node, params: count_free_slots(node.free, size_idle_pod(params)),
    estimate_warm_up_s=estimate_warm_up_s,
    estimate_wind_down_s=estimate_wind_down_s,
    estimate_usual_fill_s=lambda pods: pods / NODE_RATE_PER_S,
)
