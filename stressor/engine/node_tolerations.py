"""Tolerations for the Jobs of `pull` and `drill`.

These Jobs only sleep and have no phase file, but must reach every node that a phase might use. So
each tolerates the taints that its own node has, except those for node conditions.
"""

from stressor.core.taints import build_tolerations
from stressor.kube.base import Kube
from stressor.model import Toleration


def fetch_node_tolerations(kube: Kube, deadline_s: float) -> dict[str, tuple[Toleration, ...]]:
    """The tolerations for each node, by its kubernetes.io/hostname label. Raises KubeError."""
    nodes = kube.nodes(deadline_s=deadline_s)
    return {node.hostname: build_tolerations(node.taints) for node in nodes}
