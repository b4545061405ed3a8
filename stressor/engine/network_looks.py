"""What both nodes of a network step say of their networks while its load is on, for the journal.

Two looks, so that what was counted between them is the load's own. Nothing waits for them, and
nothing is decided on them: a host that does not answer is missing in the fact.
"""

import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.overlay import Felix
from stressor.core.state import RunState, Stage
from stressor.engine.dialling import in_thread
from stressor.errors import KubeError
from stressor.kube import calico
from stressor.kube.base import Kube, KubeRefused, NodeFacts
from stressor.model import Host, Plan, Step
from stressor.probes import network as probe
from stressor.probes.network import Look
from stressor.remote.base import Completed, Remote
from stressor.workloads import network
from stressor.workloads.job import job_name

TOPIC = "network"
LOOK_LIMIT_S = 5.0
"""For one look at one host, logging in included."""
API_LIMIT_S = 2.0
_NOT_TO_BE_HAD = (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
SPAN_SHARE = 0.5
"""Of the load's time, between the two looks. The first one comes when the guards have seen the load
and the host has been logged in to, so that the second still finds it there."""

Watch = Callable[[RunState, ev.Event, tuple[fx.Effect, ...]], None]


@dataclass(frozen=True, slots=True)
class Asked:
    """A node and what leads to the other one: its address, and that of its pod. Empty: unknown.
    `name` is its own in the API."""

    host: Host
    node: str = ""
    pod: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    name: str = ""


@dataclass(slots=True)
class NetworkLooks:
    """Looks once a network step. `hostname` gives a node's kubernetes.io/hostname label, `fact`
    writes (step, topic, data) to the journal; `halted` is set when the run is stopped. `seats` is
    what Nova said of each host before the run."""

    plan: Plan
    hosts: Mapping[str, Host]
    hostname: Callable[[str], str]
    kube: Kube
    connect: Callable[[Host], Remote]
    fact: Callable[[int, str, Mapping[str, object]], None]
    halted: threading.Event
    seats: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    _looked: set[int] = field(default_factory=set, init=False)
    _felix: tuple[calico.FelixFacts, ...] | None = field(default=None, init=False)

    def watched(self, watch: Watch) -> Watch:
        """`watch`, and after it a look where load has just appeared on all nodes of a step."""

        def both(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            watch(state, event, effects)
            if state.stage is Stage.LOADING:
                self.see(state.step)

        return both

    def see(self, step: Step) -> None:
        """The load of `step` is on. Returns at once."""
        if step.kind != network.KIND or step.index in self._looked:
            return
        self._looked.add(step.index)
        in_thread(partial(self._look, step), "network-looks")

    def _look(self, step: Step) -> None:
        asked = self._asked(step)
        remotes = [self.connect(one.host) for one in asked]
        try:
            first = [_ask(*pair) for pair in zip(remotes, asked, strict=True)]
            in_thread(self.ask_felix, "network-felix")
            self.halted.wait(SPAN_SHARE * (step.warm_up_s + step.hold_s))
            second = first
            if not self.halted.is_set():
                second = [_ask(*pair) for pair in zip(remotes, asked, strict=True)]
        finally:
            for remote in remotes:
                remote.close()
        seats = [self.seats.get(one.host.name, {}) for one in asked]
        felix = [_felix_of(one.name, self._felix or ()) for one in asked]
        told = [_told(*looks) for looks in zip(first, second, seats, felix, strict=True)]
        self.fact(step.index, TOPIC, {"nodes": [one for one in told if one is not None]})

    def ask_felix(self) -> None:
        """Until the API has answered once. Refused, or without Calico, nothing is known."""
        if self._felix is not None:
            return
        try:
            self._felix = self.kube.felix(deadline_s=API_LIMIT_S)
        except KubeError as error:
            if isinstance(error, KubeRefused) and error.status in _NOT_TO_BE_HAD:
                self._felix = ()

    def _asked(self, step: Step) -> list[Asked]:
        """Each node with the ways to the other. What the API does not say stays unknown."""
        hosts = [self.hosts[name] for name in step.nodes]
        try:
            nodes = {n.hostname: n for n in self.kube.nodes(deadline_s=API_LIMIT_S)}
            pods = {p.job: p.ip for p in self.kube.pods(self.plan.run, deadline_s=API_LIMIT_S)}
        except KubeError:
            return [Asked(host) for host in hosts]
        names = [self.hostname(name) for name in step.nodes]
        jobs = [job_name(self.plan.run, step.index, name) for name in names]
        return [
            Asked(host, _address(nodes.get(other)), pods.get(job, ""), *_own(nodes.get(name)))
            for host, name, other, job in zip(hosts, names, reversed(names), reversed(jobs), strict=True)
        ]


def _address(node: NodeFacts | None) -> str:
    return node.internal_ips[0] if node is not None and node.internal_ips else ""


def _own(node: NodeFacts | None) -> tuple[Mapping[str, str], str]:
    return ({}, "") if node is None else (node.labels, node.name)


def _felix_of(node: str, found: tuple[calico.FelixFacts, ...]) -> Felix | None:
    """Of a node without a name nobody knows whether it has settings of its own."""
    own = calico.of_node(node, found) if node else None
    return None if own is None else Felix(own.offload_broken, own.vxlan_mtu)


def _ask(remote: Remote, asked: Asked) -> Look | None:
    outcome = remote.run(probe.argv(asked.node, asked.pod), deadline_s=LOOK_LIMIT_S)
    if not isinstance(outcome, Completed):
        return None
    text = outcome.stdout.decode("utf-8", "replace")
    hypervisor = asked.host.hypervisor
    return probe.parse(asked.host.name, text, hypervisor=hypervisor, labels=asked.labels)


def _told(
    first: Look | None, second: Look | None, seats: Mapping[str, str], felix: Felix | None
) -> Mapping[str, object] | None:
    """One look tells how a node is set up; what happened needs two."""
    last = second or first
    if last is None:
        return None
    end = replace(probe.end_of(last, first), felix=felix)
    return {"end": end, "machine": replace(last.machine, seats=seats)}
