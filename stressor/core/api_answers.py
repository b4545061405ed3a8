"""Server-side statistics as stored in the journal. Latencies are as precise as the histogram buckets."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor import wire
from stressor.core import histogram
from stressor.core.histogram import P99_MIN_COUNT, Window


@wire.names("count p50_s p99_s above_s")
@dataclass(frozen=True, slots=True)
class Latencies:
    """Latencies of `count` requests. With fewer than P99_MIN_COUNT, `p99_s` is the maximum. `above_s` is its certain
    lower bound."""

    count: int
    p50_s: float
    p99_s: float
    above_s: float

    @classmethod
    def of(cls, window: Window) -> "Latencies":
        few = window.count < P99_MIN_COUNT
        slow = histogram.largest(window) if few else histogram.quantile(window, 0.99)
        median_s = histogram.quantile(window, 0.5).value_s
        return cls(window.count, median_s, slow.value_s, slow.above_s)


@wire.names("name waits rejected")
@dataclass(frozen=True, slots=True)
class Level:
    """Flow control at one priority level. `waits` covers all its requests, queued or not, and is None without any.
    `rejected` counts 429s."""

    name: str
    waits: Latencies | None
    rejected: int


@wire.names("verbs refused levels")
@dataclass(frozen=True, slots=True)
class Served:
    """One server's metrics over an interval. `verbs` covers namespaced ConfigMap requests from any client, and
    `throttled` all 429s. `levels` are those that had requests, or None without flow control metrics."""

    verbs: Mapping[str, Latencies] = field(default_factory=dict)
    refused: int | None = None
    levels: tuple[Level, ...] | None = None
