"""The parts that only a stage has: paced idle pods, and the API generator of a capacity search."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.access.kube.model import NodeFacts
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Phase, Plan, Step, StepPart
from stressor.engine.controller.capacity.backlog import MAX_IN_FLIGHT, MAX_OBJECTIVE_SHARE
from stressor.measure.soak.stages import (
    API_PER_S,
    API_WRITES,
    NO_API,
    NO_CPU,
    NO_MEMORY,
    NO_PODS,
    get_highest_api_rate,
)
from stressor.measure.workloads.api_distributed import addresses, budget, planning, targets
from stressor.measure.workloads.api_distributed import spec as generator_spec
from stressor.measure.workloads.base import pod_fill
from stressor.measure.workloads.base.fill_rules import END_BY_S, count_paced_pods
from stressor.measure.workloads.base.workload import HasCertificate
from stressor.measure.workloads.pods_held import spec as pods_held_spec
from stressor.safety.storage.isolation import check_bystanders_declared

USUAL_FILL_OVERHEAD_S = 10.0
"""What a fill or a drain takes beyond its pace: its last pods, and then the start of the load or the verdict."""


def plan_held_pods(step: Step) -> StepPart:
    """The pods start before the step's other load, and stay until that has ended, at most until its deadline."""
    if NO_PODS in step.params:
        return StepPart(pods_held_spec.KIND, (), {}, step.deadline_s, str(step.params[NO_PODS]))
    params = {pods_held_spec.PARAM: step.params[pods_held_spec.PARAM]}
    pods, nodes = pods_held_spec.count_held_pods(params), len(step.nodes)
    paced_pods = count_paced_pods(pods, nodes)
    return StepPart(
        pods_held_spec.KIND,
        step.nodes,
        params,
        step.deadline_s,
        fill_s=math.ceil(pod_fill.estimate_warm_up_s(paced_pods)),
        drain_s=math.ceil(pod_fill.estimate_wind_down_s(paced_pods) + END_BY_S),
        usual_fill_s=pods * nodes / pods_held_spec.compute_fill_rate(nodes) + USUAL_FILL_OVERHEAD_S,
    )


def plan_generator(step: Step, inventory: Inventory, workers: tuple[str, ...]) -> StepPart:
    """The API servers share the requests, as they do in a cluster in use."""
    duration_s = step.warm_up_s + step.hold_s
    if reason := _find_generator_obstacle(step, inventory, workers):
        return StepPart(generator_spec.KIND, (), {}, duration_s, reason)
    rate_per_s = int(step.params[API_PER_S])
    params = {
        "requests_per_s": rate_per_s,
        "writes": step.params[API_WRITES],
        "pods": math.ceil(rate_per_s / generator_spec.MAX_RATE_PER_S),
        generator_spec.OPEN_LOOP: True,
        generator_spec.RENEWS_TOKEN: True,
        # As in a search, an overload lowers the rate, and builds no queue that would fire the readiness gate.
        MAX_IN_FLIGHT: math.ceil(rate_per_s * MAX_OBJECTIVE_SHARE * DEFAULT_OBJECTIVE.within_s),
    }
    params |= {name: step.params[name] for name in generator_spec.ADDRESS_PARAMS if name in step.params}
    return StepPart(generator_spec.KIND, workers[:1], planning.add_servers(params, inventory), duration_s)


def _find_generator_obstacle(step: Step, inventory: Inventory, workers: tuple[str, ...]) -> str:
    if inventory.workers_only:
        return "the provider runs the API servers, and stressor cannot watch their etcd"
    if NO_API in step.params:
        return str(step.params[NO_API])
    if API_PER_S not in step.params:
        return "no rate was measured: run `stressor run capacity`, and pass it with --levels-from"
    if check_bystanders_declared(inventory):
        return "the inventory does not say whether other clusters share etcd's storage"
    if not workers:
        return "its generator needs a worker, and the phase loads none"
    if not targets.select_server(inventory, workers):
        return "no control-plane host has an `apiserver_url` that pods can reach"
    return ""


def leave_out_api_load(phase: Phase, reason: str) -> Phase:
    return replace(phase, params={**phase.params, NO_API: reason}) if get_highest_api_rate(phase) else phase


def choose_api_addresses(
    phase: Phase, inventory: Inventory, nodes: Mapping[str, NodeFacts], has_certificate: HasCertificate
) -> Phase:
    result = addresses.choose_pod_addresses(phase, inventory, nodes, has_certificate)
    return leave_out_api_load(phase, result) if isinstance(result, str) else result


def fit_api_load(phase: Phase, size_bytes: int, quota_bytes: int) -> Phase | None:
    """Return the soak with a gate on the size of etcd's database, or None if its writes do not fit."""
    writes = {**phase.params, **phase.steps[-1]}[API_WRITES]
    writes_per_s = get_highest_api_rate(phase) * generator_spec.get_write_percent({"writes": writes}) / 100
    return budget.fit_steady_writes(phase, writes_per_s, size_bytes, quota_bytes)


def validate_stage_loads(plan: Plan) -> Iterator[str]:
    """Stages without any of their four loads would pass, and show nothing (I12)."""
    errors = {}
    for step in plan.steps:
        has_api_load = any(part.kind == generator_spec.KIND and part.nodes for part in step.parts)
        if step.params.keys() >= {NO_CPU, NO_MEMORY, NO_PODS} and not has_api_load:
            errors[step.phase] = (
                f"phase {step.phase}: its stages would have no CPU, memory, pods or API load (CPU: "
                f"{step.params[NO_CPU]}): run `stressor run capacity`, and pass that run with --levels-from"
            )
    yield from errors.values()
