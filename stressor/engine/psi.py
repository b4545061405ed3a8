"""Asks nodes and their kubelets whether pressure (PSI) of containers is measured and published."""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from typing import Any

from stressor.core.nodes import nodes_of
from stressor.core.psi_status import Kubelet, Status, Support, judge
from stressor.engine import cadvisor
from stressor.engine.dialling import Handshakes
from stressor.errors import KubeError
from stressor.kube.base import Kube, NodeFacts
from stressor.model import Host
from stressor.probes import psi_support
from stressor.probes.cadvisor import CadvisorPage
from stressor.remote.base import Completed, Remote, Unreachable
from stressor.remote.deadline import Deadline
from stressor.remote.gate import Gated

AT_ONCE = 16
HOST_DEADLINE_S = 15.0
GATES_S = 5.0
Connect = Callable[[Host, int], Remote]
Gates = Mapping[str, bool]


def statuses(hosts: Sequence[Host], connect: Connect, kube: Kube | str, deadline_s: float) -> tuple[Status, ...]:
    """Of each host, in their order. `kube` is the cluster's API, or why there is none; `deadline_s`
    is for all hosts, and at the same time for all that the API is asked. Raises nothing: who does
    not answer is unknown."""
    ask = partial(_support, connect, Handshakes(), Deadline.after(deadline_s))
    with ThreadPoolExecutor(AT_ONCE, thread_name_prefix="psi") as pool:
        told = pool.submit(kubelets, hosts, kube, deadline_s)
        support = list(pool.map(ask, hosts))
        known = told.result()
    return tuple(judge(host.name, own, known[host.name]) for host, own in zip(hosts, support, strict=True))


def _support(connect: Connect, handshakes: Handshakes, end: Deadline, host: Host) -> Support | str:
    """Over the first route that leads there."""
    if end.passed():
        return cadvisor.NO_TIME
    for route in range(max(len(host.routes), 1)):
        with closing(connect(host, route)) as remote:
            if isinstance(remote, Gated):
                remote.turn = handshakes.turn
            outcome = remote.run(psi_support.argv(), deadline_s=min(end.remaining_s(), HOST_DEADLINE_S))
        if not isinstance(outcome, Unreachable) or end.passed():
            break
    if isinstance(outcome, Completed):
        text = outcome.stdout.decode("utf-8", "replace")
        return psi_support.parse(text) or "its answer was cut off"
    if isinstance(outcome, Unreachable):
        return f"not reached: {outcome.reason}"
    return f"no answer within {outcome.after_s:g} s"


def kubelets(hosts: Sequence[Host], kube: Kube | str, deadline_s: float) -> Mapping[str, Kubelet | str]:
    """What the API says of each host's kubelet, by the host's name, or why it says nothing."""
    if isinstance(kube, str):
        return {host.name: kube for host in hosts}
    end = Deadline.after(deadline_s)
    try:
        nodes = kube.nodes(deadline_s=end.remaining_s())
    except KubeError as error:
        return {host.name: str(error) for host in hosts}
    found = nodes_of(hosts, nodes)
    # By name: two hosts of an inventory may be one node.
    asked = {node.name: node for node in found.values()}.values()
    told = cadvisor.each(kube, asked, partial(_ask, kube), end.remaining_s())
    return {host.name: _kubelet(found.get(host.name), told) for host in hosts}


Told = tuple[Gates | None, CadvisorPage | str]
"""A kubelet's own feature gates, and its page."""


def _kubelet(node: NodeFacts | None, told: Mapping[str, Told | str]) -> Kubelet | str:
    if node is None:
        return "no node of the cluster is this host"
    answer = told[node.name]
    gates, page = (None, answer) if isinstance(answer, str) else answer
    series = page if isinstance(page, str) else (page.pressure, page.moved)
    return Kubelet(node.kubelet_version, gates, series)


def _ask(kube: Kube, node: str, end: Deadline) -> Told:
    return _gates(kube, node, end), cadvisor.page(kube, node, end)


def _gates(kube: Kube, node: str, end: Deadline) -> Gates | None:
    """Those that its configuration sets; None where it could not be read."""
    try:
        document: Any = kube.configz(node, deadline_s=min(end.remaining_s(), GATES_S))
        gates = document["kubeletconfig"].get("featureGates") or {}
        return {str(name): on for name, on in gates.items() if isinstance(on, bool)}
    except (KubeError, KeyError, TypeError, AttributeError):
        return None
