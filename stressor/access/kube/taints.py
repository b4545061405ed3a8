"""Choose tolerations for stressor's Jobs, and find the taints that keep them off a node."""

from collections.abc import Iterable, Sequence

from stressor.base.model.hosts import Taint
from stressor.base.model.plans import Step
from stressor.base.model.signals import Toleration

EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
BLOCKING_EFFECTS = ("NoSchedule", "NoExecute")
NODE_CONDITION_PREFIX = "node.kubernetes.io/"
"""Kubernetes sets these taints on unhealthy and cordoned nodes. No Job may tolerate them."""
CORDON = Taint(f"{NODE_CONDITION_PREFIX}unschedulable", "NoSchedule")
CONTROL_PLANE_TOLERATIONS = tuple(
    Toleration(key, "Exists")
    for key in (
        "node-role.kubernetes.io/control-plane",  # kubeadm, RKE2
        "node-role.kubernetes.io/master",  # kubeadm before 1.25
        "node-role.kubernetes.io/controlplane",  # Rancher's RKE
        "node-role.kubernetes.io/etcd",  # RKE2, RKE
        "CriticalAddonsOnly",  # RKE2's guide for dedicated servers
    )
)
"""For any value and effect, because these differ between distributions and installations."""


def list_tolerations(step: Step, host: str, node_taints: Sequence[Taint] | None = None) -> tuple[Toleration, ...]:
    """The tolerations of the step's Job on the inventory host `host`.

    Where the node's taints are known, it gets only the control-plane tolerations that it needs:
    admission policies often forbid them, also on clusters without such taints.
    """
    automatic = CONTROL_PLANE_TOLERATIONS if host in step.control_plane_nodes else ()
    if node_taints is not None:
        keys = {taint.key for taint in node_taints}
        automatic = tuple(toleration for toleration in automatic if toleration.key in keys)
    return tuple(dict.fromkeys((*automatic, *step.tolerations)))


def find_blocking_taints(
    taints: Iterable[Taint], tolerations: Sequence[Toleration], *, cordoned: bool = False
) -> tuple[Taint, ...]:
    """The taints that keep a pod with `tolerations` off a node. A cordoned node has CORDON among
    them, even before the node controller has set it."""
    return tuple(
        taint
        for taint in dict.fromkeys((*taints, CORDON) if cordoned else taints)
        if taint.effect in BLOCKING_EFFECTS and not any(_is_tolerated(toleration, taint) for toleration in tolerations)
    )


def build_tolerations(taints: Iterable[Taint]) -> tuple[Toleration, ...]:
    """An exact toleration for each blocking taint, except those for node conditions."""
    return tuple(
        Toleration(taint.key, "Equal", taint.value, taint.effect)
        for taint in find_blocking_taints(taints, ())
        if not is_node_condition(taint.key)
    )


def is_node_condition(key: str) -> bool:
    """Return whether Kubernetes itself manages taints with this key."""
    return key.startswith(NODE_CONDITION_PREFIX)


def format_taint(taint: Taint) -> str:
    """`key=value:effect`, as kubectl writes it."""
    value = f"={taint.value}" if taint.value else ""
    return f"{taint.key}{value}:{taint.effect}"


def format_toleration(toleration: Toleration) -> str:
    """Like `format_taint`, with `*` for any value or effect."""
    value = "*" if toleration.operator == "Exists" else toleration.value
    return format_taint(Taint(toleration.key, toleration.effect or "*", value))


def _is_tolerated(toleration: Toleration, taint: Taint) -> bool:
    return (
        toleration.key == taint.key
        and toleration.effect in ("", taint.effect)
        and (toleration.operator == "Exists" or toleration.value == taint.value)
    )
