"""Collect PSI support from hosts, cgroup counts from kubelets, and series counts from Prometheus."""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from typing import Any

from stressor.common.concurrency import Deadline
from stressor.core.psi_status import HostPsiSupport, KubeletPsiState, NodePsiStatus, evaluate_psi_status
from stressor.engine import cadvisor
from stressor.errors import KubeError
from stressor.kube.model import Kube, NodeFacts
from stressor.kube.nodes import match_nodes
from stressor.model import Host
from stressor.probes import psi_support
from stressor.probes.cadvisor import CadvisorCounts
from stressor.ssh.base import Completed, Remote, Unreachable
from stressor.ssh.dialer import HandshakeLimiter
from stressor.ssh.handshake_limit import HandshakeLimited

MAX_PARALLEL_HOSTS = 16
HOST_DEADLINE_S = 15.0
CONFIGZ_TIMEOUT_S = 5.0
Connect = Callable[[Host, int], Remote]
FeatureGates = Mapping[str, bool]


def collect_psi_statuses(
    hosts: Sequence[Host], connect: Connect, kube: Kube | str, deadline_s: float
) -> tuple[NodePsiStatus, ...]:
    """Return the PSI status of each host, in order. Never raises: a host that does not respond is unknown.

    `kube` is the API, or the reason why it is unavailable. Hosts and API are queried in parallel, each within
    `deadline_s` in total.
    """
    probe = partial(_probe_host_support, connect, HandshakeLimiter(), Deadline.after(deadline_s))
    with ThreadPoolExecutor(MAX_PARALLEL_HOSTS, thread_name_prefix="psi") as pool:
        kubelet_future = pool.submit(collect_kubelet_states, hosts, kube, deadline_s)
        support = list(pool.map(probe, hosts))
        kubelet_states = kubelet_future.result()
    return tuple(
        evaluate_psi_status(host.name, host_support, kubelet_states[host.name])
        for host, host_support in zip(hosts, support, strict=True)
    )


def _probe_host_support(
    connect: Connect, handshakes: HandshakeLimiter, deadline: Deadline, host: Host
) -> HostPsiSupport | str:
    """Use the first route that reaches the host."""
    if deadline.is_expired():
        return cadvisor.TIME_LIMIT_REACHED
    for route in range(max(len(host.routes), 1)):
        with closing(connect(host, route)) as remote:
            if isinstance(remote, HandshakeLimited):
                remote.handshake_slot = handshakes.hold_slot
            outcome = remote.run(
                psi_support.build_support_probe_argv(), deadline_s=min(deadline.remaining_s(), HOST_DEADLINE_S)
            )
        if not isinstance(outcome, Unreachable) or deadline.is_expired():
            break
    if isinstance(outcome, Completed):
        text = outcome.stdout.decode("utf-8", "replace")
        return psi_support.parse_psi_support(text) or "its output was truncated"
    if isinstance(outcome, Unreachable):
        return f"unreachable: {outcome.reason}"
    return f"no response within {outcome.after_s:g} s"


def collect_kubelet_states(
    hosts: Sequence[Host], kube: Kube | str, deadline_s: float
) -> Mapping[str, KubeletPsiState | str]:
    """Return each host's kubelet PSI state by host name, or the reason why it is unknown."""
    if isinstance(kube, str):
        return {host.name: kube for host in hosts}
    deadline = Deadline.after(deadline_s)
    try:
        nodes = kube.list_nodes(deadline_s=deadline.remaining_s())
    except KubeError as error:
        return {host.name: str(error) for host in hosts}
    host_nodes = match_nodes(hosts, nodes)
    # Deduplicate by name: two inventory hosts may be the same node.
    unique_nodes = {node.name: node for node in host_nodes.values()}.values()
    responses = cadvisor.query_kubelets(kube, unique_nodes, partial(_query_kubelet, kube), deadline.remaining_s())
    return {host.name: _build_kubelet_state(host_nodes.get(host.name), responses) for host in hosts}


KubeletResponse = tuple[FeatureGates | None, CadvisorCounts | str]
"""A kubelet's feature gates and its cAdvisor metrics."""


def _build_kubelet_state(
    node: NodeFacts | None, responses: Mapping[str, KubeletResponse | str]
) -> KubeletPsiState | str:
    if node is None:
        return "this host is not a node of the cluster"
    response = responses[node.name]
    gates, page = (None, response) if isinstance(response, str) else response
    series = page if isinstance(page, str) else (page.pressure, page.nonzero)
    return KubeletPsiState(node.kubelet_version, gates, series)


def _query_kubelet(kube: Kube, node: str, deadline: Deadline) -> KubeletResponse:
    return _fetch_feature_gates(kube, node, deadline), cadvisor.fetch_cadvisor_page(kube, node, deadline)


def _fetch_feature_gates(kube: Kube, node: str, deadline: Deadline) -> FeatureGates | None:
    """Return the feature gates that the kubelet's configuration sets, or None if it cannot be read."""
    try:
        document: Any = kube.read_configz(node, deadline_s=min(deadline.remaining_s(), CONFIGZ_TIMEOUT_S))
        gates = document["kubeletconfig"].get("featureGates") or {}
        return {str(name): on for name, on in gates.items() if isinstance(on, bool)}
    except (KubeError, KeyError, TypeError, AttributeError):
        return None
