"""Record load pods' startup timestamps and their nodes' pod capacity in the journal.

New information is written at once, so an interrupted run keeps it.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from stressor.access.kube.capacity import FreeResources, compute_free_capacity, compute_pod_capacity
from stressor.access.kube.job import LoadRequirements
from stressor.access.kube.model import Kube, PodFacts
from stressor.base import wire
from stressor.base.model.plans import Plan, Step
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base.driver import FactRecorder

DEADLINE_S = 5.0
PODS_TOPIC, CAPACITY_TOPIC = "pods", "ceiling"
MAX_POLL_GAP_S = 2.5
"""The longest gap between two pod polls for which the time of first sight is still meaningful."""


@dataclass(slots=True)
class PodStartupRecorder:
    """Records pod startups for one run. `hostname` returns a node's kubernetes.io/hostname label."""

    plan: Plan
    kube: Kube
    hostname: Callable[[str], str]
    record_fact: FactRecorder
    _free: dict[str, FreeResources] = field(default_factory=dict, init=False)
    _timestamps: dict[str, dict[str, float]] = field(default_factory=dict, init=False)
    _capacity_recorded: set[tuple[int, str]] = field(default_factory=set, init=False)
    _seen_unix_s: float | None = field(default=None, init=False)
    _is_polling_regularly: bool = field(default=False, init=False)

    def read_capacity(self) -> None:
        """Read the nodes' free capacity before any load, if a step runs several pods per node. Raise KubeError."""
        if all(_get_step_requirements(step).pods == 1 for step in self.plan.steps):
            return
        requests = {node.node: node for node in self.kube.list_node_requests(deadline_s=DEADLINE_S)}
        nodes = self.kube.list_nodes(deadline_s=DEADLINE_S)
        self._free = {node.hostname: compute_free_capacity(node, requests.get(node.name)) for node in nodes}

    def mark_poll(self, now_unix_s: float) -> None:
        """Note that all pods were just polled. `record_pods` is called next."""
        before_s, self._seen_unix_s = self._seen_unix_s, now_unix_s
        self._is_polling_regularly = before_s is not None and now_unix_s - before_s <= MAX_POLL_GAP_S

    def record_pods(self, step: Step, node: str, pods: Iterable[PodFacts]) -> None:
        """Record what is new about the pods of a step on one node."""
        needs = _get_step_requirements(step)
        fresh = {pod.name: new for pod in pods if (new := self._merge_timestamps(pod))}
        if fresh:
            self._record_capacity(step, node, needs)
            data = {"node": node, "expected": needs.pods, "pods": fresh}
            self.record_fact(step.index, PODS_TOPIC, data)

    def _merge_timestamps(self, pod: PodFacts) -> dict[str, float] | None:
        """Return all timestamps of the pod, or None if none is new. The first value wins, because some are cleared when
        a pod ends."""
        old = self._timestamps.get(pod.uid, {})
        current = {name: timestamp for name, timestamp in wire.to_dict(pod.times).items() if timestamp is not None}
        for name in ("created", "started"):
            new = f"{name}_unix_s" in current.keys() - old.keys()
            if new and self._is_polling_regularly and self._seen_unix_s is not None:
                current[f"{name}_seen_unix_s"] = self._seen_unix_s
        merged = current | old
        self._timestamps[pod.uid] = merged
        return merged if merged != old else None

    def _record_capacity(self, step: Step, node: str, needs: LoadRequirements) -> None:
        """Record the node's capacity once per step, before its first pod."""
        available = self._free.get(self.hostname(node))
        if needs.pods == 1 or available is None or (step.index, node) in self._capacity_recorded:
            return
        self._capacity_recorded.add((step.index, node))
        capacity = compute_pod_capacity(available, needs.cpu_request_cores, needs.memory_request_bytes)
        if capacity is not None:
            data = {"node": node, "pods": capacity.pods, "binds": capacity.bottleneck, "unknown": capacity.unknown}
            self.record_fact(step.index, CAPACITY_TOPIC, data)


def _get_step_requirements(step: Step) -> LoadRequirements:
    return get_workload(step.kind).get_requirements(step.params)
