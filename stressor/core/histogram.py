"""Latencies of a span of time, from the cumulative histograms that a process exposes.

Every figure is a difference of two scrapes: lifetime quantiles lag behind what happens now. What
such a difference says is as precise as its buckets, so each latency comes with the edges that it
lies between. A span that proves nothing is a reason in words, never a zero (I4).
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass

from stressor.formatting import format_number

P99_MIN_COUNT = 500
"""Below it a 99th percentile rests on fewer than five observations: a 95th and the largest are said
instead (measured with fio's fdatasyncs, docs/signals.md)."""


@dataclass(frozen=True, slots=True)
class Histogram:
    """What one scrape says of `metric`, since the process began. None: it did not say.

    `buckets` are cumulative counts by upper edge in seconds, ascending, +Inf last.
    `process_start_s` tells a restarted process, which counts from zero again, from a calm one.
    """

    metric: str
    buckets: tuple[tuple[float, int], ...] = ()
    sum_s: float | None = None
    count: int | None = None
    process_start_s: float | None = None


@dataclass(frozen=True, slots=True)
class Window:
    """What was observed between two scrapes: `buckets` are cumulative, like the exposition's, and
    `count` is above 0."""

    buckets: tuple[tuple[float, int], ...]
    count: int
    sum_s: float

    @property
    def mean_s(self) -> float:
        """Exact, whatever the buckets are."""
        return self.sum_s / self.count


@dataclass(frozen=True, slots=True)
class Latency:
    """A latency as well as its bucket tells it: above `above_s`, and `most_s` or less.

    `value_s` is the estimate between them. Beyond the last bucket `most_s` is infinite and
    `value_s` that bucket's edge: it took at least so long.
    """

    value_s: float
    above_s: float
    most_s: float

    def __str__(self) -> str:
        return f"{'>=' if math.isinf(self.most_s) else ''}{format_number(self.value_s, 3)} s"


@dataclass(frozen=True, slots=True)
class Summary:
    """The latencies of a window of `count` observations. `p99` is None below P99_MIN_COUNT."""

    count: int
    p50: Latency
    p95: Latency
    p99: Latency | None
    largest: Latency


def window(
    before: Histogram, after: Histogram, *, process: str = "the process", event: str = "observation"
) -> Window | str:
    """What came between two scrapes, or why that is not known.

    `process` and `event` are the nouns of that reason ("etcd was restarted", "no fsync finished").
    """
    problem = (
        restarted(before.process_start_s, after.process_start_s, process) or _incomplete(before) or _incomplete(after)
    )
    if problem is not None:
        return problem
    edges = tuple(edge for edge, _ in after.buckets)
    if edges != tuple(edge for edge, _ in before.buckets):
        return "the histogram's buckets changed between scrapes: window discarded"
    pairs = zip(before.buckets, after.buckets, strict=True)
    buckets = tuple((edge, new - old) for (edge, old), (_, new) in pairs)
    sum_s = (after.sum_s or 0.0) - (before.sum_s or 0.0)
    if sum_s < 0 or any(count < 0 for _, count in buckets):
        return "a counter went backwards: window discarded"
    count = buckets[-1][1]
    if count == 0:
        return f"no {event} finished in the window: unknown"
    return Window(buckets, count, sum_s)


def restarted(before_s: float | None, after_s: float | None, process: str) -> str | None:
    """Why counters of two scrapes cannot be subtracted, by the process's start time in each."""
    if before_s is None or after_s is None:
        return "process_start_time_seconds is missing: a restart would go unseen"
    if before_s != after_s:
        return f"{process} was restarted: window discarded"
    return None


def together(windows: Iterable[Window]) -> Window | None:
    """One window of several with the same buckets: of all API servers, or of all verbs. None: there
    is none, or their buckets differ, and what lies between other edges cannot be added."""
    found = tuple(windows)
    edges = {tuple(edge for edge, _ in each.buckets) for each in found}
    if len(edges) != 1:
        return None
    counts = zip(*((count for _, count in each.buckets) for each in found), strict=True)
    return Window(
        tuple(zip(edges.pop(), map(sum, counts), strict=True)),
        sum(each.count for each in found),
        math.fsum(each.sum_s for each in found),
    )


def summary(window: Window) -> Summary:
    """The figures that a window of this size carries."""
    p99 = quantile(window, 0.99) if window.count >= P99_MIN_COUNT else None
    return Summary(window.count, quantile(window, 0.5), quantile(window, 0.95), p99, largest(window))


def quantile(window: Window, share: float) -> Latency:
    """The latency that `share` of the observations do not exceed: linear interpolation inside the
    bucket of rank share·n, as Prometheus' histogram_quantile does."""
    rank = share * window.count
    low_s, below = 0.0, 0
    for edge_s, count in window.buckets:
        if count >= rank:
            break
        low_s, below = edge_s, count
    if math.isinf(edge_s):
        return Latency(low_s, low_s, edge_s)
    value_s = low_s + (edge_s - low_s) * (rank - below) / (count - below)
    return Latency(value_s, low_s, edge_s)


def largest(window: Window) -> Latency:
    """The slowest observation: it took no longer than the edge of the highest bucket in use, which
    stands for it."""
    low_s = 0.0
    for edge_s, count in window.buckets:
        if count == window.count:
            break
        low_s = edge_s
    return Latency(low_s if math.isinf(edge_s) else edge_s, low_s, edge_s)


def beyond(window: Window, limit_s: float) -> tuple[int, float]:
    """How many observations were certainly slower than `limit_s`, and the edge from which on they
    are counted: the first at or above the limit, or the last that there is. A limit beyond the last
    edge is thus counted too early, never too late."""
    finite = [(0.0, 0), *(item for item in window.buckets if not math.isinf(item[0]))]
    edge_s, below = next((item for item in finite if item[0] >= limit_s), finite[-1])
    return window.count - below, edge_s


def _incomplete(histogram: Histogram) -> str | None:
    if histogram.sum_s is None or histogram.count is None or not histogram.buckets:
        return f"{histogram.metric} is missing"
    edge_s, count = histogram.buckets[-1]
    if not math.isinf(edge_s) or count != histogram.count:
        return f"{histogram.metric} is incomplete"
    return None
