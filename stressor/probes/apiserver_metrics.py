"""How fast an API server answers by its own account, read from its /metrics exposition.

Every figure is a difference between two scrapes. Requests are put together over all resources, by
what they ask of the server:

- reads: GET of one object and LIST of one namespace. A LIST of the whole cluster takes as long as
  its answer is (upstream allows it 30 s, and one object 1 s), so it says nothing of the server.
- writes: POST, PUT, PATCH, APPLY and DELETE of one object. Deleting a collection takes longer the
  more objects it has; servers label it DELETE with the scope `namespace` or `cluster` (old ones:
  DELETECOLLECTION). Reviews of access and tokens are POSTs that store nothing, like dry runs.

What lasts as long as its client likes (WATCH, CONNECT, logs, exec…) is left out, and so are health
pages, /metrics itself and all else that is no resource: it has no scope.

Beside these signals requests are kept by verb and scope, with LISTs of the whole cluster and
deletions of collections, which disturb nothing there.
"""

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.core import histogram
from stressor.core.histogram import Histogram, Window
from stressor.model import Sample, SignalSpec, Subject
from stressor.probes import etcd

PERIOD_S = 15.0
"""A good answer is promised every 15 s: it is asked for every 10 s, and may take 5 s to arrive."""
MEDIAN_MIN_COUNT = 6
"""The median of fewer lies outside of all observations in more than 5 of 100 cases: 2 · 0.5^n."""

_DURATION = b"apiserver_request_duration_seconds"
_WAIT = b"apiserver_flowcontrol_request_wait_duration_seconds"
_TOTAL = b"apiserver_request_total"
_START = b"process_start_time_seconds"
_RESIDENT = b"process_resident_memory_bytes"
_WANTED = (_DURATION, _WAIT, _TOTAL, _START, _RESIDENT)
_LABEL = re.compile(rb'(\w+)="((?:[^"\\]|\\.)*)"')

_READS = frozenset({b"GET", b"LIST"})
_WRITES = frozenset({b"POST", b"PUT", b"PATCH", b"APPLY", b"DELETE"})
_VERBS = _READS | _WRITES | {b"DELETECOLLECTION"}
_SCOPES = frozenset({b"resource", b"namespace", b"cluster"})
_LASTING = frozenset({b"log", b"exec", b"attach", b"portforward", b"proxy"})
"""Subresources that older servers count as GET or POST, newer ones as CONNECT."""
_STORING_NOTHING = frozenset({b"authentication.k8s.io", b"authorization.k8s.io"})


class Figure(StrEnum):
    """What a series of the exposition counts towards. The value is the noun of its requests."""

    READ = "read"
    WRITE = "write"
    WAIT = "queued request"


SIGNALS = tuple(
    SignalSpec(name, Subject.APISERVER, PERIOD_S, meaning)
    for name, meaning in (
        ("apiserver_read_p50_s", "median of the reads, by the server's own account"),
        ("apiserver_read_p99_s", "99th percentile of the reads"),
        ("apiserver_read_mean_s", "mean of the reads"),
        ("apiserver_write_p50_s", "median of the writes, by the server's own account"),
        ("apiserver_write_p99_s", "99th percentile of the writes"),
        ("apiserver_write_mean_s", "mean of the writes"),
        ("apiserver_queue_wait_p99_s", "99th percentile of the waiting in flow control"),
        ("apiserver_throttled_count", "requests refused with 429 since the reading before"),
    )
)


@dataclass(frozen=True, slots=True)
class ApiScrape:
    """One exposition, reduced to what is needed. None: the server did not say. `verbs` are by verb
    and scope: `list_cluster`."""

    latencies: Mapping[Figure, Histogram]
    throttled: int | None = None
    process_start_s: float | None = None
    size_bytes: int = 0
    verbs: Mapping[str, Histogram] = field(default_factory=dict)
    resident_bytes: float | None = None


def parse(lines: Iterable[bytes]) -> ApiScrape | str:
    """Add up the known metrics while their lines go by, or say why that cannot be done.

    A line that cannot be read voids the whole page: a sum that lacks one is wrong, not partial.
    """
    tally = _Tally()
    for line in lines:
        tally.size_bytes += len(line) + 1
        if line.startswith(_WANTED):
            try:
                tally.add(line)
            except ValueError:
                return f"not a metric: {line[:200].decode('utf-8', 'replace')}"
    return tally.scrape()


def difference(before: ApiScrape, after: ApiScrape, *, source: str, at_s: float) -> tuple[Sample, ...]:
    """All signals of the window between two scrapes of one server. Without a single request of a
    kind, and across a restart, its latencies are None."""
    found = {
        figure: histogram.window(
            before.latencies[figure],
            after.latencies[figure],
            process="the API server",
            event=figure.value,
        )
        for figure in Figure
    }
    wait = _tail("apiserver_queue_wait_p99_s", Figure.WAIT, found[Figure.WAIT], source, at_s)
    return (
        *_latencies(Figure.READ, found[Figure.READ], source, at_s),
        *_latencies(Figure.WRITE, found[Figure.WRITE], source, at_s),
        wait,
        _throttled(before, after, source, at_s),
    )


def by_verb(before: ApiScrape, after: ApiScrape) -> Mapping[str, Window]:
    """The requests between two scrapes by verb and scope; none across a restart. A series appears
    with its first request: one that is on the later page alone has counted from zero."""
    found: dict[str, Window] = {}
    for name, now in after.verbs.items():
        empty = tuple((edge, 0) for edge, _ in now.buckets)
        zero = Histogram(now.metric, empty, 0.0, 0, before.process_start_s)
        window = histogram.window(before.verbs.get(name, zero), now)
        if not isinstance(window, str):
            found[name] = window
    return found


def unanswered(source: str, at_s: float, detail: str) -> tuple[Sample, ...]:
    """All signals as unknown: the server was asked and gave no answer that counts."""
    return tuple(Sample(at_s, spec.name, source, None, None, detail) for spec in SIGNALS)


@dataclass(slots=True)
class _Tally:
    """Sums over all series of a figure, or of a verb and scope: by that, part of the histogram and
    bucket edge. `figures` remembers what each set of labels counts towards, because it stands in
    some 25 lines."""

    sums: defaultdict[tuple[str, bytes, bytes], float] = field(default_factory=lambda: defaultdict(float))
    figures: dict[bytes, tuple[str, ...]] = field(default_factory=dict)
    throttled: float | None = None
    process_start_s: float | None = None
    size_bytes: int = 0
    resident_bytes: float | None = None

    def add(self, line: bytes) -> None:
        """Count one line in. Raises ValueError when it cannot be read."""
        name, _, rest = line.partition(b"{")
        if not rest:
            name, _, number = line.partition(b" ")
            if name == _START:
                self.process_start_s = _finite(number)
            elif name == _RESIDENT:
                self.resident_bytes = _finite(number)
            return
        labels, _, number = rest.rpartition(b"} ")
        value = _finite(number)
        metric, _, part = name.rpartition(b"_")
        if name == _TOTAL:
            self.throttled = (self.throttled or 0.0) + (value if _is_throttled(labels) else 0.0)
        elif metric in (_DURATION, _WAIT):
            self._observe(metric, part, labels, value)

    def _observe(self, metric: bytes, part: bytes, labels: bytes, value: float) -> None:
        edge = b""
        if part == b"bucket":
            labels, _, edge = labels.rpartition(b'le="')
        labels = labels.rstrip(b",")
        if labels not in self.figures:
            self.figures[labels] = (Figure.WAIT,) if metric == _WAIT else _counted_as(labels)
        for figure in self.figures[labels]:
            self.sums[figure, part, edge] += value

    def scrape(self) -> ApiScrape | str:
        """What the whole page came to."""
        try:
            latencies = {figure: self._histogram(figure) for figure in Figure}
            names = {name for name, _, _ in self.sums}.difference(Figure)
            verbs = {name: self._histogram(name) for name in sorted(names)}
        except ValueError as error:
            return f"not a bucket: {error}"
        throttled = None if self.throttled is None else int(self.throttled)
        return ApiScrape(latencies, throttled, self.process_start_s, self.size_bytes, verbs, self.resident_bytes)

    def _histogram(self, figure: str) -> Histogram:
        buckets = sorted(
            (float(edge.rstrip(b'"')), int(value))
            for (of, part, edge), value in self.sums.items()
            if of == figure and part == b"bucket"
        )
        count = self.sums.get((figure, b"count", b""))
        return Histogram(
            (_WAIT if figure is Figure.WAIT else _DURATION).decode(),
            tuple(buckets),
            self.sums.get((figure, b"sum", b"")),
            None if count is None else int(count),
            self.process_start_s,
        )


def _finite(text: bytes) -> float:
    value = float(text)
    if not math.isfinite(value):
        raise ValueError(f"no number to add: {text!r}")
    return value


def _counted_as(labels: bytes) -> tuple[str, ...]:
    """What requests with these labels count towards; nothing: they are left out."""
    told = dict(_LABEL.findall(labels))
    verb, scope = told.get(b"verb", b""), told.get(b"scope", b"")
    if told.get(b"subresource") in _LASTING or told.get(b"dry_run"):
        return ()
    stores = told.get(b"group") not in _STORING_NOTHING and told.get(b"subresource") != b"token"
    if verb not in _VERBS or scope not in _SCOPES or not (stores or verb in _READS):
        return ()
    own = (verb + b"_" + scope).decode().lower()
    if verb in _READS and scope != b"cluster":
        return Figure.READ, own
    deletes_collection = verb == b"DELETE" and scope != b"resource"
    return (Figure.WRITE, own) if verb in _WRITES and not deletes_collection else (own,)


def _is_throttled(labels: bytes) -> bool:
    """An eviction that a disruption budget forbids is answered with 429, too."""
    return b'code="429"' in labels and b'subresource="eviction"' not in labels


def _latencies(figure: Figure, window: Window | str, source: str, at_s: float) -> tuple[Sample, ...]:
    p50, p99, mean = (f"apiserver_{figure}_{part}" for part in ("p50_s", "p99_s", "mean_s"))
    if isinstance(window, str):
        return tuple(Sample(at_s, name, source, None, None, window) for name in (p50, p99, mean))
    median_s = histogram.quantile(window, 0.5).value_s
    few = f"a median of {window.count}" if window.count < MEDIAN_MIN_COUNT else ""
    return (
        Sample(at_s, p50, source, median_s, window.count, few),
        _tail(p99, figure, window, source, at_s),
        Sample(at_s, mean, source, window.mean_s, window.count),
    )


def _tail(name: str, figure: Figure, window: Window | str, source: str, at_s: float) -> Sample:
    if isinstance(window, str):
        return Sample(at_s, name, source, None, None, window)
    value_s, detail = etcd.tail(window, figure)
    return Sample(at_s, name, source, value_s, window.count, detail)


def _throttled(before: ApiScrape, after: ApiScrape, source: str, at_s: float) -> Sample:
    name = "apiserver_throttled_count"
    if before.throttled is None or after.throttled is None:
        return Sample(at_s, name, source, None, None, f"{_TOTAL.decode()} is missing")
    count = after.throttled - before.throttled
    why = histogram.restarted(before.process_start_s, after.process_start_s, "the API server")
    if why is not None or count < 0:
        why = why or "a counter went backwards: window discarded"
        return Sample(at_s, name, source, None, None, why)
    return Sample(at_s, name, source, float(count))
