"""Collect memory facts from the nodes before, during and after a step. For a soak, also identify the API servers.

The facts go to the journal for later analysis; the run never waits for them. Each query has a thread and a deadline,
and a failure is recorded as such. A stopped step is not queried further.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core import node_config
from stressor.core.node_config import Severity
from stressor.core.shortage import EVENTS, LOAD, NODE, SETUP, When
from stressor.core.state import RunState, Stage
from stressor.engine.api_processes import api_processes
from stressor.engine.dialling import in_thread
from stressor.errors import KubeError
from stressor.framing import joined, parse_facts
from stressor.journal import encode
from stressor.kube.base import Kube
from stressor.kube.events import EventFacts
from stressor.model import Host, Step
from stressor.probes import memory as probe
from stressor.probes import node_config as config_probe
from stressor.remote.base import Completed, Remote
from stressor.workloads import SOAKS, memory, workload

KINDS = frozenset({memory.KIND}) | SOAKS
"""Other kinds do not fill memory, and their measurements should not be disturbed."""
HOST_DEADLINE_S = 5.0
API_DEADLINE_S = 5.0
MOST_EVENTS = 50
"""Per step in the journal. More add no information."""

Fact = Callable[[int, str, Mapping[str, object]], None]
"""Records a fact: step index, topic and data."""
Watch = Callable[[RunState, ev.Event, tuple[fx.Effect, ...]], None]


@dataclass(slots=True)
class Looks:
    """Collects memory facts for one run. `hostname` returns the hostname label of a host's node."""

    hosts: Mapping[str, Host]
    hostname: Callable[[str], str]
    kube: Kube
    connect: Callable[[Host], Remote]
    fact: Fact
    _done: set[tuple[int, When]] = field(default_factory=set, init=False)
    _events: dict[int, Mapping[str, int]] = field(default_factory=dict, init=False)

    def watched(self, watch: Watch) -> Watch:
        """Wrap `watch` to start the queries that are due. They run in threads, so the controller never blocks."""

        def look(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            when = due(state, event.at_s)
            if when is not None and (state.step.index, when) not in self._done:
                self._done.add((state.step.index, when))
                self._start(state.step, when)
            watch(state, event, effects)

        return look

    def _start(self, step: Step, when: When) -> None:
        in_thread(partial(self.ask_api, step, when), f"look-{when}")
        for name in step.nodes:
            in_thread(partial(self.ask_host, step, when, self.hosts[name]), f"look-{name}")
        if step.kind in SOAKS and when is not When.HELD:
            in_thread(partial(self.ask_servers, step, when), "look-servers")

    def ask_api(self, step: Step, when: When) -> None:
        """Record every node's conditions, and new events."""
        if when is When.BEFORE:
            held_bytes = workload(step.kind).needs(step.params).held_bytes
            self.fact(step.index, LOAD, {"held_bytes": held_bytes})
        names = {self.hostname(name): name for name in step.nodes}
        try:
            for node in self.kube.list_nodes(deadline_s=API_DEADLINE_S):
                said = {"ready": node.ready, "memory_pressure": node.memory_pressure}
                name = names.get(node.hostname, node.name)
                self.fact(step.index, NODE, {"when": when, "node": name, **said})
            if when is not When.HELD:
                self._ask_events(step, when)
        except KubeError as error:
            self.fact(step.index, EVENTS, {"when": when, "found": None, "problem": str(error)})

    def _ask_events(self, step: Step, when: When) -> None:
        """Events last an hour, so only those since the start of the step count."""
        found = self.kube.list_node_events(deadline_s=API_DEADLINE_S)
        if when is When.BEFORE:
            self._events[step.index] = {one.uid: one.count for one in found}
        elif step.index in self._events:
            before = self._events[step.index]
            new = [_told(one) for one in found if one.count > before.get(one.uid, 0)]
            self.fact(step.index, EVENTS, {"when": when, "found": new[:MOST_EVENTS]})

    def ask_servers(self, step: Step, when: When) -> None:
        """Record the identity of each API server process."""
        hosts = [host for host in self.hosts.values() if host.apiserver_url is not None]
        servers = api_processes(hosts, self.connect)
        self.fact(step.index, f"apiserver_starts_{when}", servers)

    def ask_host(self, step: Step, when: When, host: Host) -> None:
        """Record the kernel's memory state and, before the load, the kubelet's configuration."""
        first = when is When.BEFORE
        argv = joined((probe.argv(), *((config_probe.argv(),) if first else ())))
        remote = self.connect(host)
        try:
            outcome = remote.run(argv, deadline_s=HOST_DEADLINE_S)
        finally:
            remote.close()
        text = outcome.stdout.decode("utf-8", "replace") if isinstance(outcome, Completed) else ""
        self.fact(step.index, NODE, {"when": when, "node": host.name, **_kernel(text)})
        if first:
            for finding in _setup(text):
                self.fact(step.index, SETUP, {"node": host.name, **finding})


def due(state: RunState, at_s: float) -> When | None:
    """Return the collection point that is due, if any."""
    if state.step.kind not in KINDS:
        return None
    if state.stage is Stage.STARTING:
        return When.BEFORE
    if state.stage is Stage.PROVING:
        return When.AFTER
    half_s = state.step.warm_up_s + state.step.hold_s / 2
    if state.stage is Stage.LOADING and at_s - state.stage_since_s >= half_s:
        return When.HELD
    return None


def _kernel(text: str) -> Mapping[str, object]:
    facts = parse_facts(probe.NAME, text)
    if facts is None:
        return {"problem": "the host did not respond"}
    found = encode(probe.of(facts))
    return found if isinstance(found, dict) else {}


def _setup(text: str) -> tuple[Mapping[str, object], ...]:
    """Return the findings on memory eviction, and any serious ones."""
    facts = parse_facts(config_probe.NAME, text)
    found = () if facts is None else node_config.judge(config_probe.of(facts))
    return tuple(
        {"severity": one.severity, "setting": one.setting, "reason": one.reason, "fix": one.fix}
        for one in found
        if one.severity is Severity.SERIOUS or one.setting == "kubelet" or node_config.MEMORY in one.reason
    )


def _told(event: EventFacts) -> Mapping[str, object]:
    name = "/".join(filter(None, (event.namespace, event.name)))
    return {"reason": event.reason, "name": name, "message": event.message, "count": event.count}
