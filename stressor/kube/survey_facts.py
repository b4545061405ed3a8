from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from stressor.kube.base import Access, AccessQuestion, NodeImages, RunNamespace
from stressor.kube.events import EventFacts
from stressor.kube.facts import Object, annotations, job_facts, labels, metadata
from stressor.kube.limits import LimitFacts, LimitRangeFacts, QuotaFacts
from stressor.kube.pods import NodeRequests
from stressor.kube.volumes import FreeVolume, StorageClassFacts
from stressor.quantity import quantity
from stressor.workloads.job import RUN_LABEL

_DEFAULT_CLASS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)
ENDED = ("Succeeded", "Failed")


def access(question: AccessQuestion, review: Object) -> Access:
    """Parse a SelfSubjectAccessReview. A denial with an evaluation error is unknown, as it may be incomplete."""
    status = review.get("status") or {}
    allowed, error = status.get("allowed"), str(status.get("evaluationError") or "")
    reason = str(status.get("reason") or "")
    if not isinstance(allowed, bool):
        return Access(question, None, error or "the access review returned no result")
    if not allowed and error:
        return Access(question, None, error)
    return Access(question, allowed, reason)


def event(thing: Object) -> EventFacts:
    """Parse a v1 Event. Repeats are counted in the event or in its series."""
    about, series = thing.get("involvedObject") or {}, thing.get("series") or {}
    return EventFacts(
        uid=metadata(thing).get("uid", ""),
        reason=thing.get("reason") or "",
        kind=about.get("kind", ""),
        namespace=about.get("namespace", ""),
        name=about.get("name", ""),
        message=thing.get("message") or "",
        count=series.get("count") or thing.get("count") or 1,
    )


def node_images(node: Object) -> NodeImages:
    images = (node.get("status") or {}).get("images") or []
    names = (name for image in images for name in image.get("names") or [])
    return NodeImages(metadata(node).get("name", ""), tuple(names), len(images))


def storage_class(thing: Object) -> StorageClassFacts:
    marks = annotations(thing)
    return StorageClassFacts(
        name=metadata(thing).get("name", ""),
        provisioner=thing.get("provisioner") or "",
        binding=thing.get("volumeBindingMode") or "",
        reclaim=thing.get("reclaimPolicy") or "",
        default=any(marks.get(mark) == "true" for mark in _DEFAULT_CLASS),
        parameters=dict(thing.get("parameters") or {}),
    )


def volume(thing: Object) -> FreeVolume:
    spec = thing.get("spec") or {}
    csi = spec.get("csi") or {}
    return FreeVolume(
        name=metadata(thing).get("name", ""),
        storage_class=spec.get("storageClassName") or "",
        driver=csi.get("driver") or "",
        attributes=dict(csi.get("volumeAttributes") or {}),
        handle=csi.get("volumeHandle") or "",
    )


def is_free(volume: Object) -> bool:
    """Return whether a claim can bind the volume. Kubernetes prefers it to provisioning a new one."""
    claimed = (volume.get("spec") or {}).get("claimRef")
    return not claimed and (volume.get("status") or {}).get("phase") == "Available"


def quota(thing: Object) -> QuotaFacts:
    """Parse a ResourceQuota. The status holds the enforced limits; the spec is the fallback."""
    spec, status = thing.get("spec") or {}, thing.get("status") or {}
    return QuotaFacts(
        namespace=metadata(thing).get("namespace", ""),
        name=metadata(thing).get("name", ""),
        hard=_figures(status.get("hard") or spec.get("hard")),
        used=_figures(status.get("used")),
        scopes=_scopes(spec),
    )


def cluster_quota(thing: Object) -> QuotaFacts:
    """Parse an OpenShift ClusterResourceQuota, with the total usage of its namespaces."""
    spec = (thing.get("spec") or {}).get("quota") or {}
    total = (thing.get("status") or {}).get("total") or {}
    return QuotaFacts(
        namespace="",
        name=metadata(thing).get("name", ""),
        hard=_figures(total.get("hard") or spec.get("hard")),
        used=_figures(total.get("used")),
        scopes=_scopes(spec),
    )


def selects(thing: Object, own: Mapping[str, str]) -> bool:
    """Return whether a ClusterResourceQuota selects a namespace with these labels and no annotations.

    Both selectors must match, and an absent one matches everything. An unknown operator matches, because an extra quota
    costs only a check while a missed one would reject the load.
    """
    selector = (thing.get("spec") or {}).get("selector") or {}
    wanted = selector.get("labels") or {}
    equal = (wanted.get("matchLabels") or {}).items()
    return (
        not selector.get("annotations")
        and all(own.get(key) == value for key, value in equal)
        and all(_expression(one, own) for one in wanted.get("matchExpressions") or [])
    )


def _expression(one: Mapping[str, Any], own: Mapping[str, str]) -> bool:
    """Evaluate a LabelSelectorRequirement. NotIn also matches a missing label."""
    value, values = own.get(one.get("key", "")), one.get("values") or []
    verdicts = {
        "In": value in values,
        "NotIn": value not in values,
        "Exists": value is not None,
        "DoesNotExist": value is None,
    }
    return verdicts.get(one.get("operator", ""), True)


def limit_range(thing: Object) -> LimitRangeFacts:
    items = (thing.get("spec") or {}).get("limits") or []
    return LimitRangeFacts(
        namespace=metadata(thing).get("namespace", ""),
        name=metadata(thing).get("name", ""),
        limits=tuple(
            LimitFacts(
                kind=item.get("type", ""),
                most=_figures(item.get("max")),
                least=_figures(item.get("min")),
                most_ratio=_figures(item.get("maxLimitRequestRatio")),
            )
            for item in items
        ),
    )


def run_namespace(thing: Object, jobs: Iterable[Object]) -> RunNamespace:
    """Parse a run's namespace. `jobs` are the Jobs with a run label in all namespaces."""
    meta, status = metadata(thing), thing.get("status") or {}
    name = meta.get("name", "")
    held = [*((thing.get("spec") or {}).get("finalizers") or []), *(meta.get("finalizers") or [])]
    own = (job for job in jobs if metadata(job).get("namespace") == name)
    return RunNamespace(
        name=name,
        run=labels(thing).get(RUN_LABEL, ""),
        phase=status.get("phase", ""),
        live_jobs=sum(1 for job in own if _lives(job)),
        terminating_since=meta.get("deletionTimestamp") or "",
        finalizers=tuple(held),
        conditions=tuple(
            one["message"]
            for one in status.get("conditions") or []
            if one.get("status") == "True" and one.get("message")
        ),
    )


def _lives(job: Object) -> bool:
    facts = job_facts(job)
    ended = facts.condition in ("Complete", "Failed")
    return not ended and (not facts.suspended or facts.active > 0)


def node_requests(node: str, pods: Sequence[Object]) -> NodeRequests:
    """Sum the requests of one node's pods."""
    return NodeRequests(
        node=node,
        cpu_cores=_total(pods, "cpu"),
        memory_bytes=_total(pods, "memory"),
        pods=len(pods),
        addresses=sum(not (pod.get("spec") or {}).get("hostNetwork") for pod in pods),
        containers=sum(_lasting(pod.get("spec") or {}) for pod in pods),
        images=tuple(sorted({pair for pod in pods if _of_system(pod) for pair in _images(pod)})),
    )


def _of_system(pod: Object) -> bool:
    """Return whether this is a DaemonSet pod or a long-lived cluster component. Job pods are excluded."""
    meta = metadata(pod)
    owners = {str(one.get("kind")) for one in _objects(meta.get("ownerReferences"))}
    if str(meta.get("namespace")).startswith(("kube-", "openshift-")):
        return bool(owners & {"DaemonSet", "ReplicaSet", "StatefulSet", "Node"})
    return "DaemonSet" in owners


def _images(pod: Object) -> list[tuple[str, str]]:
    namespace, containers = (
        metadata(pod).get("namespace"),
        (pod.get("spec") or {}).get("containers"),
    )
    return [(f"{namespace}/{c.get('name')}", str(c.get("image"))) for c in _objects(containers)]


def _objects(things: object) -> list[Object]:
    return [one for one in things if isinstance(one, Mapping)] if isinstance(things, list) else []


def _lasting(spec: Mapping[str, Any]) -> int:
    """Count the containers that run as long as the pod, including sidecars."""
    first = spec.get("initContainers") or []
    beside = [one for one in first if one.get("restartPolicy") == "Always"]
    return len(beside) + len(spec.get("containers") or [])


def _total(pods: Sequence[Object], resource: str) -> float | None:
    return _sum(_pod_request(pod.get("spec") or {}, resource) for pod in pods)


def _pod_request(spec: Mapping[str, Any], resource: str) -> float | None:
    """Compute a pod's request as the scheduler does (k8s.io/component-helpers/resource).

    It is the pod-level request if set, or else the larger of containers plus sidecars and the largest init container
    plus the sidecars before it. Overhead is always added.
    """
    own = ((spec.get("resources") or {}).get("requests") or {}).get(resource)
    overhead = (spec.get("overhead") or {}).get(resource, "0")
    asked = quantity(own) if own is not None else _containers_request(spec, resource)
    return _sum((asked, quantity(overhead)))


def _containers_request(spec: Mapping[str, Any], resource: str) -> float | None:
    beside: float | None = 0.0
    peaks: list[float | None] = []
    for container in spec.get("initContainers") or []:
        asked = _container_request(container, resource)
        if container.get("restartPolicy") == "Always":
            beside = _sum((beside, asked))
        else:
            peaks.append(_sum((beside, asked)))
    main = (_container_request(one, resource) for one in spec.get("containers") or [])
    known = [peak for peak in (*peaks, _sum((beside, *main))) if peak is not None]
    return max(known) if len(known) == len(peaks) + 1 else None


def _container_request(container: Mapping[str, Any], resource: str) -> float | None:
    requests = (container.get("resources") or {}).get("requests") or {}
    return quantity(requests.get(resource, "0"))


def _sum(figures: Iterable[float | None]) -> float | None:
    """Return the sum, or None if any value is None."""
    total = 0.0
    for figure in figures:
        if figure is None:
            return None
        total += figure
    return total


def _figures(found: object) -> Mapping[str, float | None]:
    if not isinstance(found, Mapping):
        return {}
    return {str(name): quantity(text) for name, text in found.items()}


def _scopes(spec: Mapping[str, Any]) -> tuple[str, ...]:
    selector = spec.get("scopeSelector") or {}
    named = (
        " ".join((one.get("scopeName", ""), one.get("operator", ""), *(one.get("values") or [])))
        for one in selector.get("matchExpressions") or []
    )
    return (*(spec.get("scopes") or []), *named)
