"""Compute pod startup latency by stage from Kubernetes timestamps, and image pulls from kubelet events.

A pod that never finished a stage counts as slower than all that did. Quantiles are over the requested pods, and unknown
if too few finished.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

OFFSET_S = 2.0
"""Smaller clock offsets cannot be detected: timestamps are truncated to seconds, and pods are polled once a second.
Preflight fails from the same offset, with a finer measurement."""
REPORTING_S = 2.0
"""The time that a kubelet may need to report a started container: it polls its runtime once a second."""


@dataclass(frozen=True, slots=True)
class Startup:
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
class Leg:
    """The sorted durations of one startup stage, of `expected` pods. `error_s` is the timestamp uncertainty."""

    name: str
    spans_s: tuple[float, ...]
    expected: int
    error_s: float

    def quantile(self, share: float) -> float | None:
        """Return the quantile over all expected pods, or None if too few finished."""
        rank = max(1, math.ceil(share * self.expected))
        return self.spans_s[rank - 1] if rank <= len(self.spans_s) else None

    @property
    def told(self) -> bool:
        """Whether more than half of the pods finished the stage."""
        return 2 * len(self.spans_s) > self.expected


def scheduler(pods: Sequence[Startup], expected: int) -> Leg:
    """Measure from pod creation to scheduling."""
    return _leg("scheduler", pods, expected, lambda p: (p.created_s, p.scheduled_s), 1.0)


def kubelet(pods: Sequence[Startup], expected: int) -> Leg:
    """Measure from scheduling to the running container: kubelet, runtime and network."""
    error_s = 1.0 + OFFSET_S
    return _leg("kubelet", pods, expected, lambda p: (p.scheduled_s, p.started_s), error_s)


def parts(pods: Sequence[Startup], expected: int) -> tuple[Leg, ...]:
    """Split the kubelet stage into sandbox and container, unless a kubelet reports them out of order."""
    both = [p for p in pods if p.networked_s is not None and p.started_s is not None]
    if not both or any((p.networked_s or 0.0) > (p.started_s or 0.0) for p in both):
        return ()
    error_s = 1.0 + OFFSET_S
    return (
        _leg("sandbox", both, expected, lambda p: (p.scheduled_s, p.networked_s), error_s),
        _leg("container", both, expected, lambda p: (p.networked_s, p.started_s), 1.0),
    )


def _leg(
    name: str,
    pods: Iterable[Startup],
    expected: int,
    ends: Callable[[Startup], tuple[float | None, float | None]],
    error_s: float,
) -> Leg:
    pairs = map(ends, pods)
    spans_s = sorted(to - begin for begin, to in pairs if begin is not None and to is not None)
    return Leg(name, tuple(spans_s), expected, error_s)


def rates_per_s(pods: Iterable[Startup]) -> Mapping[str, float]:
    """Return the pods started per second on each node, omitting nodes whose starts all fall in one second."""
    started: dict[str, list[float]] = defaultdict(list)
    for pod in pods:
        if pod.started_s is not None:
            started[pod.node].append(pod.started_s)
    spans = {node: (len(at) - 1, max(at) - min(at)) for node, at in started.items()}
    return {node: count / span_s for node, (count, span_s) in spans.items() if span_s > 0}


def offsets_s(pods: Sequence[Startup]) -> Mapping[str, float]:
    """Return the smallest offset of each node's clock, ahead of the API servers', that explains the timestamps.

    The shortest delay between setting and seeing a timestamp is about equal for both clocks, apart from the kubelet's
    reporting time.
    """
    api_s = _shortest((p.created_s, p.created_seen_s) for p in pods)
    found = {}
    for node in dict.fromkeys(p.node for p in pods):
        node_s = _shortest((p.started_s, p.started_seen_s) for p in pods if p.node == node)
        if api_s is not None and node_s is not None:
            ahead_s = api_s - node_s
            found[node] = ahead_s if ahead_s > 0 else min(0.0, ahead_s + REPORTING_S)
    return found


def _shortest(stamps: Iterable[tuple[float | None, float | None]]) -> float | None:
    found = [seen - at for at, seen in stamps if at is not None and seen is not None]
    return min(found, default=None)


def typical(rates: Mapping[str, float]) -> float | None:
    return median(rates.values()) if rates else None
