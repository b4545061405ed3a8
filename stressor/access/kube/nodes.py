"""Match inventory hosts to Kubernetes nodes, and recognise Windows nodes and managed services."""

from collections.abc import Iterable
from typing import Protocol

from stressor.access.kube.model import NodeFacts
from stressor.base.model.hosts import Host, Role

_PROVIDER_BY_MARKER = {
    "eks.amazonaws.com/": "EKS",
    "-eks-": "EKS",
    "cloud.google.com/gke-": "GKE",
    "-gke.": "GKE",
    # Other labels with this prefix are also set on self-managed clusters in Azure.
    "kubernetes.azure.com/cluster": "AKS",
    "doks.digitalocean.com/": "DigitalOcean Kubernetes",
    "lke.linode.com/": "LKE",
    "hypershift.openshift.io/": "OpenShift with a hosted control plane",
}
"""Parts of a node's label names or of its kubelet version."""


class NodeIdentity(Protocol):
    """The attributes that identify a node."""

    @property
    def name(self) -> str: ...
    @property
    def addresses(self) -> tuple[str, ...]: ...


def is_same_node(host: Host, name: str, addresses: Iterable[str]) -> bool:
    """Return whether `host` matches the node by name or by any route address. Either can differ."""
    route_addresses = {route.address for route in host.routes}
    return host.name == name or not route_addresses.isdisjoint(addresses)


def match_nodes[N: NodeIdentity](hosts: Iterable[Host], nodes: Iterable[N]) -> dict[str, N]:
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


def has_node_role(host: Host) -> bool:
    """Return whether the host must be a node. Bystanders and dedicated etcd hosts need not be, and get no pods."""
    return bool(host.roles & {Role.CONTROL_PLANE, Role.WORKER})


def is_windows_node(node: NodeFacts) -> bool:
    return node.labels.get("kubernetes.io/os") == "windows" or node.os_image.startswith("Windows")


def detect_provider(nodes: Iterable[NodeFacts]) -> str | None:
    """Return the name of the managed service that the nodes seem to belong to."""
    texts = {text for node in nodes for text in (node.kubelet_version, *node.labels)}
    return next((name for marker, name in _PROVIDER_BY_MARKER.items() if any(marker in text for text in texts)), None)


def map_node_boot_ids(hosts: Iterable[Host], nodes: Iterable[NodeFacts]) -> dict[str, str]:
    """Map each host that must be a node to that node's boot ID. It is empty if the node or its boot ID is missing."""
    node_hosts = [host for host in hosts if has_node_role(host)]
    boot_ids = {host.name: "" for host in node_hosts}
    for name, node in match_nodes(node_hosts, nodes).items():
        boot_ids[name] = node.boot_id
    return boot_ids
