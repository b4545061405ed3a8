"""The Nodes, namespaces and pods of the `in-use` profile. No I/O."""

from stressor.lab.admission import OWNER_LABEL, Manifest
from stressor.lab.paths import IMAGE_REPOSITORY, PAUSE_TAG, LabHost

DEAD_WORKER = LabHost("worker-c", 33, is_node=True, worker_only=True)
WINDOWS_WORKER = LabHost("windows-a", 34, is_node=True, worker_only=True)
"""Both are only Node objects. Their addresses are in the lab's subnet, where no host has them."""
TEAM_NAMESPACE, QUEUE_NAMESPACE = "payments", "batch-queue"
TEAM_PODS_PER_WORKER = 2
QUEUED_POD_NAMES = tuple(f"queued-{number}" for number in range(2000))
_TEAM_LABELS = {OWNER_LABEL: "payments"}
_PAUSE_CONTAINER = {"name": "app", "image": f"{IMAGE_REPOSITORY}/pause:{PAUSE_TAG}"}


def build_nodes(kubelet_version: str) -> tuple[Manifest, ...]:
    return (
        _build_node(DEAD_WORKER, "linux", "Debian GNU/Linux 12 (bookworm)", kubelet_version),
        _build_node(WINDOWS_WORKER, "windows", "Windows Server 2022 Datacenter", kubelet_version),
    )


def _build_node(host: LabHost, operating_system: str, os_image: str, kubelet_version: str) -> Manifest:
    """Build a Node as the node controller leaves it after its kubelet has gone. A new Node keeps its status."""
    labels = {"kubernetes.io/hostname": host.name, "kubernetes.io/os": operating_system, "kubernetes.io/arch": "amd64"}
    ready = {
        "type": "Ready",
        "status": "Unknown",
        "reason": "NodeStatusUnknown",
        "message": "Kubelet stopped posting node status.",
    }
    node_info = {
        "architecture": "amd64",
        "bootID": f"00000000-0000-4000-8000-{host.number:012d}",
        "containerRuntimeVersion": "containerd://1.6.20",
        "kubeletVersion": kubelet_version,
        "operatingSystem": operating_system,
        "osImage": os_image,
    }
    status = {
        "addresses": [{"type": "InternalIP", "address": host.address}, {"type": "Hostname", "address": host.name}],
        "capacity": {"cpu": "2", "memory": "2Gi", "pods": "110"},
        "conditions": [ready],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
        "nodeInfo": node_info,
    }
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": host.name, "labels": labels}, "status": status}


def build_namespace(name: str) -> tuple[Manifest, Manifest]:
    """Build a namespace and its default service account, so that no pod has to wait for a controller."""
    return (
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": _TEAM_LABELS}},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": name}},
    )


def build_team_pod(worker: LabHost, number: int) -> Manifest:
    """Build a pod that runs on `worker`. It has no controller, so a pod that was evicted stays missing."""
    container = {**_PAUSE_CONTAINER, "resources": {"requests": {"cpu": "20m", "memory": "32Mi"}}}
    spec = {"nodeName": worker.name, "terminationGracePeriodSeconds": 1, "containers": [container]}
    return _build_pod(TEAM_NAMESPACE, f"app-{worker.name}-{number}", spec)


def build_queued_pod(name: str) -> Manifest:
    """Build a pod that stays Pending. No scheduler has its name, so it causes no events and no status updates."""
    return _build_pod(QUEUE_NAMESPACE, name, {"schedulerName": "not-running", "containers": [_PAUSE_CONTAINER]})


def _build_pod(namespace: str, name: str, spec: Manifest) -> Manifest:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": namespace, "labels": _TEAM_LABELS},
        "spec": {"automountServiceAccountToken": False, **spec},
    }
