"""API server latency signals, from /metrics.

Every value is the difference between two scrapes, summed over all resources.

Reads are GET of one object and LIST of one namespace. A cluster-wide LIST is excluded because its time depends on the
response size (upstream allows it 30 s, against 1 s for one object).

Writes are POST, PUT, PATCH, APPLY and DELETE of one object. Collection deletes are excluded for the same reason;
servers label them DELETE with scope `namespace` or `cluster` (older ones: DELETECOLLECTION). So are access and token
reviews and dry runs, which store nothing.

Long-running requests (WATCH, CONNECT, logs, exec) and non-resource URLs, which have no scope, are ignored. Requests are
also kept by verb and scope, including cluster-wide LISTs and collection deletes.
"""

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base.model.signals import Sample, SignalSpec, SignalSubject
from stressor.base.stats import histogram
from stressor.base.stats.histogram import Histogram, HistogramWindow
from stressor.engine.signals import etcd

METRICS_EVERY = 10
"""One in this many of the requests to an API server, which are a second apart, fetches /metrics."""
SEARCH_METRICS_EVERY = 20
"""The same for a run with a capacity search. A rise and its repetition still contain most of a scrape's window."""
METRICS_DEADLINE_S = 5.0
"""A response is megabytes and may pass through a tunnel. Nothing blocks on it."""
METRICS_PERIOD_S = METRICS_EVERY + METRICS_DEADLINE_S
THROTTLED_SIGNAL = "apiserver_throttled_count"
MEDIAN_MIN_COUNT = 6
"""With fewer observations, the true median lies outside their range in over 5 % of cases (2 · 0.5^n)."""

_DURATION = b"apiserver_request_duration_seconds"
_WAIT = b"apiserver_flowcontrol_request_wait_duration_seconds"
_TOTAL = b"apiserver_request_total"
_START = b"process_start_time_seconds"
_RESIDENT = b"process_resident_memory_bytes"
_WEBHOOK_SUM = b"apiserver_admission_webhook_admission_duration_seconds_sum"
_WEBHOOK_COUNT = b"apiserver_admission_webhook_admission_duration_seconds_count"
_TOTAL_PARTS = (b"sum", b"count")
_METRIC_PREFIXES = (_DURATION, _WAIT, _TOTAL, _START, _RESIDENT, _WEBHOOK_SUM, _WEBHOOK_COUNT)
_CLASSIFYING_LABEL = re.compile(rb',(dry_run|group|scope|subresource|verb)="([^"]*)"')
_LABEL = re.compile(rb'(\w+)="((?:[^"\\]|\\.)*)"')

_READS = frozenset({b"GET", b"LIST"})
_WRITES = frozenset({b"POST", b"PUT", b"PATCH", b"APPLY", b"DELETE"})
_VERBS = _READS | _WRITES | {b"DELETECOLLECTION"}
_SCOPES = frozenset({b"resource", b"namespace", b"cluster"})
_STREAMING_SUBRESOURCES = frozenset({b"log", b"exec", b"attach", b"portforward", b"proxy"})
"""Subresources that older servers count as GET or POST, newer ones as CONNECT."""
_REVIEW_GROUPS = frozenset({b"authentication.k8s.io", b"authorization.k8s.io"})
_Sums = defaultdict[bytes, float]


class RequestClass(StrEnum):
    """The aggregate that a series belongs to. The value is used as a noun in messages."""

    READ = "read"
    WRITE = "write"
    WAIT = "queued request"


LATENCY_SIGNALS = tuple(
    SignalSpec(name, SignalSubject.APISERVER, METRICS_PERIOD_S, meaning)
    for name, meaning in (
        ("apiserver_read_p50_s", "median server-side read latency"),
        ("apiserver_read_p99_s", "99th percentile of read latency"),
        ("apiserver_read_mean_s", "mean read latency"),
        ("apiserver_write_p50_s", "median server-side write latency"),
        ("apiserver_write_p99_s", "99th percentile of write latency"),
        ("apiserver_write_mean_s", "mean write latency"),
        ("apiserver_queue_wait_p99_s", "99th percentile of API Priority and Fairness queue wait"),
        (THROTTLED_SIGNAL, "requests rejected with 429 since the previous scrape"),
    )
)


@dataclass(frozen=True, slots=True)
class ApiScrape:
    """The relevant part of one /metrics response. None means not reported. `verbs` has keys such as `list_cluster`.

    `webhook_calls` and `webhook_time_s` are totals by the name of an admission webhook.
    """

    latencies: Mapping[RequestClass, Histogram]
    throttled: int | None = None
    process_start_s: float | None = None
    size_bytes: int = 0
    verbs: Mapping[str, Histogram] = field(default_factory=dict)
    resident_bytes: float | None = None
    webhook_calls: Mapping[str, float] = field(default_factory=dict)
    webhook_time_s: Mapping[str, float] = field(default_factory=dict)


def compute_scrape_interval_s(period_s: float) -> int:
    """Return the seconds between two scrapes, from the period that a run's plan gives these signals."""
    return max(METRICS_EVERY, round(period_s - METRICS_DEADLINE_S))


def parse_apiserver_metrics(lines: Iterable[bytes]) -> ApiScrape | str:
    """Sum the known metrics from a stream of lines, or return an error message.

    One unreadable line invalidates the scrape, because a sum without it would be wrong.
    """
    totals = _MetricTotals()
    for line in lines:
        totals.size_bytes += len(line) + 1
        if line.startswith(_METRIC_PREFIXES):
            try:
                totals.add_line(line)
            except ValueError:
                return f"not a metric: {line[:200].decode('utf-8', 'replace')}"
    return totals.build_scrape()


def compute_apiserver_samples(before: ApiScrape, after: ApiScrape, *, source: str, at_s: float) -> tuple[Sample, ...]:
    """Return all signals for the window between two scrapes. Latencies are None without requests or across a
    restart."""
    windows = {
        request_class: histogram.subtract_histograms(
            before.latencies[request_class],
            after.latencies[request_class],
            process="the API server",
            event=request_class.value,
        )
        for request_class in RequestClass
    }
    wait = _build_p99_sample("apiserver_queue_wait_p99_s", RequestClass.WAIT, windows[RequestClass.WAIT], source, at_s)
    return (
        *_build_latency_samples(RequestClass.READ, windows[RequestClass.READ], source, at_s),
        *_build_latency_samples(RequestClass.WRITE, windows[RequestClass.WRITE], source, at_s),
        wait,
        _build_throttled_sample(before, after, source, at_s),
    )


def compute_windows_by_verb(before: ApiScrape, after: ApiScrape) -> Mapping[str, HistogramWindow]:
    """Return the requests between two scrapes by verb and scope, or none across a restart. A series appears with its
    first request, so a new one counts from zero."""
    windows: dict[str, HistogramWindow] = {}
    for name, current in after.verbs.items():
        empty = tuple((edge, 0) for edge, _ in current.buckets)
        zero = Histogram(current.metric, empty, 0.0, 0, before.process_start_s)
        window = histogram.subtract_histograms(before.verbs.get(name, zero), current)
        if not isinstance(window, str):
            windows[name] = window
    return windows


def find_slowest_webhook(before: ApiScrape, after: ApiScrape) -> tuple[str, float] | None:
    """Return the admission webhook with the longest mean call between two scrapes, and that mean.

    That is ("", 0.0) if none was called often enough to judge, and None across a restart.
    """
    if histogram.check_process_restart(before.process_start_s, after.process_start_s, "the API server"):
        return None
    slowest_name, slowest_mean_s = "", 0.0
    for name, total_calls in after.webhook_calls.items():
        calls = total_calls - before.webhook_calls.get(name, 0.0)
        time_s = after.webhook_time_s.get(name, 0.0) - before.webhook_time_s.get(name, 0.0)
        if calls >= MEDIAN_MIN_COUNT and time_s / calls > slowest_mean_s:
            slowest_name, slowest_mean_s = name, time_s / calls
    return slowest_name, slowest_mean_s


@dataclass(slots=True)
class _MetricTotals:
    """Sums by aggregate (request class, or verb and scope), then by bucket edge or by `sum` and `count`.

    `sums_by_labels` caches the aggregates of each label set, and `sums_by_series` those of a bucket line's start.
    """

    sums: defaultdict[str, _Sums] = field(default_factory=lambda: defaultdict(lambda: defaultdict(float)))
    sums_by_labels: dict[bytes, list[_Sums]] = field(default_factory=dict)
    sums_by_series: dict[bytes, list[_Sums]] = field(default_factory=dict)
    throttled: float | None = None
    process_start_s: float | None = None
    size_bytes: int = 0
    resident_bytes: float | None = None
    webhook_calls: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))
    webhook_time_s: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))

    def add_line(self, line: bytes) -> None:
        """Raises ValueError for an unreadable line."""
        series, _, bucket = line.rpartition(b'le="')
        aggregates = self.sums_by_series.get(series)
        if aggregates is None:
            self._add_new_series(line)
            return
        # Most lines are further buckets of a known series, so their name and labels are not parsed again.
        edge, _, number = bucket.partition(b"} ")
        value = _parse_finite(number)
        for sums in aggregates:
            sums[edge] += value

    def _add_new_series(self, line: bytes) -> None:
        name, _, rest = line.partition(b"{")
        if not rest:
            name, _, number = line.partition(b" ")
            if name == _START:
                self.process_start_s = _parse_finite(number)
            elif name == _RESIDENT:
                self.resident_bytes = _parse_finite(number)
            return
        labels, _, number = rest.rpartition(b"} ")
        value = _parse_finite(number)
        metric, _, part = name.rpartition(b"_")
        if name == _TOTAL:
            self.throttled = (self.throttled or 0.0) + (value if _is_throttled(labels) else 0.0)
        elif metric in (_DURATION, _WAIT):
            self._add_histogram_value(metric, part, labels, value)
        elif name in (_WEBHOOK_COUNT, _WEBHOOK_SUM):
            webhook = dict(_LABEL.findall(labels)).get(b"name", b"").decode("utf-8", "replace")
            totals = self.webhook_calls if name == _WEBHOOK_COUNT else self.webhook_time_s
            totals[webhook] += value

    def _add_histogram_value(self, metric: bytes, part: bytes, labels: bytes, value: float) -> None:
        if part == b"bucket":
            labels, _, edge = labels.rpartition(b'le="')
            aggregates = self._list_aggregates(metric, labels.rstrip(b","))
            self.sums_by_series[metric + b"_bucket{" + labels] = aggregates
            for sums in aggregates:
                sums[edge] += value
        elif part in _TOTAL_PARTS:
            for sums in self._list_aggregates(metric, labels.rstrip(b",")):
                sums[part] += value

    def _list_aggregates(self, metric: bytes, labels: bytes) -> list[_Sums]:
        if labels not in self.sums_by_labels:
            keys = (RequestClass.WAIT,) if metric == _WAIT else _classify_labels(labels)
            self.sums_by_labels[labels] = [self.sums[key] for key in keys]
        return self.sums_by_labels[labels]

    def build_scrape(self) -> ApiScrape | str:
        try:
            latencies = {request_class: self._build_histogram(request_class) for request_class in RequestClass}
            names = set(self.sums).difference(RequestClass)
            verbs = {name: self._build_histogram(name) for name in sorted(names)}
        except ValueError as error:
            return f"not a bucket: {error}"
        throttled = None if self.throttled is None else int(self.throttled)
        return ApiScrape(
            latencies,
            throttled,
            self.process_start_s,
            self.size_bytes,
            verbs,
            self.resident_bytes,
            dict(self.webhook_calls),
            dict(self.webhook_time_s),
        )

    def _build_histogram(self, key: str) -> Histogram:
        sums = self.sums[key]
        buckets = sorted((float(edge.rstrip(b'"')), int(sums[edge])) for edge in sums if edge not in _TOTAL_PARTS)
        count = sums.get(b"count")
        return Histogram(
            (_WAIT if key is RequestClass.WAIT else _DURATION).decode(),
            tuple(buckets),
            sums.get(b"sum"),
            None if count is None else int(count),
            self.process_start_s,
        )


def _parse_finite(text: bytes) -> float:
    value = float(text)
    if not math.isfinite(value):
        raise ValueError(f"not a finite number: {text!r}")
    return value


def _classify_labels(labels: bytes) -> tuple[str, ...]:
    """Return the aggregates that requests with these labels count towards, if any."""
    values = dict(_CLASSIFYING_LABEL.findall(b"," + labels))
    verb, scope = values.get(b"verb", b""), values.get(b"scope", b"")
    if values.get(b"subresource") in _STREAMING_SUBRESOURCES or values.get(b"dry_run"):
        return ()
    stores = values.get(b"group") not in _REVIEW_GROUPS and values.get(b"subresource") != b"token"
    if verb not in _VERBS or scope not in _SCOPES or not (stores or verb in _READS):
        return ()
    verb_key = (verb + b"_" + scope).decode().lower()
    if verb in _READS and scope != b"cluster":
        return RequestClass.READ, verb_key
    deletes_collection = verb == b"DELETE" and scope != b"resource"
    return (RequestClass.WRITE, verb_key) if verb in _WRITES and not deletes_collection else (verb_key,)


def _is_throttled(labels: bytes) -> bool:
    """Exclude evictions, which also get 429 when a disruption budget forbids them."""
    return b'code="429"' in labels and b'subresource="eviction"' not in labels


def _build_latency_samples(
    request_class: RequestClass, window: HistogramWindow | str, source: str, at_s: float
) -> tuple[Sample, ...]:
    p50, p99, mean = (f"apiserver_{request_class}_{part}" for part in ("p50_s", "p99_s", "mean_s"))
    if isinstance(window, str):
        return tuple(Sample(at_s, name, source, None, None, window) for name in (p50, p99, mean))
    median_s = histogram.estimate_quantile(window, 0.5).value_s
    caveat = f"median of only {window.count} requests" if window.count < MEDIAN_MIN_COUNT else ""
    return (
        Sample(at_s, p50, source, median_s, window.count, caveat),
        _build_p99_sample(p99, request_class, window, source, at_s),
        Sample(at_s, mean, source, window.mean_s, window.count),
    )


def _build_p99_sample(
    name: str, request_class: RequestClass, window: HistogramWindow | str, source: str, at_s: float
) -> Sample:
    if isinstance(window, str):
        return Sample(at_s, name, source, None, None, window)
    value_s, detail = etcd.estimate_p99(window, request_class)
    return Sample(at_s, name, source, value_s, window.count, detail)


def _build_throttled_sample(before: ApiScrape, after: ApiScrape, source: str, at_s: float) -> Sample:
    name = THROTTLED_SIGNAL
    if before.throttled is None or after.throttled is None:
        return Sample(at_s, name, source, None, None, f"{_TOTAL.decode()} is missing")
    count = after.throttled - before.throttled
    problem = histogram.check_process_restart(before.process_start_s, after.process_start_s, "the API server")
    if problem is not None or count < 0:
        problem = problem or "a counter went backwards: window discarded"
        return Sample(at_s, name, source, None, None, problem)
    return Sample(at_s, name, source, float(count))
