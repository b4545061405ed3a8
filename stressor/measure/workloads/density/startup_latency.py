"""Compute pod startup latency by stage from Kubernetes timestamps.

A pod that never finished a stage counts as slower than all that did. Quantiles are over the requested pods, and unknown
if too few finished.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

MAX_CLOCK_OFFSET_S = 2.0
"""Smaller clock offsets cannot be detected: timestamps are truncated to seconds, and pods are polled once a second.
Preflight fails from the same offset, with a finer measurement."""
KUBELET_REPORT_DELAY_S = 2.0
"""The time that a kubelet may need to report a started container: it polls its runtime once a second."""


@dataclass(frozen=True, slots=True)
class PodStartup:
    """One pod's startup timestamps, in Unix seconds. None: not reached or not reported.

    `created` and `scheduled` are by an API server's clock, `networked` and `started` by the node's, and `*_seen` by
    stressor's.
    """

    node: str
    created_s: float | None = None
    scheduled_s: float | None = None
    networked_s: float | None = None
    started_s: float | None = None
    created_seen_s: float | None = None
    started_seen_s: float | None = None


@dataclass(frozen=True, slots=True)
class StartupStage:
    """The sorted durations of one startup stage, of `expected` pods. `error_s` is the timestamp uncertainty."""

    name: str
    durations_s: tuple[float, ...]
    expected: int
    error_s: float

    def get_quantile(self, share: float) -> float | None:
        """Return the quantile over all expected pods, or None if too few finished."""
        rank = max(1, math.ceil(share * self.expected))
        return self.durations_s[rank - 1] if rank <= len(self.durations_s) else None

    @property
    def has_majority(self) -> bool:
        """Whether more than half of the pods finished the stage."""
        return 2 * len(self.durations_s) > self.expected


def measure_scheduler_stage(pods: Sequence[PodStartup], expected: int) -> StartupStage:
    """Measure from pod creation to scheduling."""
    return _build_stage("scheduler", pods, expected, lambda p: (p.created_s, p.scheduled_s), 1.0)


def measure_kubelet_stage(pods: Sequence[PodStartup], expected: int) -> StartupStage:
    """Measure from scheduling to the running container: kubelet, runtime and network."""
    error_s = 1.0 + MAX_CLOCK_OFFSET_S
    return _build_stage("kubelet", pods, expected, lambda p: (p.scheduled_s, p.started_s), error_s)


def split_kubelet_stage(pods: Sequence[PodStartup], expected: int) -> tuple[StartupStage, ...]:
    """Split the kubelet stage into sandbox and container, unless a kubelet reports them out of order."""
    complete = [p for p in pods if p.networked_s is not None and p.started_s is not None]
    if not complete or any((p.networked_s or 0.0) > (p.started_s or 0.0) for p in complete):
        return ()
    error_s = 1.0 + MAX_CLOCK_OFFSET_S
    return (
        _build_stage("sandbox", complete, expected, lambda p: (p.scheduled_s, p.networked_s), error_s),
        _build_stage("container", complete, expected, lambda p: (p.networked_s, p.started_s), 1.0),
    )


def _build_stage(
    name: str,
    pods: Iterable[PodStartup],
    expected: int,
    get_bounds: Callable[[PodStartup], tuple[float | None, float | None]],
    error_s: float,
) -> StartupStage:
    pairs = map(get_bounds, pods)
    durations_s = sorted(end - begin for begin, end in pairs if begin is not None and end is not None)
    return StartupStage(name, tuple(durations_s), expected, error_s)


def compute_start_rates(pods: Iterable[PodStartup]) -> Mapping[str, float]:
    """Return the pods started per second on each node, omitting nodes whose starts all fall in one second."""
    started: dict[str, list[float]] = defaultdict(list)
    for pod in pods:
        if pod.started_s is not None:
            started[pod.node].append(pod.started_s)
    spans = {node: (len(times_s) - 1, max(times_s) - min(times_s)) for node, times_s in started.items()}
    return {node: count / span_s for node, (count, span_s) in spans.items() if span_s > 0}


def estimate_clock_offsets_s(pods: Sequence[PodStartup]) -> Mapping[str, float]:
    """Return the smallest offset of each node's clock, ahead of the API servers', that explains the timestamps.

    The shortest delay between setting and seeing a timestamp is about equal for both clocks, apart from the kubelet's
    reporting time.
    """
    api_s = _find_shortest_delay_s((p.created_s, p.created_seen_s) for p in pods)
    offsets = {}
    for node in dict.fromkeys(p.node for p in pods):
        node_s = _find_shortest_delay_s((p.started_s, p.started_seen_s) for p in pods if p.node == node)
        if api_s is not None and node_s is not None:
            ahead_s = api_s - node_s
            offsets[node] = ahead_s if ahead_s > 0 else min(0.0, ahead_s + KUBELET_REPORT_DELAY_S)
    return offsets


def _find_shortest_delay_s(stamps: Iterable[tuple[float | None, float | None]]) -> float | None:
    delays_s = [seen_s - set_s for set_s, seen_s in stamps if set_s is not None and seen_s is not None]
    return min(delays_s, default=None)


def compute_median_rate(rates: Mapping[str, float]) -> float | None:
    return median(rates.values()) if rates else None


IMAGE_TOPIC = "image"
