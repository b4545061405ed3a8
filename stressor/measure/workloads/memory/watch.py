"""Find OOM kills, evictions and MemoryPressure on the nodes of a memory phase while it runs.

Readings are compared with those from before the phase, so a fault between two steps is found too. A kill at a pod's or
service's own limit is left out, because the load did not cause it.
"""

import threading
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from stressor.access.kube.evictions import is_memory_eviction
from stressor.access.kube.model import EventFacts
from stressor.measure.workloads.base.host_memory import CollectionPoint, HostMemory, parse_oom_victim
from stressor.measure.workloads.base.kernel_log import OomLimit
from stressor.measure.workloads.memory.latency import format_size
from stressor.safety.kubelet.limits import compute_memory_reserve_bytes


@dataclass(slots=True)
class MemoryWatch:
    """The readings of one phase. Threads add them in any order. `nodes` are the loaded hosts."""

    nodes: tuple[str, ...]
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _first_memory: dict[str, HostMemory] = field(default_factory=dict, init=False)
    _first_event_counts: dict[str, int] | None = field(default=None, init=False)
    _victims: dict[str, Counter[str]] = field(default_factory=dict, init=False)
    _victim_faults: dict[str, None] = field(default_factory=dict, init=False)
    _nodes_under_pressure: set[str] = field(default_factory=set, init=False)
    _final_kill_counts: dict[str, int] = field(default_factory=dict, init=False)
    _final_conditions: set[str] = field(default_factory=set, init=False)
    _has_final_events: bool = field(default=False, init=False)
    _next_rise_bytes: float | None = field(default=None, init=False)
    _final_memory: dict[str, HostMemory] = field(default_factory=dict, init=False)

    def begin_step(self, next_rise_bytes: float | None = None) -> None:
        """Require new final readings. With `next_rise_bytes`, they must also show that a load of that size fits."""
        with self._lock:
            self._next_rise_bytes, self._final_memory = next_rise_bytes, {}
            self._final_kill_counts, self._final_conditions, self._has_final_events = {}, set(), False

    def add_host_memory(self, when: CollectionPoint, node: str, memory: HostMemory) -> None:
        if memory.oom_kills is None:
            return
        with self._lock:
            if when is CollectionPoint.BEFORE:
                self._first_memory.setdefault(node, memory)
            first = self._first_memory.get(node)
            if first is None:
                return
            kill_count = memory.oom_kills - (first.oom_kills or 0)
            victims = self._victims.setdefault(node, Counter())
            # When cgroup v2 kills a whole container, the kernel may log and count its first victim twice.
            for victim, times_logged in Counter(memory.killed).items():
                # The first reading may have missed the log. Without a new kill, every entry is old.
                if victim in first.killed or kill_count == 0:
                    continue
                victims[victim] = max(victims[victim], times_logged)
                limit, process = parse_oom_victim(victim)
                if limit is OomLimit.NODE:
                    self._victim_faults[f"{node} ran out of memory, and the kernel killed {process}"] = None
            if when is CollectionPoint.AFTER:
                self._final_kill_counts[node] = kill_count
                self._final_memory[node] = memory

    def add_memory_pressure(self, when: CollectionPoint, pressure_by_node: Mapping[str, bool | None]) -> None:
        with self._lock:
            for node in self.nodes:
                is_under_pressure = pressure_by_node.get(node)
                # Pressure from before the step counts too: the kubelet may have noticed the last step late.
                if is_under_pressure:
                    self._nodes_under_pressure.add(node)
                if when is CollectionPoint.AFTER and is_under_pressure is not None:
                    self._final_conditions.add(node)

    def add_events(self, when: CollectionPoint, events: Iterable[EventFacts], hosts_by_node: Mapping[str, str]) -> None:
        """`hosts_by_node` maps the name of each Node to its host's name."""
        with self._lock:
            if self._first_event_counts is None:
                if when is CollectionPoint.BEFORE:
                    self._first_event_counts = {event.uid: event.count for event in events}
                return
            for event in events:
                is_new = event.count > self._first_event_counts.get(event.uid, 0)
                host = hosts_by_node.get(event.node, event.node)
                # An event that names no node may be from a loaded one (I11).
                is_loaded = not host or host in self.nodes
                if is_new and is_loaded and is_memory_eviction(event.reason, event.message):
                    location = host or "an unknown node"
                    self._victim_faults[f"pod {event.namespace}/{event.name} was evicted from {location}"] = None
            self._has_final_events = self._has_final_events or when is CollectionPoint.AFTER

    def list_faults(self) -> tuple[str, ...]:
        """Return all faults so far, those with a victim first."""
        with self._lock:
            pressure = [f"{node} is under MemoryPressure" for node in sorted(self._nodes_under_pressure)]
            return (*self._victim_faults, *pressure)

    def list_unknowns(self) -> tuple[str, ...]:
        """Return what the readings after the current step leave open."""
        unknowns = []
        with self._lock:
            for node in self.nodes:
                kill_count = self._final_kill_counts.get(node)
                # The counter starts at boot, so a decrease means a reboot.
                if kill_count is None or kill_count < 0:
                    unknowns.append(f"the OOM kills on {node} could not be read")
                elif (unidentified := kill_count - self._victims[node].total()) > 0:
                    unknowns.append(f"the kernel log of {node} lacks {unidentified} of {kill_count} OOM kills")
                if shortage := self._describe_shortage(node):
                    unknowns.append(shortage)
                if node not in self._final_conditions:
                    unknowns.append(f"the API did not show whether {node} is under MemoryPressure")
            if not self._has_final_events:
                unknowns.append("the API did not list the evictions")
        return tuple(unknowns)

    def _describe_shortage(self, node: str) -> str:
        """Repeat preflight's check before a rise, because other pods may have grown since the levels were planned."""
        memory = self._final_memory.get(node)
        if self._next_rise_bytes is None or memory is None:
            return ""
        if memory.available_bytes is None or memory.total_bytes is None:
            return f"the available memory of {node} could not be read"
        spare_bytes = max(0, memory.available_bytes - compute_memory_reserve_bytes(memory.total_bytes))
        if self._next_rise_bytes <= spare_bytes:
            return ""
        return (
            f"{node} now has only {format_size(spare_bytes)} to spare, and the next level needs "
            f"{format_size(self._next_rise_bytes)}: run the phase again to plan new levels"
        )
