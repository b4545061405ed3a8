"""Kubelets report each container, the pod's cgroup and its sandbox. Dropping the last two leaves a third of a small
pod's series. The rule requires a non-empty `pod` label: the node, its slices and its services also have an empty
`container`, and no other series reports their pressure."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class RelabelRule:
    """A Prometheus relabeling rule: `regex` must match all of the values of `labels`, joined by `;`."""

    labels: tuple[str, ...]
    regex: str
    action: str


DROP_POD_LEVEL_RULE = RelabelRule(("__name__", "container", "pod"), "container_pressure_.*;(POD|);.+", "drop")
"""CRI-O names the sandbox POD; containerd gives it no name."""
