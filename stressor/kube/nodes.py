"""Match inventory hosts to Kubernetes nodes."""

from collections.abc import Iterable
from typing import Protocol, TypeVar

from stressor.model import Host


class NodeIdentity(Protocol):
    """The attributes that identify a node."""

    @property
    def name(self) -> str: ...
    @property
    def addresses(self) -> tuple[str, ...]: ...


N = TypeVar("N", bound=NodeIdentity)


def is_same_node(host: Host, name: str, addresses: Iterable[str]) -> bool:
    """Return whether `host` matches the node by name or by any route address. Either can differ."""
    route_addresses = {route.address for route in host.routes}
    return host.name == name or not route_addresses.isdisjoint(addresses)


def match_nodes(hosts: Iterable[Host], nodes: Iterable[N]) -> dict[str, N]:
    """Map host names to nodes in linear time. Names take precedence over addresses; unmatched hosts are omitted."""
    by_name, by_address = dict[str, N](), dict[str, N]()
    for node in nodes:
        by_name[node.name] = node
        by_address.update(dict.fromkeys(node.addresses, node))
    matches = dict[str, N]()
    for host in hosts:
        address_matches = (by_address.get(route.address) for route in host.routes)
        for candidate in (by_name.get(host.name), *address_matches):
            if candidate is not None:
                matches[host.name] = candidate
                break
    return matches
