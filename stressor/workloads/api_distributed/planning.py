"""Choose the servers of distributed API load, validate it, and describe it for `stressor plan`."""

from collections.abc import Iterator
from dataclasses import replace

from stressor.model import Inventory, Phase, Plan, Role, Step
from stressor.storage.isolation import check_bystanders_declared
from stressor.workloads.api_distributed import budget, spec
from stressor.workloads.api_distributed.targets import find_server_name, select_server, validate_targets
from stressor.workloads.base.spec import Params


def add_servers(params: Params, inventory: Inventory) -> Params:
    """Without `servers`, address every API server of the inventory. A search also gets their names, for its answer."""
    if not spec.list_servers(params):
        hosts = inventory.list_hosts_with_role(Role.CONTROL_PLANE)
        params = {**params, "servers": ",".join(host.apiserver_url for host in hosts if host.apiserver_url)}
    if not params.get(spec.OPEN_LOOP) or spec.validate_params({"servers": params["servers"]}):
        return params
    names = [find_server_name(url, inventory) for url in spec.list_servers(params)]
    return {**params, spec.SERVER_NAMES: ", ".join(names)}


def add_search_server(phase: Phase, inventory: Inventory) -> Phase:
    """Without `servers`, a search loads one API server, so that the others stay free to serve the cluster."""
    server = select_server(inventory, phase.nodes)
    if spec.list_servers(phase.params) or not server:
        return phase
    return replace(phase, params={**phase.params, "servers": server})


def validate_plan(plan: Plan, inventory: Inventory) -> Iterator[str]:
    # A spare step repeats its phase's first step, with the same problems.
    steps = [step for step in plan.steps if step.kind == spec.KIND and not step.is_spare]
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
    pods = spec.get_count(step.params, "pods") * len(step.nodes)
    # A search's level is one pod's rate, and several pods would write the same ConfigMaps at the same time.
    if pods > 1 and (step.phase in plan.ramps or spec.get_write_percent(step.params)):
        yield f"`ramp` and `writes` need one pod, not {pods}: set `pods: 1`, and `count: 1` in the placement"
    if step.warm_up_s:
        yield "API load does not support `warm_up`: remove it"
    if step.hold_s > spec.MAX_HOLD_S:
        yield f"`hold` is {step.hold_s:g} s, but a pod's token allows {spec.MAX_HOLD_S:g} s: use several steps"


def describe_risks(step: Step) -> Iterator[str]:
    if servers := spec.list_servers(step.params):
        yield f"{step.phase} sends API load to {', '.join(servers)}"
    yield from _describe_load_balancer(step)


def _describe_load_balancer(step: Step) -> Iterator[str]:
    if reason := step.params.get(spec.LOAD_BALANCER_REASON):
        yield f"{step.phase} may use a load balancer, whose backends are not checked: {reason}"


def describe_step(step: Step) -> Iterator[str]:
    pods, servers = spec.get_count(step.params, "pods") * len(step.nodes), spec.list_servers(step.params)
    rate, connections = spec.get_count(step.params, "requests_per_s"), spec.count_connections(step.params)
    lists, writes = spec.get_list_percent(step.params), spec.get_write_percent(step.params)
    mix = f"{lists}% list, {100 - lists}% get"
    if writes:
        mix = f"{writes}% write; of the reads, {mix}"
    yield f"ceiling: {pods * rate} requests/s to the cluster, {rate} from each of {pods} pods"
    yield f"requests: {mix}, shared equally by {', '.join(servers)}"
    yield (
        f"limit: {pods * connections} requests in flight, and as many connections to each server; "
        f"{spec.REQUEST_TIMEOUT_S} s timeout each"
    )
    yield from _describe_load_balancer(step)


def list_objects(step: Step) -> Iterator[str]:
    if not spec.get_write_percent(step.params):
        yield "a Role and a RoleBinding that let its pods get and list the ConfigMaps in it"
        return
    yield "a Role and a RoleBinding that let its pods get, create and patch ConfigMaps and list the quota in it"
    yield f"up to {spec.count_objects(step.params)} small ConfigMaps in it, each updated repeatedly"
