"""Fill nodes with pods and drain them again, no faster than each node starts and stops them. No I/O."""

import math

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.paced_pods import SLOT_SHARE, StepFault
from stressor.measure.workloads.base.pod_ledger import PodLedger

MAX_PODS_IN_PROGRESS = 4
"""Pending or terminating pods on a node. A start takes about 3 s to show in a list, so fewer would slow a healthy node
down. With more, a pod would wait in a slow node's queue until it is given up."""
EXPIRY_RATE_PER_S = 0.5
"""Pods that are not deleted end by themselves at this rate."""
SLOW_NODE_RATE_PER_S = 0.25
"""The warm-up is long enough to fill a node that starts pods at this rate."""
MAX_JOBS_PER_S = 3.0
"""Each pod has its own Job. With its default rate limit, the Job controller keeps up with this many."""
STUCK_AFTER_S = 20.0
"""A pod that is not ready this long after its Job was requested is given up. By then a kubelet has tried again."""
LONE_PODS = 4
"""A fill that measures a node's rate starts these one by one, to learn how long a start takes without a queue."""
QUEUE_S = 10.0
"""It then keeps as many pods in flight as the node starts in this time, so that none is given up in its queue."""


def estimate_warm_up_s(pods: float) -> float:
    """Return the longest time for a fill. After it, every pod is either ready or given up."""
    return pods / SLOW_NODE_RATE_PER_S + STUCK_AFTER_S


def estimate_wind_down_s(pods: float) -> float:
    return pods / EXPIRY_RATE_PER_S


def is_job_wanted(ledger: PodLedger, node: str) -> bool:
    """Return whether to use a grant for this node."""
    if ledger.filled_s is not None or _has_all_jobs(ledger, node):
        return False
    return _count_pending_pods(ledger, node) < _count_allowed_pending_pods(ledger, node)


def _count_allowed_pending_pods(ledger: PodLedger, node: str) -> int:
    if not ledger.schedule.is_timed:
        return MAX_PODS_IN_PROGRESS
    pods = [pod for job in ledger.iter_node_jobs(node) for pod in job.pods.values()]
    started_s = sorted(pod.started_s for pod in pods if pod.started_s is not None)
    if len(started_s) < LONE_PODS:
        return 1
    recent_s = started_s[-MAX_PODS_IN_PROGRESS - 1 :]
    period_s = (recent_s[-1] - recent_s[0]) / (len(recent_s) - 1)
    return MAX_PODS_IN_PROGRESS if period_s * MAX_PODS_IN_PROGRESS <= QUEUE_S else math.ceil(QUEUE_S / period_s)


def is_node_stuck(ledger: PodLedger, node: str) -> bool:
    """Return whether the node gets no more pods. One stuck pod says that it is full, but not how fast it is."""
    stuck = sum(job.is_abandoned for job in ledger.iter_node_jobs(node))
    return stuck > (0 if ledger.schedule.is_held else 1)


def count_wanted_pods(ledger: PodLedger, node: str) -> int:
    if ledger.schedule.requests_by_node is not None:
        return len(ledger.schedule.requests_by_node[node])
    planned, remainder = divmod(ledger.schedule.jobs, len(ledger.step.nodes))
    if node in ledger.step.nodes[:remainder]:
        planned += 1
    if node not in ledger.free_slots:
        return planned
    return min(planned, math.floor(SLOT_SHARE * ledger.free_slots[node]))


def is_fill_done(ledger: PodLedger, at_s: float) -> bool:
    # The pods' deadlines allow no later hold (I2).
    if at_s >= ledger.latest_fill_end_s:
        return True
    window_s = ledger.schedule.window_s
    if window_s is not None and (ledger.began_s is None or at_s < ledger.began_s + window_s):
        return False
    has_grants = ledger.granted < ledger.schedule.grants
    for node in ledger.step.nodes:
        may_get_more = has_grants and not is_node_stuck(ledger, node) and not _has_all_jobs(ledger, node)
        if may_get_more or _count_pending_pods(ledger, node):
            return False
    return True


def is_half_filled(ledger: PodLedger) -> bool:
    """A fill that ends with fewer pods has passed its middle too."""
    if not ledger.schedule.is_fill:
        return False
    started = sum(job.has_started for job in ledger.jobs.values())
    return ledger.filled_s is not None or 2 * started >= ledger.schedule.jobs


def end_fill(ledger: PodLedger, at_s: float) -> None:
    """Begin the hold, and record why a node has too few pods."""
    ledger.filled_s = at_s
    for node in ledger.step.nodes:
        if not count_wanted_pods(ledger, node):
            ledger.held_back[node] = "it has no free pod slots"
        elif _has_all_jobs(ledger, node):
            # A later grant has made up for any Job that was left out.
            ledger.held_back.pop(node, None)
        elif ledger.schedule.is_held and ledger.schedule.window_s is None and not is_node_stuck(ledger, node):
            reason = f"it started no more within the warm-up of {ledger.step.warm_up_s:g} s; raise `warm_up`"
            ledger.held_back.setdefault(node, reason)


def release_due_jobs(ledger: PodLedger, at_s: float, *, keeps_fill_pace: bool) -> None:
    """Choose the next Jobs of a drain. The oldest go first, because their deadlines come first."""
    for node in ledger.step.nodes:
        period_s = len(ledger.step.nodes) / (ledger.schedule.drain_jobs_per_s or ledger.schedule.jobs_per_s)
        if keeps_fill_pace:
            period_s = max(period_s, _compute_fill_period_s(ledger, node))
        releases_s = [job.released_s for job in ledger.iter_node_jobs(node) if job.released_s is not None]
        running = [job for job in ledger.open_jobs if job.node == node and job.has_started]
        held = [job for job in running if job.released_s is None]
        is_due = at_s - max(releases_s, default=-math.inf) >= period_s
        if held and is_due and len(running) - len(held) < MAX_PODS_IN_PROGRESS:
            held[0].released_s = at_s


def _compute_fill_period_s(ledger: PodLedger, node: str) -> float:
    """Keep the pace of the fill, which the node and etcd have carried. A faster drain would be an untested load."""
    requests_s = [job.requested_s for job in ledger.iter_node_jobs(node)]
    fill_period_s = (max(requests_s) - min(requests_s)) / len(requests_s) if requests_s else 0.0
    return min(fill_period_s, 1 / EXPIRY_RATE_PER_S)


def find_node_margin(ledger: PodLedger) -> StepFault | None:
    """Return the harm to a node, if any: it is no longer ready, or it has evicted a held pod."""
    if ledger.unready_nodes:
        return StepFault(Verdict.FAIL, f"node {ledger.unready_nodes[0]} is no longer ready", is_margin=True)
    for job in ledger.open_jobs:
        is_held = job.has_started and not job.is_abandoned and job.released_s is None
        for pod in job.pods.values():
            if is_held and pod.facts.ended_by and not job.is_preempted:
                detail = f"a pod on {job.node} did not stay ready: {pod.facts.ended_by}"
                return StepFault(Verdict.FAIL, detail, is_margin=True)
    return None


def _has_all_jobs(ledger: PodLedger, node: str) -> bool:
    return len(list(ledger.iter_node_jobs(node))) >= count_wanted_pods(ledger, node)


def _count_pending_pods(ledger: PodLedger, node: str) -> int:
    return sum(not job.has_started and not job.is_abandoned for job in ledger.iter_node_jobs(node))
