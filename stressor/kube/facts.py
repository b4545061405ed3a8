"""Parse API objects (JSON) into records. Missing values become empty or None, never a guess.

The Kubernetes client's typed models are not used: they reject objects that real servers send (nulls in required fields)
and take 5 to 15 times as long.
"""

import math
import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from stressor.common.units import parse_quantity
from stressor.kube.base import JobFacts, Lease, Leftover, NodeFacts, PodFacts
from stressor.kube.pods import PodTimes
from stressor.kube.rewritten import has_run_marker
from stressor.model import Taint
from stressor.workloads.job import ABORT_ANNOTATION, CONTAINER, NODE_ANNOTATION, RUN_LABEL, STEP_LABEL

ApiObject = Mapping[str, Any]

_ROLE_PREFIX = "node-role.kubernetes.io/"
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
        control_plane=f"{_ROLE_PREFIX}control-plane" in get_labels(node),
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
    )


def parse_job(job: ApiObject) -> JobFacts:
    meta, status = get_metadata(job), job.get("status") or {}
    conditions = (_find_condition(status, kind) for kind in ("Failed", "Complete", "Suspended"))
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
        deleting=meta.get("deletionTimestamp") is not None,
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
    renewed = _parse_unix_s(spec.get("renewTime"))
    duration_s = spec.get("leaseDurationSeconds")
    expires = math.inf
    if renewed is not None and isinstance(duration_s, int):
        expires = renewed + duration_s
    abort = get_annotations(resource).get(ABORT_ANNOTATION)
    return Lease(
        holder=spec.get("holderIdentity") or "",
        run=get_annotations(resource).get(RUN_LABEL, ""),
        abort_command=abort if isinstance(abort, str) and _ABORT_COMMAND.fullmatch(abort) else "",
        renewed_unix_s=renewed or 0.0,
        expires_unix_s=expires,
        uid=meta.get("uid", ""),
        version=meta.get("resourceVersion", ""),
        acquired_unix_s=_parse_unix_s(spec.get("acquireTime")),
    )


def _parse_unix_s(text: object) -> float | None:
    try:
        return datetime.fromisoformat(str(text)).timestamp()
    except ValueError:
        return None


def _find_condition(status: Mapping[str, Any], kind: str) -> Mapping[str, Any]:
    conditions: Iterable[Mapping[str, Any]] = status.get("conditions") or []
    return next((condition for condition in conditions if condition.get("type") == kind), {})


def _parse_pod_times(meta: Mapping[str, Any], status: Mapping[str, Any], container: Mapping[str, Any]) -> PodTimes:
    def get_transition_s(kind: str) -> float | None:
        condition = _find_condition(status, kind)
        is_true = condition.get("status") == "True"
        return _parse_unix_s(condition.get("lastTransitionTime")) if is_true else None

    return PodTimes(
        created_unix_s=_parse_unix_s(meta.get("creationTimestamp")),
        scheduled_unix_s=get_transition_s("PodScheduled"),
        networked_unix_s=get_transition_s("PodReadyToStartContainers"),
        # A container that never started reports the Unix epoch.
        started_unix_s=_parse_unix_s(container.get("startedAt")) or None,
    )


def _get_container_state(status: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]]:
    """Return the load container's state and its details."""
    for container in status.get("containerStatuses") or []:
        if container.get("name") == CONTAINER:
            for state in ("terminated", "running", "waiting"):
                if state in (container.get("state") or {}):
                    return state, container["state"][state] or {}
    return "", {}


def _get_unscheduled_field(status: Mapping[str, Any], field: str) -> str:
    condition = _find_condition(status, "PodScheduled")
    return str(condition.get(field) or "") if condition.get("status") == "False" else ""


def _get_condition_status(status: Mapping[str, Any], kind: str) -> bool | None:
    """Return None if the condition is missing or Unknown."""
    return {"True": True, "False": False}.get(_find_condition(status, kind).get("status", ""))


def _describe_disruption(status: Mapping[str, Any]) -> str:
    """Return the pod's reason and message, or else those of its DisruptionTarget condition."""
    disrupted = _find_condition(status, "DisruptionTarget")
    condition = disrupted if disrupted.get("status") == "True" else {}
    parts = (status.get(key) or condition.get(key) or "" for key in ("reason", "message"))
    return ": ".join(filter(None, parts))
