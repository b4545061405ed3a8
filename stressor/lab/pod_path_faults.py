"""Faults on the path between two nodes' pods. Each function changes one direction: from `node` to `peer`.

Traffic between the nodes themselves is not affected, so the cluster stays healthy.
"""

from collections.abc import Sequence

from stressor.lab import host as lab_host
from stressor.lab import network
from stressor.lab.components import LabNode
from stressor.lab.paths import LabHost
from stressor.lab.process import run_unchecked

BLACK_HOLE_MTU = 1280
_IPTABLES = ("iptables", "--wait", "--table", "mangle")
"""This table comes before kube-proxy's rules that accept a packet. Its FORWARD chain sees a Service's endpoint."""


def cut_path(node: LabNode, peer: LabHost) -> None:
    _add_rule(node, _build_cut_rule(node.host, peer))


def restore_path(node: LabNode, peer: LabHost) -> None:
    _remove_rule(node, _build_cut_rule(node.host, peer))


def drop_large_packets(node: LabNode, peer: LabHost) -> None:
    """Lower the path's MTU, and drop the ICMP errors that would report it to the sender.

    A rule on the packet's length would not do. With segmentation offload, one packet on a veth holds many segments,
    and only the route's MTU is compared with the size of each.
    """
    _add_rule(node, _build_icmp_rule(node.host, peer))
    _replace_route(node, peer, "mtu", "lock", str(BLACK_HOLE_MTU))


def allow_large_packets(node: LabNode, peer: LabHost) -> None:
    # The route comes first. A pod that got an ICMP error would keep the low MTU for ten minutes.
    _replace_route(node, peer)
    _remove_rule(node, _build_icmp_rule(node.host, peer))


def _build_cut_rule(host: LabHost, peer: LabHost) -> tuple[str, ...]:
    return ("FORWARD", "--source", host.pod_subnet, "--destination", peer.pod_subnet, "--jump", "DROP")


def _build_icmp_rule(host: LabHost, peer: LabHost) -> tuple[str, ...]:
    """The comment gives each path a rule of its own, so that healing one leaves the others."""
    errors = ("--destination", host.pod_subnet, "--protocol", "icmp", "--icmp-type", "fragmentation-needed")
    return ("OUTPUT", *errors, "--match", "comment", "--comment", peer.name, "--jump", "DROP")


def _replace_route(node: LabNode, peer: LabHost, *options: str) -> None:
    route = network.build_pod_route(peer, overlay=node.state.profile.overlay).split()
    lab_host.run_in_host(node.state, node.host, ["ip", "route", "replace", *route, *options])


def _add_rule(node: LabNode, rule: Sequence[str]) -> None:
    lab_host.run_in_host(node.state, node.host, [*_IPTABLES, "--append", *rule])


def _remove_rule(node: LabNode, rule: Sequence[str]) -> None:
    """Idempotent."""
    enter = lab_host.build_enter_prefix(node.state, node.host)
    if run_unchecked([*enter, *_IPTABLES, "--check", *rule]).returncode == 0:
        lab_host.run_in_host(node.state, node.host, [*_IPTABLES, "--delete", *rule])
