"""The queries that the memory collector and its polls share."""

from collections.abc import Callable, Iterable

from stressor.access.kube.model import Kube, NodeFacts

HOST_DEADLINE_S = 15.0
"""What preflight accepts: 7 s for a login, and 8 s for a script."""
API_DEADLINE_S = 5.0


def fetch_nodes(kube: Kube, hostname: Callable[[str], str], loaded_hosts: Iterable[str]) -> dict[str, NodeFacts]:
    """Return all nodes, the loaded ones under their host's name. Raises KubeError."""
    names = {hostname(name): name for name in loaded_hosts}
    return {names.get(node.hostname, node.name): node for node in kube.list_nodes(deadline_s=API_DEADLINE_S)}
