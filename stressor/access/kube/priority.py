"""The priority of load pods, which keeps them from displacing other pods (I13). No I/O.

The scheduler makes room for a pod by preempting pods of lower priority. Of the pods that use more than they request,
the kubelet evicts the one of lowest priority first. Load therefore uses a PriorityClass of the lowest value that never
preempts. Where that class cannot be had, load gets the cluster's default priority, and may not run on a node that
holds a pod below it. `pod_admission` finds out which case applies.
"""

import copy
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

PRIORITY_CLASS = "stressor-load"
LOWEST_PRIORITY = -(2**31)
"""A priority is a 32-bit integer."""
PREEMPTED_BY_SCHEDULER = "PreemptionByScheduler"
"""The reason of a pod's DisruptionTarget condition."""
PRIORITY_CLASS_REMEDY = (
    "have an administrator apply `stressor manifests rbac --profile run` again, which includes that class;"
    " first delete a class of that name with other values, and allow it in any policy or quota"
)


@dataclass(frozen=True, slots=True)
class PodPriority:
    """The priority of one pod, whose `name` is NAMESPACE/NAME."""

    value: int
    name: str


@dataclass(frozen=True, slots=True)
class LoadPriority:
    """The priority that load pods get if their spec has `pod_fields`.

    `problem` says why they cannot use the class. `is_assumed`: no dry run has confirmed `value`.
    """

    value: int
    pod_fields: Mapping[str, object] = field(default_factory=dict)
    problem: str = ""
    is_assumed: bool = False


CLASS_PRIORITY = LoadPriority(
    LOWEST_PRIORITY, {"priorityClassName": PRIORITY_CLASS, "priority": LOWEST_PRIORITY, "preemptionPolicy": "Never"}
)
"""The API server rejects a pod whose values differ from those of its class. A class of this name with other values
therefore never applies to load, even if it is replaced during a run (I11)."""


def assume_default_priority(problem: str) -> LoadPriority:
    """Return priority 0, as without a default class. The API server rejects the pods if that is wrong (I11)."""
    return LoadPriority(0, {"priority": 0}, problem, is_assumed=True)


def build_priority_class() -> dict[str, object]:
    """Build the class. All runs share it, so it has no run label, and no cleanup deletes it."""
    return {
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": {"name": PRIORITY_CLASS, "labels": {"app.kubernetes.io/name": "stressor"}},
        "value": LOWEST_PRIORITY,
        "preemptionPolicy": "Never",
        "globalDefault": False,
        "description": "The load of stressor, which gives way to every other pod.",
    }


def set_job_priority(job: Mapping[str, object], priority: LoadPriority) -> dict[str, object]:
    """Return a copy of `job` whose pods get `priority`."""
    changed: dict[str, Any] = copy.deepcopy(dict(job))
    changed["spec"]["template"]["spec"].update(priority.pod_fields)
    return changed


def describe_missing_class(priority: LoadPriority) -> str:
    return (
        f"the load has priority {priority.value}, because it cannot use the PriorityClass {PRIORITY_CLASS}"
        f" ({priority.problem})"
    )


def describe_preemption(node: str) -> str:
    return (
        f"a load pod on {node} was preempted by a pod of higher priority, which is no fault of the cluster:"
        " run again when that node is quiet, or with fewer pods"
    )


def describe_lower_pod(node: str, pod: PodPriority, priority: LoadPriority) -> str:
    return (
        f"the load could displace pod {pod.name} on node {node}, which has priority {pod.value}:"
        f" {describe_missing_class(priority)}"
    )
