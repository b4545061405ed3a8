from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from stressor.common.units import parse_quantity
from stressor.kube.base import AccessQuery, AccessResult, NodeImages, RunNamespace
from stressor.kube.events import EventFacts
from stressor.kube.facts import ApiObject, get_annotations, get_labels, get_metadata, parse_job
from stressor.kube.limits import LimitFacts, LimitRangeFacts, QuotaFacts
from stressor.kube.pods import NodeRequests
from stressor.kube.volumes import FreeVolume, StorageClassFacts
from stressor.workloads.job import RUN_LABEL

_DEFAULT_CLASS_ANNOTATIONS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)
FINISHED_PHASES = ("Succeeded", "Failed")


def parse_access_review(query: AccessQuery, review: ApiObject) -> AccessResult:
    """Parse a SelfSubjectAccessReview. A denial with an evaluation error is unknown, as it may be incomplete."""
    status = review.get("status") or {}
    allowed, error = status.get("allowed"), str(status.get("evaluationError") or "")
    reason = str(status.get("reason") or "")
    if not isinstance(allowed, bool):
        return AccessResult(query, None, error or "the access review returned no result")
    if not allowed and error:
        return AccessResult(query, None, error)
    return AccessResult(query, allowed, reason)


def parse_event(api_object: ApiObject) -> EventFacts:
    """Parse a v1 Event. Repeats are counted in the event or in its series."""
    involved, series = api_object.get("involvedObject") or {}, api_object.get("series") or {}
    return EventFacts(
        uid=get_metadata(api_object).get("uid", ""),
        reason=api_object.get("reason") or "",
        kind=involved.get("kind", ""),
        namespace=involved.get("namespace", ""),
        name=involved.get("name", ""),
        message=api_object.get("message") or "",
        count=series.get("count") or api_object.get("count") or 1,
    )


def parse_node_images(node: ApiObject) -> NodeImages:
    images = (node.get("status") or {}).get("images") or []
    names = (name for image in images for name in image.get("names") or [])
    return NodeImages(get_metadata(node).get("name", ""), tuple(names), len(images))


def parse_storage_class(api_object: ApiObject) -> StorageClassFacts:
    class_annotations = get_annotations(api_object)
    return StorageClassFacts(
        name=get_metadata(api_object).get("name", ""),
        provisioner=api_object.get("provisioner") or "",
        binding=api_object.get("volumeBindingMode") or "",
        reclaim=api_object.get("reclaimPolicy") or "",
        default=any(class_annotations.get(key) == "true" for key in _DEFAULT_CLASS_ANNOTATIONS),
        parameters=dict(api_object.get("parameters") or {}),
    )


def parse_volume(api_object: ApiObject) -> FreeVolume:
    spec = api_object.get("spec") or {}
    csi = spec.get("csi") or {}
    return FreeVolume(
        name=get_metadata(api_object).get("name", ""),
        storage_class=spec.get("storageClassName") or "",
        driver=csi.get("driver") or "",
        attributes=dict(csi.get("volumeAttributes") or {}),
        handle=csi.get("volumeHandle") or "",
    )


def is_volume_free(volume: ApiObject) -> bool:
    """Return whether a claim can bind the volume. Kubernetes prefers it to provisioning a new one."""
    claimed = (volume.get("spec") or {}).get("claimRef")
    return not claimed and (volume.get("status") or {}).get("phase") == "Available"


def parse_quota(api_object: ApiObject) -> QuotaFacts:
    """Parse a ResourceQuota. The status holds the enforced limits; the spec is the fallback."""
    spec, status = api_object.get("spec") or {}, api_object.get("status") or {}
    return QuotaFacts(
        namespace=get_metadata(api_object).get("namespace", ""),
        name=get_metadata(api_object).get("name", ""),
        hard=_parse_quantities(status.get("hard") or spec.get("hard")),
        used=_parse_quantities(status.get("used")),
        scopes=_parse_scopes(spec),
    )


def parse_cluster_quota(api_object: ApiObject) -> QuotaFacts:
    """Parse an OpenShift ClusterResourceQuota, with the total usage of its namespaces."""
    spec = (api_object.get("spec") or {}).get("quota") or {}
    total = (api_object.get("status") or {}).get("total") or {}
    return QuotaFacts(
        namespace="",
        name=get_metadata(api_object).get("name", ""),
        hard=_parse_quantities(total.get("hard") or spec.get("hard")),
        used=_parse_quantities(total.get("used")),
        scopes=_parse_scopes(spec),
    )


def is_selected_by_quota(api_object: ApiObject, namespace_labels: Mapping[str, str]) -> bool:
    """Return whether a ClusterResourceQuota selects a namespace with these labels and no annotations.

    Both selectors must match, and an absent one matches everything. An unknown operator matches, because an extra quota
    costs only a check while a missed one would reject the load.
    """
    selector = (api_object.get("spec") or {}).get("selector") or {}
    label_selector = selector.get("labels") or {}
    equal = (label_selector.get("matchLabels") or {}).items()
    return (
        not selector.get("annotations")
        and all(namespace_labels.get(key) == value for key, value in equal)
        and all(
            _is_expression_met(expression, namespace_labels)
            for expression in label_selector.get("matchExpressions") or []
        )
    )


def _is_expression_met(expression: Mapping[str, Any], namespace_labels: Mapping[str, str]) -> bool:
    """Evaluate a LabelSelectorRequirement. NotIn also matches a missing label."""
    value, values = namespace_labels.get(expression.get("key", "")), expression.get("values") or []
    results = {
        "In": value in values,
        "NotIn": value not in values,
        "Exists": value is not None,
        "DoesNotExist": value is None,
    }
    return results.get(expression.get("operator", ""), True)


def parse_limit_range(api_object: ApiObject) -> LimitRangeFacts:
    items = (api_object.get("spec") or {}).get("limits") or []
    return LimitRangeFacts(
        namespace=get_metadata(api_object).get("namespace", ""),
        name=get_metadata(api_object).get("name", ""),
        limits=tuple(
            LimitFacts(
                kind=item.get("type", ""),
                maximum=_parse_quantities(item.get("max")),
                minimum=_parse_quantities(item.get("min")),
                max_ratio=_parse_quantities(item.get("maxLimitRequestRatio")),
            )
            for item in items
        ),
    )


def parse_run_namespace(api_object: ApiObject, jobs: Iterable[ApiObject]) -> RunNamespace:
    """Parse a run's namespace. `jobs` are the Jobs with a run label in all namespaces."""
    meta, status = get_metadata(api_object), api_object.get("status") or {}
    name = meta.get("name", "")
    finalizers = [*((api_object.get("spec") or {}).get("finalizers") or []), *(meta.get("finalizers") or [])]
    namespace_jobs = (job for job in jobs if get_metadata(job).get("namespace") == name)
    return RunNamespace(
        name=name,
        run=get_labels(api_object).get(RUN_LABEL, ""),
        phase=status.get("phase", ""),
        live_jobs=sum(1 for job in namespace_jobs if _is_job_live(job)),
        terminating_since=meta.get("deletionTimestamp") or "",
        finalizers=tuple(finalizers),
        conditions=tuple(
            condition["message"]
            for condition in status.get("conditions") or []
            if condition.get("status") == "True" and condition.get("message")
        ),
    )


def _is_job_live(job: ApiObject) -> bool:
    facts = parse_job(job)
    ended = facts.condition in ("Complete", "Failed")
    return not ended and (not facts.suspended or facts.active > 0)


def sum_node_requests(node: str, pods: Sequence[ApiObject]) -> NodeRequests:
    """Sum the requests of one node's pods."""
    return NodeRequests(
        node=node,
        cpu_cores=_sum_pod_requests(pods, "cpu"),
        memory_bytes=_sum_pod_requests(pods, "memory"),
        pods=len(pods),
        addresses=sum(not (pod.get("spec") or {}).get("hostNetwork") for pod in pods),
        containers=sum(_count_long_running(pod.get("spec") or {}) for pod in pods),
        images=tuple(sorted({pair for pod in pods if _is_system_pod(pod) for pair in _list_images(pod)})),
    )


def _is_system_pod(pod: ApiObject) -> bool:
    """Return whether this is a DaemonSet pod or a long-lived cluster component. Job pods are excluded."""
    meta = get_metadata(pod)
    owners = {str(owner.get("kind")) for owner in _filter_objects(meta.get("ownerReferences"))}
    if str(meta.get("namespace")).startswith(("kube-", "openshift-")):
        return bool(owners & {"DaemonSet", "ReplicaSet", "StatefulSet", "Node"})
    return "DaemonSet" in owners


def _list_images(pod: ApiObject) -> list[tuple[str, str]]:
    namespace, containers = (get_metadata(pod).get("namespace"), (pod.get("spec") or {}).get("containers"))
    return [(f"{namespace}/{c.get('name')}", str(c.get("image"))) for c in _filter_objects(containers)]


def _filter_objects(items: object) -> list[ApiObject]:
    return [item for item in items if isinstance(item, Mapping)] if isinstance(items, list) else []


def _count_long_running(spec: Mapping[str, Any]) -> int:
    """Count the containers that run as long as the pod, including sidecars."""
    init_containers = spec.get("initContainers") or []
    sidecars = [container for container in init_containers if container.get("restartPolicy") == "Always"]
    return len(sidecars) + len(spec.get("containers") or [])


def _sum_pod_requests(pods: Sequence[ApiObject], resource: str) -> float | None:
    return _sum_or_none(_get_pod_request(pod.get("spec") or {}, resource) for pod in pods)


def _get_pod_request(spec: Mapping[str, Any], resource: str) -> float | None:
    """Compute a pod's request as the scheduler does (k8s.io/component-helpers/resource).

    It is the pod-level request if set, or else the larger of containers plus sidecars and the largest init container
    plus the sidecars before it. Overhead is always added.
    """
    pod_level = ((spec.get("resources") or {}).get("requests") or {}).get(resource)
    overhead = (spec.get("overhead") or {}).get(resource, "0")
    requested = parse_quantity(pod_level) if pod_level is not None else _sum_container_requests(spec, resource)
    return _sum_or_none((requested, parse_quantity(overhead)))


def _sum_container_requests(spec: Mapping[str, Any], resource: str) -> float | None:
    sidecars: float | None = 0.0
    peaks: list[float | None] = []
    for container in spec.get("initContainers") or []:
        requested = _get_container_request(container, resource)
        if container.get("restartPolicy") == "Always":
            sidecars = _sum_or_none((sidecars, requested))
        else:
            peaks.append(_sum_or_none((sidecars, requested)))
    main = (_get_container_request(main_container, resource) for main_container in spec.get("containers") or [])
    known = [peak for peak in (*peaks, _sum_or_none((sidecars, *main))) if peak is not None]
    return max(known) if len(known) == len(peaks) + 1 else None


def _get_container_request(container: Mapping[str, Any], resource: str) -> float | None:
    requests = (container.get("resources") or {}).get("requests") or {}
    return parse_quantity(requests.get(resource, "0"))


def _sum_or_none(values: Iterable[float | None]) -> float | None:
    """Return the sum, or None if any value is None."""
    total = 0.0
    for value in values:
        if value is None:
            return None
        total += value
    return total


def _parse_quantities(quantities: object) -> Mapping[str, float | None]:
    if not isinstance(quantities, Mapping):
        return {}
    return {str(name): parse_quantity(text) for name, text in quantities.items()}


def _parse_scopes(spec: Mapping[str, Any]) -> tuple[str, ...]:
    selector = spec.get("scopeSelector") or {}
    expressions = (
        " ".join((expression.get("scopeName", ""), expression.get("operator", ""), *(expression.get("values") or [])))
        for expression in selector.get("matchExpressions") or []
    )
    return (*(spec.get("scopes") or []), *expressions)
