"""Check that no pod in kube-system is crashing or stays not ready. It only warns: load can run without them."""

from collections.abc import Sequence

from stressor.access.kube.model import SYSTEM_NAMESPACE, ContainerHealth, NodeFacts, PodHealth
from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.text import format_name_list

NAME = "system-pods"
_CHECK = Check(NAME)
MAX_UNREADY_S = 300.0
"""As long as `kubeadm upgrade` waits for a control-plane pod. A pod of a working rollout is ready sooner."""
STABLE_RUN_S = 600.0
"""The kubelet resets a container's restart back-off once it has run this long."""
_MIN_LOOP_RESTARTS = 2
_RECOVERY_MARGIN_S = 60.0
_MAX_NAMES = 3


def check_system_pods(
    pods: Sequence[PodHealth], nodes: Sequence[NodeFacts], now_unix_s: float
) -> tuple[CheckFinding, ...]:
    """`pods` are the unfinished ones. A completed or evicted pod is no fault; one that replaces it may be."""
    ready_by_node = {node.name: node.ready for node in nodes}
    crashing, unready = [], []
    for pod in pods:
        is_node_ready = ready_by_node.get(pod.node) if pod.node else True
        # A silent kubelet leaves its pods' status out of date. The check `nodes` reports that node.
        if pod.is_terminating or is_node_ready is None:
            continue
        if _is_pod_crashing(pod, now_unix_s):
            crashing.append(pod.name)
        elif is_node_ready and _stays_unready(pod, now_unix_s):
            unready.append(pod.name)
    findings = []
    for names, state in ((crashing, "crashing"), (unready, f"not ready for over {MAX_UNREADY_S / 60:g} minutes")):
        if names:
            text = f"{state} in {SYSTEM_NAMESPACE}: {format_name_list(names, _MAX_NAMES)}"
            remedy = f"`kubectl describe pod --namespace {SYSTEM_NAMESPACE} {names[0]}`, and read its log"
            findings.append(_CHECK.warn(text, remedy, code="system-pod-unhealthy"))
    return tuple(findings) or (_CHECK.ok(f"no pod in {SYSTEM_NAMESPACE} is crashing or stays not ready"),)


def report_unreadable_pods(problem: str) -> CheckFinding:
    remedy = f"`kubectl get pods --namespace {SYSTEM_NAMESPACE}`"
    return _CHECK.warn_unknown(f"the pods in {SYSTEM_NAMESPACE}: {problem}", remedy, code="system-pods-unknown")


def _is_pod_crashing(pod: PodHealth, now_unix_s: float) -> bool:
    if pod.is_job:
        # A Job is meant to try again after a failure.
        return any(container.is_backing_off for container in pod.containers)
    return any(_is_container_crashing(container, now_unix_s) for container in pod.containers)


def _is_container_crashing(container: ContainerHealth, now_unix_s: float) -> bool:
    """A crash loop has four states: failed, waiting for the restart, starting, and ready until the next crash."""
    if container.is_backing_off or container.has_failed:
        return True
    started_s, finished_s = container.last_started_unix_s, container.last_finished_unix_s
    if finished_s is None:
        return False
    if not container.is_ready:
        return now_unix_s - finished_s < STABLE_RUN_S
    if container.restarts < _MIN_LOOP_RESTARTS or started_s is None or container.running_since_unix_s is None:
        return False
    # After a short run, it counts as recovered only once it has clearly outlived that run.
    last_run_s, current_run_s = finished_s - started_s, now_unix_s - container.running_since_unix_s
    return last_run_s < STABLE_RUN_S and current_run_s < last_run_s + _RECOVERY_MARGIN_S


def _stays_unready(pod: PodHealth, now_unix_s: float) -> bool:
    # A Job's pod is not ready once its first container has completed.
    if pod.unready_since_unix_s is None or (pod.is_job and not pod.is_pending):
        return False
    return now_unix_s - pod.unready_since_unix_s > MAX_UNREADY_S
