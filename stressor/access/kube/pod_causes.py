"""Classify why a load pod has not started, from pod status, Job status and events. No I/O.

A cause is `blocked` when waiting is not expected to help. Image pulls, volume provisioning and anything unrecognised
count as progress, so the caller's normal time limit applies.
"""

import re
from collections.abc import Sequence

from stressor.access.kube.model import JobFacts, PodFacts
from stressor.base.model.outcomes import PendingPod

FAILED_CREATE, TAINT_EVICTION = "FailedCreate", "TaintManagerEviction"
"""Reasons of events: on a Job whose pod was refused, and on a pod evicted by a NoExecute taint."""
_SANDBOX_ERROR_WRAPPER = re.compile(r'Failed to create pod sandbox: |rpc error: code = \w+ desc = | "[0-9a-f]{64}"')
MESSAGE_LIMIT = 600

_PULL_FAILURES = frozenset(
    {
        "ErrImagePull",
        "ImagePullBackOff",
        "ErrImageNeverPull",
        "InvalidImageName",
        "ImageInspectError",
        "RegistryUnavailable",
        "SignatureValidationFailed",
    }
)
_CONTAINER_FAILURES = frozenset(
    {"CreateContainerConfigError", "CreateContainerError", "RunContainerError", "StartError", "ContainerCannotRun"}
)
_VOLUME_PENDING = re.compile(r"persistent ?volume|ephemeral volume|VolumeBinding", re.IGNORECASE)
_NO_CAPACITY = re.compile(r"Insufficient |Too many pods")
_NO_ADDRESS = re.compile(
    r"no IP addresses available|failed to assign an IP|no more (free|IPs)|Assigned 0 out of|range is full"
    r"|ranges are exhausted|no available addresses|not enough IPs",
    re.IGNORECASE,
)
"""Network plug-ins report this only as text. An unknown wording counts as another failure, which is no pass (I11)."""
_RUNTIME_BUSY = re.compile(r"deadline exceeded|failed to reserve container name")
_PULL_THROTTLED = "pull QPS exceeded"
NAMESPACE_NOT_READY = re.compile(
    r"error looking up service account|status unknown for quota|unable to find annotation openshift\.io/sa\.scc"
)

_FIX_TAINT = "use another node, or repeat the command: its preflight prints the `tolerations` for the node's taint"
_FIX_CORDON = "uncordon the node (`kubectl uncordon`), or use another node"
_FIX_CAPACITY = "free resources on the node, lower the phase's requests, or use another node"
_FIX_PLACEMENT = "check the node's labels and conditions (`kubectl describe node`)"
_FIX_IMAGE = (
    "check the image name (--image or stressor_load_image) and that the node can pull it; test with `stressor pull`"
)
_FIX_LOCAL_IMAGE = (
    "import the image with `stressor image load`. If the node has it, the kubelet's "
    "imagePullCredentialsVerificationPolicy may forbid imported images: `stressor preflight` checks that"
)
_FIX_REGISTRY_LOGIN = "the registry wants a login: set stressor_pull_secret or --pull-secret; test with `stressor pull`"
_REGISTRY_LOGIN = re.compile(r"no basic auth credentials|401 Unauthorized|authentication required|authorization failed")
_FIX_CONTAINER = (
    "check that the image is the stressor load image and that no webhook changes the pod, then read the kubelet's log"
)
_FIX_REJECTION = "check the node's conditions (`kubectl describe node`) and the kubelet's log"
_FIX_VOLUME = "check the StorageClass and its provisioner (`kubectl describe pvc`)"
_FIX_ADMISSION = {
    "quota": "raise the ResourceQuota, or exempt the stressor-* namespaces from it",
    "PodSecurity": "let the stressor-* namespaces keep the Pod Security level that they request",
    "webhook": "repair the admission webhook, or exempt the stressor-* namespaces from it",
}
_FIX_POLICY = "exempt the stressor-* namespaces from the admission policy or LimitRange named here"


def diagnose_pod(node: str, pod: PodFacts) -> PendingPod | None:
    """Why `pod` has not started; None if its container runs or has run."""
    reason, _, message = pod.ended_by.partition(": ")
    if reason == "DeletionByTaintManager":
        return _build_cause(node, reason, message, _FIX_TAINT)
    if pod.reason in _CONTAINER_FAILURES:
        blocked = pod.has_load_ended or not _RUNTIME_BUSY.search(pod.message)
        return _build_cause(node, pod.reason, pod.message, _FIX_CONTAINER, blocked=blocked)
    if pod.container_state == "running" or pod.times.started_unix_s is not None:
        return None
    if pod.finished:
        # A kubelet that rejects a pod reports no container, or one whose status is unknown.
        never_ran = pod.exit_code is None or pod.reason == "ContainerStatusUnknown"
        if not reason or not never_ran or reason == "DeadlineExceeded":
            return None
        is_node_full = reason.startswith("OutOf")
        remedy = _FIX_CAPACITY if is_node_full else _FIX_REJECTION
        return _build_cause(node, reason, message, remedy, is_node_full=is_node_full)
    return None if pod.container_state == "terminated" else _diagnose_waiting_pod(node, pod)


def _suggest_image_remedy(pod: PodFacts) -> str:
    if pod.reason == "ErrImageNeverPull":
        return _FIX_LOCAL_IMAGE
    return _FIX_REGISTRY_LOGIN if _REGISTRY_LOGIN.search(pod.message) else _FIX_IMAGE


def _diagnose_waiting_pod(node: str, pod: PodFacts) -> PendingPod:
    if pod.reason in _PULL_FAILURES:
        blocked = _PULL_THROTTLED not in pod.message
        return _build_cause(node, pod.reason, pod.message, _suggest_image_remedy(pod), blocked=blocked)
    if pod.reason != "Unschedulable":
        return _build_cause(node, pod.reason or "Pending", pod.message, "", blocked=False)
    if _VOLUME_PENDING.search(pod.message):
        return _build_cause(node, pod.reason, pod.message, _FIX_VOLUME, blocked=False)
    # The part about preemption repeats the count of nodes and names no further cause.
    message = pod.message.partition(" preemption: ")[0]
    # The scheduler's message covers all nodes. It checks cordons and taints before the node selector, so those may
    # belong to other nodes. A lack of capacity is the selected node's.
    is_node_full = _NO_CAPACITY.search(message) is not None
    remedy = _FIX_CAPACITY if is_node_full else _choose_scheduling_remedy(message)
    return _build_cause(node, pod.reason, message, remedy, blocked=not pod.nominated_node, is_node_full=is_node_full)


def _choose_scheduling_remedy(message: str) -> str:
    remedies = {"taint": _FIX_TAINT, "were unschedulable": _FIX_CORDON}
    return "; or ".join(fix for text, fix in remedies.items() if text in message) or _FIX_PLACEMENT


def is_pull_failure(cause: PendingPod) -> bool:
    """Return whether the kubelet could not get the image."""
    return cause.reason in _PULL_FAILURES


def diagnose_failed_create(node: str, messages: Sequence[str]) -> PendingPod:
    """The cause in a Job's FailedCreate events. A new namespace refuses pods until it has its
    ServiceAccount and quota status; that alone does not count as blocked."""
    lasting = [message for message in messages if not NAMESPACE_NOT_READY.search(message)]
    if not lasting:
        remedy = "check that kube-controller-manager is healthy"
        return _build_cause(node, FAILED_CREATE, messages[-1], remedy, blocked=False)
    remedy = next((fix for text, fix in _FIX_ADMISSION.items() if text in lasting[-1]), _FIX_POLICY)
    return _build_cause(node, FAILED_CREATE, lasting[-1], remedy)


def diagnose_eviction(node: str, message: str) -> PendingPod:
    """The cause for a pod that has a TaintManagerEviction event."""
    return _build_cause(node, TAINT_EVICTION, message, _FIX_TAINT)


def diagnose_job(node: str, job: JobFacts, *, events_forbidden: bool) -> PendingPod:
    """The cause for a Job without pods, from its status alone.

    The Job controller sets the start time and counts the pods that it created in one update. A
    started Job without any therefore had its pods refused. That is relied on only where events are
    forbidden, because they also show whether the refusal is temporary.
    """
    remedy = f"read the events: `kubectl describe job -n {job.namespace} {job.name}`"
    if job.condition == "Failed":
        message = "the Job failed and its pod was deleted"
        return _build_cause(node, job.reason or "Failed", message, remedy)
    refused = job.started and not (job.suspended or job.active or job.succeeded or job.failed)
    message = "the Job controller has created no pod"
    return _build_cause(node, "NoPodCreated", message, remedy, blocked=refused and events_forbidden)


def _build_cause(
    node: str, reason: str, message: str, remedy: str, *, blocked: bool = True, is_node_full: bool = False
) -> PendingPod:
    return PendingPod(node, shorten_message(reason), shorten_message(message), remedy, blocked, is_node_full)


def is_address_shortage(sandbox_error: str) -> bool:
    return _NO_ADDRESS.search(sandbox_error) is not None


def shorten_sandbox_error(text: str) -> str:
    """Drop the wrappers that the kubelet and gRPC add, and the sandbox's ID, so that the cause fits into a report."""
    return shorten_message(_SANDBOX_ERROR_WRAPPER.sub("", text))


def shorten_message(text: str) -> str:
    line = " ".join(text.split())
    return line if len(line) <= MESSAGE_LIMIT else f"{line[:MESSAGE_LIMIT]} [cut]"
