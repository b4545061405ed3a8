"""Judge the pods of a fill while it runs.

A pod that cannot start lowers its node's count. A pod that stops being ready is a miss. An unready node, or an
evicted or killed pod, is a safety margin.
"""

from collections.abc import Mapping

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.paced_pods import PodPacing, StepFault, find_image_fault
from stressor.measure.workloads.base.pod_fill import (
    EXPIRY_RATE_PER_S,
    MAX_JOBS_PER_S,
    STUCK_AFTER_S,
    estimate_wind_down_s,
    find_node_margin,
    is_node_stuck,
)
from stressor.measure.workloads.base.pod_ledger import PacedJob, PacedPod, PodLedger

READY_METRIC = "pods_ready_count"
LINGER_S = 5.0
"""The first pods outlive the hold by this long, so that one more list shows them running."""
END_BY_S = 12.0
"""After the hold, the entry point ends a first pod that started late. The last checks must have answered by then."""
_NORMAL_EXIT_CODES = (0, 124)
"""Of `sleep`, and of the entry point's `timeout`."""


def find_hold_back_reason(ledger: PodLedger, node: str, size: int, at_s: float) -> str:
    if is_node_stuck(ledger, node):
        return f"a pod on {node} was not ready within {STUCK_AFTER_S:g} s"
    return ""


def compute_expiry_s(ledger: PodLedger, node: str) -> float:
    """Return until when the node's next pod may be needed. A drain usually deletes it much earlier.

    The pods expire in turn. If all ended together, the kubelet and the runtime would get a burst that is far heavier
    than the level, and that can make a node unready.
    """
    earlier_pods = len(list(ledger.iter_node_jobs(node)))
    return ledger.hold_end_s + estimate_wind_down_s(count_paced_pods(earlier_pods, len(ledger.step.nodes)))


def count_paced_pods(pods: int, nodes: int) -> float:
    """Return how many pods a lone node takes as long for. Many nodes share the Job controller's rate."""
    return pods * max(1.0, nodes * EXPIRY_RATE_PER_S / MAX_JOBS_PER_S)


def list_stuck_jobs(ledger: PodLedger, at_s: float) -> list[PacedJob]:
    """Only a list can show that a pod is stuck. While the API is silent, none is given up (I4)."""
    stuck = []
    for job in ledger.open_jobs:
        is_overdue = ledger.listed_s - job.requested_s > STUCK_AFTER_S
        if not job.has_started and not job.is_abandoned and (is_overdue or job.has_ended):
            stuck.append(job)
    return stuck


def find_fault(ledger: PodLedger, at_s: float) -> StepFault | None:
    if fault := find_node_margin(ledger) or find_image_fault(ledger) or _find_empty_node(ledger):
        return fault
    hold_end_s = ledger.hold_end_s
    if at_s >= hold_end_s + END_BY_S:
        return StepFault(Verdict.UNKNOWN, "the API did not show the pods and the nodes at the end of the hold")
    for job in ledger.open_jobs:
        for pod in job.pods.values():
            if pod.started_s is None or job.is_abandoned:
                continue
            has_slept_to_end = pod.facts.exit_code in _NORMAL_EXIT_CODES and ledger.listed_s >= hold_end_s
            if not has_slept_to_end and (loss := _describe_loss(pod)):
                # What killed this pod could take another team's next time.
                was_killed = pod.facts.container_state == "terminated"
                detail = f"a pod on {job.node} did not stay ready: {loss}"
                return StepFault(Verdict.FAIL, detail, is_margin=was_killed)
    return None


def _find_empty_node(ledger: PodLedger) -> StepFault | None:
    for node in ledger.step.nodes:
        jobs = list(ledger.iter_node_jobs(node))
        if is_node_stuck(ledger, node) and all(job.is_abandoned for job in jobs):
            return StepFault(Verdict.FAIL, f"no pod on {node} was ready within {STUCK_AFTER_S:g} s", jobs[0])
    return None


def _describe_loss(pod: PacedPod) -> str:
    facts = pod.facts
    if pod.is_gone or facts.deleting:
        return "it was deleted"
    if facts.container_state != "running":
        return facts.reason or "its container ended"
    return "its Ready condition is false" if facts.is_ready is False else ""


def is_complete(ledger: PodLedger, at_s: float) -> bool:
    return min(ledger.listed_s, ledger.nodes_listed_s) >= ledger.hold_end_s


def count_ready_pods(ledger: PodLedger, node: str) -> int:
    return sum(job.has_started and not job.is_abandoned for job in ledger.iter_node_jobs(node))


def build_metrics(ledger: PodLedger, node: str) -> Mapping[str, float]:
    return {READY_METRIC: float(count_ready_pods(ledger, node))}


PACING = PodPacing(
    needs_watch=False,
    needs_free_slots=False,
    needs_node_checks=True,
    find_hold_back_reason=find_hold_back_reason,
    compute_run_s=lambda ledger, node, at_s: compute_expiry_s(ledger, node) + LINGER_S - at_s,
    compute_end_by_s=lambda ledger, node, at_s: compute_expiry_s(ledger, node) + END_BY_S,
    list_stuck_jobs=list_stuck_jobs,
    find_fault=find_fault,
    is_complete=is_complete,
    count_pods=count_ready_pods,
    build_metrics=build_metrics,
)
