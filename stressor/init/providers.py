"""Recognise managed Kubernetes services, and nodes that have no SSH, from their labels and versions. No I/O."""

from collections.abc import Iterable

from stressor.kube.model import NodeFacts

_PROVIDER_BY_MARKER = {
    "eks.amazonaws.com/": "EKS",
    "-eks-": "EKS",
    "cloud.google.com/gke-": "GKE",
    "-gke.": "GKE",
    "kubernetes.azure.com/": "AKS",
    "doks.digitalocean.com/": "DigitalOcean Kubernetes",
    "lke.linode.com/": "LKE",
    "hypershift.openshift.io/": "OpenShift with a hosted control plane",
}
"""Parts of a node's label names or of its kubelet version."""
_EKS_COMPUTE_TYPES = {"fargate": "EKS Fargate", "auto": "EKS Auto Mode"}
_AUTOPILOT_NODE_PREFIX = "gk3-"

COMMANDS_WITHOUT_SSH = (
    "stressor psi estimate",
    "stressor psi relabel",
    "stressor profile collect",
    "stressor profile diff",
    "stressor metrics",
    "stressor changepoints",
    "stressor crossover",
    "stressor demo",
)


def detect_provider(nodes: Iterable[NodeFacts]) -> str | None:
    """Return the name of the managed service that the nodes seem to belong to."""
    texts = {text for node in nodes for text in (node.kubelet_version, *node.labels)}
    return next((name for marker, name in _PROVIDER_BY_MARKER.items() if any(marker in text for text in texts)), None)


def detect_platform_without_ssh(node: NodeFacts) -> str | None:
    """Return the node's platform if it offers no root shell on the host over SSH.

    Bottlerocket's optional sshd runs in a container, from which a guard could not see or kill the load.
    """
    if compute_type := _EKS_COMPUTE_TYPES.get(node.labels.get("eks.amazonaws.com/compute-type", "")):
        return compute_type
    if node.name.startswith(_AUTOPILOT_NODE_PREFIX) and detect_provider((node,)) == "GKE":
        return "GKE Autopilot"
    if node.labels.get("type") == "virtual-kubelet":
        return "a virtual kubelet"
    return next((name for name in ("Talos", "Bottlerocket") if node.os_image.startswith(name)), None)


def is_workers_only(nodes: Iterable[NodeFacts] | None) -> bool:
    """Return whether the API answered with nodes, none of which is a control-plane or etcd node."""
    listed = tuple(nodes or ())
    return bool(listed) and not any(node.is_control_plane_or_etcd for node in listed)
