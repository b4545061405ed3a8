from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TypeVar

from stressor.core.psi_cost import Reported, reckoned
from stressor.errors import KubeError
from stressor.kube.base import AccessQuery, Kube, NodeFacts
from stressor.kube.pods import NodeRequests
from stressor.probes.cadvisor import CadvisorPage, parse
from stressor.remote.deadline import Deadline

AT_ONCE = 4
"""A cAdvisor page may be tens of MB, and all of them pass through the API server."""
PAGE_S = 15.0
"""The API server would wait longer for a node that is down, which would block the other requests."""
PROXY = AccessQuery("get", "nodes", subresource="proxy")
NO_TIME = "not queried: the time limit was reached (--timeout)"
_NOT_ALLOWED = "these credentials may not get nodes/proxy"

T = TypeVar("T")


def each(
    kube: Kube, nodes: Iterable[NodeFacts], ask: Callable[[str, Deadline], T], deadline_s: float
) -> Mapping[str, T | str]:
    """Call `query` for each node within `deadline_s` in total, Ready nodes first. Returns results or reasons.

    nodes/proxy also allows running commands in pods, so it is used if granted but never requested.
    """
    end = Deadline.after(deadline_s)
    names = [node.name for node in sorted(nodes, key=lambda node: node.ready is not True)]
    (access,) = kube.review_access((PROXY,), deadline_s=end.remaining_s())
    if not access.allowed:
        return dict.fromkeys(names, access.reason if access.allowed is None else _NOT_ALLOWED)
    with ThreadPoolExecutor(AT_ONCE, thread_name_prefix="kubelet") as pool:
        return dict(zip(names, pool.map(lambda node: ask(node, end), names), strict=True))


def page(kube: Kube, node: str, end: Deadline) -> CadvisorPage | str:
    """Return the node's parsed cAdvisor metrics, or the reason why they are unavailable."""
    if end.passed():
        return NO_TIME
    try:
        return parse(kube.read_cadvisor(node, deadline_s=min(end.remaining_s(), PAGE_S)))
    except KubeError as error:
        return str(error)


def reported(kube: Kube, deadline_s: float) -> tuple[Reported, ...]:
    """Count each node's cgroups. If a kubelet cannot be queried, estimate them from its pods.

    `deadline_s` applies to all kubelets together, and again to each list request. Raises KubeError if nodes or pods
    cannot be listed.
    """
    nodes = kube.list_nodes(deadline_s=deadline_s)
    found = each(kube, nodes, partial(page, kube), deadline_s)
    pods: Mapping[str, NodeRequests] = {}
    if any(isinstance(one, str) for one in found.values()):
        pods = {one.node: one for one in kube.list_node_requests(deadline_s=deadline_s)}
    return tuple(_reported(node.name, found[node.name], pods.get(node.name)) for node in nodes)


def _reported(node: str, told: CadvisorPage | str, asked: NodeRequests | None) -> Reported:
    if isinstance(told, CadvisorPage):
        return Reported(node, told.cgroups, told.around)
    if asked is None:
        return reckoned(node, 0, 0, told)
    return reckoned(node, asked.pods, asked.containers, told)
