"""Parse API objects (JSON) into records, and derive their API paths. Missing values become empty or None.

The Kubernetes client's typed models are not used: they reject objects that real servers send (nulls in required fields)
and take 5 to 15 times as long.
"""

import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any

from stressor.access.kube.job import ABORT_ANNOTATION, CONTAINER, NODE_ANNOTATION, RUN_LABEL, STEP_LABEL, has_run_marker
from stressor.access.kube.model import (
    AccessQuery,
    AccessResult,
    EqualPods,
    EventFacts,
    FelixFacts,
    FreeVolume,
    JobFacts,
    Lease,
    Leftover,
    LimitFacts,
    LimitRangeFacts,
    NodeFacts,
    NodeImages,
    NodeRequests,
    PodFacts,
    PodTimes,
    QuotaFacts,
    RunNamespace,
    StorageClassFacts,
)
from stressor.access.kube.priority import PREEMPTED_BY_SCHEDULER, PodPriority
from stressor.access.kube.restart_rules import list_restart_fields
from stressor.base.common.units import parse_quantity
from stressor.base.model.hosts import Taint

ApiObject = Mapping[str, Any]

_ROLE_PREFIX = "node-role.kubernetes.io/"
_PROBLEM_CONDITIONS = ("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable")
_ABORT_COMMAND = re.compile(r"stressor abort( --(run|cluster) [a-z0-9][a-z0-9.-]*)*")
"""Accepted form of a Lease's abort command: operators run it, but any writer of the Lease can set it."""


def get_metadata(resource: ApiObject) -> Mapping[str, Any]:
    return resource.get("metadata") or {}


def get_labels(resource: ApiObject) -> Mapping[str, str]:
    return get_metadata(resource).get("labels") or {}


def get_annotations(resource: ApiObject) -> Mapping[str, str]:
    return get_metadata(resource).get("annotations") or {}


def parse_node(node: ApiObject) -> NodeFacts:
    meta, spec, status = get_metadata(node), node.get("spec") or {}, node.get("status") or {}
    allocatable, info = status.get("allocatable") or {}, status.get("nodeInfo") or {}
    memory, pods = parse_quantity(allocatable.get("memory")), parse_quantity(allocatable.get("pods"))
    addresses = status.get("addresses") or []
    taints = spec.get("taints") or []
    return NodeFacts(
        name=meta.get("name", ""),
        uid=meta.get("uid", ""),
        hostname=get_labels(node).get("kubernetes.io/hostname", ""),
        ready=_get_condition_status(status, "Ready"),
        memory_pressure=_get_condition_status(status, "MemoryPressure"),
        unschedulable=bool(spec.get("unschedulable")),
        control_plane=_has_control_plane_label(get_labels(node)),
        addresses=tuple(a.get("address", "") for a in addresses),
        taints=tuple(Taint(t.get("key") or "", t.get("effect") or "", t.get("value") or "") for t in taints),
        cpu_cores=parse_quantity(allocatable.get("cpu")),
        memory_bytes=None if memory is None else math.floor(memory),
        kubelet_version=info.get("kubeletVersion", ""),
        kernel_version=info.get("kernelVersion", ""),
        os_image=info.get("osImage", ""),
        runtime=info.get("containerRuntimeVersion", ""),
        internal_ips=tuple(a["address"] for a in addresses if a.get("type") == "InternalIP" and "address" in a),
        roles=tuple(sorted(k.removeprefix(_ROLE_PREFIX) for k in get_labels(node) if k.startswith(_ROLE_PREFIX))),
        labels=get_labels(node),
        pod_limit=None if pods is None else math.floor(pods),
        pod_cidr=spec.get("podCIDR") or "",
        boot_id=info.get("bootID") or "",
        provider_id=spec.get("providerID") or "",
        problem_conditions=tuple(name for name in _PROBLEM_CONDITIONS if _get_condition_status(status, name)),
    )


def _has_control_plane_label(labels: Mapping[str, str]) -> bool:
    """MicroK8s has only its own label. k0s adds the usual one later, unless its node-role component is disabled."""
    return (
        f"{_ROLE_PREFIX}control-plane" in labels
        or "node.kubernetes.io/microk8s-controlplane" in labels
        or labels.get("node.k0sproject.io/role") == "control-plane"
    )


def parse_pod(pod: ApiObject) -> PodFacts:
    """Parse a load Pod. The container's reason (OOMKilled) takes precedence over the pod's (Evicted)."""
    meta, status = get_metadata(pod), pod.get("status") or {}
    state, detail = _get_container_state(status)
    spec = pod.get("spec") or {}
    job = get_labels(pod).get("batch.kubernetes.io/job-name") or get_labels(pod).get("job-name", "")
    owners = [(owner.get("kind"), owner.get("name")) for owner in meta.get("ownerReferences") or ()]
    return PodFacts(
        namespace=meta.get("namespace", ""),
        name=meta.get("name", ""),
        uid=meta.get("uid", ""),
        run=get_labels(pod).get(RUN_LABEL, ""),
        step=get_labels(pod).get(STEP_LABEL, ""),
        job=job,
        node=spec.get("nodeName") or "",
        phase=status.get("phase", ""),
        container_state=state,
        reason=detail.get("reason") or status.get("reason") or _get_unscheduled_field(status, "reason"),
        message=detail.get("message") or status.get("message") or _get_unscheduled_field(status, "message"),
        ended_by=_describe_disruption(status),
        exit_code=detail.get("exitCode"),
        deleting=meta.get("deletionTimestamp") is not None,
        ip=status.get("podIP") or "",
        times=_parse_pod_times(meta, status, detail),
        nominated_node=status.get("nominatedNodeName") or "",
        marked=has_run_marker(spec, get_labels(pod).get(RUN_LABEL, "")),
        hostname=(spec.get("nodeSelector") or {}).get("kubernetes.io/hostname", ""),
        runtime_class=spec.get("runtimeClassName") or "",
        is_owned_by_job=("Job", job) in owners,
        is_ready=_get_condition_status(status, "Ready"),
        has_live_sidecar=_has_live_sidecar(status),
        restart_fields=tuple(list_restart_fields(CONTAINER, spec)),
        is_preempted=_is_preempted(status),
    )


def parse_job(job: ApiObject) -> JobFacts:
    meta, status = get_metadata(job), job.get("status") or {}
    conditions = (find_condition(status, kind) for kind in ("Failed", "Complete", "Suspended"))
    final_condition: Mapping[str, Any] = next(
        (condition for condition in conditions if condition.get("status") == "True"), {}
    )
    return JobFacts(
        namespace=meta.get("namespace", ""),
        name=meta.get("name", ""),
        uid=meta.get("uid", ""),
        run=get_labels(job).get(RUN_LABEL, ""),
        step=get_labels(job).get(STEP_LABEL, ""),
        node=get_annotations(job).get(NODE_ANNOTATION, ""),
        active=status.get("active") or 0,
        succeeded=status.get("succeeded") or 0,
        failed=status.get("failed") or 0,
        suspended=bool((job.get("spec") or {}).get("suspend")),
        condition=final_condition.get("type", ""),
        reason=final_condition.get("reason") or "",
        started=bool(status.get("startTime")),
    )


def parse_leftover(kind: str, resource: ApiObject) -> Leftover:
    """Describe why an object that should be gone still exists."""
    meta, status = get_metadata(resource), resource.get("status") or {}
    finalizers = list(meta.get("finalizers") or [])
    details = [f"terminating since {since}"] if (since := meta.get("deletionTimestamp")) else []
    details += [f"finalizers: {', '.join(finalizers)}"] if finalizers else []
    details += [
        condition["message"]
        for condition in status.get("conditions") or []
        if kind == "Namespace" and condition.get("status") == "True" and condition.get("message")
    ]
    return Leftover(kind, meta.get("namespace", ""), meta.get("name", ""), meta.get("uid", ""), "; ".join(details))


def parse_lease(resource: ApiObject) -> Lease:
    """Parse the lock. Without a readable renewal time it never expires: unknown does not mean free."""
    meta, spec = get_metadata(resource), resource.get("spec") or {}
    renewed = parse_unix_s(spec.get("renewTime"))
    duration_s = spec.get("leaseDurationSeconds")
    expires = math.inf
    if renewed is not None and isinstance(duration_s, int):
        expires = renewed + duration_s
    abort = get_annotations(resource).get(ABORT_ANNOTATION)
    return Lease(
        holder=spec.get("holderIdentity") or "",
        run=get_annotations(resource).get(RUN_LABEL, ""),
        abort_command=abort if isinstance(abort, str) and _ABORT_COMMAND.fullmatch(abort) else "",
        expires_unix_s=expires,
        uid=meta.get("uid", ""),
        version=meta.get("resourceVersion", ""),
        acquired_unix_s=parse_unix_s(spec.get("acquireTime")),
    )


def parse_unix_s(text: object) -> float | None:
    try:
        return datetime.fromisoformat(str(text)).timestamp()
    except ValueError:
        return None


def find_condition(status: Mapping[str, Any], kind: str) -> Mapping[str, Any]:
    conditions: Iterable[Mapping[str, Any]] = status.get("conditions") or []
    return next((condition for condition in conditions if condition.get("type") == kind), {})


def _parse_pod_times(meta: Mapping[str, Any], status: Mapping[str, Any], container: Mapping[str, Any]) -> PodTimes:
    def get_transition_s(kind: str) -> float | None:
        condition = find_condition(status, kind)
        is_true = condition.get("status") == "True"
        return parse_unix_s(condition.get("lastTransitionTime")) if is_true else None

    return PodTimes(
        created_unix_s=parse_unix_s(meta.get("creationTimestamp")),
        scheduled_unix_s=get_transition_s("PodScheduled"),
        networked_unix_s=get_transition_s("PodReadyToStartContainers"),
        # A container that never started reports the Unix epoch.
        started_unix_s=parse_unix_s(container.get("startedAt")) or None,
    )


def _get_container_state(status: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]]:
    """Return the load container's state and its details."""
    for container in status.get("containerStatuses") or []:
        if container.get("name") == CONTAINER:
            for state in ("terminated", "running", "waiting"):
                if state in (container.get("state") or {}):
                    return state, container["state"][state] or {}
    return "", {}


def _has_live_sidecar(status: Mapping[str, Any]) -> bool:
    for container in status.get("containerStatuses") or []:
        if container.get("name") != CONTAINER and "terminated" not in (container.get("state") or {}):
            return True
    return False


def _get_unscheduled_field(status: Mapping[str, Any], field: str) -> str:
    condition = find_condition(status, "PodScheduled")
    return str(condition.get(field) or "") if condition.get("status") == "False" else ""


def _get_condition_status(status: Mapping[str, Any], kind: str) -> bool | None:
    """Return None if the condition is missing or Unknown."""
    return {"True": True, "False": False}.get(find_condition(status, kind).get("status", ""))


def _is_preempted(status: Mapping[str, Any]) -> bool:
    """The scheduler sets a condition. A kubelet that must admit a critical pod sets the pod's reason."""
    condition = find_condition(status, "DisruptionTarget")
    by_scheduler = condition.get("status") == "True" and condition.get("reason") == PREEMPTED_BY_SCHEDULER
    return by_scheduler or status.get("reason") == "Preempting"


def _describe_disruption(status: Mapping[str, Any]) -> str:
    """Return the pod's reason and message, or else those of its DisruptionTarget condition."""
    disrupted = find_condition(status, "DisruptionTarget")
    condition = disrupted if disrupted.get("status") == "True" else {}
    parts = (status.get(key) or condition.get(key) or "" for key in ("reason", "message"))
    return ": ".join(filter(None, parts))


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
    last_time = series.get("lastObservedTime") or api_object.get("lastTimestamp") or api_object.get("eventTime")
    return EventFacts(
        uid=get_metadata(api_object).get("uid", ""),
        reason=api_object.get("reason") or "",
        kind=involved.get("kind", ""),
        namespace=involved.get("namespace", ""),
        name=involved.get("name", ""),
        message=api_object.get("message") or "",
        count=series.get("count") or api_object.get("count") or 1,
        node=involved.get("name", "") if involved.get("kind") == "Node" else _get_reporting_node(api_object),
        last_unix_s=parse_unix_s(last_time),
        field_path=involved.get("fieldPath", ""),
    )


def _get_reporting_node(event: ApiObject) -> str:
    if host := (event.get("source") or {}).get("host"):
        return str(host)
    return str(event.get("reportingInstance") or "") if event.get("reportingComponent") == "kubelet" else ""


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


def is_selected_by_quota(
    api_object: ApiObject, namespace_labels: Mapping[str, str], namespace_annotations: Mapping[str, str]
) -> bool:
    """Return whether a ClusterResourceQuota selects a namespace with these labels and annotations.

    Both selectors must match, and an absent one matches everything. An unknown operator matches, because an extra quota
    costs only a check while a missed one would reject the load.
    """
    selector = (api_object.get("spec") or {}).get("selector") or {}
    has_annotations = (selector.get("annotations") or {}).items() <= namespace_annotations.items()
    return has_annotations and is_selected_by_labels(selector.get("labels") or {}, namespace_labels)


def is_selected_by_labels(selector: ApiObject, labels: Mapping[str, str]) -> bool:
    """Evaluate a LabelSelector. An empty one matches everything."""
    if not (selector.get("matchLabels") or {}).items() <= labels.items():
        return False
    return all(_is_expression_met(expression, labels) for expression in selector.get("matchExpressions") or [])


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
    others = [pod for pod in pods if RUN_LABEL not in get_labels(pod)]
    in_pod_network = [pod for pod in pods if not (pod.get("spec") or {}).get("hostNetwork")]
    return NodeRequests(
        node=node,
        cpu_cores=sum_pod_requests(pods, "cpu"),
        memory_bytes=sum_pod_requests(pods, "memory"),
        pods=len(pods),
        addresses=len(in_pod_network),
        containers=sum(_count_long_running(pod.get("spec") or {}) for pod in pods),
        images=tuple(sorted({pair for pod in pods if _is_system_pod(pod) for pair in _list_images(pod)})),
        without_load=sum_node_requests(node, others) if len(others) < len(pods) else None,
        lowest_pod=min(map(_parse_priority, others), key=lambda pod: pod.value, default=None),
        movable=_group_by_requests(filter(_is_movable, others)),
        pod_ips=tuple(ip for pod in in_pod_network if (ip := (pod.get("status") or {}).get("podIP"))),
    )


def _is_movable(pod: ApiObject) -> bool:
    """The owner of a static pod is its Node. A terminating pod's replacement is counted instead of it."""
    meta = get_metadata(pod)
    controllers = [owner for owner in _filter_objects(meta.get("ownerReferences")) if owner.get("controller")]
    if not controllers or meta.get("deletionTimestamp"):
        return False
    return controllers[0].get("kind") not in ("DaemonSet", "Node")


def _group_by_requests(pods: Iterable[ApiObject]) -> tuple[EqualPods, ...] | None:
    """Return None if a quantity cannot be parsed."""
    counts = Counter[tuple[float, float]]()
    for pod in pods:
        cpu_cores, memory_bytes = _compute_pod_request(pod, "cpu"), _compute_pod_request(pod, "memory")
        if cpu_cores is None or memory_bytes is None:
            return None
        counts[cpu_cores, memory_bytes] += 1
    return tuple(EqualPods(count, *requests) for requests, count in sorted(counts.items()))


def _parse_priority(pod: ApiObject) -> PodPriority:
    """The scheduler and the kubelet count a pod without a priority as 0."""
    meta = get_metadata(pod)
    name = f"{meta.get('namespace', '')}/{meta.get('name', '')}"
    return PodPriority((pod.get("spec") or {}).get("priority", 0), name)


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


def parse_felix_config(resource: ApiObject) -> FelixFacts:
    """Parse a FelixConfiguration. Fields of the wrong type count as unset."""
    spec = resource.get("spec") or {}
    overrides, mtu = spec.get("featureDetectOverride"), spec.get("vxlanMTU")
    return FelixFacts(
        get_metadata(resource).get("name", ""),
        overrides if isinstance(overrides, str) else None,
        mtu if type(mtu) is int else None,
    )


NAMESPACES_PATH, PODS_PATH, JOBS_PATH = "/api/v1/namespaces", "/api/v1/pods", "/apis/batch/v1/jobs"
NODES_PATH, EVENTS_PATH = "/api/v1/nodes", "/api/v1/events"


def get_collection_path(manifest: Mapping[str, Any]) -> str:
    """Return the collection path in which `manifest` is created."""
    return get_kind_path(manifest["kind"], get_metadata(manifest).get("namespace", ""))


def get_object_path(manifest: Mapping[str, Any]) -> str:
    """Return the path of the object that `manifest` describes."""
    return f"{get_collection_path(manifest)}/{get_metadata(manifest)['name']}"


def get_kind_path(kind: str, namespace: str) -> str:
    """Return the collection path of `kind` in `namespace`. Raises ValueError for an unsupported kind."""
    namespace_path = f"{NAMESPACES_PATH}/{namespace}"
    paths = {
        "Namespace": NAMESPACES_PATH,
        "PriorityClass": "/apis/scheduling.k8s.io/v1/priorityclasses",
        "Pod": f"{namespace_path}/pods",
        "ConfigMap": f"{namespace_path}/configmaps",
        "Secret": f"{namespace_path}/secrets",
        "Service": f"{namespace_path}/services",
        "ResourceQuota": f"{namespace_path}/resourcequotas",
        "Job": f"/apis/batch/v1/namespaces/{namespace}/jobs",
        "Role": f"/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/roles",
        "RoleBinding": f"/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings",
    }
    if kind not in paths:
        raise ValueError(f"unsupported kind: {kind}")
    return paths[kind]


def sum_pod_requests(pods: Sequence[ApiObject], resource: str) -> float | None:
    """Sum the requests as the scheduler does (k8s.io/component-helpers 0.37, resource/helpers.go).

    Returns None if a quantity cannot be parsed. A pod that is being resized has three sizes: the one in its spec, the
    one that the kubelet has allocated, and the one that it runs with. The largest counts, because the old size is held
    until the resize is done.
    """
    return _sum_or_none(_compute_pod_request(pod, resource) for pod in pods)


def _compute_pod_request(pod: ApiObject, resource: str) -> float | None:
    """Return the pod-level request if it is set, or else that of the containers. Overhead is always added."""
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    is_infeasible = any(
        (condition.get("type"), condition.get("reason")) == ("PodResizePending", "Infeasible")
        for condition in status.get("conditions") or ()
    )
    if resource in _get_requests(spec):
        sizes = _list_sizes(spec, status, is_infeasible)
        requested = _max_or_none(parse_quantity(size.get(resource, "0")) for size in sizes)
    else:
        requested = _compute_containers_request(spec, status, resource, is_infeasible)
    overhead = (spec.get("overhead") or {}).get(resource, "0")
    return _sum_or_none((requested, parse_quantity(overhead)))


def _compute_containers_request(spec: ApiObject, status: ApiObject, resource: str, is_infeasible: bool) -> float | None:
    statuses = {}
    for entry in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        statuses[entry.get("name")] = entry

    def sum_size(index: int) -> float | None:
        def get_request(container: ApiObject) -> float | None:
            sizes = _list_sizes(container, statuses.get(container.get("name"), {}), is_infeasible)
            return parse_quantity(sizes[index].get(resource, "0"))

        return _sum_containers(spec, get_request)

    return _max_or_none(sum_size(index) for index in range(3))


def _list_sizes(spec: ApiObject, status: ApiObject, is_infeasible: bool) -> tuple[ApiObject, ApiObject, ApiObject]:
    """Return the wanted, allocated and running requests of a pod or container. An infeasible resize never happens."""
    wanted = {} if is_infeasible else _get_requests(spec)
    allocated = status.get("allocatedResources") or wanted
    return wanted, allocated, _get_requests(status) or allocated


def _get_requests(holder: ApiObject) -> ApiObject:
    return (holder.get("resources") or {}).get("requests") or {}


def _sum_containers(spec: ApiObject, get_request: Callable[[ApiObject], float | None]) -> float | None:
    """Return the larger of containers plus sidecars, and the largest init container plus the sidecars before it."""
    sidecars: float | None = 0.0
    peaks = []
    for container in spec.get("initContainers") or ():
        with_sidecars = _sum_or_none((sidecars, get_request(container)))
        if container.get("restartPolicy") == "Always":
            sidecars = with_sidecars
        else:
            peaks.append(with_sidecars)
    running = _sum_or_none((sidecars, *map(get_request, spec.get("containers") or ())))
    return _max_or_none((*peaks, running))


def _sum_or_none(values: Iterable[float | None]) -> float | None:
    total = 0.0
    for value in values:
        if value is None:
            return None
        total += value
    return total


def _max_or_none(values: Iterable[float | None]) -> float | None:
    largest = 0.0
    for value in values:
        if value is None:
            return None
        largest = max(largest, value)
    return largest
