"""Collect both nodes' network facts during a network step, for the journal.

Two snapshots under load give the load's counter deltas. The run never waits for them, and a host that does not respond
is omitted.
"""

import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus

from stressor.access.kube.job import build_job_name
from stressor.access.kube.model import FelixFacts, Kube, KubeRefused, drop_surplus_pods, resolve_felix_config
from stressor.access.ssh.base import Remote
from stressor.access.ssh.query import get_value, run_query
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Host
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.measure.workloads.base.collector_threads import start_collector
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.base.network_policies import record_policies
from stressor.measure.workloads.network import parse, spec
from stressor.measure.workloads.network.analysis import NETWORK_TOPIC
from stressor.measure.workloads.network.overlay import FelixSettings
from stressor.measure.workloads.network.parse import NetworkSnapshot
from stressor.safety.storage.clients import query_servers
from stressor.safety.storage.parse import NovaServer

SNAPSHOT_TIMEOUT_S = 5.0
"""For one snapshot of one host, including the SSH login."""
API_TIMEOUT_S = 2.0
HYPERVISOR_QUERY_TIMEOUT_S = 30.0
_UNAVAILABLE_STATUSES = (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
SNAPSHOT_GAP_RATIO = 0.5
"""The share of the load's duration between the snapshots. The first follows the guards' report and an SSH login, so
this keeps the second within the load."""


def query_hypervisors(
    plan: Plan, hosts: Iterable[Host], warn: Callable[[str], None]
) -> Mapping[str, Mapping[str, str]]:
    """Return the hypervisors of the nodes under network load. `warn` gets a line for each failed query."""
    loaded = {node for step in plan.steps if step.kind == spec.KIND for node in step.nodes}
    results = query_servers((host for host in hosts if host.name in loaded), Deadline.after(HYPERVISOR_QUERY_TIMEOUT_S))
    for name, server in results.items():
        if isinstance(server, str):
            warn(f"NOTE  the hypervisor of {name} is unknown: {server}")
    return {name: server.hypervisors for name, server in results.items() if isinstance(server, NovaServer)}


@dataclass(frozen=True, slots=True)
class NetworkTarget:
    """A host, with the addresses of the other node and of its pod (empty: unknown). `name` is its node name."""

    host: Host
    peer_address: str = ""
    peer_pod_address: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    name: str = ""


@dataclass(slots=True)
class NetworkCollector:
    """Collects network facts once per network step. `hostname` returns a node's kubernetes.io/hostname label.
    `hypervisors` holds Nova's answers from before the run."""

    plan: Plan
    hosts: Mapping[str, Host]
    hostname: Callable[[str], str]
    kube: Kube
    connect: Callable[[Host], Remote]
    record_fact: FactRecorder
    halted: threading.Event
    hypervisors: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    _collected: set[int] = field(default_factory=set, init=False)
    _felix: tuple[FelixFacts, ...] | None = field(default=None, init=False)

    def observe_event(self, state: RunState, event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        """Start collecting once the load is running on all nodes of a step."""
        if state.stage is Stage.LOADING:
            self.start_collection(state.step)
        # The client gives up long before its server does, so the answer is recorded while the step still runs.
        if isinstance(event, ev.LoadFinished) and event.result.metrics.get(spec.CONNECTIONS) == 0:
            record = partial(record_policies, self.kube, self.plan.namespace, self.record_fact, event.step)
            start_collector(record, "network-policies")

    def start_collection(self, step: Step) -> None:
        """Start collecting for `step`, without blocking."""
        if step.kind != spec.KIND or step.index in self._collected:
            return
        self._collected.add(step.index)
        start_collector(partial(self._collect_step, step), "network")

    def _collect_step(self, step: Step) -> None:
        targets = self._build_targets(step)
        remotes = [self.connect(entry.host) for entry in targets]
        try:
            first = [_take_snapshot(*pair) for pair in zip(remotes, targets, strict=True)]
            start_collector(self.fetch_felix_settings, "network-felix")
            self.halted.wait(SNAPSHOT_GAP_RATIO * (step.warm_up_s + step.hold_s))
            second = first
            if not self.halted.is_set():
                second = [_take_snapshot(*pair) for pair in zip(remotes, targets, strict=True)]
        finally:
            for remote in remotes:
                remote.close()
        hypervisors = [self.hypervisors.get(entry.host.name, {}) for entry in targets]
        felix = [_resolve_felix_settings(entry.name, self._felix or ()) for entry in targets]
        records = [_build_node_record(*inputs) for inputs in zip(first, second, hypervisors, felix, strict=True)]
        self.record_fact(step.index, NETWORK_TOPIC, {"nodes": [entry for entry in records if entry is not None]})

    def fetch_felix_settings(self) -> None:
        """Fetch Felix's settings until the API has answered once. They stay unknown without Calico or permission."""
        if self._felix is not None:
            return
        try:
            self._felix = self.kube.list_felix_configs(deadline_s=API_TIMEOUT_S)
        except KubeError as error:
            if isinstance(error, KubeRefused) and error.status in _UNAVAILABLE_STATUSES:
                self._felix = ()

    def _build_targets(self, step: Step) -> list[NetworkTarget]:
        """Look up each node's peer addresses. Whatever the API does not return stays unknown."""
        hosts = [self.hosts[name] for name in step.nodes]
        try:
            nodes = {n.hostname: n for n in self.kube.list_nodes(deadline_s=API_TIMEOUT_S)}
            listed = self.kube.list_pods(self.plan.run, self.plan.namespace, deadline_s=API_TIMEOUT_S)
            pods = {pod.job: pod.ip for pod in drop_surplus_pods(listed)}
        except KubeError:
            return [NetworkTarget(host) for host in hosts]
        names = [self.hostname(name) for name in step.nodes]
        jobs = [build_job_name(self.plan.run, step.index, name) for name in names]
        targets = []
        for host, name, peer_name, peer_job in zip(hosts, names, reversed(names), reversed(jobs), strict=True):
            node, peer = nodes.get(name), nodes.get(peer_name)
            peer_address = peer.internal_ips[0] if peer and peer.internal_ips else ""
            labels, node_name = (node.labels, node.name) if node else ({}, "")
            targets.append(NetworkTarget(host, peer_address, pods.get(peer_job, ""), labels, node_name))
        return targets


def _resolve_felix_settings(node: str, configs: tuple[FelixFacts, ...]) -> FelixSettings | None:
    """Without the node's name, per-node overrides cannot be resolved."""
    settings = resolve_felix_config(node, configs) if node else None
    return None if settings is None else FelixSettings(settings.offload_broken, settings.vxlan_mtu)


def _take_snapshot(remote: Remote, target: NetworkTarget) -> NetworkSnapshot | None:
    host, peers = target.host, (target.peer_address, target.peer_pod_address)
    query = parse.build_network_query(host.name, *peers, hypervisor=host.hypervisor, labels=target.labels)
    return get_value(run_query(remote, query, SNAPSHOT_TIMEOUT_S))


def _build_node_record(
    first: NetworkSnapshot | None,
    second: NetworkSnapshot | None,
    hypervisors: Mapping[str, str],
    felix: FelixSettings | None,
) -> Mapping[str, object] | None:
    """One snapshot gives the configuration. Traffic needs two."""
    last = second or first
    if last is None:
        return None
    node = replace(parse.build_node_network(last, first), felix=felix)
    return {"end": node, "machine": replace(last.machine, nova_hypervisors=hypervisors)}
