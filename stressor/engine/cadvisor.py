from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TypeVar

from stressor.common.concurrency import Deadline
from stressor.core.psi_cost import NodeCgroups, estimate_node_cgroups
from stressor.errors import KubeError
from stressor.kube.model import AccessQuery, Kube, NodeFacts, NodeRequests
from stressor.probes.cadvisor import CadvisorCounts, parse_cadvisor_metrics

MAX_PARALLEL_KUBELETS = 4
"""A cAdvisor page may be tens of MB, and all of them pass through the API server."""
CADVISOR_TIMEOUT_S = 15.0
"""The API server would wait longer for a node that is down, which would block the other requests."""
NODE_PROXY_ACCESS = AccessQuery("get", "nodes", subresource="proxy")
TIME_LIMIT_REACHED = "not queried: the time limit was reached (--timeout)"
_NOT_ALLOWED = "these credentials may not get nodes/proxy"

T = TypeVar("T")


def query_kubelets(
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
