"""Looking at the nodes of a step that fills their memory: before its load, amidst, and after it.
Of a soak, also at the API servers: is each the same process as before?

What is found becomes facts of the journal, for the judgement after the run; no decision waits for
them or depends on them. Each question has a thread and a deadline of its own, and one without an
answer is written down as that. A step that is stopped is not looked at any more.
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
"""Others do not fill a node's memory, and what they measure should not be disturbed."""
HOST_DEADLINE_S = 5.0
API_DEADLINE_S = 5.0
MOST_EVENTS = 50
"""Of one step in the journal: a cluster that evicts more has been understood by then."""

Fact = Callable[[int, str, Mapping[str, object]], None]
"""Writes down what was found out during a step: its index, the topic, the record."""
Watch = Callable[[RunState, ev.Event, tuple[fx.Effect, ...]], None]


@dataclass(slots=True)
class Looks:
    """Looks for one run. `hosts` by name; `hostname` gives the label of a host's node."""

    hosts: Mapping[str, Host]
    hostname: Callable[[str], str]
    kube: Kube
    connect: Callable[[Host], Remote]
    fact: Fact
    _done: set[tuple[int, When]] = field(default_factory=set, init=False)
    _events: dict[int, Mapping[str, int]] = field(default_factory=dict, init=False)

    def watched(self, watch: Watch) -> Watch:
        """`watch`, and a look when it is time for one. The decider only starts threads."""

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
        """What the API says of every node, and of what happened to them."""
        if when is When.BEFORE:
            held_bytes = workload(step.kind).needs(step.params).held_bytes
            self.fact(step.index, LOAD, {"held_bytes": held_bytes})
        names = {self.hostname(name): name for name in step.nodes}
        try:
            for node in self.kube.nodes(deadline_s=API_DEADLINE_S):
                said = {"ready": node.ready, "memory_pressure": node.memory_pressure}
                name = names.get(node.hostname, node.name)
                self.fact(step.index, NODE, {"when": when, "node": name, **said})
            if when is not When.HELD:
                self._ask_events(step, when)
        except KubeError as error:
            self.fact(step.index, EVENTS, {"when": when, "found": None, "problem": str(error)})

    def _ask_events(self, step: Step, when: When) -> None:
        """Events stay for an hour: those count that came since the step began."""
        found = self.kube.events(deadline_s=API_DEADLINE_S)
        if when is When.BEFORE:
            self._events[step.index] = {one.uid: one.count for one in found}
        elif step.index in self._events:
            before = self._events[step.index]
            new = [_told(one) for one in found if one.count > before.get(one.uid, 0)]
            self.fact(step.index, EVENTS, {"when": when, "found": new[:MOST_EVENTS]})

    def ask_servers(self, step: Step, when: When) -> None:
        """Which process each API server is (`findings.readiness`)."""
        hosts = [host for host in self.hosts.values() if host.apiserver_url is not None]
        servers = api_processes(hosts, self.connect)
        self.fact(step.index, f"apiserver_starts_{when}", servers)

    def ask_host(self, step: Step, when: When, host: Host) -> None:
        """What the host's kernel says; and before the load, how its kubelet is set up."""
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
    """Which look it is time for, if any."""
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
        return {"problem": "the host gave no answer"}
    found = encode(probe.of(facts))
    return found if isinstance(found, dict) else {}


def _setup(text: str) -> tuple[Mapping[str, object], ...]:
    """Who acts when the node's memory runs out, and what is seriously wrong with that."""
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
