"""Compare an existing inventory with the nodes that the API lists now. No I/O.

Only two changes are safe without the operator: a new node is added, and a departed worker is taken out. Any other
difference may be the operator's own edit, or would leave an etcd unwatched, so it is only reported.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from stressor.access.inventory.route_settings import list_unresolved_names
from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import has_node_role, match_nodes
from stressor.base.common.addresses import is_ip_address
from stressor.base.model.hosts import Host, Role
from stressor.load.init.matching import describe_unsupported_node
from stressor.load.init.providers import detect_unsupported_platform

DEPARTED_MARK = "departed:"
"""Begins each line of a host's entry that a refresh has commented out."""
_COMMENTED_OUT_KEY = re.compile(r"""^[ \t]*#+[ \t]*["']?([\w.-]+)["']?:""", re.MULTILINE)
_NOT_LISTED_COMMENT = re.compile(r"^[ \t]*# Not listed: node ([\w.-]+),", re.MULTILINE)
_DEPARTED_KEY = re.compile(rf"""^[ \t]*# {DEPARTED_MARK} ["']?([\w.-]+)["']?:""", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class NodeChanges:
    """The nodes to add, the names of the hosts to take out, and notes on the differences that stay."""

    joined: tuple[NodeFacts, ...]
    departed: tuple[str, ...]
    notes: tuple[str, ...]


def compare_nodes(hosts: Sequence[Host], nodes: Sequence[NodeFacts], text: str) -> NodeChanges:
    """Match the resolved `hosts` with `nodes` as preflight does. `text` is the inventory, whose comments count."""
    nodes_by_host = match_nodes(hosts, nodes)
    departed: list[str] = []
    notes: list[str] = []
    for host in hosts:
        if host.name in nodes_by_host:
            notes += _describe_mismatches(host, nodes_by_host[host.name])
        elif has_node_role(host):
            reason = _find_reason_to_keep(host)
            if reason is None:
                departed.append(host.name)
            else:
                notes.append(f"{host.name} matches no node, but stays: {reason}")

    excluded_names = {*_COMMENTED_OUT_KEY.findall(text), *_NOT_LISTED_COMMENT.findall(text)}
    departed_earlier = set(_DEPARTED_KEY.findall(text))
    joined: list[NodeFacts] = []
    for node in _find_unlisted_nodes(hosts, nodes):
        exclusion = _describe_exclusion(node, excluded_names)
        if exclusion is not None:
            notes.append(exclusion)
            continue
        joined.append(node)
        if node.name in departed_earlier:
            # The name may now be another machine's, which the old fence command or host key would not fit.
            notes.append(f"{node.name} is back, with a new entry: copy what still applies from its commented-out one")
    return NodeChanges(tuple(joined), tuple(departed), tuple(notes))


def _find_unlisted_nodes(hosts: Sequence[Host], nodes: Sequence[NodeFacts]) -> Iterator[NodeFacts]:
    """A host without a role lists its node too: the operator may have taken it out of `workers`."""
    names = {host.name for host in hosts}
    addresses = {route.address for host in hosts for route in host.routes}
    for node in nodes:
        if node.name not in names and addresses.isdisjoint(node.addresses):
            yield node


def _find_reason_to_keep(host: Host) -> str | None:
    # A deleted Node object does not stop the etcd on its host. Without the host, no gate would watch that etcd.
    if host.roles != {Role.WORKER} or host.etcd_metrics_url or host.etcd_data_dir:
        return "it may still run etcd or an API server: remove it yourself once it is shut down and is no etcd member"
    # Without its address, a host whose name differs from its node's only seems to have left (I11).
    if list_unresolved_names(host.routes):
        return "its name cannot be resolved, so its address is unknown: if the node has left, remove it yourself"
    return None


def _describe_exclusion(node: NodeFacts, excluded_names: Collection[str]) -> str | None:
    if node.is_control_plane_or_etcd:
        return None  # Preflight refuses an inventory that lacks it.
    platform = detect_unsupported_platform(node)
    if platform is not None:
        return describe_unsupported_node(node, platform)
    if node.name in excluded_names:
        return f"node {node.name} stays out, because the inventory has it as a comment: to add it, delete that comment"
    return None


def _describe_mismatches(host: Host, node: NodeFacts) -> Iterator[str]:
    if Role.BYSTANDER in host.roles:
        yield f"bystander {host.name} has the name or address of node {node.name}: list only hosts of other clusters"
        return
    if node.is_control_plane_or_etcd and Role.CONTROL_PLANE not in host.roles:
        yield f"{host.name} is a control-plane node according to the API: add it to the group control_plane"
    node_addresses = [address for address in node.addresses if is_ip_address(address)]
    route_addresses = [route.address for route in host.routes if is_ip_address(route.address)]
    if node_addresses and route_addresses and set(node_addresses).isdisjoint(route_addresses):
        yield (
            f"{host.name} is reached at {route_addresses[0]}, but its node has {', '.join(node_addresses)}: "
            "if the node has moved, change its ansible_host"
        )
