"""Collect memory facts from the nodes before, during and after a step.

The facts go to the journal for later analysis. Each query has a thread and a deadline, and a failure is recorded as
such. A stopped step is not queried further. In a ramp, the nodes are also polled under load, and the controller gets
what the queries find.
"""

import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial

from stressor.common.clock import Clock
from stressor.common.concurrency import Deadline
from stressor.common.framing import join_scripts, parse_facts
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.memory_check import MEMORY_CHECK_WAIT_S
from stressor.controller.state import RunState, Stage
from stressor.errors import KubeError
from stressor.journal.writer import encode_value
from stressor.kube.model import EventFacts, Kube, NodeFacts
from stressor.kubelet import audit
from stressor.kubelet import parse as kubelet_parse
from stressor.kubelet.audit import SettingSeverity
from stressor.model import Host, Step
from stressor.ssh.base import Completed, Remote
from stressor.workloads.base.collector_threads import start_collector
from stressor.workloads.base.driver import FactRecorder, RunObserver
from stressor.workloads.base.workload import Workload
from stressor.workloads.memory import parse, spec
from stressor.workloads.memory.parse import EVENTS_TOPIC, LOAD_TOPIC, NODE_TOPIC, SETUP_TOPIC, CollectionPoint
from stressor.workloads.memory.ramp_watch import RampWatch

HOST_DEADLINE_S = 5.0
API_DEADLINE_S = 5.0
MAX_EVENTS = 50
"""Per step in the journal. More add no information."""
HOST_POLL_PERIOD_S = 5.0
NODE_POLL_PERIOD_S = 10.0
"""The kubelet checks its eviction thresholds this often. An eviction always sets MemoryPressure, so the costly list of
events is needed only after the step, to name the victim."""
_LOAD_STAGES = frozenset({Stage.STARTING, Stage.APPEARING, Stage.LOADING})


@dataclass(slots=True)
class MemoryCollector:
    """Collects memory facts for one run. `hostname` returns the hostname label of a host's node."""

    hosts: Mapping[str, Host]
    hostname: Callable[[str], str]
    kube: Kube
    connect: Callable[[Host], Remote]
    record_fact: FactRecorder
    get_workload: Callable[[str], Workload]
    clock: Clock
    events: ev.EventQueue
    _done: set[tuple[int, CollectionPoint]] = field(default_factory=set, init=False)
    _events: dict[int, Mapping[str, int]] = field(default_factory=dict, init=False)
    _watches: dict[str, RampWatch] = field(default_factory=dict, init=False)
    _load_ended: threading.Event = field(default_factory=threading.Event, init=False)

    def wrap_observer(self, watch: RunObserver) -> RunObserver:
        """Wrap `watch` to start the queries that are due. They run in threads, so the controller never blocks."""

        def observe_event(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            if state.stage not in _LOAD_STAGES:
                self._load_ended.set()
            when = self.get_due_point(state, event.at_s)
            if when is not None and (state.step.index, when) not in self._done:
                self._done.add((state.step.index, when))
                if when is CollectionPoint.BEFORE and state.step.phase in state.plan.ramps:
                    self._start_polls(state.step)
                self._start_queries(state.step, when)
            watch(state, event, effects)

        return observe_event

    def get_due_point(self, state: RunState, at_s: float) -> CollectionPoint | None:
        """Return the collection point that is due, if any."""
        # A soak has its own polls. Other kinds do not fill memory, and their measurements should not be disturbed.
        if state.step.kind != spec.KIND:
            return None
        if state.stage is Stage.STARTING:
            return CollectionPoint.BEFORE
        if state.stage is Stage.PROVING:
            return CollectionPoint.AFTER
        half_s = state.step.warm_up_s + state.step.hold_s / 2
        if state.stage is Stage.LOADING and at_s - state.stage_since_s >= half_s:
            return CollectionPoint.HELD
        return None

    def _start_queries(self, step: Step, when: CollectionPoint) -> None:
        queries = [partial(self.collect_from_api, step, when)]
        for name in step.nodes:
            queries.append(partial(self.collect_from_host, step, when, self.hosts[name]))
        finished = threading.Semaphore(0)

        def run_query(query: Callable[[], None]) -> None:
            query()
            self._report_faults(step)
            # Not released after an error: the controller then gets no final check, and ends the ramp (I11).
            finished.release()

        for query in queries:
            start_collector(partial(run_query, query), f"memory-{when}")
        if when is CollectionPoint.AFTER and step.phase in self._watches:
            start_collector(partial(self._report_final_check, step, finished, len(queries)), "memory-check")

    def collect_from_api(self, step: Step, when: CollectionPoint) -> None:
        """Record every node's conditions, and new events."""
        if when is CollectionPoint.BEFORE:
            held_bytes = self.get_workload(step.kind).get_requirements(step.params).held_bytes
            self.record_fact(step.index, LOAD_TOPIC, {"held_bytes": held_bytes})
        try:
            nodes = self._read_nodes(step, when)
            for name, node in nodes.items():
                conditions = {"ready": node.ready, "memory_pressure": node.memory_pressure}
                self.record_fact(step.index, NODE_TOPIC, {"when": when, "node": name, **conditions})
            if when is not CollectionPoint.HELD:
                self._collect_events(step, when, {node.name: name for name, node in nodes.items()})
        except KubeError as error:
            self.record_fact(step.index, EVENTS_TOPIC, {"when": when, "found": None, "problem": str(error)})

    def _read_nodes(self, step: Step, when: CollectionPoint) -> dict[str, NodeFacts]:
        """Return all nodes, the loaded ones under their host's name. Raises KubeError."""
        names = {self.hostname(name): name for name in step.nodes}
        nodes = {names.get(node.hostname, node.name): node for node in self.kube.list_nodes(deadline_s=API_DEADLINE_S)}
        if watch := self._watches.get(step.phase):
            watch.add_memory_pressure(when, {name: node.memory_pressure for name, node in nodes.items()})
        return nodes

    def _collect_events(self, step: Step, when: CollectionPoint, hosts_by_node: Mapping[str, str]) -> None:
        """Events last an hour, so only those since the start of the step count."""
        events = self.kube.list_node_events(deadline_s=API_DEADLINE_S)
        if watch := self._watches.get(step.phase):
            watch.add_events(when, events, hosts_by_node)
        if when is CollectionPoint.BEFORE:
            self._events[step.index] = {event.uid: event.count for event in events}
        elif step.index in self._events:
            before = self._events[step.index]
            new = [_encode_event(event) for event in events if event.count > before.get(event.uid, 0)]
            self.record_fact(step.index, EVENTS_TOPIC, {"when": when, "found": new[:MAX_EVENTS]})

    def collect_from_host(self, step: Step, when: CollectionPoint, host: Host) -> None:
        """Record the kernel's memory state and, before the load, the kubelet's configuration."""
        is_first = when is CollectionPoint.BEFORE
        argv = join_scripts(
            (parse.build_memory_command(), *((kubelet_parse.build_node_config_command(),) if is_first else ()))
        )
        with closing(self.connect(host)) as remote:
            text = _run_script(remote, argv)
        memory = self._parse_host_memory(step, when, host, text)
        self.record_fact(step.index, NODE_TOPIC, {"when": when, "node": host.name, **_encode_memory(memory)})
        if is_first:
            for finding in _audit_kubelet(text):
                self.record_fact(step.index, SETUP_TOPIC, {"node": host.name, **finding})

    def _parse_host_memory(self, step: Step, when: CollectionPoint, host: Host, text: str) -> parse.HostMemory | None:
        """Parse the script's output, and pass it to the ramp's watch."""
        facts = parse_facts(parse.SCRIPT_NAME, text)
        if facts is None:
            return None
        memory = parse.parse_host_memory(facts)
        if watch := self._watches.get(step.phase):
            watch.add_host_memory(when, host.name, memory)
        return memory

    # --- ramps

    def _start_polls(self, step: Step) -> None:
        self._watches.setdefault(step.phase, RampWatch(step.nodes)).begin_step()
        self._load_ended = threading.Event()
        start_collector(partial(self._poll_nodes, step, self._load_ended), "memory-poll")
        for name in step.nodes:
            start_collector(partial(self._poll_host, step, self.hosts[name], self._load_ended), "memory-poll")

    def _poll_nodes(self, step: Step, load_ended: threading.Event) -> None:
        while not load_ended.wait(NODE_POLL_PERIOD_S):
            # The final check covers a failed poll, because the kubelet keeps the condition for five minutes.
            with suppress(KubeError):
                self._read_nodes(step, CollectionPoint.HELD)
            self._report_faults(step)

    def _poll_host(self, step: Step, host: Host, load_ended: threading.Event) -> None:
        """All polls share one login, because a login costs the host far more than a poll (I10)."""
        with closing(self.connect(host)) as remote:
            while not load_ended.wait(HOST_POLL_PERIOD_S):
                text = _run_script(remote, parse.build_memory_command())
                self._parse_host_memory(step, CollectionPoint.HELD, host, text)
                self._report_faults(step)

    def _report_faults(self, step: Step) -> None:
        watch = self._watches.get(step.phase)
        if watch is not None and (faults := watch.list_faults()):
            self.events.put(ev.MemoryChecked(self.clock.now_s(), step.index, faults[:1]))

    def _report_final_check(self, step: Step, finished: threading.Semaphore, query_count: int) -> None:
        deadline = Deadline.after(MEMORY_CHECK_WAIT_S)
        for _ in range(query_count):
            if not finished.acquire(timeout=deadline.remaining_s()):
                return
        watch = self._watches[step.phase]
        faults, unknowns = watch.list_faults()[:MAX_EVENTS], watch.list_unknowns()[:MAX_EVENTS]
        self.events.put(ev.MemoryChecked(self.clock.now_s(), step.index, faults, unknowns, is_final=True))


def _run_script(remote: Remote, argv: Sequence[str]) -> str:
    """Return the output, which is empty if the host did not respond."""
    outcome = remote.run(argv, deadline_s=HOST_DEADLINE_S)
    return outcome.stdout.decode("utf-8", "replace") if isinstance(outcome, Completed) else ""


def _encode_memory(memory: parse.HostMemory | None) -> Mapping[str, object]:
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
        if finding.severity is SettingSeverity.SERIOUS
        or finding.setting == "kubelet"
        or audit.MEMORY_SIGNAL in finding.reason
    )


def _encode_event(event: EventFacts) -> Mapping[str, object]:
    name = "/".join(filter(None, (event.namespace, event.name)))
    return {"reason": event.reason, "name": name, "message": event.message, "count": event.count}
