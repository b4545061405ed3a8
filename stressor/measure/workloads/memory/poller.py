"""Poll the nodes of a memory phase under load, and send the controller what its watch has found."""

import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.model import NodeFacts
from stressor.access.ssh.base import Remote
from stressor.access.ssh.query import get_value, run_query
from stressor.base.common.clock import Clock
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError
from stressor.base.model.plans import Ramp, Step
from stressor.engine.controller import events as ev
from stressor.engine.controller.memory_check import MEMORY_CHECK_WAIT_S
from stressor.measure.workloads.base.collector_threads import start_collector
from stressor.measure.workloads.memory import parse, spec
from stressor.measure.workloads.memory.client import HOST_DEADLINE_S
from stressor.measure.workloads.memory.parse import CollectionPoint
from stressor.measure.workloads.memory.watch import MemoryWatch

HOST_POLL_PERIOD_S = 5.0
NODE_POLL_PERIOD_S = 10.0
"""The kubelet checks its eviction thresholds this often. An eviction always sets MemoryPressure, so the costly list of
events is needed only after the step, to name the victim."""
MAX_PROBLEMS = 50
"""Per check. More add no information."""


@dataclass(slots=True)
class MemoryPoller:
    """The polls of one phase. `fetch_nodes` returns the nodes by host name, and raises KubeError."""

    ramp: Ramp | None
    watch: MemoryWatch
    fetch_nodes: Callable[[], Mapping[str, NodeFacts]]
    get_remote: Callable[[str], Remote]
    clock: Clock
    events: ev.EventQueue
    _load_ended: threading.Event = field(default_factory=threading.Event, init=False)
    _highest_bytes: int = field(default=0, init=False)

    def start_polls(self, step: Step) -> None:
        self.watch.begin_step(self._find_next_rise_bytes(step))
        self._load_ended = threading.Event()
        start_collector(partial(self._poll_nodes, step, self._load_ended), "memory-poll")
        for name in step.nodes:
            start_collector(partial(self._poll_host, step, name, self._load_ended), "memory-poll")

    def stop_polls(self) -> None:
        self._load_ended.set()

    def _find_next_rise_bytes(self, step: Step) -> float | None:
        """Return the level that a capacity search may try after this step, if it has not held that much before."""
        held_bytes = spec.get_requirements(step.params).held_bytes
        if self.ramp is None or held_bytes < self._highest_bytes:
            return None
        self._highest_bytes = held_bytes
        return next((level.value for level in self.ramp.levels if level.value > held_bytes), None)

    def _poll_nodes(self, step: Step, load_ended: threading.Event) -> None:
        while not load_ended.wait(NODE_POLL_PERIOD_S):
            # The final check covers a failed poll, because the kubelet keeps the condition for five minutes.
            with suppress(KubeError):
                self.add_nodes(CollectionPoint.HELD, self.fetch_nodes())
            self.report_faults(step)

    def add_nodes(self, when: CollectionPoint, nodes: Mapping[str, NodeFacts]) -> None:
        self.watch.add_memory_pressure(when, {name: node.memory_pressure for name, node in nodes.items()})

    def _poll_host(self, step: Step, host: str, load_ended: threading.Event) -> None:
        remote = self.get_remote(host)
        while not load_ended.wait(HOST_POLL_PERIOD_S):
            memory = get_value(run_query(remote, parse.MEMORY_QUERY, HOST_DEADLINE_S))
            if memory is not None:
                self.watch.add_host_memory(CollectionPoint.HELD, host, memory)
            self.report_faults(step)

    def report_faults(self, step: Step) -> None:
        if faults := self.watch.list_faults():
            self.events.put(ev.MemoryChecked(self.clock.now_s(), step.index, faults[:1]))

    def report_final_check(self, step: Step, finished: threading.Semaphore, query_count: int) -> None:
        """Wait for the queries after the step. If one does not finish, the controller ends the ramp (I11)."""
        deadline = Deadline.after(MEMORY_CHECK_WAIT_S)
        for _ in range(query_count):
            if not finished.acquire(timeout=deadline.remaining_s()):
                return
        faults, unknowns = self.watch.list_faults()[:MAX_PROBLEMS], self.watch.list_unknowns()[:MAX_PROBLEMS]
        self.events.put(ev.MemoryChecked(self.clock.now_s(), step.index, faults, unknowns, is_final=True))
