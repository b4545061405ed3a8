"""Choose the servers of distributed API load, validate it, and describe it for `stressor plan`."""

import math
from collections.abc import Iterator
from dataclasses import replace

from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.plans import Phase, Plan, Step
from stressor.engine.controller.parts import expand_parts
from stressor.measure.workloads.api_distributed import budget, spec
from stressor.measure.workloads.api_distributed.targets import (
    find_server_host,
    find_server_name,
    list_pod_urls,
    select_server,
    validate_targets,
)
from stressor.measure.workloads.base.spec import Params
from stressor.safety.storage.isolation import check_bystanders_declared


def add_servers(params: Params, inventory: Inventory) -> Params:
    """Without `servers`, address every API server of the inventory. A search also gets their names, for its answer."""
    if not spec.list_servers(params):
        hosts = inventory.list_hosts_with_role(Role.CONTROL_PLANE)
        params = {**params, "servers": ",".join(host.apiserver_url for host in hosts if host.apiserver_url)}
        params = _add_pod_servers(params, inventory)
    if not params.get(spec.OPEN_LOOP) or spec.validate_params({"servers": params["servers"]}):
        return params
    names = [find_server_name(url, inventory) for url in spec.list_servers(params)]
    return {**params, spec.SERVER_NAMES: ", ".join(names)}


def add_search_server(phase: Phase, inventory: Inventory) -> Phase:
    """Without `servers`, a search loads one API server, so that the others stay free to serve the cluster."""
    server = select_server(inventory, phase.nodes)
    if spec.list_servers(phase.params):
        return replace(phase, pinned_params=("servers",))
    if not server:
        return phase
    return replace(phase, params=_add_pod_servers({**phase.params, "servers": server}, inventory))


def has_shared_servers(phase: Phase) -> bool:
    """Return whether all steps use the phase's servers."""
    return not any("servers" in step for step in phase.steps)


def has_default_servers(phase: Phase) -> bool:
    """Return whether planning chooses the phase's servers. A search pins those that the operator wrote."""
    if phase.ramp_range is not None:
        return "servers" not in phase.pinned_params
    return not spec.list_servers(phase.params)


def _add_pod_servers(params: Params, inventory: Inventory) -> Params:
    """Use the inventory's InternalIPs, unless `choose_pod_addresses` has chosen from the cluster's."""
    pod_urls = []
    for url in spec.list_servers(params):
        host = find_server_host(url, inventory)
        if host is not None and host.internal_ip:
            pod_urls.append(list_pod_urls(host, url, (host.internal_ip,))[0])
        else:
            pod_urls.append(url)
    if spec.POD_SERVERS in params or tuple(pod_urls) == spec.list_servers(params):
        return params
    return {**params, spec.POD_SERVERS: ",".join(pod_urls)}


def validate_plan(plan: Plan, inventory: Inventory) -> Iterator[str]:
    # A spare step repeats its phase's first step, with the same problems.
    steps = [step for step in expand_parts(plan.steps) if step.kind == spec.KIND and not step.is_spare]
    if any(spec.get_write_percent(step.params) for step in steps):
        # Every write is synced to a disk that another cluster's etcd may share.
        yield from check_bystanders_declared(inventory)
    yield from budget.validate_writes(plan)
    for step in steps:
        yield from (f"step {step.index} ({step.phase}): {text}" for text in _find_problems(step, plan, inventory))


def _find_problems(step: Step, plan: Plan, inventory: Inventory) -> Iterator[str]:
    servers = spec.list_servers(step.params)
    if inventory.workers_only:
        yield "this load needs a control plane that stressor watches (workers-only mode): use `kind: api`"
    elif not servers:
        yield "no control-plane host has an `apiserver_url`: set it in the inventory"
    if syntax_errors := spec.validate_params({"servers": ",".join(servers)}):
        yield from (error.message for error in syntax_errors)
    elif not inventory.workers_only:
        yield from validate_targets(step, plan, inventory)
    if others := [node for node in step.nodes if Role.WORKER not in inventory.get_host(node).roles]:
        yield f"generators run only on workers, not on {', '.join(others)}: use `role: worker`"
    # A search's level is one node's rate, and the Jobs of several nodes would write the same ConfigMaps at once.
    if len(step.nodes) > 1 and (step.phase in plan.ramps or spec.get_write_percent(step.params)):
        yield f"`ramp` and `writes` need one node, not {len(step.nodes)}: set `count: 1` in the placement"
    rate_per_s = spec.get_count(step.params, "requests_per_s")
    needed_pods = math.ceil(rate_per_s / spec.MAX_RATE_PER_S)
    if needed_pods > spec.count_sharing_pods(step.params):
        yield (
            f"{rate_per_s:,} requests/s need {needed_pods} pods (limit {spec.MAX_RATE_PER_S:,} each):"
            f" use --set {step.phase}.params.pods={needed_pods}"
        )
    if step.warm_up_s:
        yield "API load does not support `warm_up`: remove it"
    if step.hold_s > spec.MAX_HOLD_S and not step.params.get(spec.RENEWS_TOKEN):
        yield f"`hold` is {step.hold_s:g} s, but a pod's token allows {spec.MAX_HOLD_S:g} s: use several steps"


def describe_risks(step: Step) -> Iterator[str]:
    if servers := spec.list_pod_servers(step.params):
        yield f"{step.phase} sends API load to {', '.join(servers)}"
    yield from _describe_load_balancer(step)


def _describe_load_balancer(step: Step) -> Iterator[str]:
    if reason := step.params.get(spec.LOAD_BALANCER_REASON):
        yield f"{step.phase} may use a load balancer, whose backends are not checked: {reason}"


def describe_step(step: Step) -> Iterator[str]:
    pods, servers = spec.get_count(step.params, "pods") * len(step.nodes), spec.list_pod_servers(step.params)
    rate, connections = spec.get_count(step.params, "requests_per_s"), spec.count_connections(step.params)
    lists, writes = spec.get_list_percent(step.params), spec.get_write_percent(step.params)
    mix = f"{lists}% list, {100 - lists}% get"
    if writes:
        mix = f"{writes}% write; of the reads, {mix}"
    sharing_pods = spec.count_sharing_pods(step.params)
    total_rate, total_connections = pods * rate // sharing_pods, pods * connections // sharing_pods
    yield f"ceiling: {total_rate} requests/s to the cluster, {rate // sharing_pods} from each of {pods} pods"
    yield f"requests: {mix}, shared equally by {', '.join(servers)}"
    yield (
        f"limit: {total_connections} requests in flight, and as many connections to each server; "
        f"{spec.REQUEST_TIMEOUT_S} s timeout each"
    )
    yield from _describe_load_balancer(step)


def list_objects(step: Step) -> Iterator[str]:
    if not spec.get_write_percent(step.params):
        yield "a Role and a RoleBinding that let its pods get and list the ConfigMaps in it"
        return
    yield "a Role and a RoleBinding that let its pods get, create and patch ConfigMaps and list the quota in it"
    objects = spec.get_count(step.params, "pods") * spec.count_objects(step.params)
    yield f"up to {objects} small ConfigMaps in it, each updated repeatedly"
