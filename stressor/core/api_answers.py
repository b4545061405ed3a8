"""Server-side statistics as stored in the journal. Latencies are as precise as the histogram buckets."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor import wire
from stressor.stats import histogram
from stressor.stats.histogram import P99_MIN_COUNT, HistogramWindow


@wire.names("count p50_s p99_s above_s")
@dataclass(frozen=True, slots=True)
class RequestLatencies:
    """Latencies of `count` requests. With fewer than P99_MIN_COUNT, `p99_s` is the maximum. `above_s` is its certain
    lower bound."""

    count: int
    p50_s: float
    p99_s: float
    above_s: float

    @classmethod
    def from_window(cls, window: HistogramWindow) -> "RequestLatencies":
        has_few_samples = window.count < P99_MIN_COUNT
        slow = histogram.estimate_maximum(window) if has_few_samples else histogram.estimate_quantile(window, 0.99)
        median_s = histogram.estimate_quantile(window, 0.5).value_s
        return cls(window.count, median_s, slow.value_s, slow.above_s)


@wire.names("name waits rejected")
@dataclass(frozen=True, slots=True)
class PriorityLevelStats:
    """Flow control at one priority level. `waits` covers all its requests, queued or not, and is None without any.
    `rejected` counts 429s."""

    name: str
    waits: RequestLatencies | None
    rejected: int


@wire.names("verbs refused levels")
@dataclass(frozen=True, slots=True)
class ServedRequests:
    """One server's metrics over an interval. `verbs` covers namespaced ConfigMap requests from any client, and
    `throttled` all 429s. `levels` are those that had requests, or None without flow control metrics."""

    verbs: Mapping[str, RequestLatencies] = field(default_factory=dict)
    throttled: int | None = None
    levels: tuple[PriorityLevelStats, ...] | None = None
