"""Collect PSI support from hosts, cgroup counts from kubelets, and series counts from Prometheus."""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from typing import Any

from stressor.core.nodes import match_nodes
from stressor.core.psi_status import Kubelet, Status, Support, judge
from stressor.engine import cadvisor
from stressor.engine.dialling import HandshakeLimiter
from stressor.errors import KubeError
from stressor.kube.base import Kube, NodeFacts
from stressor.model import Host
from stressor.probes import psi_support
from stressor.probes.cadvisor import CadvisorPage
from stressor.remote.base import Completed, Remote, Unreachable
from stressor.remote.deadline import Deadline
from stressor.remote.gate import HandshakeLimited

AT_ONCE = 16
HOST_DEADLINE_S = 15.0
GATES_S = 5.0
Connect = Callable[[Host, int], Remote]
Gates = Mapping[str, bool]


def statuses(hosts: Sequence[Host], connect: Connect, kube: Kube | str, deadline_s: float) -> tuple[Status, ...]:
    """Return the PSI status of each host, in order. Never raises: a host that does not respond is unknown.

    `kube` is the API, or the reason why it is unavailable. Hosts and API are queried in parallel, each within
    `deadline_s` in total.
    """
    ask = partial(_support, connect, HandshakeLimiter(), Deadline.after(deadline_s))
    with ThreadPoolExecutor(AT_ONCE, thread_name_prefix="psi") as pool:
        told = pool.submit(kubelets, hosts, kube, deadline_s)
        support = list(pool.map(ask, hosts))
        known = told.result()
    return tuple(judge(host.name, own, known[host.name]) for host, own in zip(hosts, support, strict=True))


def _support(connect: Connect, handshakes: HandshakeLimiter, end: Deadline, host: Host) -> Support | str:
    """Use the first route that reaches the host."""
    if end.passed():
        return cadvisor.NO_TIME
    for route in range(max(len(host.routes), 1)):
        with closing(connect(host, route)) as remote:
            if isinstance(remote, HandshakeLimited):
                remote.handshake_slot = handshakes.hold_slot
            outcome = remote.run(psi_support.argv(), deadline_s=min(end.remaining_s(), HOST_DEADLINE_S))
        if not isinstance(outcome, Unreachable) or end.passed():
            break
    if isinstance(outcome, Completed):
        text = outcome.stdout.decode("utf-8", "replace")
        return psi_support.parse(text) or "its output was truncated"
    if isinstance(outcome, Unreachable):
        return f"unreachable: {outcome.reason}"
    return f"no response within {outcome.after_s:g} s"


def kubelets(hosts: Sequence[Host], kube: Kube | str, deadline_s: float) -> Mapping[str, Kubelet | str]:
    """Return each host's kubelet PSI state by host name, or the reason why it is unknown."""
    if isinstance(kube, str):
        return {host.name: kube for host in hosts}
    end = Deadline.after(deadline_s)
    try:
        nodes = kube.list_nodes(deadline_s=end.remaining_s())
    except KubeError as error:
        return {host.name: str(error) for host in hosts}
    found = match_nodes(hosts, nodes)
    # Deduplicate by name: two inventory hosts may be the same node.
    asked = {node.name: node for node in found.values()}.values()
    told = cadvisor.each(kube, asked, partial(_ask, kube), end.remaining_s())
    return {host.name: _kubelet(found.get(host.name), told) for host in hosts}


Told = tuple[Gates | None, CadvisorPage | str]
"""A kubelet's feature gates and its cAdvisor metrics."""


def _kubelet(node: NodeFacts | None, told: Mapping[str, Told | str]) -> Kubelet | str:
    if node is None:
        return "this host is not a node of the cluster"
    answer = told[node.name]
    gates, page = (None, answer) if isinstance(answer, str) else answer
    series = page if isinstance(page, str) else (page.pressure, page.moved)
    return Kubelet(node.kubelet_version, gates, series)


def _ask(kube: Kube, node: str, end: Deadline) -> Told:
    return _gates(kube, node, end), cadvisor.page(kube, node, end)


def _gates(kube: Kube, node: str, end: Deadline) -> Gates | None:
    """Return the feature gates that the kubelet's configuration sets, or None if it cannot be read."""
    try:
        document: Any = kube.read_configz(node, deadline_s=min(end.remaining_s(), GATES_S))
        gates = document["kubeletconfig"].get("featureGates") or {}
        return {str(name): on for name, on in gates.items() if isinstance(on, bool)}
    except (KubeError, KeyError, TypeError, AttributeError):
        return None
