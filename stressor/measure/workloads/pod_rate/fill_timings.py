"""Time the pods of a fill, from their creation until the watch shows them Ready."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from statistics import fmean, median, stdev
from typing import NamedTuple

from stressor.base.stats.inference import find_critical_t, split_into_batches
from stressor.measure.workloads.base import fill_rules
from stressor.measure.workloads.base.pod_fill import MAX_PODS_IN_PROGRESS
from stressor.measure.workloads.base.pod_ledger import PodLedger
from stressor.measure.workloads.pod_rate.fill import MIN_PODS

RATE_METRIC, MEAN_METRIC, MEAN_ERROR_METRIC = "pod_starts_per_s", "startup_mean_s", "startup_mean_error_s"
MEDIAN_METRIC, SLOWEST_METRIC = "startup_p50_s", "startup_max_s"
EDGE_SHARE = 0.1
"""The rate leaves out this share of the pods at either end, where fewer than four start together."""
NEAR_RATE_LIMIT = 0.9
"""From this share of its limit on, a rate shows only that limit."""


class PodStart(NamedTuple):
    at_s: float
    took_s: float


def list_starts(ledger: PodLedger, node: str) -> list[PodStart]:
    starts = []
    for job in ledger.iter_node_jobs(node):
        for pod in job.pods.values():
            if pod.started_s is not None and not job.is_abandoned:
                starts.append(PodStart(pod.started_s, pod.started_s - pod.created_s))
    return sorted(starts)


def build_metrics(ledger: PodLedger, node: str) -> Mapping[str, float]:
    starts = list_starts(ledger, node)
    metrics = {fill_rules.READY_METRIC: float(len(starts))}
    if len(starts) < MIN_PODS:
        return metrics
    durations_s = [duration_s for _, duration_s in starts]
    metrics |= {
        MEAN_METRIC: fmean(durations_s),
        MEAN_ERROR_METRIC: _estimate_mean_error_s(durations_s),
        MEDIAN_METRIC: median(durations_s),
        SLOWEST_METRIC: max(durations_s),
    }
    if rate_per_s := compute_rate_per_s([at_s for at_s, _ in starts]):
        metrics[RATE_METRIC] = rate_per_s
    return {name: round(value, 4) for name, value in metrics.items()}


def compute_rate_per_s(started_s: Sequence[float]) -> float | None:
    """Return None if all were seen together, as after a stalled watch."""
    edge = math.floor(EDGE_SHARE * len(started_s))
    middle_s = started_s[edge : len(started_s) - edge]
    span_s = middle_s[-1] - middle_s[0]
    return (len(middle_s) - 1) / span_s if span_s > 0 else None


def _estimate_mean_error_s(durations_s: Sequence[float]) -> float:
    """Return half of the mean's 95 % interval. Pods that start together are late together, so they count as one."""
    means_s = [fmean(batch) for batch in split_into_batches(durations_s, len(durations_s) // MAX_PODS_IN_PROGRESS)]
    return find_critical_t(0.95, len(means_s) - 1) * stdev(means_s) / math.sqrt(len(means_s))


# The node's own speed already limits a fast fill, and it limits the drain in the same way.
PACING = replace(fill_rules.PACING, needs_watch=True, drains_at_fill_pace=False, build_metrics=build_metrics)
