"""Collect both nodes' network facts during a network step, for the journal.

Two snapshots under load give the load's counter deltas. The run never waits for them, and a host that does not respond
is omitted.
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
from stressor.workloads.job import build_job_name

TOPIC = "network"
LOOK_LIMIT_S = 5.0
"""For one snapshot of one host, including the SSH login."""
API_LIMIT_S = 2.0
_NOT_TO_BE_HAD = (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
SPAN_SHARE = 0.5
"""The share of the load's duration between the snapshots. The first follows the guards' report and an SSH login, so
this keeps the second within the load."""

Watch = Callable[[RunState, ev.Event, tuple[fx.Effect, ...]], None]


@dataclass(frozen=True, slots=True)
class Asked:
    """A host, with the addresses of the other node and of its pod (empty: unknown). `name` is its node name."""

    host: Host
    node: str = ""
    pod: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    name: str = ""


@dataclass(slots=True)
class NetworkLooks:
    """Collects network facts once per network step. `hostname` returns a node's kubernetes.io/hostname label.
    `hypervisors` holds Nova's answers from before the run."""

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
        """Wrap `watch` to start collecting once the load is running on all nodes of a step."""

        def both(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            watch(state, event, effects)
            if state.stage is Stage.LOADING:
                self.see(state.step)

        return both

    def see(self, step: Step) -> None:
        """Start collecting for `step`, without blocking."""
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
        """Fetch Felix's settings until the API has answered once. They stay unknown without Calico or permission."""
        if self._felix is not None:
            return
        try:
            self._felix = self.kube.list_felix_configs(deadline_s=API_LIMIT_S)
        except KubeError as error:
            if isinstance(error, KubeRefused) and error.status in _NOT_TO_BE_HAD:
                self._felix = ()

    def _asked(self, step: Step) -> list[Asked]:
        """Look up each node's peer addresses. Whatever the API does not return stays unknown."""
        hosts = [self.hosts[name] for name in step.nodes]
        try:
            nodes = {n.hostname: n for n in self.kube.list_nodes(deadline_s=API_LIMIT_S)}
            pods = {p.job: p.ip for p in self.kube.list_pods(self.plan.run, deadline_s=API_LIMIT_S)}
        except KubeError:
            return [Asked(host) for host in hosts]
        names = [self.hostname(name) for name in step.nodes]
        jobs = [build_job_name(self.plan.run, step.index, name) for name in names]
        return [
            Asked(host, _address(nodes.get(other)), pods.get(job, ""), *_own(nodes.get(name)))
            for host, name, other, job in zip(hosts, names, reversed(names), reversed(jobs), strict=True)
        ]


def _address(node: NodeFacts | None) -> str:
    return node.internal_ips[0] if node is not None and node.internal_ips else ""


def _own(node: NodeFacts | None) -> tuple[Mapping[str, str], str]:
    return ({}, "") if node is None else (node.labels, node.name)


def _felix_of(node: str, found: tuple[calico.FelixFacts, ...]) -> Felix | None:
    """Without the node's name, per-node overrides cannot be resolved."""
    own = calico.resolve_felix_config(node, found) if node else None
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
    """One snapshot gives the configuration. Traffic needs two."""
    last = second or first
    if last is None:
        return None
    end = replace(probe.end_of(last, first), felix=felix)
    return {"end": end, "machine": replace(last.machine, seats=seats)}
