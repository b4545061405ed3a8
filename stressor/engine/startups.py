"""Record load pods' startup timestamps and their nodes' pod capacity in the journal.

New information is written at once, so an interrupted run keeps it.
"""

import ipaddress
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from stressor import wire
from stressor.core.ceilings import FreeResources, PodCapacity, compute_pod_capacity
from stressor.kube.base import Kube, NodeFacts, PodFacts
from stressor.kube.pods import NodeRequests
from stressor.model import Plan, Step
from stressor.workloads import workload
from stressor.workloads.needs import LoadRequirements

DEADLINE_S = 5.0
PODS, CEILING = "pods", "ceiling"
REGULAR_S = 2.5
"""The longest gap between two pod polls for which the time of first sight is still meaningful."""
_TAKEN = 3
"""The network, gateway and broadcast addresses."""

Fact = Callable[[int, str, Mapping[str, object]], None]
"""Records a fact: step index, topic and data."""


@dataclass(slots=True)
class Startups:
    """Records pod startups for one run. `hostname` returns a node's kubernetes.io/hostname label."""

    plan: Plan
    kube: Kube
    hostname: Callable[[str], str]
    fact: Fact
    _free: dict[str, FreeResources] = field(default_factory=dict, init=False)
    _known: dict[str, dict[str, float]] = field(default_factory=dict, init=False)
    _begun: set[tuple[int, str]] = field(default_factory=set, init=False)
    _seen_unix_s: float | None = field(default=None, init=False)
    _regular: bool = field(default=False, init=False)

    def look(self) -> None:
        """Read the nodes' free capacity before any load, if a step runs several pods per node. Raise KubeError."""
        if all(_needs(step).pods == 1 for step in self.plan.steps):
            return
        asked = {one.node: one for one in self.kube.list_node_requests(deadline_s=DEADLINE_S)}
        nodes = self.kube.list_nodes(deadline_s=DEADLINE_S)
        self._free = {one.hostname: free(one, asked.get(one.name)) for one in nodes}

    def turn(self, now_unix_s: float) -> None:
        """Note that all pods were just polled. `record_pods` is called next."""
        before_s, self._seen_unix_s = self._seen_unix_s, now_unix_s
        self._regular = before_s is not None and now_unix_s - before_s <= REGULAR_S

    def see(self, step: Step, node: str, pods: Iterable[PodFacts]) -> None:
        """Record what is new about the pods of a step on one node."""
        needs = _needs(step)
        fresh = {pod.name: new for pod in pods if (new := self._merged(pod))}
        if fresh:
            self._begin(step, node, needs)
            data = {"node": node, "expected": needs.pods, "pods": fresh}
            self.fact(step.index, PODS, data)

    def _merged(self, pod: PodFacts) -> dict[str, float] | None:
        """Return all timestamps of the pod, or None if none is new. The first value wins, because some are cleared when
        a pod ends."""
        old = self._known.get(pod.uid, {})
        said = {name: at for name, at in wire.to_dict(pod.times).items() if at is not None}
        for name in ("created", "started"):
            new = f"{name}_unix_s" in said.keys() - old.keys()
            if new and self._regular and self._seen_unix_s is not None:
                said[f"{name}_seen_unix_s"] = self._seen_unix_s
        merged = said | old
        self._known[pod.uid] = merged
        return merged if merged != old else None

    def _begin(self, step: Step, node: str, needs: LoadRequirements) -> None:
        """Record the node's capacity once per step, before its first pod."""
        left = self._free.get(self.hostname(node))
        if needs.pods == 1 or left is None or (step.index, node) in self._begun:
            return
        self._begun.add((step.index, node))
        found = compute_pod_capacity(left, needs.cpu_request_cores, needs.memory_request_bytes)
        if found is not None:
            self.fact(step.index, CEILING, {"node": node, **_told(found)})


def free(node: NodeFacts, asked: NodeRequests | None) -> FreeResources:
    """Return a node's unrequested capacity. `requests` is None if it has no unfinished pods."""
    asked = asked or NodeRequests(node.name, 0.0, 0.0, 0)
    addresses = _addresses(node.pod_cidr)
    return FreeResources(
        cpu_cores=_left(node.cpu_cores, asked.cpu_cores),
        memory_bytes=_left(node.memory_bytes, asked.memory_bytes),
        pods=None if node.pod_limit is None else node.pod_limit - asked.pods,
        addresses=None if addresses is None else addresses - asked.addresses,
    )


def _needs(step: Step) -> LoadRequirements:
    return workload(step.kind).needs(step.params)


def _left(there: float | None, asked: float | None) -> float | None:
    return None if there is None or asked is None else there - asked


def _addresses(cidr: str) -> int | None:
    try:
        return ipaddress.ip_network(cidr, strict=False).num_addresses - _TAKEN
    except ValueError:
        return None


def _told(found: PodCapacity) -> Mapping[str, object]:
    return {"pods": found.pods, "binds": found.bottleneck, "unknown": found.unknown}
