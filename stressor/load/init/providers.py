"""Recognise nodes that cannot run a guard, from what the API says of them. No I/O."""

import re
from dataclasses import dataclass

from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import detect_provider, is_windows_node

_EKS_COMPUTE_TYPES = {"fargate": "EKS Fargate", "auto": "EKS Auto Mode"}
_AUTOPILOT_NODE_PREFIX = "gk3-"
_EC2_PROVIDER_ID = re.compile(r"aws://.*/(i-[0-9a-f]+)")

COMMANDS_WITHOUT_LOAD = (
    "stressor psi estimate",
    "stressor psi relabel",
    "stressor profile collect",
    "stressor profile diff",
    "stressor metrics",
    "stressor changepoints",
    "stressor crossover",
    "stressor demo",
)
"""Commands that need neither SSH nor etcd."""


@dataclass(frozen=True, slots=True)
class UnsupportedPlatform:
    """A kind of node on which no guard can run. `limitation` continues a sentence that begins with `name`."""

    name: str
    limitation: str = "offers no SSH"


WINDOWS = UnsupportedPlatform("Windows", "can run neither a guard nor the Linux load image")


def detect_unsupported_platform(node: NodeFacts) -> UnsupportedPlatform | None:
    """Return the node's platform if it offers no root shell on a Linux host over SSH.

    Bottlerocket's optional sshd runs in a container, from which a guard could not see or kill the load.
    """
    if is_windows_node(node):
        return WINDOWS
    if compute_type := _EKS_COMPUTE_TYPES.get(node.labels.get("eks.amazonaws.com/compute-type", "")):
        return UnsupportedPlatform(compute_type)
    if node.name.startswith(_AUTOPILOT_NODE_PREFIX) and detect_provider((node,)) == "GKE":
        return UnsupportedPlatform("GKE Autopilot")
    if node.labels.get("type") == "virtual-kubelet":
        return UnsupportedPlatform("a virtual kubelet")
    for name in ("Talos", "Bottlerocket"):
        if node.os_image.startswith(name):
            return UnsupportedPlatform(name)
    return None


def find_instance_id(node: NodeFacts) -> str | None:
    """Return the node's EC2 instance ID, by which AWS Session Manager and EC2 Instance Connect address it."""
    match = _EC2_PROVIDER_ID.fullmatch(node.provider_id)
    return match[1] if match else None
