"""The optional parts of a soak: idle pods, network traffic, API load and churn. Each is a load of its own kind."""

from collections.abc import Iterable, Iterator, Mapping

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.units import format_duration_literal, format_number
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.plans import ParamValue, Plan, Step, StepPart
from stressor.measure.soak import stage_parts
from stressor.measure.soak.stages import STAGE
from stressor.measure.workloads.api import spec as api_spec
from stressor.measure.workloads.api_distributed import spec as generator_spec
from stressor.measure.workloads.base.spec import ParamValidator, parse_int_param, require_range
from stressor.measure.workloads.density import spec as density_spec
from stressor.measure.workloads.network import spec as network_spec
from stressor.measure.workloads.pod_rate import spec as pod_rate_spec
from stressor.measure.workloads.pod_rate.start_rate import LIMIT_PARAM
from stressor.measure.workloads.pods_held import spec as pods_held_spec

IDLE_PODS, NETWORK_MBPS, REQUESTS_PER_S = "idle_pods", "network_mbps", "requests_per_s"
MAX_IDLE_PODS, MAX_NETWORK_MBPS, MAX_REQUESTS_PER_S = 100, 10_000, 100
CHURN_PER_S = "churn_per_s"
MIN_CHURN_PER_S, MAX_CHURN_PER_S, MAX_CHURN_NODES = 0.01, pod_rate_spec.MAX_JOBS_PER_S, 3
CHURN_LEAD_S = 30.0
"""The churn ends this much before the step's own load, so that its last pods need no later deadline (I2)."""
MIN_CHURN_HOLD_S = 2 * CHURN_LEAD_S


def validate_churn_rate(value: ParamValue) -> str | None:
    if not isinstance(value, bool | str) and MIN_CHURN_PER_S <= value <= MAX_CHURN_PER_S:
        return None
    return f"must be {MIN_CHURN_PER_S:g} to {MAX_CHURN_PER_S:g} pods a second: {value!r}"


CHECKS: Mapping[str, ParamValidator] = {
    CHURN_PER_S: validate_churn_rate,
    IDLE_PODS: require_range(parse_int_param, "1", str(MAX_IDLE_PODS)),
    NETWORK_MBPS: require_range(parse_int_param, "1", str(MAX_NETWORK_MBPS)),
    REQUESTS_PER_S: require_range(parse_int_param, "1", str(MAX_REQUESTS_PER_S)),
}
PART_TITLES: Mapping[str, str] = {
    density_spec.KIND: "idle pods",
    network_spec.KIND: "network traffic",
    api_spec.KIND: "API load",
    pod_rate_spec.KIND: "churn",
    pods_held_spec.KIND: "idle pods",
    generator_spec.KIND: "API load",
}
IDLE_POD_LEAD_S = 10.0
"""Idle pods start before the other parts, so they sleep this much longer."""
STARTUP_ALLOWANCE_S = density_spec.STARTUP_ALLOWANCE_S + IDLE_POD_LEAD_S
"""The parts start one after another, the last up to 60 s after the first."""
MAX_TRAFFIC_S = 86400
"""iperf3 refuses a longer test. A soak can exceed it when its warm-up is lengthened to fill a large node."""
_IDLE_POD_CPU_REQUEST = "10m"
"""Small, so that the pods fit beside the other load."""


def plan_parts(step: Step, inventory: Inventory) -> tuple[StepPart, ...]:
    """Return the parts that the step's parameters request, including those that cannot run on this cluster."""
    return tuple(_iter_parts(step, inventory))


def _iter_parts(step: Step, inventory: Inventory) -> Iterator[StepPart]:
    duration_s = step.warm_up_s + step.hold_s
    if STAGE in step.params:
        yield stage_parts.plan_held_pods(step)
        yield stage_parts.plan_generator(step, inventory, _select_workers(step, inventory))
    if IDLE_PODS in step.params:
        params = {"pods": step.params[IDLE_PODS], "cpu_request": _IDLE_POD_CPU_REQUEST}
        yield StepPart(density_spec.KIND, step.nodes, params, duration_s + IDLE_POD_LEAD_S)
    if NETWORK_MBPS in step.params:
        pair = step.nodes[:2] if len(step.nodes) >= 2 else ()
        reason = "" if pair else "it needs two nodes, and the phase has one: place it on a second node"
        yield StepPart(network_spec.KIND, pair, {"rate_mbps": step.params[NETWORK_MBPS]}, duration_s, reason)
    if REQUESTS_PER_S in step.params:
        servers = _select_api_nodes(step, inventory)
        reason = "" if servers else "no control-plane host has an `apiserver_url`: run `stressor preflight`"
        yield StepPart(api_spec.KIND, servers, {REQUESTS_PER_S: step.params[REQUESTS_PER_S]}, duration_s, reason)
    if CHURN_PER_S in step.params:
        yield _plan_churn(step, inventory, max(CHURN_LEAD_S, duration_s - CHURN_LEAD_S))


def _select_workers(step: Step, inventory: Inventory) -> tuple[str, ...]:
    """Pod starts and the API generator would slow an etcd, so its host gets them only if no other worker is loaded."""
    workers = [name for name in step.nodes if Role.WORKER in inventory.get_host(name).roles]
    plain_workers = [name for name in workers if inventory.get_host(name).roles == {Role.WORKER}]
    return tuple(plain_workers or workers)


def _plan_churn(step: Step, inventory: Inventory, duration_s: float) -> StepPart:
    rate_per_s, workers = pod_rate_spec.parse_rate(step.params[CHURN_PER_S]), _select_workers(step, inventory)
    node_count = min(MAX_CHURN_NODES, max(1, int(rate_per_s * duration_s)))
    params = {pod_rate_spec.PARAM: rate_per_s, LIMIT_PARAM: pod_rate_spec.MAX_START_LIMIT_S}
    reason = "" if workers else "it needs a worker, and the phase loads none: place it on a worker"
    return StepPart(pod_rate_spec.KIND, workers[:node_count], params, duration_s, reason)


def _select_api_nodes(step: Step, inventory: Inventory) -> tuple[str, ...]:
    """Never select a bystander's API server. In workers-only mode, one node stands for the API endpoint."""
    if inventory.workers_only:
        return step.nodes[:1]
    return tuple(host.name for host in inventory.list_hosts_with_role(Role.CONTROL_PLANE) if host.apiserver_url)


def list_node_changes(steps: Iterable[Step]) -> Iterator[PhaseChange]:
    """Yield a placement for each soak whose network traffic is left out. The operator chooses the second node."""
    for step in steps:
        if any(part.kind == network_spec.KIND and not part.nodes for part in step.parts):
            yield PhaseChange(step.phase, (f"placement={{nodes: [{step.nodes[0]}, NAME]}}",))


def validate_parts(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Yield an error for each step with no load, too little time to start its parts, or too much for one."""
    yield from stage_parts.validate_stage_loads(plan)
    yield from (error for error, _ in _find_timing_errors(plan))


def list_timing_changes(plan: Plan) -> tuple[PhaseChange, ...]:
    """Return the changes that fix the timing errors of `validate_parts`."""
    return tuple(change for _, change in _find_timing_errors(plan))


def _find_timing_errors(plan: Plan) -> Iterator[tuple[str, PhaseChange]]:
    for step in plan.steps:
        label = f"step {step.index} ({step.phase})"
        needed_s = step.warm_up_s + step.hold_s + STARTUP_ALLOWANCE_S
        step_count = sum(other.phase == step.phase for other in plan.steps)
        running_kinds = {part.kind for part in step.parts if part.nodes}
        if pod_rate_spec.KIND in running_kinds and step.hold_s < MIN_CHURN_HOLD_S:
            error = f"{label}: the hold is {format_number(step.hold_s)} s, but churn needs {MIN_CHURN_HOLD_S:g} s"
            yield error, PhaseChange(step.phase, soak_for_s=MIN_CHURN_HOLD_S * step_count)
        if running_kinds - {pod_rate_spec.KIND} and step.load_deadline_s < needed_s:
            error = (
                f"{label}: `deadline` is {format_number(step.load_deadline_s)} s, but its parts "
                f"start one after another: set it to {format_number(needed_s)} s or more"
            )
            yield error, PhaseChange(step.phase, (f"deadline={format_duration_literal(needed_s)}",))
        for part in step.parts:
            if part.kind == network_spec.KIND and part.nodes and part.duration_s > MAX_TRAFFIC_S:
                longest_s = int(MAX_TRAFFIC_S - step.warm_up_s) * step_count
                error = (
                    f"{label}: with its warm-up of {format_number(step.warm_up_s)} s, the network traffic exceeds "
                    f"iperf3's limit of 24h: use --for {format_duration_literal(longest_s)} or less"
                )
                yield error, PhaseChange(step.phase, soak_for_s=longest_s)


def describe_part(part: StepPart) -> str:
    """Describe a part's size and place, or why it is left out."""
    title = PART_TITLES.get(part.kind, part.kind)
    if not part.nodes:
        return f"{title}: left out, because {part.omission_reason}"
    if part.kind == density_spec.KIND:
        return f"{title}: {part.params['pods']} on each node"
    if part.kind == pods_held_spec.KIND:
        return f"{title}: {part.params[pods_held_spec.PARAM]} on each node"
    if part.kind == generator_spec.KIND:
        return f"{title}: {part.params[REQUESTS_PER_S]} requests/s in all, from {part.nodes[0]}"
    if part.kind == pod_rate_spec.KIND:
        return f"{title}: {part.params[pod_rate_spec.PARAM]:g} new pods a second in all, on {', '.join(part.nodes)}"
    if part.kind == network_spec.KIND:
        return f"{title}: {part.params['rate_mbps']} Mbit/s from {part.nodes[1]} to {part.nodes[0]}"
    return f"{title}: {part.params[REQUESTS_PER_S]} requests/s to each API server"
