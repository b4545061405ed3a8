"""Collect memory facts from the nodes before, during and after a step.

The facts go to the journal for later analysis. Each query has a thread and a deadline, and a failure is recorded as
such. The phase's `MemoryPoller` also gets what the queries find.
"""

import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.model import EventFacts, Kube, NodeFacts
from stressor.access.ssh.base import Remote
from stressor.access.ssh.query import get_value, run_query
from stressor.base.common.clock import Clock
from stressor.base.common.concurrency import Deadline
from stressor.base.common.framing import HostQuery, join_scripts, parse_facts
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Host
from stressor.base.model.plans import Ramp, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.memory_check import MEMORY_CHECK_WAIT_S
from stressor.engine.controller.state import LOAD_STAGES, RunState, Stage
from stressor.engine.journal.writer import encode_value
from stressor.measure.workloads.base import host_memory, memory_stress
from stressor.measure.workloads.base.collector_threads import start_collector
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.base.host_memory import (
    EVENTS_TOPIC,
    LOAD_TOPIC,
    NODE_TOPIC,
    SETUP_TOPIC,
    CollectionPoint,
)
from stressor.measure.workloads.memory.watch import MemoryWatch
from stressor.safety.kubelet import audit
from stressor.safety.kubelet import parse as kubelet_parse
from stressor.safety.kubelet.audit import SettingSeverity

MAX_EVENTS = 50
"""Per step in the journal. More add no information."""
HOST_POLL_PERIOD_S = 5.0
NODE_POLL_PERIOD_S = 10.0
"""The kubelet checks its eviction thresholds this often. An eviction always sets MemoryPressure, so the costly list of
events is needed only after the step, to name the victim."""
MAX_PROBLEMS = 50
"""Per check. More add no information."""
HOST_DEADLINE_S = 15.0
"""What preflight accepts: 7 s for a login, and 8 s for a script."""
API_DEADLINE_S = 5.0


@dataclass(slots=True)
class MemoryCollector:
    """Collects memory facts for one run. `hostname` returns the hostname label of a host's node."""

    hosts: Mapping[str, Host]
    hostname: Callable[[str], str]
    kube: Kube
    connect: Callable[[Host], Remote]
    record_fact: FactRecorder
    clock: Clock
    events: ev.EventQueue
    _done: set[tuple[int, CollectionPoint]] = field(default_factory=set, init=False)
    _events: dict[int, Mapping[str, int]] = field(default_factory=dict, init=False)
    _pollers: dict[str, MemoryPoller] = field(default_factory=dict, init=False)
    _prepared_step: int | None = field(default=None, init=False)
    _remotes: dict[str, Remote] = field(default_factory=dict, init=False)

    def observe_event(self, state: RunState, event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        """Start the queries that are due. They run in threads, so the controller never blocks."""
        if state.stage not in LOAD_STAGES:
            for poller in self._pollers.values():
                poller.stop_polls()
        self._update_logins(state)
        when = self.get_due_point(state, event.at_s)
        if when is not None and (state.step.index, when) not in self._done:
            self._done.add((state.step.index, when))
            if when is CollectionPoint.BEFORE:
                self._start_polls(state.step, state.plan.ramps.get(state.step.phase))
            self._start_queries(state.step, when, is_stopped=state.stop is not None)

    def _update_logins(self, state: RunState) -> None:
        """Log in before a step, and stay logged in.

        After a slow login, the first reading would come too late to count. A node without memory may allow no login.
        """
        if state.stage is Stage.ENDED or (state.stage is Stage.STARTING and state.step.kind != memory_stress.KIND):
            while self._remotes:
                _, remote = self._remotes.popitem()
                # Closing waits for ssh and removes files. A hung disk must not stall the gates and heartbeats.
                start_collector(remote.close, "memory-logout")
        if state.stage not in (Stage.BASELINE, Stage.COOLING):
            return
        for step in (state.step,) if state.stage is Stage.BASELINE else state.upcoming_steps:
            if step.kind == memory_stress.KIND and step.index != self._prepared_step:
                self._prepared_step = step.index
                for name in step.nodes:
                    start_collector(partial(self._log_in, name), "memory-login")

    def _log_in(self, name: str) -> None:
        self._get_remote(name).run(("true",), deadline_s=HOST_DEADLINE_S)

    def _get_remote(self, name: str) -> Remote:
        """A Remote connects at its first use, so one that loses a race here holds nothing."""
        return self._remotes.get(name) or self._remotes.setdefault(name, self.connect(self.hosts[name]))

    def get_due_point(self, state: RunState, at_s: float) -> CollectionPoint | None:
        """Return the collection point that is due, if any."""
        # A soak has its own polls. Other kinds do not fill memory, and their measurements should not be disturbed.
        if state.step.kind != memory_stress.KIND:
            return None
        if state.stage is Stage.STARTING:
            return CollectionPoint.BEFORE
        if state.stage is Stage.PROVING:
            return CollectionPoint.AFTER
        # A node that runs out of memory may stop the run. Its victims are read only after the kill.
        if state.stage is Stage.CLEANING and (state.step.index, CollectionPoint.BEFORE) in self._done:
            return CollectionPoint.AFTER
        half_s = state.step.warm_up_s + state.step.hold_s / 2
        if state.stage is Stage.LOADING and at_s - state.stage_since_s >= half_s:
            return CollectionPoint.HELD
        return None

    def _start_polls(self, step: Step, ramp: Ramp | None) -> None:
        if step.phase not in self._pollers:
            self._pollers[step.phase] = MemoryPoller(
                ramp=ramp,
                watch=MemoryWatch(step.nodes),
                fetch_nodes=partial(fetch_nodes, self.kube, self.hostname, step.nodes),
                get_remote=self._get_remote,
                clock=self.clock,
                events=self.events,
            )
        self._pollers[step.phase].start_polls(step)

    def _start_queries(self, step: Step, when: CollectionPoint, *, is_stopped: bool) -> None:
        poller = None if is_stopped else self._pollers.get(step.phase)
        # After a stop, the API may be overloaded, so it is spared the lists.
        queries = [] if is_stopped else [partial(self.collect_from_api, step, when)]
        for name in step.nodes:
            queries.append(partial(self.collect_from_host, step, when, self.hosts[name]))
        finished = threading.Semaphore(0)

        def run_and_report(query: Callable[[], None]) -> None:
            query()
            if poller is not None:
                poller.report_faults(step)
            # Not released after an error: the controller then gets no final check, and ends the ramp (I11).
            finished.release()

        for query in queries:
            start_collector(partial(run_and_report, query), f"memory-{when}")
        if when is CollectionPoint.AFTER and poller is not None:
            start_collector(partial(poller.report_final_check, step, finished, len(queries)), "memory-check")

    def collect_from_api(self, step: Step, when: CollectionPoint) -> None:
        """Record every node's conditions, and new events."""
        if when is CollectionPoint.BEFORE:
            held_bytes = memory_stress.get_requirements(step.params).held_bytes
            self.record_fact(step.index, LOAD_TOPIC, {"held_bytes": held_bytes})
        try:
            nodes = fetch_nodes(self.kube, self.hostname, step.nodes)
            if poller := self._pollers.get(step.phase):
                poller.add_nodes(when, nodes)
            for name, node in nodes.items():
                conditions = {"ready": node.ready, "memory_pressure": node.memory_pressure}
                self.record_fact(step.index, NODE_TOPIC, {"when": when, "node": name, **conditions})
            if when is not CollectionPoint.HELD:
                self._collect_events(step, when, {node.name: name for name, node in nodes.items()})
        except KubeError as error:
            self.record_fact(step.index, EVENTS_TOPIC, {"when": when, "found": None, "problem": str(error)})

    def _collect_events(self, step: Step, when: CollectionPoint, hosts_by_node: Mapping[str, str]) -> None:
        """Events last an hour, so only those since the start of the step count."""
        events = self.kube.list_node_events(deadline_s=API_DEADLINE_S)
        if poller := self._pollers.get(step.phase):
            poller.watch.add_events(when, events, hosts_by_node)
        if when is CollectionPoint.BEFORE:
            self._events[step.index] = {event.uid: event.count for event in events}
        elif step.index in self._events:
            before = self._events[step.index]
            # An event that names no known node may be from a loaded one, so it counts (I11).
            other_nodes = {node for node, host in hosts_by_node.items() if host not in step.nodes}
            new = []
            for event in events:
                if event.count > before.get(event.uid, 0) and event.node not in other_nodes:
                    new.append(_encode_event(event))
            self.record_fact(step.index, EVENTS_TOPIC, {"when": when, "found": new[:MAX_EVENTS]})

    def collect_from_host(self, step: Step, when: CollectionPoint, host: Host) -> None:
        """Record the kernel's memory state and, before the load, the kubelet's configuration."""
        is_first = when is CollectionPoint.BEFORE
        argv = join_scripts(
            (host_memory.MEMORY_QUERY.argv, *((kubelet_parse.build_node_config_command(),) if is_first else ()))
        )
        # Each script has its own frame, so one that is cut off does not lose the other.
        text = get_value(run_query(self._get_remote(host.name), HostQuery(argv, str), HOST_DEADLINE_S)) or ""
        memory = host_memory.MEMORY_QUERY.parse(text)
        if memory is not None and (poller := self._pollers.get(step.phase)):
            poller.watch.add_host_memory(when, host.name, memory)
        self.record_fact(step.index, NODE_TOPIC, {"when": when, "node": host.name, **_encode_memory(memory)})
        if is_first:
            for finding in _audit_kubelet(text):
                self.record_fact(step.index, SETUP_TOPIC, {"node": host.name, **finding})


def _encode_memory(memory: host_memory.HostMemory | None) -> Mapping[str, object]:
    if memory is None:
        return {"problem": "the host did not respond"}
    record = encode_value(memory)
    return record if isinstance(record, dict) else {}


def _audit_kubelet(text: str) -> tuple[Mapping[str, object], ...]:
    """Return the findings on memory eviction, and any serious ones."""
    facts = parse_facts(kubelet_parse.SCRIPT_NAME, text)
    findings = () if facts is None else audit.audit_node_config(kubelet_parse.parse_node_config(facts))
    return tuple(
        {"severity": finding.severity, "setting": finding.setting, "reason": finding.reason, "fix": finding.fix}
        for finding in findings
        if finding.severity is SettingSeverity.SERIOUS or finding.setting == "kubelet" or finding.is_memory_threshold
    )


def _encode_event(event: EventFacts) -> Mapping[str, object]:
    name = "/".join(filter(None, (event.namespace, event.name)))
    return {"reason": event.reason, "name": name, "message": event.message, "count": event.count}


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
        held_bytes = memory_stress.get_requirements(step.params).held_bytes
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
            memory = get_value(run_query(remote, host_memory.MEMORY_QUERY, HOST_DEADLINE_S))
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


def fetch_nodes(kube: Kube, hostname: Callable[[str], str], loaded_hosts: Iterable[str]) -> dict[str, NodeFacts]:
    """Return all nodes, the loaded ones under their host's name. Raises KubeError."""
    names = {hostname(name): name for name in loaded_hosts}
    return {names.get(node.hostname, node.name): node for node in kube.list_nodes(deadline_s=API_DEADLINE_S)}
