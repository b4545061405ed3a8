"""Check that distributed API load goes only to API servers whose failure would stop it. Names are not resolved."""

import ipaddress
from collections.abc import Collection, Iterator
from urllib.parse import urlsplit

from stressor.base.common.addresses import is_ip_address
from stressor.base.common.framing import format_host_port
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import GateAction
from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.measure.workloads.api_distributed import spec


def validate_targets(step: Step, plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Yield an error for each URL in `servers` that pods cannot reach or no gate covers. The URLs must be valid."""
    control_plane = inventory.list_hosts_with_role(Role.CONTROL_PLANE)
    watched = _list_watched_hosts(step, plan)
    unwatched = [host.name for host in control_plane if host.name not in watched]
    for url in spec.list_pod_servers(step.params):
        is_bystander = any(_is_api_server_of(host, url) for host in inventory.list_hosts_with_role(Role.BYSTANDER))
        if url not in spec.list_servers(step.params) and (is_bystander or _is_loopback(url)):
            yield f"{url} is no address of this cluster's API servers: correct `stressor_internal_ip` in the inventory"
    for url in spec.list_servers(step.params):
        owners = [host for host in inventory.hosts if _is_api_server_of(host, url)]
        bystanders = [host.name for host in owners if Role.BYSTANDER in host.roles]
        if _is_loopback(url):
            yield f"pods cannot reach {url}: set `servers` to the API servers' addresses on the node network"
        elif any(host in control_plane and host.name in watched for host in owners):
            continue
        elif bystanders:
            # No reason allows this: a bystander is outside the cluster under test.
            yield f"{url} is the API server of the bystander {bystanders[0]}: remove it from `servers`"
        elif spec.LOAD_BALANCER_REASON not in step.params:
            yield (
                f"{url} is not the API server of a watched control-plane host: use a host's `apiserver_url` in"
                f" `servers`, or set `{spec.LOAD_BALANCER_REASON}` if it leads only to this cluster's API servers"
            )
        elif unwatched or not control_plane:
            # A load balancer may send all of the load to the one server that has no gate.
            yield (
                f"{url} can reach any API server, but no gate watches {', '.join(unwatched) or 'them'}:"
                " set `apiserver_url` on every control-plane host, or list the API servers' own URLs in `servers`"
            )


def find_server_name(url: str, inventory: Inventory) -> str:
    """Return the name of the control-plane host whose API server has this valid URL, or else the URL."""
    host = find_server_host(url, inventory)
    return url if host is None else host.name


def find_server_host(url: str, inventory: Inventory) -> Host | None:
    if spec.validate_params({"servers": url}):
        return None
    for host in inventory.list_hosts_with_role(Role.CONTROL_PLANE):
        if _is_api_server_of(host, url):
            return host
    return None


def list_pod_urls(host: Host, url: str, internal_ips: Collection[str]) -> list[str]:
    """Return the URLs at which pods may reach the host's server `url`, the best first.

    Only an SSH address gives way to an InternalIP. Any other address was chosen by the operator.
    """
    address, port = _parse_endpoint(url)
    ssh_addresses = {_normalize_address(route.address) for route in host.routes}
    internal = [_normalize_address(ip) for ip in internal_ips if is_ip_address(ip)]
    if address in internal or address not in ssh_addresses:
        return [url]
    internal_urls = [f"https://{format_host_port(ip, port)}" for ip in internal]
    return [*internal_urls, url]


def select_server(inventory: Inventory, generator_nodes: Collection[str]) -> str:
    """Return the first control-plane host's URL that pods can reach, or "" if there is none.

    It avoids the hosts of the generators, because a generator takes CPU from the server that it measures.
    """
    hosts = inventory.list_hosts_with_role(Role.CONTROL_PLANE)
    excluded = {node.name for node in inventory.excluded_nodes}
    # Sharing a node only lowers the answer, so it is better than loading a host that the operator excluded.
    for host in sorted(hosts, key=lambda host: (host.name in excluded, host.name in generator_nodes)):
        url = host.apiserver_url
        if url and not spec.validate_params({"servers": url}) and not _is_loopback(url):
            return url
    return ""


def _list_watched_hosts(step: Step, plan: Plan) -> tuple[str, ...]:
    """Return the hosts whose API server stops the step when it is not ready."""
    for gate in step.gates:
        if gate.signal == READY_SIGNAL and gate.action is GateAction.STOP:
            return plan.sources.get(READY_SIGNAL, ())
    return ()


def _is_api_server_of(host: Host, url: str) -> bool:
    """Return whether `url` has an address of the host and the port of its API server."""
    if host.apiserver_url is None:
        return False
    try:
        server_address, server_port = _parse_endpoint(host.apiserver_url)
    except ValueError:
        return False
    addresses = {server_address}
    if host.internal_ip:
        addresses.add(_normalize_address(host.internal_ip))
    for route in host.routes:
        addresses.add(_normalize_address(route.address))
        if route.name:
            addresses.add(_normalize_address(route.name))
    address, port = _parse_endpoint(url)
    # Another port on the same host is often a load balancer in front of all API servers.
    return address in addresses and port == server_port


def _is_loopback(url: str) -> bool:
    address, _ = _parse_endpoint(url)
    if is_ip_address(address):
        return ipaddress.ip_address(address).is_loopback
    return address == "localhost"


def _parse_endpoint(url: str) -> tuple[str, int]:
    parts = urlsplit(url)
    return _normalize_address(parts.hostname or ""), parts.port or spec.HTTPS_PORT


def _normalize_address(address: str) -> str:
    if is_ip_address(address):
        return str(ipaddress.ip_address(address))
    return address.lower().removesuffix(".")
