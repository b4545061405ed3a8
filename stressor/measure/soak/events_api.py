"""Poll the Kubernetes API for evictions, OOM events and node conditions. It needs only `list` on nodes and events."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.access.kube.evictions import EVICTED
from stressor.access.kube.model import EventFacts, Kube, NodeFacts
from stressor.base.common.clock import Clock
from stressor.base.errors import KubeError
from stressor.measure.soak.events_model import (
    EVENT_TTL_S,
    Cause,
    CoverageGap,
    HostScope,
    Poll,
    PolledEvent,
    clamp_time,
)
from stressor.measure.workloads.base.host_memory import OOM_EVENT_REASONS

LIST_DEADLINE_S = 30.0
BASELINE_LIMIT_S = 5.0
"""A list that arrives this soon after the start shows the cluster before the load."""
MAX_TEXT_LENGTH = 160
_NODES, _EVENTS = "node conditions", "evictions"
_NOT_READY, _MEMORY_PRESSURE = "NodeNotReady", "NodeHasInsufficientMemory"
_CONDITIONS_BY_REASON = {
    _NOT_READY: (Cause.NOT_READY, "NotReady"),
    _MEMORY_PRESSURE: (Cause.MEMORY_PRESSURE, "under MemoryPressure"),
    "NodeHasDiskPressure": (Cause.OTHER_PRESSURE, "under DiskPressure"),
    "NodeHasInsufficientPID": (Cause.OTHER_PRESSURE, "under PIDPressure"),
}


@dataclass(slots=True)
class ApiPoller:
    """Finds what is new since the last successful list. It remembers only that list, so its memory stays flat.

    `hosts_by_label` maps hostname labels to inventory names. `on_first_nodes` receives the nodes by host name, once.
    """

    kube: Kube
    clock: Clock
    started_s: float
    tested_hosts: frozenset[str]
    hosts_by_label: Mapping[str, str]
    on_first_nodes: Callable[[Mapping[str, NodeFacts]], None]
    _listed_s: dict[str, float] = field(default_factory=dict, init=False)
    _locations: dict[str, tuple[HostScope, str]] = field(default_factory=dict, init=False)
    _conditions: dict[str, set[str]] = field(default_factory=dict, init=False)
    _event_counts: dict[str, int] | None = field(default=None, init=False)

    def poll(self, is_cancelled: Callable[[], bool]) -> Poll:
        """List the nodes, then the events. One list is still of use if the other fails."""
        at_s = self.clock.now_s()
        # By node and reason, so that an Event, which has the exact time, replaces the same change in the node list.
        changes: dict[tuple[str, str], PolledEvent] = {}
        events: list[PolledEvent] = []
        problems = {}
        try:
            changes = self._compare_nodes(self.kube.list_nodes(deadline_s=LIST_DEADLINE_S))
        except KubeError as error:
            problems[_NODES] = str(error)
        try:
            if is_cancelled():
                problems[_EVENTS] = "the run was stopped"
            else:
                events = self._list_new_events(changes)
        except KubeError as error:
            problems[_EVENTS] = str(error)
        lost, pending = self._update_coverage(at_s, problems)
        return Poll(at_s, (*changes.values(), *events), lost=tuple(lost), pending=tuple(pending))

    def _update_coverage(self, at_s: float, problems: Mapping[str, str]) -> tuple[list[CoverageGap], list[CoverageGap]]:
        lost, pending = [], []
        expired_s = self.clock.now_s() - EVENT_TTL_S
        for subject in (_NODES, _EVENTS):
            listed_s = self._listed_s.get(subject, self.started_s)
            if subject in problems:
                pending.append(CoverageGap(subject, "", listed_s, at_s, problems[subject][:MAX_TEXT_LENGTH]))
                continue
            if listed_s < expired_s:
                lost.append(CoverageGap(subject, "", listed_s, expired_s, "no poll succeeded before events expired"))
            self._listed_s[subject] = at_s
        return lost, pending

    def _compare_nodes(self, nodes: Sequence[NodeFacts]) -> dict[tuple[str, str], PolledEvent]:
        """Return the new conditions. Events are best effort, so a condition may have none."""
        is_first = _NODES not in self._listed_s
        self._update_locations(nodes)
        if is_first:
            self.on_first_nodes({self._locations[node.name][1]: node for node in nodes})
        previous, self._conditions = self._conditions, {node.name: _list_conditions(node) for node in nodes}
        changes = {}
        for name, reasons in self._conditions.items():
            for reason in sorted(reasons - previous.get(name, set())):
                cause, condition = _CONDITIONS_BY_REASON[reason]
                text = f"the node was found {condition}"
                if name not in previous:
                    cause, text = Cause.EARLIER_CONDITION, f"the node was already {condition} when first listed"
                changes[name, reason] = PolledEvent(self.clock.now_s(), cause, *self._locate_node(name), text)
        return changes

    def _update_locations(self, nodes: Sequence[NodeFacts]) -> None:
        # A tested node stays tested after it is deleted, because its events outlive it.
        self._locations = {name: entry for name, entry in self._locations.items() if entry[0] is HostScope.TESTED}
        for node in nodes:
            host = self.hosts_by_label.get(node.hostname, node.name)
            is_tested = host in self.tested_hosts or node.is_control_plane_or_etcd
            self._locations[node.name] = (HostScope.TESTED if is_tested else HostScope.UNLOADED), host

    def _locate_node(self, name: str) -> tuple[HostScope, str]:
        """Return a node's scope, and its inventory name if it has one."""
        if name in self._locations:
            return self._locations[name]
        host = self.hosts_by_label.get(name, name)
        if host in self.tested_hosts:
            return HostScope.TESTED, host
        # Once the tested nodes are listed, any other name is a worker that came or went, as under an autoscaler.
        return (HostScope.UNLOADED if name and self._locations else HostScope.UNKNOWN), host

    def _list_new_events(self, changes: dict[tuple[str, str], PolledEvent]) -> list[PolledEvent]:
        """Return the new events, and remove the `changes` that they describe."""
        listed = self.kube.list_node_events(deadline_s=LIST_DEADLINE_S)
        now_s = self.clock.now_s()
        anchor_unix_s = self.clock.unix_s() - now_s
        events = []
        for event in listed:
            at_s = None if event.last_unix_s is None else event.last_unix_s - anchor_unix_s
            parsed = _parse_cause(event)
            if parsed is None or not self._is_new(event, at_s, now_s):
                continue
            cause, text = parsed
            at_s = clamp_time(at_s, self._listed_s.get(_EVENTS, self.started_s), now_s)
            scope, host = self._locate_node(event.node)
            if cause is Cause.NOT_READY and scope is HostScope.UNLOADED and event.node not in self._locations:
                scope = HostScope.OUTSIDE
            events.append(PolledEvent(at_s, cause, scope, host, text[:MAX_TEXT_LENGTH]))
            changes.pop((event.node, event.reason), None)
        self._event_counts = {event.uid: event.count for event in listed}
        return events

    def _is_new(self, event: EventFacts, at_s: float | None, now_s: float) -> bool:
        """Counts depend on no clock, so the event's time decides only without a list from before the load."""
        if self._event_counts is not None:
            return event.count > self._event_counts.get(event.uid, 0)
        if now_s - self.started_s <= BASELINE_LIMIT_S:
            return False
        return at_s is None or at_s >= self.started_s


def _list_conditions(node: NodeFacts) -> set[str]:
    reasons = set()
    # Ready is Unknown, not False, when a kubelet stops reporting.
    if not node.ready:
        reasons.add(_NOT_READY)
    if node.memory_pressure:
        reasons.add(_MEMORY_PRESSURE)
    return reasons


def _parse_cause(event: EventFacts) -> tuple[Cause, str] | None:
    """Return the cause and a description, or None for a routine event. Kubernetes has some causes only as text."""
    message = " ".join(event.message.split())
    if event.reason in _CONDITIONS_BY_REASON:
        cause, condition = _CONDITIONS_BY_REASON[event.reason]
        return cause, f"the node was {condition}"
    if event.reason in OOM_EVENT_REASONS:
        # node-problem-detector also reports kills at a cgroup's limit. The host's poll finds out which cgroup.
        is_limit = "Memory cgroup" in message
        return (Cause.LIMIT_OOM_KILL if is_limit else Cause.NODE_OOM_KILL), f"{event.reason}: {message}"
    if event.reason != EVICTED:
        return None
    first_sentence = message.partition(". ")[0].rstrip(".")
    text = f"pod {event.namespace}/{event.name} was evicted: {first_sentence}"
    if "low on resource" not in message and "had condition" not in message:
        return Cause.OTHER_EVICTION, text
    return (Cause.MEMORY_EVICTION if "memory" in first_sentence.lower() else Cause.PRESSURE_EVICTION), text
