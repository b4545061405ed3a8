"""What API servers counted of their requests while load was on: records that a journal keeps and a
judgement reads. Latencies are as precise as the servers' buckets."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor import wire
from stressor.core import histogram
from stressor.core.histogram import P99_MIN_COUNT, Window


@wire.names("count p50_s p99_s above_s")
@dataclass(frozen=True, slots=True)
class Latencies:
    """Of `count` requests. `p99_s` is the largest where there are fewer than P99_MIN_COUNT of them;
    it took longer than `above_s` for certain."""

    count: int
    p50_s: float
    p99_s: float
    above_s: float

    @classmethod
    def of(cls, window: Window) -> "Latencies":
        """The figures of a window."""
        few = window.count < P99_MIN_COUNT
        slow = histogram.largest(window) if few else histogram.quantile(window, 0.99)
        median_s = histogram.quantile(window, 0.5).value_s
        return cls(window.count, median_s, slow.value_s, slow.above_s)


@wire.names("name waits rejected")
@dataclass(frozen=True, slots=True)
class Level:
    """What flow control did at one priority level. `waits`: how long its requests waited to be
    served, those that did not have to wait among them; None: it had none. `rejected`: how many were
    refused with 429."""

    name: str
    waits: Latencies | None
    rejected: int


@wire.names("verbs refused levels")
@dataclass(frozen=True, slots=True)
class Served:
    """One server's own account of a span of time. `verbs` are its requests for ConfigMaps in one
    namespace, whoever made them, by ApiVerb. `refused`: its answers 429 to all requests. `levels`
    are those that had requests; None: it says nothing of flow control."""

    verbs: Mapping[str, Latencies] = field(default_factory=dict)
    refused: int | None = None
    levels: tuple[Level, ...] | None = None
