"""Collect PSI support from hosts, cgroup counts from kubelets, and series counts from Prometheus."""

import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

from stressor.access.config.settings import load_settings, resolve_settings
from stressor.access.inventory.loader import open_inventory
from stressor.access.kube.client import connect_cluster
from stressor.access.kube.kubeconfig import build_login, load_kubeconfig
from stressor.access.kube.model import AccessQuery, Kube, NodeFacts, NodeRequests
from stressor.access.kube.nodes import match_nodes
from stressor.access.prometheus.client import PrometheusServer, run_queries
from stressor.access.prometheus.query import NO_SERIES, MetricsProfile, PromQuery, TimeSpan
from stressor.access.ssh.base import Completed, Connect, Unreachable
from stressor.access.ssh.dialer import HandshakeLimiter
from stressor.access.ssh.handshake_limit import HandshakeLimited
from stressor.access.ssh.query import QueryFailure, run_query
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import ConfigError, KubeError, Refused
from stressor.base.model.hosts import Host, Role
from stressor.safety.cluster.connect import open_pinned_cluster
from stressor.safety.etcd.diagnose.collector import connect_host
from stressor.track.psi import status
from stressor.track.psi.cardinality import NodeCgroups, estimate_node_cgroups
from stressor.track.psi.status import (
    CadvisorCounts,
    HostPsiSupport,
    KubeletPsiState,
    NodePsiStatus,
    evaluate_psi_status,
    parse_cadvisor_metrics,
)

MAX_PARALLEL_KUBELETS = 4
"""A cAdvisor page may be tens of MB, and all of them pass through the API server."""
CADVISOR_TIMEOUT_S = 15.0
"""The API server would wait longer for a node that is down, which would block the other requests."""
NODE_PROXY_ACCESS = AccessQuery("get", "nodes", subresource="proxy")
TIME_LIMIT_REACHED = "not queried: the time limit was reached (--timeout)"
_NOT_ALLOWED = "these credentials may not get nodes/proxy"


def query_kubelets[T](
    kube: Kube, nodes: Iterable[NodeFacts], query: Callable[[str, Deadline], T], deadline_s: float
) -> Mapping[str, T | str]:
    """Call `query` for each node within `deadline_s` in total, Ready nodes first. Returns results or reasons.

    nodes/proxy also allows running commands in pods, so it is used if granted but never requested.
    """
    deadline = Deadline.after(deadline_s)
    names = [node.name for node in sorted(nodes, key=lambda node: node.ready is not True)]
    (access,) = kube.review_access((NODE_PROXY_ACCESS,), deadline_s=deadline.remaining_s())
    if not access.allowed:
        return dict.fromkeys(names, access.reason if access.allowed is None else _NOT_ALLOWED)
    with ThreadPoolExecutor(MAX_PARALLEL_KUBELETS, thread_name_prefix="kubelet") as pool:
        return dict(zip(names, pool.map(lambda node: query(node, deadline), names), strict=True))


def fetch_cadvisor_page(kube: Kube, node: str, deadline: Deadline) -> CadvisorCounts | str:
    """Return the node's parsed cAdvisor metrics, or the reason why they are unavailable."""
    if deadline.is_expired():
        return TIME_LIMIT_REACHED
    try:
        return parse_cadvisor_metrics(
            kube.read_cadvisor(node, deadline_s=min(deadline.remaining_s(), CADVISOR_TIMEOUT_S))
        )
    except KubeError as error:
        return str(error)


def count_node_cgroups(kube: Kube, deadline_s: float) -> tuple[NodeCgroups, ...]:
    """Count each node's cgroups. If a kubelet cannot be queried, estimate them from its pods.

    `deadline_s` applies to all kubelets together, and again to each list request. Raises KubeError if nodes or pods
    cannot be listed.
    """
    nodes = kube.list_nodes(deadline_s=deadline_s)
    pages = query_kubelets(kube, nodes, partial(fetch_cadvisor_page, kube), deadline_s)
    pods: Mapping[str, NodeRequests] = {}
    if any(isinstance(item, str) for item in pages.values()):
        pods = {item.node: item for item in kube.list_node_requests(deadline_s=deadline_s)}
    return tuple(_build_node_cgroups(node.name, pages[node.name], pods.get(node.name)) for node in nodes)


def _build_node_cgroups(node: str, result: CadvisorCounts | str, requests: NodeRequests | None) -> NodeCgroups:
    if isinstance(result, CadvisorCounts):
        return NodeCgroups(node, result.cgroups, result.pod_level)
    if requests is None:
        return estimate_node_cgroups(node, 0, 0, result)
    return estimate_node_cgroups(node, requests.pods, requests.containers, result)


MAX_PARALLEL_HOSTS = 16
HOST_DEADLINE_S = 15.0
CONFIGZ_TIMEOUT_S = 5.0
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
        return TIME_LIMIT_REACHED
    for route in range(max(len(host.routes), 1)):
        with closing(connect(host, route)) as remote:
            if isinstance(remote, HandshakeLimited):
                remote.handshake_slot = handshakes.hold_slot
            support = run_query(remote, status.build_support_query(), min(deadline.remaining_s(), HOST_DEADLINE_S))
        if not isinstance(support, QueryFailure):
            return support
        outcome = support.outcome
        if not isinstance(outcome, Unreachable) or deadline.is_expired():
            break
    if isinstance(outcome, Completed):
        return "its output was truncated"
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
    responses = query_kubelets(kube, unique_nodes, partial(_query_kubelet, kube), deadline.remaining_s())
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
    return _fetch_feature_gates(kube, node, deadline), fetch_cadvisor_page(kube, node, deadline)


def _fetch_feature_gates(kube: Kube, node: str, deadline: Deadline) -> FeatureGates | None:
    """Return the feature gates that the kubelet's configuration sets, or None if it cannot be read."""
    try:
        document: Any = kube.read_configz(node, deadline_s=min(deadline.remaining_s(), CONFIGZ_TIMEOUT_S))
        gates = document["kubeletconfig"].get("featureGates") or {}
        return {str(name): on for name, on in gates.items() if isinstance(on, bool)}
    except KubeError, KeyError, TypeError, AttributeError:
        return None


CGROUP_COUNT_QUERY = "count(container_memory_rss)"
"""This metric has one series per cgroup, and no other kubelet endpoint exposes it."""
HEAD_SERIES_QUERY = "max(prometheus_tsdb_head_series)"
_MAX_CLOCK_SKEW_S = 30.0


def query_stored_counts(server: PrometheusServer, timeout_s: float) -> tuple[int, int]:
    """Return the number of cgroups and of head series in Prometheus.

    Raises Refused if either is missing: an empty result is not a count of zero.
    """
    queries = tuple(PromQuery(text, text, instant=True) for text in (CGROUP_COUNT_QUERY, HEAD_SERIES_QUERY))
    now = TimeSpan("now", time.time() - 1, time.time())
    results = run_queries(MetricsProfile("psi-estimate", _MAX_CLOCK_SKEW_S, queries), [now], server, timeout_s)
    for result in results:
        if result.problems:
            # This command has no --set, which NO_SERIES suggests.
            problem = (
                "no series; check the job and label names" if result.problems[0] == NO_SERIES else result.problems[0]
            )
            raise Refused(f"--prometheus: {result.name}: {problem}", code="prometheus-series-missing")
    cgroups, head_series = (round(result.stats[0].max) for result in results)
    return cgroups, head_series


def collect_inventory_statuses(inventory: str | None, timeout_s: float) -> tuple[NodePsiStatus, ...]:
    """Return the PSI status of the inventory's nodes. Raises ConfigError.

    If the API is unavailable, the kubelet part of each status is unknown.
    """
    hosts = open_inventory(load_settings(os.environ, inventory_flag=inventory).inventory_path)
    node_hosts = [h for h in hosts.hosts if Role.BYSTANDER not in h.roles and not h.is_dedicated_etcd]
    kube: Kube | str
    try:
        kube = open_pinned_cluster(hosts)
    except (ConfigError, KubeError) as error:
        kube = str(error)
    return collect_psi_statuses(node_hosts, connect_host, kube, timeout_s)


def open_selected_cluster(inventory: str | None, kubeconfig: str | None, context: str | None) -> Kube:
    """Use an explicit kubeconfig, else the inventory's, else kubectl's default. Raises ConfigError or KubeError."""
    path = resolve_settings(os.environ, flags={"inventory": inventory}).get_effective("inventory").value
    if kubeconfig or context or path is None:
        return connect_cluster(build_login(load_kubeconfig(kubeconfig, os.environ, context=context)))
    return open_pinned_cluster(open_inventory(Path(str(path))))
