"""Parse API objects (JSON) into records. Missing values become empty or None, never a guess.

The Kubernetes client's typed models are not used: they reject objects that real servers send (nulls in required fields)
and take 5 to 15 times as long.
"""

import math
import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from stressor.kube.base import JobFacts, Lease, Leftover, NodeFacts, PodFacts
from stressor.kube.pods import PodTimes
from stressor.kube.rewritten import has_mark
from stressor.model import Taint
from stressor.quantity import quantity
from stressor.workloads.job import (
    ABORT_ANNOTATION,
    CONTAINER,
    NODE_ANNOTATION,
    RUN_LABEL,
    STEP_LABEL,
)

Object = Mapping[str, Any]

_ROLE = "node-role.kubernetes.io/"
_ABORT = re.compile(r"stressor abort( --(run|cluster) [a-z0-9][a-z0-9.-]*)*")
"""Accepted form of a Lease's abort command: operators run it, but any writer of the Lease can set it."""


def metadata(thing: Object) -> Mapping[str, Any]:
    return thing.get("metadata") or {}


def labels(thing: Object) -> Mapping[str, str]:
    return metadata(thing).get("labels") or {}


def annotations(thing: Object) -> Mapping[str, str]:
    return metadata(thing).get("annotations") or {}


def node_facts(node: Object) -> NodeFacts:
    meta, spec, status = metadata(node), node.get("spec") or {}, node.get("status") or {}
    allocatable, info = status.get("allocatable") or {}, status.get("nodeInfo") or {}
    memory, pods = quantity(allocatable.get("memory")), quantity(allocatable.get("pods"))
    addresses = status.get("addresses") or []
    taints = spec.get("taints") or []
    return NodeFacts(
        name=meta.get("name", ""),
        uid=meta.get("uid", ""),
        hostname=labels(node).get("kubernetes.io/hostname", ""),
        ready=_holds(status, "Ready"),
        memory_pressure=_holds(status, "MemoryPressure"),
        unschedulable=bool(spec.get("unschedulable")),
        control_plane=f"{_ROLE}control-plane" in labels(node),
        addresses=tuple(a.get("address", "") for a in addresses),
        taints=tuple(Taint(t.get("key") or "", t.get("effect") or "", t.get("value") or "") for t in taints),
        cpu_cores=quantity(allocatable.get("cpu")),
        memory_bytes=None if memory is None else math.floor(memory),
        kubelet_version=info.get("kubeletVersion", ""),
        kernel_version=info.get("kernelVersion", ""),
        os_image=info.get("osImage", ""),
        runtime=info.get("containerRuntimeVersion", ""),
        internal_ips=tuple(a["address"] for a in addresses if a.get("type") == "InternalIP" and "address" in a),
        roles=tuple(sorted(k.removeprefix(_ROLE) for k in labels(node) if k.startswith(_ROLE))),
        labels=labels(node),
        pod_limit=None if pods is None else math.floor(pods),
        pod_cidr=spec.get("podCIDR") or "",
        boot_id=info.get("bootID") or "",
    )


def pod_facts(pod: Object) -> PodFacts:
    """Parse a load Pod. The container's reason (OOMKilled) takes precedence over the pod's (Evicted)."""
    meta, status = metadata(pod), pod.get("status") or {}
    state, detail = _container(status)
    spec = pod.get("spec") or {}
    job = labels(pod).get("batch.kubernetes.io/job-name") or labels(pod).get("job-name", "")
    owners = [(owner.get("kind"), owner.get("name")) for owner in meta.get("ownerReferences") or ()]
    return PodFacts(
        namespace=meta.get("namespace", ""),
        name=meta.get("name", ""),
        uid=meta.get("uid", ""),
        run=labels(pod).get(RUN_LABEL, ""),
        step=labels(pod).get(STEP_LABEL, ""),
        job=job,
        node=spec.get("nodeName") or "",
        phase=status.get("phase", ""),
        container_state=state,
        reason=detail.get("reason") or status.get("reason") or _unscheduled(status, "reason"),
        message=detail.get("message") or status.get("message") or _unscheduled(status, "message"),
        ended_by=_ended_by(status),
        exit_code=detail.get("exitCode"),
        deleting=meta.get("deletionTimestamp") is not None,
        ip=status.get("podIP") or "",
        times=_times(meta, status, detail),
        nominated_node=status.get("nominatedNodeName") or "",
        marked=has_mark(spec, labels(pod).get(RUN_LABEL, "")),
        hostname=(spec.get("nodeSelector") or {}).get("kubernetes.io/hostname", ""),
        runtime_class=spec.get("runtimeClassName") or "",
        is_owned_by_job=("Job", job) in owners,
    )


def job_facts(job: Object) -> JobFacts:
    meta, status = metadata(job), job.get("status") or {}
    ends = (_condition(status, kind) for kind in ("Failed", "Complete", "Suspended"))
    end: Mapping[str, Any] = next((one for one in ends if one.get("status") == "True"), {})
    return JobFacts(
        namespace=meta.get("namespace", ""),
        name=meta.get("name", ""),
        uid=meta.get("uid", ""),
        run=labels(job).get(RUN_LABEL, ""),
        step=labels(job).get(STEP_LABEL, ""),
        node=annotations(job).get(NODE_ANNOTATION, ""),
        active=status.get("active") or 0,
        succeeded=status.get("succeeded") or 0,
        failed=status.get("failed") or 0,
        suspended=bool((job.get("spec") or {}).get("suspend")),
        condition=end.get("type", ""),
        reason=end.get("reason") or "",
        deleting=meta.get("deletionTimestamp") is not None,
        started=bool(status.get("startTime")),
    )


def leftover(kind: str, thing: Object) -> Leftover:
    """Describe why an object that should be gone still exists."""
    meta, status = metadata(thing), thing.get("status") or {}
    held = list(meta.get("finalizers") or [])
    words = [f"terminating since {since}"] if (since := meta.get("deletionTimestamp")) else []
    words += [f"finalizers: {', '.join(held)}"] if held else []
    words += [
        one["message"]
        for one in status.get("conditions") or []
        if kind == "Namespace" and one.get("status") == "True" and one.get("message")
    ]
    return Leftover(
        kind,
        meta.get("namespace", ""),
        meta.get("name", ""),
        meta.get("uid", ""),
        "; ".join(words),
    )


def lease(thing: Object) -> Lease:
    """Parse the lock. Without a readable renewal time it never expires: unknown does not mean free."""
    meta, spec = metadata(thing), thing.get("spec") or {}
    renewed = _unix_s(spec.get("renewTime"))
    duration_s = spec.get("leaseDurationSeconds")
    expires = math.inf
    if renewed is not None and isinstance(duration_s, int):
        expires = renewed + duration_s
    abort = annotations(thing).get(ABORT_ANNOTATION)
    return Lease(
        holder=spec.get("holderIdentity") or "",
        run=annotations(thing).get(RUN_LABEL, ""),
        abort_command=abort if isinstance(abort, str) and _ABORT.fullmatch(abort) else "",
        renewed_unix_s=renewed or 0.0,
        expires_unix_s=expires,
        uid=meta.get("uid", ""),
        version=meta.get("resourceVersion", ""),
        acquired_unix_s=_unix_s(spec.get("acquireTime")),
    )


def _unix_s(text: object) -> float | None:
    try:
        return datetime.fromisoformat(str(text)).timestamp()
    except ValueError:
        return None


def _condition(status: Mapping[str, Any], kind: str) -> Mapping[str, Any]:
    conditions: Iterable[Mapping[str, Any]] = status.get("conditions") or []
    return next((one for one in conditions if one.get("type") == kind), {})


def _times(meta: Mapping[str, Any], status: Mapping[str, Any], container: Mapping[str, Any]) -> PodTimes:
    def since(kind: str) -> float | None:
        condition = _condition(status, kind)
        held = condition.get("status") == "True"
        return _unix_s(condition.get("lastTransitionTime")) if held else None

    return PodTimes(
        created_unix_s=_unix_s(meta.get("creationTimestamp")),
        scheduled_unix_s=since("PodScheduled"),
        networked_unix_s=since("PodReadyToStartContainers"),
        # A container that never started reports the Unix epoch.
        started_unix_s=_unix_s(container.get("startedAt")) or None,
    )


def _container(status: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]]:
    """Return the load container's state and its details."""
    for container in status.get("containerStatuses") or []:
        if container.get("name") == CONTAINER:
            for state in ("terminated", "running", "waiting"):
                if state in (container.get("state") or {}):
                    return state, container["state"][state] or {}
    return "", {}


def _unscheduled(status: Mapping[str, Any], field: str) -> str:
    condition = _condition(status, "PodScheduled")
    return str(condition.get(field) or "") if condition.get("status") == "False" else ""


def _holds(status: Mapping[str, Any], kind: str) -> bool | None:
    """Return None if the condition is missing or Unknown."""
    return {"True": True, "False": False}.get(_condition(status, kind).get("status", ""))


def _ended_by(status: Mapping[str, Any]) -> str:
    """Return the pod's reason and message, or else those of its DisruptionTarget condition."""
    disrupted = _condition(status, "DisruptionTarget")
    told = disrupted if disrupted.get("status") == "True" else {}
    words = (status.get(one) or told.get(one) or "" for one in ("reason", "message"))
    return ": ".join(filter(None, words))
