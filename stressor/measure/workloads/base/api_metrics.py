"""Parse two scrapes of an API server's metrics into ConfigMap latencies, 429s and flow control statistics.

A series appears with its first request, so one that is only in the later scrape started from zero. Missing flow control
metrics mean unknown (I4).
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from stressor.base import wire
from stressor.base.model.plans import ApiVerb
from stressor.base.stats import histogram
from stressor.base.stats.histogram import P99_MIN_COUNT, Histogram, HistogramWindow

# Server-side statistics as stored in the journal. Latencies are as precise as the histogram buckets.


@wire.names()
@dataclass(frozen=True, slots=True)
class RequestLatencies:
    """Latencies of `count` requests. With fewer than P99_MIN_COUNT, `p99_s` is the maximum. `above_s` is its certain
    lower bound."""

    count: int
    p50_s: float
    p99_s: float
    above_s: float

    @classmethod
    def from_window(cls, window: HistogramWindow) -> RequestLatencies:
        has_few_samples = window.count < P99_MIN_COUNT
        slow = histogram.estimate_maximum(window) if has_few_samples else histogram.estimate_quantile(window, 0.99)
        median_s = histogram.estimate_quantile(window, 0.5).value_s
        return cls(window.count, median_s, slow.value_s, slow.above_s)


@wire.names()
@dataclass(frozen=True, slots=True)
class PriorityLevelStats:
    """Flow control at one priority level. `waits` covers all its requests, queued or not, and is None without any.
    `rejected` counts 429s."""

    name: str
    waits: RequestLatencies | None
    rejected: int


@wire.names(renamed={"throttled": "refused"})
@dataclass(frozen=True, slots=True)
class ServedRequests:
    """One server's metrics over an interval. `verbs` covers namespaced ConfigMap requests from any client, and
    `throttled` all 429s. `levels` are those that had requests, or None without flow control metrics."""

    verbs: Mapping[str, RequestLatencies] = field(default_factory=dict)
    throttled: int | None = None
    levels: tuple[PriorityLevelStats, ...] | None = None


_DURATION = b"apiserver_request_duration_seconds"
_TOTAL = b"apiserver_request_total"
_WAIT = b"apiserver_flowcontrol_request_wait_duration_seconds"
_REJECTED = b"apiserver_flowcontrol_rejected_requests_total"
_INQUEUE = b"apiserver_flowcontrol_current_inqueue_requests"
_START = b"process_start_time_seconds"
_WANTED = (_DURATION, _TOTAL, _WAIT, _REJECTED, _START)
_LABEL = re.compile(rb'(\w+)="((?:[^"\\]|\\.)*)"')
_VERBS: Mapping[tuple[bytes, bytes], ApiVerb] = {
    (b"LIST", b"namespace"): ApiVerb.LIST,
    (b"POST", b"resource"): ApiVerb.CREATE,
    (b"DELETE", b"resource"): ApiVerb.DELETE,
}
"""By verb and scope. Watches are omitted, because the client chooses their duration."""

SeriesKey = tuple[bytes, str]
"""A metric's base name, and its verb or priority level."""


@dataclass(frozen=True, slots=True)
class ApiMetricsScrape:
    """One scrape, reduced to what API load needs."""

    latencies: Mapping[SeriesKey, Histogram]
    rejected: Mapping[str, int]
    throttled: int | None
    process_start_s: float | None


def parse_api_metrics(lines: Iterable[bytes]) -> ApiMetricsScrape | str:
    """Sum the metrics while streaming, or return an error message. One bad line invalidates the sums."""
    accumulator = _MetricsAccumulator()
    for line in lines:
        # Most lines are durations of other resources.
        is_other_resource = line.startswith(_DURATION) and b'resource="configmaps"' not in line
        if line.startswith(_WANTED) and not is_other_resource:
            try:
                accumulator.add_line(line)
            except ValueError:
                return f"not a metric: {line[:200].decode('utf-8', 'replace')}"
    try:
        return accumulator.build_scrape()
    except OverflowError, ValueError:
        return "not a metric: a count is not a finite number"


def diff_api_metrics(before: ApiMetricsScrape | str, after: ApiMetricsScrape | str) -> ServedRequests | str:
    """Return the difference between two scrapes of one server, or an error message."""
    if isinstance(before, str):
        return before
    if isinstance(after, str):
        return after
    error_message = histogram.check_process_restart(before.process_start_s, after.process_start_s, "the API server")
    if error_message is not None:
        return error_message
    refused = None
    if before.throttled is not None and after.throttled is not None:
        refused = after.throttled - before.throttled
    try:
        by_series = {series: _diff_latencies(before, after, series) for series in after.latencies}
    except ValueError as error:
        return str(error)
    verbs = {name: latencies for (metric, name), latencies in by_series.items() if latencies and metric == _DURATION}
    return ServedRequests(verbs, refused, _diff_priority_levels(before, after, by_series))


def tee_queue_lines(lines: Iterable[bytes], queue_lines: list[bytes]) -> Iterator[bytes]:
    """Pass all lines through to another reader, and append the queue length lines to `queue_lines`."""
    for line in lines:
        if line.startswith(_INQUEUE):
            queue_lines.append(line)
        yield line


def parse_queue_lengths(lines: Iterable[bytes]) -> Mapping[str, int]:
    """Return the queued requests by priority level. Empty means unknown."""
    lengths: defaultdict[str, int] = defaultdict(int)
    for line in lines:
        labels, _, number = line.rpartition(b" ")
        try:
            lengths[_get_priority_level(dict(_LABEL.findall(labels)))] += int(float(number))
        except ValueError, OverflowError:
            return {}
    return dict(lengths)


@dataclass(slots=True)
class _MetricsAccumulator:
    """Sums by series, histogram suffix and bucket bound."""

    sums: defaultdict[tuple[SeriesKey, bytes, bytes], float] = field(default_factory=lambda: defaultdict(float))
    rejected: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))
    throttled: int | None = None
    process_start_s: float | None = None

    def add_line(self, line: bytes) -> None:
        """Add one line. Raise ValueError if it is malformed."""
        name, _, rest = line.partition(b"{")
        if not rest:
            name, _, number = line.partition(b" ")
            if name == _START:
                self.process_start_s = float(number)
            return
        text, _, number = rest.rpartition(b"} ")
        value, labels = float(number), dict(_LABEL.findall(text))
        if name == _TOTAL:
            # An eviction blocked by a PodDisruptionBudget also gets 429.
            is_throttled = labels.get(b"code") == b"429" and labels.get(b"subresource") != b"eviction"
            self.throttled = (self.throttled or 0) + (int(value) if is_throttled else 0)
        elif name == _REJECTED:
            self.rejected[_get_priority_level(labels)] += int(value)
        else:
            self._add_histogram_sample(name, labels, value)

    def _add_histogram_sample(self, name: bytes, labels: Mapping[bytes, bytes], value: float) -> None:
        metric, _, part = name.rpartition(b"_")
        series = None
        if metric == _WAIT:
            series = _get_priority_level(labels)
        elif metric == _DURATION and not (labels.get(b"subresource") or labels.get(b"dry_run")):
            series = _VERBS.get((labels.get(b"verb", b""), labels.get(b"scope", b"")))
        if series is not None:
            self.sums[(metric, series), part, labels.get(b"le", b"")] += value

    def build_scrape(self) -> ApiMetricsScrape | str:
        try:
            series = dict.fromkeys(key for key, _, _ in self.sums)
            latencies = {key: self._build_histogram(key) for key in series}
        except ValueError as error:
            return f"not a bucket: {error}"
        return ApiMetricsScrape(latencies, dict(self.rejected), self.throttled, self.process_start_s)

    def _build_histogram(self, series: SeriesKey) -> Histogram:
        buckets = sorted(
            (float(edge), int(value))
            for (key, part, edge), value in self.sums.items()
            if key == series and part == b"bucket"
        )
        count = self.sums.get((series, b"count", b""))
        return Histogram(
            series[0].decode(),
            tuple(buckets),
            self.sums.get((series, b"sum", b"")),
            None if count is None else int(count),
            self.process_start_s,
        )


def _get_priority_level(labels: Mapping[bytes, bytes]) -> str:
    return labels.get(b"priority_level", b"?").decode("utf-8", "replace")


def _diff_latencies(before: ApiMetricsScrape, after: ApiMetricsScrape, series: SeriesKey) -> RequestLatencies | None:
    """Return None if there were no such requests. Raise ValueError for inconsistent counters."""
    current = after.latencies[series]
    zero = Histogram(current.metric, tuple((edge, 0) for edge, _ in current.buckets), 0.0, 0, current.process_start_s)
    previous = before.latencies.get(series, zero)
    if current.count is not None and current.count == previous.count:
        return None
    window = histogram.subtract_histograms(previous, current, process="the API server", event="request")
    if isinstance(window, str):
        raise ValueError(window)
    return RequestLatencies.from_window(window)


def _diff_priority_levels(
    before: ApiMetricsScrape, after: ApiMetricsScrape, by_series: Mapping[SeriesKey, RequestLatencies | None]
) -> tuple[PriorityLevelStats, ...] | None:
    """Return None if the server reports no flow control metrics."""
    names = sorted(name for metric, name in by_series if metric == _WAIT)
    if not names:
        return None
    levels = (
        PriorityLevelStats(name, by_series[_WAIT, name], after.rejected.get(name, 0) - before.rejected.get(name, 0))
        for name in names
    )
    return tuple(level for level in levels if level.waits is not None or level.rejected)
