"""Build the manifests for load: Jobs with deadlines, and never a kind that restarts.

Four timers bound a Job: the entry point's absolute end time, the pod's and the Job's activeDeadlineSeconds, and
STRESSOR_START_BY, which prevents a late start. Two markers let a guard identify it without Kubernetes: the STRESSOR_RUN
variable, and a volume named after the run that appears in /proc/PID/mountinfo.
"""

import hashlib
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from stressor.access.kube import restart_rules
from stressor.access.kube.images import select_pull_policy
from stressor.base import wire
from stressor.base.model.plans import Step
from stressor.base.model.signals import Toleration

MIB = 1024 * 1024
PEER = "PEER"
"""Command-line placeholder for the server pod's address."""
SERVICE, NEIGHBOURS = "SERVICE", "NEIGHBOURS"
"""Placeholders for the Service's address, and for POSITION=ADDRESS of the pods on neighbouring nodes of the step."""
SERVICE_NAME, SERVICE_PORT = "stressor", 8080


@wire.names(optional=["reads_api", "writes_api", "has_service"])
@dataclass(frozen=True, slots=True)
class LoadRequirements:
    """Requests, limits and placement of one load container.

    Requests are small so that load loses to other pods under contention. `held_bytes` is the memory that the load
    deliberately fills; preflight checks that the node has it. `scratch_bytes` bounds the emptyDir.

    /scratch is either `host_path`, an existing directory writable by UID 65534, or an ephemeral `storage_class` volume
    of `claim_bytes`. The load stores at most `host_path_bytes` or `claim_file_bytes` there, at up to `ios_per_s` (None:
    unlimited). Kubernetes does not enforce these three limits.

    `server` is the command for the pod on the step's first node. The other pods start once it has an address, which
    replaces PEER. With `has_service`, that first pod has the same command as the others, and is the only endpoint of
    the run's Service.

    With `on_host` there is no pod: the load runs on the node in a transient scope, and the other fields do not apply.
    With `from_here`, stressor itself sends requests to the node's API server or etcd.

    `pods` run on each node at once. With `may_wait`, pods that do not fit may stay Pending. With `reads_api`,
    they mount the token of a service account that may read the namespace's ConfigMaps. With `writes_api` too, it may
    write them.
    """

    cpu_limit_cores: float = 1.0
    cpu_request_cores: float = 0.05
    memory_limit_bytes: int = 256 * MIB
    memory_request_bytes: int = 32 * MIB
    held_bytes: int = 0
    scratch_bytes: int = 16 * MIB
    host_path: str | None = None
    host_path_bytes: int = 0
    ios_per_s: int | None = None
    storage_class: str | None = None
    claim_bytes: int = 0
    claim_file_bytes: int = 0
    host_network: bool = False
    server: tuple[str, ...] = ()
    on_host: bool = False
    from_here: bool = False
    pods: int = 1
    may_wait: bool = False
    reads_api: bool = False
    writes_api: bool = False
    has_service: bool = False

    @property
    def privileged_feature(self) -> str:
        """The feature that requires the privileged Pod Security level, or ""."""
        if self.host_path is not None:
            return "hostPath"
        return "hostNetwork" if self.host_network else ""


RUN_LABEL = "stressor.dev/run"
STEP_LABEL = "stressor.dev/step"
ENDPOINT_LABEL = "stressor.dev/endpoint"
PHASE_ANNOTATION = "stressor.dev/phase"
NODE_ANNOTATION = "stressor.dev/node"
ABORT_ANNOTATION = "stressor.dev/abort-command"
OWNER_ANNOTATION = "stressor.dev/owner"
END_ANNOTATION = "stressor.dev/end"
PROBE_EXTRA_LABEL = "stressor.dev/probe-extra"
"""Marks all but the latency probe's first ConfigMap for each server. API load leaves these out of its lists, which
would otherwise be many times larger."""
ENFORCE_LABEL = "pod-security.kubernetes.io/enforce"
WARN_LABEL = "pod-security.kubernetes.io/warn"
ENTRY_POINT = "/usr/local/bin/stressor-entry"
MARK_MOUNT = "/stressor"
SCRATCH_MOUNT = "/scratch"
SCRATCH_VOLUME = "scratch"
CONTAINER = "load"
LEASE_NAME = "stressor"
UNPRIVILEGED_UID = 65534

RUN_ID_PATTERN = re.compile(r"[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?")
_GRACE_S = 2
# Kinds that would restart stopped load. The run's quota forbids them.
_RESTARTING_KINDS = (
    "count/replicationcontrollers",
    "count/deployments.apps",
    "count/replicasets.apps",
    "count/statefulsets.apps",
    "count/daemonsets.apps",
    "count/cronjobs.batch",
)

Manifest = dict[str, object]


def validate_run_id(run: str) -> str:
    """Return `run` if it is valid in names and labels. Raises ValueError: an empty ID would select every run."""
    if not RUN_ID_PATTERN.fullmatch(run):
        raise ValueError(f"invalid run ID (use at most 40 of a-z, 0-9 and '-'): {run!r}")
    return run


def get_marker_volume_name(run: str) -> str:
    """Return the name of the volume that marks the run's processes in /proc/PID/mountinfo."""
    return f"stressor-{validate_run_id(run)}"


def build_job_name(run: str, step: int, node: str, part: str = "", *, number: int | None = None) -> str:
    """Return a name unique per run, step, node and part. The node name is hashed because it may be too long.

    A paced Job has its `number` as a suffix.
    """
    digest = hashlib.sha256((f"{node}/{part}" if part else node).encode()).hexdigest()[:8]
    name = f"stressor-{validate_run_id(run)}-{step}-{digest}"
    return name if number is None else f"{name}-{number}"


def strip_job_number(name: str) -> str:
    """Return the name of a paced Job without its number, which is the same for all Jobs of its step and node."""
    return name.rpartition("-")[0]


def build_job_manifest(
    *,
    run: str,
    namespace: str,
    image: str,
    step: Step,
    node: str,
    argv: Sequence[str],
    start_by_unix_s: int,
    end_by_unix_s: int,
    deadline_s: float,
    needs: LoadRequirements,
    tolerations: Sequence[Toleration] = (),
    number: int | None = None,
    is_endpoint: bool = False,
) -> Manifest:
    """Build the Job for one step on one node. The first pod that fails ends the Job; nothing is retried.

    `node` is the kubernetes.io/hostname label. `deadline_s` counts from the Job's start; the Unix times are absolute.
    Raises ValueError for unbounded load.
    """
    if not argv:
        raise ValueError("no command")
    if not (math.isfinite(deadline_s) and deadline_s > 0 and end_by_unix_s > start_by_unix_s > 0):
        raise ValueError("load needs a deadline, a start-by and a later end-by")
    pod = _build_pod_spec(run, node, needs)
    pod["activeDeadlineSeconds"] = math.ceil(deadline_s)
    if tolerations:
        pod["tolerations"] = [_render_toleration(toleration) for toleration in tolerations]
    pod["containers"] = [_build_container(run, image, argv, start_by_unix_s, end_by_unix_s, needs)]
    labels = _build_labels(run) | {STEP_LABEL: str(step.index)}
    if is_endpoint:
        labels[ENDPOINT_LABEL] = "true"
    annotations = {PHASE_ANNOTATION: step.phase, NODE_ANNOTATION: node}
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {
            "name": build_job_name(run, step.index, node, step.part, number=number),
            "namespace": namespace,
            "labels": labels,
            "annotations": annotations,
        },
        "spec": {
            "activeDeadlineSeconds": math.ceil(deadline_s),
            "backoffLimit": 0,
            **_build_pod_counts(needs.pods),
            "template": {"metadata": {"labels": labels, "annotations": annotations}, "spec": pod},
        },
    }


def _render_toleration(toleration: Toleration) -> Manifest:
    fields = {
        "key": toleration.key,
        "operator": toleration.operator,
        "value": toleration.value,
        "effect": toleration.effect,
    }
    return {name: value for name, value in fields.items() if value}


def _build_pod_counts(pods: int) -> Manifest:
    """Run all pods of a Job in parallel, each once."""
    counts: Manifest = {"completions": pods, "parallelism": pods}
    return counts if pods == 1 else counts | {"completionMode": "Indexed"}


def build_namespace_manifests(
    *,
    run: str,
    namespace: str,
    jobs: int,
    host_path: bool,
    host_network: bool = False,
    pods: int | None = None,
    services: int = 0,
    annotations: Mapping[str, str] | None = None,
) -> tuple[Manifest, ...]:
    """Build the run's namespace and a quota that allows only `jobs` Jobs and `pods` pods (default: one per Job).

    The Pod Security level is restricted, or privileged if `host_path` or `host_network` requires it.
    """
    level = get_security_level(host_path=host_path, host_network=host_network)
    security = dict.fromkeys((ENFORCE_LABEL, WARN_LABEL), level)
    hard = {"pods": str(jobs if pods is None else pods), "count/jobs.batch": str(jobs), "services": str(services)}
    return (
        {
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {
                "name": namespace,
                "labels": _build_labels(run) | security,
                "annotations": dict(annotations or {}),
            },
        },
        {
            "apiVersion": "v1",
            "kind": "ResourceQuota",
            "metadata": {"name": "stressor", "namespace": namespace, "labels": _build_labels(run)},
            "spec": {"hard": hard | dict.fromkeys(_RESTARTING_KINDS, "0")},
        },
    )


def build_service_manifest(run: str, namespace: str) -> Manifest:
    """Build the run's one Service. It is reachable only inside the cluster, and is deleted with the namespace."""
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": SERVICE_NAME, "namespace": namespace, "labels": _build_labels(run)},
        "spec": {
            "type": "ClusterIP",
            "selector": {RUN_LABEL: run, ENDPOINT_LABEL: "true"},
            "ports": [{"name": "http", "port": SERVICE_PORT}],
        },
    }


def build_run_annotations(*, run: str, owner: str, end: str, abort_command: str) -> Mapping[str, str]:
    """Build namespace annotations: the run's owner, its latest end (RFC 3339, UTC) and how to abort it."""
    return {
        OWNER_ANNOTATION: owner,
        RUN_LABEL: validate_run_id(run),
        END_ANNOTATION: end,
        ABORT_ANNOTATION: abort_command,
    }


def get_security_level(*, host_path: bool, host_network: bool = False) -> str:
    """Return the Pod Security level that a run's namespace enforces."""
    return "privileged" if host_path or host_network else "restricted"


def get_ephemeral_limit_bytes(needs: LoadRequirements) -> int:
    """Return a load container's ephemeral storage limit: its volume, plus space for logs and other files."""
    return needs.scratch_bytes + 64 * MIB


def build_lease_manifest(
    *, namespace: str, holder: str, run: str, abort_command: str, duration_s: int, acquired: str, renewed: str
) -> Manifest:
    """Build the cluster lock. `acquired` and `renewed` are RFC 3339 with microseconds, in UTC."""
    return {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {
            "name": LEASE_NAME,
            "namespace": namespace,
            "labels": {"app.kubernetes.io/name": "stressor"},
            "annotations": {RUN_LABEL: run, ABORT_ANNOTATION: abort_command},
        },
        "spec": {
            "holderIdentity": holder,
            "leaseDurationSeconds": duration_s,
            "acquireTime": acquired,
            "renewTime": renewed,
        },
    }


def _build_labels(run: str) -> dict[str, str]:
    return {"app.kubernetes.io/name": "stressor", RUN_LABEL: validate_run_id(run)}


def _build_pod_spec(run: str, node: str, needs: LoadRequirements) -> Manifest:
    marker = {"name": get_marker_volume_name(run), "emptyDir": {"sizeLimit": str(needs.scratch_bytes)}}
    return {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": _GRACE_S,
        "enableServiceLinks": False,
        "automountServiceAccountToken": needs.reads_api,
        "nodeSelector": {"kubernetes.io/hostname": node},
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": UNPRIVILEGED_UID,
            "runAsGroup": UNPRIVILEGED_UID,
            "fsGroup": UNPRIVILEGED_UID,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "volumes": [marker, *_build_scratch_volumes(run, needs)],
        **({"hostNetwork": True} if needs.host_network else {}),
    }


def _build_scratch_volumes(run: str, needs: LoadRequirements) -> tuple[Manifest, ...]:
    """Build the volume for SCRATCH_MOUNT, if any. Raises ValueError if two are requested."""
    if needs.host_path is not None and needs.storage_class is not None:
        raise ValueError("scratch is a host path or a storage class's volume, not both")
    if needs.host_path is not None:
        # Type Directory: a missing path must fail, not appear on the root disk.
        path = {"path": needs.host_path, "type": "Directory"}
        return ({"name": SCRATCH_VOLUME, "hostPath": path},)
    if needs.storage_class is not None:
        claim = {"volumeClaimTemplate": _build_claim(run, needs.storage_class, needs.claim_bytes)}
        return ({"name": SCRATCH_VOLUME, "ephemeral": claim},)
    return ()


def _build_claim(run: str, storage_class: str, size_bytes: int) -> Manifest:
    """Build an ephemeral claim, which is deleted with its pod and never reused."""
    return {
        "metadata": {"labels": _build_labels(run)},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": storage_class,
            "resources": {"requests": {"storage": str(size_bytes)}},
        },
    }


def _build_container(
    run: str, image: str, argv: Sequence[str], start_by_unix_s: int, end_by_unix_s: int, needs: LoadRequirements
) -> Manifest:
    environment: Mapping[str, str] = {
        "STRESSOR_RUN": run,
        "STRESSOR_START_BY": str(start_by_unix_s),
        "STRESSOR_END_BY": str(end_by_unix_s),
    }
    marker = {"name": get_marker_volume_name(run), "mountPath": MARK_MOUNT}
    scratch = ({"name": v["name"], "mountPath": SCRATCH_MOUNT} for v in _build_scratch_volumes(run, needs))
    return {
        "name": CONTAINER,
        "image": image,
        "imagePullPolicy": select_pull_policy(image),
        "command": [ENTRY_POINT, *argv],
        "env": [{"name": name, "value": value} for name, value in environment.items()],
        "resources": _build_resources(needs),
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": True,
        },
        "volumeMounts": [marker, *scratch],
    }


def _build_resources(needs: LoadRequirements) -> Manifest:
    return {
        "requests": {
            "cpu": f"{math.ceil(round(needs.cpu_request_cores * 1000, 6))}m",
            "memory": str(needs.memory_request_bytes),
        },
        "limits": {
            "cpu": f"{math.ceil(round(needs.cpu_limit_cores * 1000, 6))}m",
            "memory": str(needs.memory_limit_bytes),
            "ephemeral-storage": str(get_ephemeral_limit_bytes(needs)),
        },
    }


# Admission may add sidecars, variables and tolerations, or use an image mirror. It must not change deadlines, markers,
# the command, the node or the priority (I2, I5, I13). `restart_rules` judges the fields that it adds.

_PROTECTED_JOB_FIELDS = ("activeDeadlineSeconds", "backoffLimit", "completions", "parallelism")
_PROTECTED_POD_FIELDS = ("activeDeadlineSeconds", "restartPolicy", "nodeSelector")
_PRIORITY_FIELDS = ("priority", "priorityClassName", "preemptionPolicy")
_PROTECTED_CONTAINER_FIELDS = ("command", "args", "env", "volumeMounts")


def describe_admission_changes(submitted: Mapping[str, Any], stored: Mapping[str, Any]) -> str:
    """Return an error message if admission changed safety-relevant fields of a Job or pod, otherwise ""."""
    kind = submitted["kind"]
    if kind not in ("Job", "Pod"):
        return ""
    parts = _iter_protected_fields(submitted) if kind == "Job" else _iter_protected_pod_fields(submitted)
    changed = [name for name, part in parts if not _is_superset(stored, part)]
    list_unsafe_fields = restart_rules.list_unsafe_job_fields if kind == "Job" else restart_rules.list_unsafe_pod_fields
    changed += list_unsafe_fields(submitted["spec"], restart_rules.get_spec(stored))
    names = ", ".join(dict.fromkeys(changed))
    remedy = f"exempt objects with the label {RUN_LABEL} from that webhook or policy"
    return names and f"admission rewrites the {kind}'s {names}: {remedy}"


def has_run_marker(pod_spec: Mapping[str, Any], run: str) -> bool | None:
    """Return whether the load container has the run's variable or marker volume; None if there are no containers."""
    if not pod_spec.get("containers"):
        return None
    load = _index_by_name(pod_spec["containers"]).get(CONTAINER)
    if not isinstance(load, dict):
        return False
    volume = f"stressor-{run}"
    has_volume = _is_superset(pod_spec.get("volumes"), [{"name": volume, "emptyDir": {}}])
    has_mount = has_volume and _is_superset(load.get("volumeMounts"), [{"name": volume}])
    return has_mount or _is_superset(load.get("env"), [{"name": "STRESSOR_RUN", "value": run}])


def _iter_protected_fields(job: Mapping[str, Any]) -> Iterator[tuple[str, object]]:
    """Yield each protected field as a partial Job that contains only that field."""
    yield "labels", {"metadata": {"labels": job["metadata"]["labels"]}}
    for name in _PROTECTED_JOB_FIELDS:
        yield name, {"spec": {name: job["spec"][name]}}
    for name, part in _iter_protected_pod_fields(job["spec"]["template"]):
        yield name, {"spec": {"template": part}}


def _iter_protected_pod_fields(pod: Mapping[str, Any]) -> Iterator[tuple[str, object]]:
    """Yield each protected field as a partial pod or pod template."""
    (load,) = pod["spec"]["containers"]
    yield "labels", {"metadata": {"labels": pod["metadata"]["labels"]}}
    for name in _PROTECTED_POD_FIELDS:
        yield name, {"spec": {name: pod["spec"][name]}}
    for name in _PRIORITY_FIELDS:
        if name in pod["spec"]:
            yield name, {"spec": {name: pod["spec"][name]}}
    for name in _PROTECTED_CONTAINER_FIELDS:
        yield name, {"spec": {"containers": [{"name": load["name"], name: load.get(name)}]}}


def _is_superset(whole: object, part: object) -> bool:
    """Return whether `whole` contains `part`. Lists of objects are matched by name, and the last duplicate wins."""
    if isinstance(part, dict):
        return isinstance(whole, dict) and all(_is_superset(whole.get(key), part[key]) for key in part)
    if isinstance(part, list) and isinstance(part[0], dict):
        return isinstance(whole, list) and _is_superset(_index_by_name(whole), _index_by_name(part))
    return whole == part


def _index_by_name(items: list[Any]) -> dict[str, object]:
    return {str(item.get("name")): item for item in items if isinstance(item, dict)}
