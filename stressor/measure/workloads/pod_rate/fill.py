"""The parameters and the schedule of a fill: `pod_rate` adds pods to one node as fast as it starts them."""

import math
import sys
from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.access.kube.capacity import compute_pod_capacity
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller.pod_schedule import PodSchedule
from stressor.measure.workloads.base import pod_fill
from stressor.measure.workloads.base.paced_pods import IDLE_POD
from stressor.measure.workloads.base.process_costs import COUNT_PARAM, PROFILE_PARAM, CostPlan
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.scaling import LoadScale, UsableResources
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    parse_int_param,
    parse_ratio_param,
    require_range,
    validate_bool,
)

SHARE_PARAM, PODS_PARAM, RATE_PARAM = "fill", "fill_pods", "starts_per_s"
DRAIN_RATE_PARAM = "stops_per_s"
MAX_PODS_PARAM, LIMIT_PARAM = "max_pods", "fill_limit"
"""Planning adds these: the node's maxPods, and the resource that allowed fewer pods, if any."""
MIN_PODS, MAX_PODS = 2 * pod_fill.MAX_PODS_IN_PROGRESS, 500
"""Pods that start together are late together, so their mean needs at least two such groups."""
FREE_SHARE = 0.8
"""Of the node's free memory and addresses. The rest stays free for the cluster's own pods."""
SLOW_RATE_PER_S = 1.0
"""The pace of `pods_held`, which needs no permission to write to etcd."""
LAST_START_S = 5.0
"""A fill that counts work gives its last pod this long. It is Kubernetes' objective for a pod's start."""
MAX_COUNTING_S = 90.0
"""A share of maxPods that is counted gets no more pods than start in this time, however large the node is."""
CHECKS: Mapping[str, ParamValidator] = {
    SHARE_PARAM: require_range(parse_ratio_param, "10%", "90%"),
    PODS_PARAM: require_range(parse_int_param, str(MIN_PODS), str(MAX_PODS)),
    PROFILE_PARAM: validate_bool,
    COUNT_PARAM: validate_bool,
    DRAIN_RATE_PARAM: require_range(parse_int_param, "1", f"{pod_fill.MAX_JOBS_PER_S:g}"),
}


def is_fill(params: Mapping[str, object]) -> bool:
    return SHARE_PARAM in params or PODS_PARAM in params


def validate_params(params: Params) -> Iterator[ParamError]:
    """Check how the parameters go together. Each of them is valid."""
    if not is_fill(params):
        for name in (PROFILE_PARAM, COUNT_PARAM, DRAIN_RATE_PARAM):
            if name in params:
                yield ParamError(f"`{name}` needs `{SHARE_PARAM}` or `{PODS_PARAM}`", (name,))
        return
    if "ready_within_s" in params:
        text = f"a fill allows each pod {pod_fill.STUCK_AFTER_S:g} s: remove `ready_within_s`"
        yield ParamError(text, ("ready_within_s",))
    if not pod_fill.SLOW_NODE_RATE_PER_S <= get_rate_limit(params) <= pod_fill.MAX_JOBS_PER_S:
        text = f"`{RATE_PARAM}` must be {pod_fill.SLOW_NODE_RATE_PER_S:g} to {pod_fill.MAX_JOBS_PER_S:g} in a fill"
        yield ParamError(f"{text}: {params[RATE_PARAM]!r}", (RATE_PARAM,))


def validate_step(step: Step, plan: Plan) -> Iterator[str]:
    if len(step.nodes) != 1:
        setting = f"{step.phase}.placement.max_count=1"
        yield f"phase {step.phase}: a fill needs one node, but has {len(step.nodes)}: use --set {setting}"
    if step.phase in plan.ramps or sum(other.phase == step.phase for other in plan.steps) > 1:
        yield f"phase {step.phase}: a fill is one step: remove `steps` and `ramp`"


def count_pods(params: Params) -> int:
    """An unresolved share counts as the smallest fill in offline checks. No run starts with one."""
    return parse_int_param(params.get(PODS_PARAM, MIN_PODS))


def get_rate_limit(params: Mapping[str, object]) -> float:
    """Return the most Jobs a second."""
    rate = params.get(RATE_PARAM)
    return float(rate) if isinstance(rate, int | float) else pod_fill.MAX_JOBS_PER_S


def get_drain_rate_limit(params: Mapping[str, object]) -> float:
    rate = params.get(DRAIN_RATE_PARAM)
    return float(rate) if isinstance(rate, str | int | float) else get_rate_limit(params)


def has_slow_pace(params: Mapping[str, object]) -> bool:
    return get_rate_limit(params) <= SLOW_RATE_PER_S


def has_few_writes(params: Mapping[str, object]) -> bool:
    return is_fill(params) and has_slow_pace(params) and get_drain_rate_limit(params) <= SLOW_RATE_PER_S


def reduce_writes(params: Params) -> Params | None:
    if not is_fill(params) or has_few_writes(params):
        return None
    kept = {name: value for name, value in params.items() if name != DRAIN_RATE_PARAM}
    return {**kept, RATE_PARAM: min(get_rate_limit(params), SLOW_RATE_PER_S)}


def counts_work(params: Mapping[str, object]) -> bool:
    return params.get(COUNT_PARAM) is True


def plan_costs(params: Mapping[str, object]) -> CostPlan | None:
    if not is_fill(params):
        return None
    profiled = Program.KUBELET if params.get(PROFILE_PARAM) is True else None
    return CostPlan((Program.KUBELET, Program.RUNTIME), profiled, counts_work=counts_work(params))


def build_schedule(step: Step) -> PodSchedule:
    schedule = PodSchedule(
        nodes=step.nodes,
        jobs=count_pods(step.params),
        jobs_per_s=get_rate_limit(step.params),
        start_within_s=pod_fill.STUCK_AFTER_S,
        fill_s=step.warm_up_s - pod_fill.STUCK_AFTER_S,
        drain_jobs_per_s=get_drain_rate_limit(step.params),
    )
    if not counts_work(step.params):
        return schedule
    # The kubelet also works as time passes, so a slow node gets fewer pods instead of more time.
    return replace(schedule, fill_s=schedule.length_s, window_s=schedule.length_s + LAST_START_S)


def describe_step(step: Step) -> Iterator[str]:
    window_s = build_schedule(step).window_s
    end = "when all are Ready" if window_s is None else f"after {window_s:.0f} s, however many have started"
    yield (
        f"adds pods in one Job each, {pod_fill.MAX_PODS_IN_PROGRESS} at a time and at most "
        f"{get_rate_limit(step.params):g} a second; the warm-up ends {end}"
    )
    if limit := step.params.get(LIMIT_PARAM):
        yield f"only {count_pods(step.params)} pods, because of {limit}"


def _size_fill(node: UsableResources, params: Params) -> tuple[int, str] | None:
    """Return the pods to add, and what allows fewer than the share of maxPods. None if a limit is unknown (I11)."""
    free = node.free
    if free is None or free.pods is None or node.max_pods is None or node.memory_bytes is None:
        return None
    without_slots = replace(free, pods=sys.maxsize)
    other = compute_pod_capacity(without_slots, IDLE_POD.cpu_request_cores, IDLE_POD.memory_request_bytes)
    if other is None or other.unknown:
        return None
    existing = node.max_pods - free.pods
    target = math.floor(round(parse_ratio_param(params[SHARE_PARAM]) * node.max_pods, 6))
    if counts_work(params):
        target = min(target, existing + math.floor(round(MAX_COUNTING_S * get_rate_limit(params), 6)))
    # The first of equal counts wins, so that no limit is named where the share is reached.
    counts = {
        "": max(0, target - existing),
        other.bottleneck: math.floor(FREE_SHARE * other.pods),
        "the node's free memory": math.floor(FREE_SHARE * node.memory_bytes / IDLE_POD.memory_request_bytes),
        f"stressor's limit of {MAX_PODS} pods": MAX_PODS,
    }
    limit = min(counts, key=counts.__getitem__)
    return counts[limit], limit


def _count_added_pods(node: UsableResources, params: Params) -> int | None:
    size = _size_fill(node, params)
    return None if size is None else size[0]


def _resolve_share(node: UsableResources, params: Params) -> Params:
    size = _size_fill(node, params)
    assert size is not None
    assert node.max_pods is not None
    pods, limit = size
    # A run is refused if the node has room for fewer than MIN_PODS.
    planned = {PODS_PARAM: max(MIN_PODS, pods), MAX_PODS_PARAM: node.max_pods, RATE_PARAM: get_rate_limit(params)}
    return {**planned, LIMIT_PARAM: limit} if limit else planned


SCALE = LoadScale(
    param=SHARE_PARAM,
    unit="pods",
    parse_amount=parse_int_param,
    build_params=lambda pods: {PODS_PARAM: int(pods)},
    measure_params=count_pods,
    format_amount=lambda pods: f"{pods:g} pods",
    minimum=MIN_PODS,
    maximum=MAX_PODS,
    get_usable=_count_added_pods,
    resolve_share=_resolve_share,
    estimate_warm_up_s=pod_fill.estimate_warm_up_s,
    estimate_wind_down_s=pod_fill.estimate_wind_down_s,
    other_params=(PODS_PARAM,),
)
