"""Make an inventory's `bastion` host the jump host of the others, as it is in kubespray."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from stressor.access.inventory.host_routes import HostRouteSettings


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


def _list_direct_hosts(routes: HostRouteSettings, bastions: Collection[str]) -> list[str]:
    return [
        name
        for name, (primary, *_) in routes.items()
        if name not in bastions and primary.jumps is None and primary.proxy_command is None
    ]
