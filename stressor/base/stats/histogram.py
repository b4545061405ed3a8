"""Latency quantiles over a time window, from cumulative Prometheus histograms.

Every value is the difference of two scrapes, because lifetime quantiles lag. It is only as precise as the buckets, so
each latency includes its bucket's edges. An unusable window yields a reason, never a zero (I4).
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass

from stressor.base.common.units import format_number

P99_MIN_COUNT = 500
"""Below this, p99 rests on fewer than five observations, so p95 and the maximum are reported instead (measured with
fio's fdatasyncs)."""


@dataclass(frozen=True, slots=True)
class Histogram:
    """One scrape of `metric`, cumulative since process start. None means missing.

    `buckets` are cumulative counts by ascending upper edge in seconds, +Inf last. `process_start_s` distinguishes a
    restarted process from an idle one.
    """

    metric: str
    buckets: tuple[tuple[float, int], ...] = ()
    sum_s: float | None = None
    count: int | None = None
    process_start_s: float | None = None


@dataclass(frozen=True, slots=True)
class HistogramWindow:
    """The observations between two scrapes. `buckets` are cumulative, and `count` is positive."""

    buckets: tuple[tuple[float, int], ...]
    count: int
    sum_s: float

    @property
    def mean_s(self) -> float:
        """Exact, regardless of the buckets."""
        return self.sum_s / self.count


@dataclass(frozen=True, slots=True)
class LatencyEstimate:
    """A latency above `above_s` and at most `at_most_s`, estimated as `value_s`.

    Beyond the last bucket, `at_most_s` is infinite and `value_s` is a lower bound.
    """

    value_s: float
    above_s: float
    at_most_s: float

    def __str__(self) -> str:
        return f"{'>=' if math.isinf(self.at_most_s) else ''}{format_number(self.value_s, 3)} s"


@dataclass(frozen=True, slots=True)
class LatencySummary:
    """The latencies of a window of `count` observations. `p99` is None below P99_MIN_COUNT."""

    count: int
    p50: LatencyEstimate
    p99: LatencyEstimate | None
    largest: LatencyEstimate


def subtract_histograms(
    before: Histogram, after: Histogram, *, process: str = "the process", event: str = "observation"
) -> HistogramWindow | str:
    """Return the window between two scrapes, or the reason why it is unknown.

    `process` and `event` are the nouns in that reason ("etcd was restarted", "no fsync finished").
    """
    problem = (
        check_process_restart(before.process_start_s, after.process_start_s, process)
        or _check_complete(before)
        or _check_complete(after)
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
    return HistogramWindow(buckets, count, sum_s)


def check_process_restart(before_s: float | None, after_s: float | None, process: str) -> str | None:
    """Return why two scrapes cannot be subtracted, given their process start times; else None."""
    if before_s is None or after_s is None:
        return "process_start_time_seconds is missing: a restart could not be detected"
    if before_s != after_s:
        return f"{process} was restarted: window discarded"
    return None


def merge_windows(windows: Iterable[HistogramWindow]) -> HistogramWindow | None:
    """Sum windows, such as those of all API servers. Return None if there are none or their buckets differ."""
    parts = tuple(windows)
    edges = {tuple(edge for edge, _ in part.buckets) for part in parts}
    if len(edges) != 1:
        return None
    counts = zip(*((count for _, count in part.buckets) for part in parts), strict=True)
    return HistogramWindow(
        tuple(zip(edges.pop(), map(sum, counts), strict=True)),
        sum(part.count for part in parts),
        math.fsum(part.sum_s for part in parts),
    )


def summarize_window(window: HistogramWindow) -> LatencySummary:
    """Return the quantiles that the window's size supports."""
    p99 = estimate_quantile(window, 0.99) if window.count >= P99_MIN_COUNT else None
    return LatencySummary(window.count, estimate_quantile(window, 0.5), p99, estimate_maximum(window))


def estimate_quantile(window: HistogramWindow, share: float) -> LatencyEstimate:
    """Interpolate linearly within the bucket of rank share·n, like Prometheus's histogram_quantile."""
    rank = share * window.count
    low_s, below = 0.0, 0
    for edge_s, count in window.buckets:
        if count >= rank:
            break
        low_s, below = edge_s, count
    if math.isinf(edge_s):
        return LatencyEstimate(low_s, low_s, edge_s)
    value_s = low_s + (edge_s - low_s) * (rank - below) / (count - below)
    return LatencyEstimate(value_s, low_s, edge_s)


def estimate_maximum(window: HistogramWindow) -> LatencyEstimate:
    """Return the upper edge of the highest non-empty bucket."""
    low_s = 0.0
    for edge_s, count in window.buckets:
        if count == window.count:
            break
        low_s = edge_s
    return LatencyEstimate(low_s if math.isinf(edge_s) else edge_s, low_s, edge_s)


def count_slower_than(window: HistogramWindow, limit_s: float) -> tuple[int, float]:
    """Return the number of observations certainly slower than `limit_s`, and the bucket edge used.

    That is the first edge at or above the limit, or else the last, so a higher limit errs towards counting more.
    """
    finite = [(0.0, 0), *(item for item in window.buckets if not math.isinf(item[0]))]
    edge_s, below = next((item for item in finite if item[0] >= limit_s), finite[-1])
    return window.count - below, edge_s


def _check_complete(histogram: Histogram) -> str | None:
    if histogram.sum_s is None or histogram.count is None or not histogram.buckets:
        return f"{histogram.metric} is missing"
    edge_s, count = histogram.buckets[-1]
    if not math.isinf(edge_s) or count != histogram.count:
        return f"{histogram.metric} is incomplete"
    return None
