"""Compare a load pod with what admission made of it, and describe the changes that are allowed. No I/O.

`kube.job.describe_admission_changes` finds those that are not.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from stressor.access.kube.images import is_local_image
from stressor.access.kube.job import CONTAINER, RUN_LABEL
from stressor.access.kube.model import PodChanges
from stressor.base.common.units import parse_quantity

OPT_OUT_REMEDY = (
    "to opt out of injection, set stressor_pod_labels or stressor_pod_annotations in the inventory,"
    ' for example stressor_pod_labels: {sidecar.istio.io/inject: "false"}'
)
WAITING_PODS_REMEDY = f"remove beyond_ceiling and request only the pods that fit; or, {OPT_OUT_REMEDY}"
REGISTRY_REMEDY = "run `stressor image push REGISTRY/NAME:TAG`, and set stressor_load_image to that name"
UNKNOWN_FIELDS_REMEDY = f"check what they do, or exempt objects with the label {RUN_LABEL} from that webhook or policy"

_Container = Mapping[str, Any]


def compare_pods(submitted: Mapping[str, Any], admitted: Mapping[str, Any]) -> PodChanges:
    """Return what admission changed. `admitted` must still have the load container."""
    (requested,) = submitted["spec"]["containers"]
    containers, init_containers = admitted["spec"]["containers"], admitted["spec"].get("initContainers", [])
    load = next(container for container in containers if container.get("name") == CONTAINER)
    added = [container for container in (*init_containers, *containers) if container is not load]
    return PodChanges(
        image=load.get("image", ""),
        is_always_pulled=load.get("imagePullPolicy") == "Always",
        added_containers=tuple(container.get("name", "") for container in added),
        unrestricted_containers=tuple(
            container.get("name", "") for container in added if not _is_restricted(container)
        ),
        resources=_list_resource_changes(requested, load),
        ordinary_sidecars=tuple(container.get("name", "") for container in containers if container is not load),
        priority=admitted["spec"].get("priority", 0),
    )


def describe_impossible_pull(changes: PodChanges) -> str:
    """Return why the pod's image can never start, or ""."""
    if not (changes.is_always_pulled and is_local_image(changes.image)):
        return ""
    return f"admission sets imagePullPolicy: Always (AlwaysPullImages), but {changes.image} is in no registry"


def describe_blocked_waiting_pods(changes: PodChanges) -> str:
    """Return why a pod that waits for another to end could never start, or ""."""
    if not changes.ordinary_sidecars:
        return ""
    names = ", ".join(changes.ordinary_sidecars)
    return (
        f"admission adds sidecars ({names}) that keep a pod running after its load has ended,"
        " so the pods that beyond_ceiling lets wait would never start"
    )


def describe_added_containers(changes: PodChanges) -> str:
    names = ", ".join(changes.added_containers)
    return f"admission adds containers to the load pods ({names}); the results include their cost"


def describe_resource_changes(changes: PodChanges) -> str:
    return f"admission changes the load container's {', '.join(changes.resources)}; the load may differ from the plan"


def describe_unknown_fields(names: Sequence[str]) -> str:
    return f"admission adds fields whose effect on the load stressor does not know ({', '.join(names)})"


def _list_resource_changes(requested: _Container, admitted: _Container) -> tuple[str, ...]:
    changes = []
    for section, quantities in requested["resources"].items():
        admitted_quantities = admitted.get("resources", {}).get(section, {})
        for name, quantity in quantities.items():
            admitted_quantity = admitted_quantities.get(name)
            # The API server rewrites 1000m as 1, so the text cannot be compared.
            if parse_quantity(admitted_quantity) != parse_quantity(quantity):
                changes.append(f"{section}.{name} from {quantity} to {admitted_quantity or 'none'}")
    return tuple(changes)


def _is_restricted(container: _Container) -> bool:
    """Return whether the container's own settings meet the restricted Pod Security level.

    It inherits a user and a seccomp profile from the load pod. See k8s.io/pod-security-admission/policy.
    """
    context = container.get("securityContext", {})
    capabilities = context.get("capabilities", {})
    may_be_root = context.get("runAsNonRoot") is False or context.get("runAsUser") == 0
    may_escalate = context.get("privileged") is True or context.get("allowPrivilegeEscalation") is not False
    drops_all = "ALL" in capabilities.get("drop", ())
    adds_forbidden = bool(set(capabilities.get("add", ())) - {"NET_BIND_SERVICE"})
    return drops_all and not (may_be_root or may_escalate or adds_forbidden)
