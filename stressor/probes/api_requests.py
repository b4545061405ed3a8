"""Parse two scrapes of an API server's metrics into ConfigMap latencies, 429s and flow control statistics.

A series appears with its first request, so one that is only in the later scrape started from zero. Missing flow control
metrics mean unknown (I4).
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from stressor.core import histogram
from stressor.core.api_answers import Latencies, Level, Served
from stressor.core.histogram import Histogram
from stressor.model import ApiVerb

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

Series = tuple[bytes, str]
"""A metric's base name, and its verb or priority level."""


@dataclass(frozen=True, slots=True)
class ApiPage:
    """One scrape, reduced to what API load needs."""

    latencies: Mapping[Series, Histogram]
    rejected: Mapping[str, int]
    refused: int | None
    process_start_s: float | None


def parse(lines: Iterable[bytes]) -> ApiPage | str:
    """Sum the metrics while streaming, or return an error message. One bad line invalidates the sums."""
    tally = _Tally()
    for line in lines:
        # Most lines are durations of other resources.
        other = line.startswith(_DURATION) and b'resource="configmaps"' not in line
        if line.startswith(_WANTED) and not other:
            try:
                tally.add(line)
            except ValueError:
                return f"not a metric: {line[:200].decode('utf-8', 'replace')}"
    try:
        return tally.page()
    except (OverflowError, ValueError):
        return "not a metric: a count is not a finite number"


def difference(before: ApiPage | str, after: ApiPage | str) -> Served | str:
    """Return the difference between two scrapes of one server, or an error message."""
    for page in (before, after):
        if isinstance(page, str):
            return page
    assert isinstance(before, ApiPage)
    assert isinstance(after, ApiPage)
    why = histogram.restarted(before.process_start_s, after.process_start_s, "the API server")
    if why is not None:
        return why
    refused = None
    if before.refused is not None and after.refused is not None:
        refused = after.refused - before.refused
    try:
        found = {series: _latencies(before, after, series) for series in after.latencies}
    except ValueError as error:
        return str(error)
    verbs = {name: one for (metric, name), one in found.items() if one and metric == _DURATION}
    return Served(verbs, refused, _levels(before, after, found))


def passing(lines: Iterable[bytes], kept: list[bytes]) -> Iterator[bytes]:
    """Pass all lines through to another reader, and append the queue length lines to `queue_lines`."""
    for line in lines:
        if line.startswith(_INQUEUE):
            kept.append(line)
        yield line


def waiting(lines: Iterable[bytes]) -> Mapping[str, int]:
    """Return the queued requests by priority level. Empty means unknown."""
    found: defaultdict[str, int] = defaultdict(int)
    for line in lines:
        labels, _, number = line.rpartition(b" ")
        try:
            found[_level(dict(_LABEL.findall(labels)))] += int(float(number))
        except (ValueError, OverflowError):
            return {}
    return dict(found)


@dataclass(slots=True)
class _Tally:
    """Sums by series, histogram suffix and bucket bound."""

    sums: defaultdict[tuple[Series, bytes, bytes], float] = field(default_factory=lambda: defaultdict(float))
    rejected: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))
    refused: int | None = None
    process_start_s: float | None = None

    def add(self, line: bytes) -> None:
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
            ours = labels.get(b"code") == b"429" and labels.get(b"subresource") != b"eviction"
            self.refused = (self.refused or 0) + (int(value) if ours else 0)
        elif name == _REJECTED:
            self.rejected[_level(labels)] += int(value)
        else:
            self._observe(name, labels, value)

    def _observe(self, name: bytes, labels: Mapping[bytes, bytes], value: float) -> None:
        metric, _, part = name.rpartition(b"_")
        series = None
        if metric == _WAIT:
            series = _level(labels)
        elif metric == _DURATION and not (labels.get(b"subresource") or labels.get(b"dry_run")):
            series = _VERBS.get((labels.get(b"verb", b""), labels.get(b"scope", b"")))
        if series is not None:
            self.sums[(metric, series), part, labels.get(b"le", b"")] += value

    def page(self) -> ApiPage | str:
        try:
            series = dict.fromkeys(one for one, _, _ in self.sums)
            latencies = {one: self._histogram(one) for one in series}
        except ValueError as error:
            return f"not a bucket: {error}"
        return ApiPage(latencies, dict(self.rejected), self.refused, self.process_start_s)

    def _histogram(self, series: Series) -> Histogram:
        buckets = sorted(
            (float(edge), int(value))
            for (of, part, edge), value in self.sums.items()
            if of == series and part == b"bucket"
        )
        count = self.sums.get((series, b"count", b""))
        return Histogram(
            series[0].decode(),
            tuple(buckets),
            self.sums.get((series, b"sum", b"")),
            None if count is None else int(count),
            self.process_start_s,
        )


def _level(labels: Mapping[bytes, bytes]) -> str:
    return labels.get(b"priority_level", b"?").decode("utf-8", "replace")


def _latencies(before: ApiPage, after: ApiPage, series: Series) -> Latencies | None:
    """Return None if there were no such requests. Raise ValueError for inconsistent counters."""
    now = after.latencies[series]
    zero = Histogram(now.metric, tuple((edge, 0) for edge, _ in now.buckets), 0.0, 0, now.process_start_s)
    then = before.latencies.get(series, zero)
    if now.count is not None and now.count == then.count:
        return None
    found = histogram.window(then, now, process="the API server", event="request")
    if isinstance(found, str):
        raise ValueError(found)
    return Latencies.of(found)


def _levels(before: ApiPage, after: ApiPage, found: Mapping[Series, Latencies | None]) -> tuple[Level, ...] | None:
    """Return None if the server reports no flow control metrics."""
    names = sorted(name for metric, name in found if metric == _WAIT)
    if not names:
        return None
    return tuple(_told(before, after, found, names))


def _told(
    before: ApiPage,
    after: ApiPage,
    found: Mapping[Series, Latencies | None],
    names: Iterable[str],
) -> Iterator[Level]:
    for name in names:
        rejected = after.rejected.get(name, 0) - before.rejected.get(name, 0)
        waits = found[_WAIT, name]
        if waits is not None or rejected:
            yield Level(name, waits, rejected)
