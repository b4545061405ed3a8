"""Compute how many more pods fit on a node, and which resource runs out first."""

import ipaddress
import math
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from stressor.access.kube.model import NodeFacts, NodeRequests
from stressor.base import wire

_ROUNDING = 1e-6
"""Tolerance for float sums. Kubernetes counts in millicores and bytes."""
_RESERVED_ADDRESSES = 3
"""The network, gateway and broadcast addresses."""


@wire.names()
@dataclass(frozen=True, slots=True)
class FreeResources:
    """A node's unrequested resources; None if unknown. `addresses` is also None if its pods use no pod CIDR."""

    cpu_cores: float | None
    memory_bytes: float | None
    pods: int | None
    addresses: int | None = None


@dataclass(frozen=True, slots=True)
class PodCapacity:
    """`pods` more fit before `bottleneck` is exhausted. Resources in `unknown` may run out earlier."""

    pods: int
    bottleneck: str
    unknown: tuple[str, ...] = ()


def compute_pod_capacity(free: FreeResources, cpu_cores: float, memory_bytes: float) -> PodCapacity | None:
    """Return the capacity for pods with these requests, or None if nothing is known about the node."""
    pods_by_resource = dict(_count_pods_by_resource(free, cpu_cores, memory_bytes))
    known = {name: pods for name, pods in pods_by_resource.items() if pods is not None}
    if not known:
        return None
    bottleneck = min(known, key=known.__getitem__)
    return PodCapacity(known[bottleneck], bottleneck, tuple(name for name in pods_by_resource if name not in known))


def _count_pods_by_resource(
    free: FreeResources, cpu_cores: float, memory_bytes: float
) -> Iterator[tuple[str, int | None]]:
    yield "CPU requests", _count_fitting(free.cpu_cores, cpu_cores)
    yield "memory requests", _count_fitting(free.memory_bytes, memory_bytes)
    yield "the kubelet's pod limit", _count_fitting(free.pods, 1)
    if free.addresses is not None:
        yield "the node's pod addresses", _count_fitting(free.addresses, 1)


def _count_fitting(available: float | None, per_pod: float) -> int | None:
    if not per_pod:
        return sys.maxsize
    return None if available is None else max(0, math.floor(available / per_pod + _ROUNDING))


def compute_free_capacity(node: NodeFacts, requests: NodeRequests | None) -> FreeResources:
    """Return a node's unrequested capacity. `requests` is None if it has no unfinished pods."""
    requests = requests or NodeRequests(node.name, 0.0, 0.0, 0)
    addresses = None if _count_ips_outside_cidr(node, requests) else _count_pod_addresses(node.pod_cidr)
    return FreeResources(
        cpu_cores=_subtract_known(node.cpu_cores, requests.cpu_cores),
        memory_bytes=_subtract_known(node.memory_bytes, requests.memory_bytes),
        pods=None if node.pod_limit is None else node.pod_limit - requests.pods,
        addresses=None if addresses is None else addresses - requests.addresses,
    )


def are_pod_cidrs_unused(nodes: Iterable[NodeFacts], requests: Mapping[str, NodeRequests]) -> bool:
    """Return whether the network plugin assigns addresses from pools of its own, as Calico does.

    Most pods decide, so that the answer holds for a node without pods, and a stray pod does not change it.
    """
    outside = total = 0
    for node in nodes:
        if node.pod_cidr and node.name in requests:
            outside += _count_ips_outside_cidr(node, requests[node.name])
            total += len(requests[node.name].pod_ips)
    return outside > total / 2


def _count_ips_outside_cidr(node: NodeFacts, requests: NodeRequests) -> int:
    try:
        network = ipaddress.ip_network(node.pod_cidr, strict=False)
        addresses = [ipaddress.ip_address(ip) for ip in requests.pod_ips]
    except ValueError:
        return 0
    return sum(address.version == network.version and address not in network for address in addresses)


def _subtract_known(total: float | None, requested: float | None) -> float | None:
    return None if total is None or requested is None else total - requested


def _count_pod_addresses(cidr: str) -> int | None:
    try:
        return ipaddress.ip_network(cidr, strict=False).num_addresses - _RESERVED_ADDRESSES
    except ValueError:
        return None
