"""Choose the servers of distributed API load, validate it, and describe it for `stressor plan`."""

import contextlib
import ipaddress
from collections.abc import Iterator
from urllib.parse import urlsplit

from stressor.model import Inventory, Plan, Role, Step
from stressor.workloads.api_distributed import spec
from stressor.workloads.base.spec import Params


def add_servers(params: Params, inventory: Inventory) -> Params:
    """Without `servers`, address every API server of the inventory."""
    if spec.list_servers(params):
        return params
    urls = (host.apiserver_url for host in inventory.list_hosts_with_role(Role.CONTROL_PLANE) if host.apiserver_url)
    return {**params, "servers": ",".join(urls)}


def validate_plan(plan: Plan, inventory: Inventory) -> Iterator[str]:
    for step in plan.steps:
        if step.kind == spec.KIND:
            yield from (f"step {step.index} ({step.phase}): {text}" for text in _find_problems(step, inventory))


def _find_problems(step: Step, inventory: Inventory) -> Iterator[str]:
    servers = spec.list_servers(step.params)
    if inventory.workers_only:
        yield "this load needs a control plane that stressor watches (workers-only mode): use `kind: api`"
    elif not servers:
        yield "no control-plane host has an `apiserver_url`: run stressor preflight, or set `servers`"
    yield from spec.validate_params({"servers": ",".join(servers)})
    for url in filter(_is_loopback, servers):
        yield f"pods cannot reach {url}: set `servers` to the API servers' addresses on the node network"
    if others := [node for node in step.nodes if Role.WORKER not in inventory.get_host(node).roles]:
        yield f"generators run only on workers, not on {', '.join(others)}: use `role: worker`"
    if step.warm_up_s:
        yield "API load does not support `warm_up`: remove it"
    if step.hold_s > spec.MAX_HOLD_S:
        yield f"`hold` is {step.hold_s:g} s, but a pod's token allows {spec.MAX_HOLD_S:g} s: use several steps"


def _is_loopback(url: str) -> bool:
    with contextlib.suppress(ValueError):
        host = urlsplit(url).hostname or ""
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    return False


def describe_step(step: Step) -> Iterator[str]:
    pods, servers = spec.get_count(step.params, "pods") * len(step.nodes), spec.list_servers(step.params)
    rate, connections = spec.get_count(step.params, "requests_per_s"), spec.get_count(step.params, "connections")
    lists = spec.get_list_percent(step.params)
    yield f"ceiling: {pods * rate} requests/s to the cluster, {rate} from each of {pods} pods"
    yield f"requests: {lists}% list, {100 - lists}% get, shared equally by {', '.join(servers)}"
    yield (
        f"limit: {pods * connections} requests in flight, and as many connections to each server; "
        f"{spec.REQUEST_TIMEOUT_S} s timeout each"
    )


def list_objects(step: Step) -> Iterator[str]:
    yield "a Role and a RoleBinding that let its pods get and list the ConfigMaps in it"
