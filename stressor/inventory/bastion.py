"""Decide whether an inventory's `bastion` host is the jump host of the others, as it is in kubespray.

The first release connected directly, and accepted only IP addresses. Such an inventory therefore keeps its direct
routes until preflight finds that they do not answer. The other commands follow what preflight pinned.
"""

from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from stressor.inventory.host_routes import HostRouteSettings
from stressor.inventory.route_settings import build_literal_hop
from stressor.model import Route
from stressor.ssh.tcp_probe import probe_ssh_banner

PROBE_TIMEOUT_S = 3.0
MAX_PROBED_HOSTS = 3


def route_through_bastion(routes: HostRouteSettings, bastions: Sequence[str]) -> HostRouteSettings:
    """Make the first of `bastions` the jump host of all hosts without a proxy setting, and drop them as hosts."""
    direct = _list_direct_hosts(routes, bastions)
    if not direct:
        return routes
    gateway = routes[bastions[0]][0]
    outer = tuple(jump for jump in gateway.jumps or () if jump.destination != gateway.destination)
    jumps = (*outer, replace(gateway, jumps=None))
    return {
        name: (replace(primary, jumps=jumps) if name in direct else primary, *fallbacks)
        for name, (primary, *fallbacks) in routes.items()
        if name not in bastions
    }


def is_bastion_needed(
    routes: HostRouteSettings, bastions: Sequence[str], pins: Mapping[str, Sequence[Route]], *, may_probe: bool
) -> bool:
    """Return whether hosts given by IP address are pinned behind the bastion, or else do not answer directly."""
    direct = _list_direct_hosts(routes, bastions)
    gateway = build_literal_hop(routes[bastions[0]][0], None)
    pinned_jumps = (jump for name in direct for route in pins.get(name, ())[:1] for jump in route.jumps)
    if any((jump.address, jump.port) == (gateway.address, gateway.port) for jump in pinned_jumps):
        return True
    if not (may_probe and direct):
        return False
    targets = [build_literal_hop(routes[name][0], None) for name in direct[:MAX_PROBED_HOSTS]]
    with ThreadPoolExecutor(MAX_PROBED_HOSTS, thread_name_prefix="probe-direct") as pool:
        return None not in pool.map(lambda route: probe_ssh_banner(route, PROBE_TIMEOUT_S), targets)


def _list_direct_hosts(routes: HostRouteSettings, bastions: Collection[str]) -> list[str]:
    return [
        name
        for name, (primary, *_) in routes.items()
        if name not in bastions and primary.jumps is None and primary.proxy_command is None
    ]
