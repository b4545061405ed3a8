"""The fill that measures how many pods a node starts in a second. It lasts for the step's hold, and is then drained.

The level of its search only caps the rate. A lower level runs only after the API has missed its objective.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from statistics import median

from stressor.base.model.plans import Step
from stressor.engine.controller.pod_schedule import PodSchedule, round_up
from stressor.measure.workloads.base import fill_rules, pod_fill
from stressor.measure.workloads.base.paced_pods import EARLIER_PODS_LIMIT_S, SLOT_SHARE, find_obstacle
from stressor.measure.workloads.base.pod_ledger import PodLedger
from stressor.measure.workloads.pod_rate import fill, fill_timings
from stressor.measure.workloads.pod_rate.fill_timings import MEDIAN_METRIC, RATE_METRIC, SLOWEST_METRIC

LIMIT_PARAM, START_LIMIT_S = "ready_within_s", 5.0
"""The upstream SLO for pod startup."""
STARTED_METRIC, TIMELY_METRIC, STUCK_METRIC = "pods_started_count", "pods_timely_count", "pods_stuck_count"
LONE_METRIC, CREATION_METRIC = "startup_alone_p50_s", "creation_p50_s"
SCHEDULING_METRIC = "scheduling_p50_s"
EARLY_STUCK_METRIC = "pods_stuck_before_full_count"
"""The stuck pods before the first one that found its node full. It is absent if none did, and in release 0.5."""
MIN_STARTS = 3
_RESERVED_S = EARLIER_PODS_LIMIT_S + pod_fill.STUCK_AFTER_S + fill_rules.END_BY_S
"""Of a step's deadline: to wait for earlier pods, for the last start, and for the last pod's end."""
_MAX_FILL_SHARE = 2 / 3
"""Of the rest of the deadline. The pods expire in turn in what remains."""


def get_start_limit_s(params: Mapping[str, object]) -> float:
    limit_s = params.get(LIMIT_PARAM, START_LIMIT_S)
    return float(limit_s) if isinstance(limit_s, str | int | float) else START_LIMIT_S


def _compute_fill_s(step: Step) -> float:
    return min(step.warm_up_s + step.hold_s, _MAX_FILL_SHARE * (step.deadline_s - _RESERVED_S))


def build_schedule(step: Step) -> PodSchedule:
    rate_per_s, fill_s = fill.get_rate_limit(step.params), _compute_fill_s(step)
    return PodSchedule(
        nodes=step.nodes,
        jobs=min(fill.MAX_PODS, round_up(rate_per_s * fill_s)),
        jobs_per_s=rate_per_s,
        start_within_s=pod_fill.STUCK_AFTER_S,
        fill_s=fill_s,
        is_held=False,
        is_timed=True,
    )


def describe_step(step: Step) -> Iterator[str]:
    yield (
        f"adds pods in one Job each, up to {pod_fill.MAX_PODS_IN_PROGRESS} at a time and "
        f"{fill.get_rate_limit(step.params):g} a second, for {_compute_fill_s(step):.0f} s or until they use "
        f"{SLOT_SHARE:.0%} of a node's free slots; then deletes them in turn"
    )


def compute_expiry_s(ledger: PodLedger, node: str, at_s: float) -> float:
    """Spread the ends of the pods that no drain deletes over the rest of the deadline (I2).

    They end in the order of their starts, however fast the node is.
    """
    assert ledger.began_s is not None
    fill_s = _compute_fill_s(ledger.step)
    share_of_pods = len(list(ledger.iter_node_jobs(node))) / pod_fill.count_wanted_pods(ledger, node)
    share_of_time = min(1.0, (at_s - ledger.began_s) / fill_s)
    spare_s = ledger.step.deadline_s - _RESERVED_S - fill_s
    return ledger.latest_fill_end_s + max(share_of_pods, share_of_time) * spare_s


def build_metrics(ledger: PodLedger, node: str) -> Mapping[str, float]:
    """Every node reports the pods of all nodes together, because the level is a total too."""
    times_s: list[float] = []
    durations_s: list[float] = []
    lone_durations_s: list[float] = []
    for name in ledger.step.nodes:
        starts = fill_timings.list_starts(ledger, name)
        times_s += [start.at_s for start in starts]
        durations_s += [start.took_s for start in starts]
        lone_durations_s += [start.took_s for start in starts[: pod_fill.LONE_PODS]]
    metrics = {STARTED_METRIC: float(len(times_s))}
    # The lone pods would lower the rate of a slow node, of which they are more than a tenth.
    times_s = sorted(times_s)[max(0, min(len(lone_durations_s), len(times_s) - MIN_STARTS)) :]
    rate_per_s = fill_timings.compute_rate_per_s(times_s) if len(times_s) >= MIN_STARTS else None
    if rate_per_s is None:
        return metrics
    jobs = ledger.jobs.values()
    limit_s = get_start_limit_s(ledger.step.params)
    metrics |= {
        RATE_METRIC: round(rate_per_s, 2 if rate_per_s >= 1 else 3),
        MEDIAN_METRIC: median(durations_s),
        SLOWEST_METRIC: max(durations_s),
        TIMELY_METRIC: sum(duration_s <= limit_s for duration_s in durations_s),
        STUCK_METRIC: sum(job.is_abandoned for job in jobs),
        LONE_METRIC: median(lone_durations_s),
        CREATION_METRIC: median(pod.created_s - job.requested_s for job in jobs for pod in job.pods.values()),
    }
    found_full = [find_obstacle(ledger, job).is_node_full for job in jobs if job.is_abandoned]
    if any(found_full):
        metrics[EARLY_STUCK_METRIC] = found_full.index(True)
    scheduling_s = []
    for job in jobs:
        scheduling_s += [pod.scheduled_s - pod.created_s for pod in job.pods.values() if pod.scheduled_s is not None]
    if scheduling_s:
        metrics[SCHEDULING_METRIC] = median(scheduling_s)
    return {name: round(float(value), 4) for name, value in metrics.items()}


PACING = replace(
    fill_timings.PACING,
    needs_free_slots=True,
    compute_run_s=lambda ledger, node, at_s: compute_expiry_s(ledger, node, at_s) + fill_rules.LINGER_S - at_s,
    compute_end_by_s=lambda ledger, node, at_s: compute_expiry_s(ledger, node, at_s) + fill_rules.END_BY_S,
    build_metrics=build_metrics,
)
