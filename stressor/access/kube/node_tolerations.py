"""Tolerations for the Jobs of `pull` and `drill`."""

from stressor.access.kube.model import Kube
from stressor.access.kube.taints import build_tolerations
from stressor.base.model.signals import Toleration

# The Jobs of `pull` and `drill` only sleep, but must reach every node that a phase might use. Each tolerates its
# node's taints, except those for node conditions.


def fetch_node_tolerations(kube: Kube, deadline_s: float) -> dict[str, tuple[Toleration, ...]]:
    """The tolerations for each node, by its kubernetes.io/hostname label. Raises KubeError."""
    nodes = kube.list_nodes(deadline_s=deadline_s)
    return {node.hostname: build_tolerations(node.taints) for node in nodes}
