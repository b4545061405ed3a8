"""Judge the pods of a `pod_rate` step at a fixed level while it runs.

A start is timed from the pod's creation, as upstream does. The Job controller's delay before that must not hide a
backlog. So no Job is added while it is behind, which lowers the reported rate, and a pod that it creates too late is a
miss.
"""

import math
from collections.abc import Mapping

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.paced_pods import SLOT_SHARE, PodPacing, StepFault, find_image_fault
from stressor.measure.workloads.base.pod_ledger import PacedJob, PodLedger
from stressor.measure.workloads.pod_rate.fill_timings import RATE_METRIC
from stressor.measure.workloads.pod_rate.spec import POD_LIFE_S
from stressor.measure.workloads.pod_rate.start_rate import START_LIMIT_S, get_start_limit_s

MAX_CREATION_DELAY_S = 2.0
"""An idle Job controller creates a pod within a tenth of that."""
_END_MARGIN_S = 2.0


def find_hold_back_reason(ledger: PodLedger, node: str, size: int, at_s: float) -> str:
    in_use = 0
    for job in ledger.open_jobs:
        if not job.has_all_pods and at_s - job.requested_s > MAX_CREATION_DELAY_S:
            return (
                f"the Job controller took over {MAX_CREATION_DELAY_S:g} s to create pods; "
                "kube-controller-manager's --kube-api-qps limits it"
            )
        if job.node == node:
            in_use += job.size
    limit = math.floor(SLOT_SHARE * ledger.free_slots[node])
    if in_use + size > limit:
        return f"more pods would exceed {limit} on {node}, which is {SLOT_SHARE:.0%} of its free slots"
    return ""


def find_fault(ledger: PodLedger, at_s: float) -> StepFault | None:
    if fault := find_image_fault(ledger):
        return fault
    for job in ledger.open_jobs:
        if miss := _describe_miss(job, at_s, get_start_limit_s(ledger.step.params)):
            was_terminated = any(pod.facts.reason in ("Evicted", "OOMKilled") for pod in job.pods.values())
            return StepFault(Verdict.FAIL, miss, job, is_margin=was_terminated)
        for pod in job.pods.values():
            # The entry point's refusal looks like a start, for example on a node whose clock is ahead.
            if pod.facts.exit_code not in (None, 0):
                return StepFault(Verdict.UNKNOWN, f"a pod on {job.node} exited with status {pod.facts.exit_code}")
    return None


def _describe_miss(job: PacedJob, at_s: float, limit_s: float) -> str:
    not_created = f"a pod for {job.node} was not created within {START_LIMIT_S:g} s of its Job"
    if not job.has_all_pods and at_s - job.requested_s > START_LIMIT_S:
        return not_created
    for pod in job.pods.values():
        if pod.created_s - job.requested_s > START_LIMIT_S:
            return not_created
        if pod.started_s is None and pod.has_ended:
            return f"a pod on {job.node} ended before it was seen running: {pod.facts.reason or 'it was deleted'}"
        until_s = at_s if pod.started_s is None else pod.started_s
        if until_s - pod.created_s > limit_s:
            return f"a pod on {job.node} did not start within {limit_s:g} s of its creation"
    return ""


def is_complete(ledger: PodLedger, at_s: float) -> bool:
    # At a low rate, the last pod ends before the hold does.
    if at_s < ledger.hold_end_s:
        return False
    return ledger.granted >= ledger.schedule.jobs and all(job.has_started for job in ledger.open_jobs)


def count_started_pods(ledger: PodLedger, node: str) -> int:
    return sum(pod.started_s is not None for job in ledger.iter_node_jobs(node) for pod in job.pods.values())


def build_metrics(ledger: PodLedger, node: str) -> Mapping[str, float]:
    """Every node reports the rate of all nodes together, because the level is a total too."""
    began_s = ledger.began_s or 0.0
    span_s, total_starts = ledger.schedule.length_s, 0
    durations_s = []
    for job in ledger.jobs.values():
        for pod in job.pods.values():
            if pod.started_s is None:
                continue
            total_starts += 1
            # Pods that were created after the schedule's end spread the load over more time.
            span_s = max(span_s, pod.created_s - began_s)
            if job.node == node:
                durations_s.append(pod.started_s - pod.created_s)
    metrics = {RATE_METRIC: round(total_starts / span_s, 3), "pods_started_count": float(len(durations_s))}
    if durations_s:
        metrics["pod_startup_p99_s"] = round(sorted(durations_s)[math.ceil(0.99 * len(durations_s)) - 1], 3)
    return metrics


PACING = PodPacing(
    needs_watch=True,
    needs_free_slots=True,
    needs_node_checks=False,
    find_hold_back_reason=find_hold_back_reason,
    compute_run_s=lambda ledger, node, at_s: POD_LIFE_S,
    compute_end_by_s=lambda ledger, node, at_s: at_s + ledger.schedule.start_within_s + POD_LIFE_S + _END_MARGIN_S,
    find_fault=find_fault,
    is_complete=is_complete,
    count_pods=count_started_pods,
    build_metrics=build_metrics,
)
