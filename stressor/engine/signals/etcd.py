"""etcd signals: WAL fsync latency, leadership and database size, from a member's /metrics.

Latencies are differences between two scrapes, because lifetime quantiles lag. A hung fsync is invisible until it
completes, so a window without a completed fsync is unknown, never healthy.
"""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass

from stressor.base.model.signals import Sample, SignalSpec, SignalSubject
from stressor.base.stats import histogram
from stressor.base.stats.histogram import Histogram, HistogramWindow
from stressor.engine.signals.unknown import build_unknown_samples

_FSYNC = "etcd_disk_wal_fsync_duration_seconds"
_DB_SIZE = "etcd_mvcc_db_total_size_in_bytes"
_METRIC_PREFIXES = (
    _FSYNC,
    _DB_SIZE,
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_leader_changes_seen_total",
    "process_start_time_seconds",
)
_LINE = re.compile(r"^([a-zA-Z_:][\w:]*)(?:\{([^}]*)\})?\s+(\S+)(?:\s+-?\d+)?$")
_LE = re.compile(r'(?:^|,)le="([^"]+)"')
_RESIDENT_START = b"\nprocess_resident_memory_bytes "
_RESIDENT = re.compile(_RESIDENT_START + rb"(\S+)\r?\n")

# With fewer observations, the 99th percentile is simply the maximum.
QUANTILE_MIN_COUNT = 100

DB_SIZE_SIGNAL = "etcd_db_size_bytes"
FSYNC_SIGNALS = (
    SignalSpec("etcd_wal_fsync_slow_count", SignalSubject.ETCD, 2.0, "fsyncs slower than half the election timeout"),
    SignalSpec("etcd_wal_fsync_p99_s", SignalSubject.ETCD, 2.0, "99th percentile of WAL fsync latency"),
    SignalSpec("etcd_wal_fsync_mean_s", SignalSubject.ETCD, 2.0, "mean WAL fsync latency"),
)
ETCD_SIGNALS = (
    *FSYNC_SIGNALS,
    SignalSpec("etcd_has_leader", SignalSubject.ETCD, 2.0, "1 if the member has a leader, else 0"),
    SignalSpec("etcd_is_leader", SignalSubject.ETCD, 2.0, "1 if the member is the leader, else 0"),
    SignalSpec("etcd_leader_changes_count", SignalSubject.ETCD, 2.0, "leader changes seen in the window"),
    SignalSpec(DB_SIZE_SIGNAL, SignalSubject.CLUSTER_ETCD, 2.0, "size of the database file, which the quota limits"),
)


@dataclass(frozen=True, slots=True)
class EtcdScrape:
    """The relevant part of one /metrics response. None means not reported.

    `fsync_buckets` are cumulative counts by upper edge in seconds, ascending, with +Inf last.
    """

    fsync_buckets: tuple[tuple[float, int], ...] = ()
    fsync_sum_s: float | None = None
    fsync_count: int | None = None
    has_leader: bool | None = None
    is_leader: bool | None = None
    leader_changes: int | None = None
    process_start_s: float | None = None
    db_size_bytes: float | None = None


def parse_etcd_metrics(text: bytes | str) -> EtcdScrape:
    """Extract the known metrics. Never raises: missing, malformed or truncated values become None.

    A last line without a newline is dropped, because `18` may be the start of `189`.
    """
    buckets: dict[float, int] = {}
    scalars: dict[str, float] = {}
    for name, labels, value in iter_metric_lines(text, _METRIC_PREFIXES):
        edge = _LE.search(labels)
        if name == f"{_FSYNC}_bucket":
            if edge is not None and (edge_s := _parse_float(edge.group(1))) is not None:
                buckets[edge_s] = int(value)
        else:
            scalars[name] = value
    return EtcdScrape(
        fsync_buckets=tuple(sorted(buckets.items())),
        fsync_sum_s=scalars.get(f"{_FSYNC}_sum"),
        fsync_count=_to_int(scalars.get(f"{_FSYNC}_count")),
        has_leader=_to_bool(scalars.get("etcd_server_has_leader")),
        is_leader=_to_bool(scalars.get("etcd_server_is_leader")),
        leader_changes=_to_int(scalars.get("etcd_server_leader_changes_seen_total")),
        process_start_s=scalars.get("process_start_time_seconds"),
        db_size_bytes=scalars.get(_DB_SIZE),
    )


def parse_resident_bytes(text: bytes) -> float | None:
    """Return the member's resident memory, including mapped database pages, if reported."""
    # The line is near the end of a long page.
    match = _RESIDENT.match(text, text.rfind(_RESIDENT_START))
    value = None if match is None else _parse_float(match[1].decode("ascii", "replace"))
    return value if value is not None and math.isfinite(value) else None


def compute_etcd_samples(
    before: EtcdScrape, after: EtcdScrape, *, source: str, at_s: float, slow_above_s: float
) -> tuple[Sample, ...]:
    """Return all signals for the window between two scrapes. `slow_above_s` is half the election timeout.

    fsync values are None across a restart, after a counter reset, or if no fsync completed.
    """
    fsyncs = histogram.subtract_histograms(
        _get_fsync_histogram(before), _get_fsync_histogram(after), process="etcd", event="fsync"
    )
    if isinstance(fsyncs, str):
        slow, p99, mean = build_unknown_samples(FSYNC_SIGNALS, source, at_s, fsyncs)
    else:
        slow = _build_slow_count_sample(fsyncs, source, at_s, slow_above_s)
        p99 = _build_p99_sample(fsyncs, source, at_s)
        mean = Sample(at_s, "etcd_wal_fsync_mean_s", source, fsyncs.mean_s, fsyncs.count)
    return (
        *(slow, p99, mean),
        _build_flag_sample("etcd_has_leader", after.has_leader, source, at_s),
        _build_flag_sample("etcd_is_leader", after.is_leader, source, at_s),
        _build_leader_changes_sample(before, after, source, at_s),
        _build_db_size_sample(after, source, at_s),
    )


def estimate_p99(window: HistogramWindow, event: str) -> tuple[float, str]:
    """Return the 99th percentile in seconds, or the maximum of few observations, and any caveat. `event` is the noun
    for one observation."""
    too_few = window.count < QUANTILE_MIN_COUNT
    estimate = histogram.estimate_maximum(window) if too_few else histogram.estimate_quantile(window, 0.99)
    if math.isinf(estimate.at_most_s):
        return estimate.value_s, f">={estimate.value_s:g} s: beyond the last bucket"
    detail = f"{window.count} {event}s are too few for a percentile: showing the largest bucket's edge"
    return estimate.value_s, detail if too_few else ""


def iter_metric_lines(text: bytes | str, prefixes: tuple[str, ...]) -> Iterator[tuple[str, str, float]]:
    """Yield name, labels and value of each complete line that starts with one of `prefixes`."""
    for line in _iter_complete_lines(text, prefixes):
        match = _LINE.match(line)
        value = None if match is None else _parse_float(match.group(3))
        if match is not None and value is not None and math.isfinite(value):
            yield match.group(1), match.group(2) or "", value


def _iter_complete_lines(text: bytes | str, prefixes: tuple[str, ...]) -> Iterator[str]:
    """One search finds the few wanted lines. A loop over all 2,000, for each member and second, costs too much."""
    decoded = text.decode("utf-8", "replace") if isinstance(text, bytes) else text
    names = "|".join(re.escape(prefix) for prefix in prefixes)
    for match in re.finditer(rf"\n((?:{names}).*)(?=\n)", "\n" + decoded):
        yield match[1].rstrip("\r")


def _parse_float(text: str) -> float | None:
    try:
        return float(text)
    except ValueError:
        return None


def _to_int(value: float | None) -> int | None:
    return None if value is None else int(value)


def _to_bool(value: float | None) -> bool | None:
    return None if value is None else value != 0


def _get_fsync_histogram(scrape: EtcdScrape) -> Histogram:
    return Histogram(_FSYNC, scrape.fsync_buckets, scrape.fsync_sum_s, scrape.fsync_count, scrape.process_start_s)


def _build_slow_count_sample(window: HistogramWindow, source: str, at_s: float, slow_above_s: float) -> Sample:
    """Count the fsyncs that are certainly above the limit. A limit beyond the last bucket edge is lowered to that edge,
    so the gate fires early rather than late."""
    slow, edge_s = histogram.count_slower_than(window, slow_above_s)
    name = "etcd_wal_fsync_slow_count"
    if not slow:
        return Sample(at_s, name, source, 0.0, window.count)
    detail = f"{slow} of {window.count} fsyncs took more than {edge_s:g} s"
    return Sample(at_s, name, source, float(slow), window.count, detail, threshold=edge_s)


def _build_p99_sample(window: HistogramWindow, source: str, at_s: float) -> Sample:
    value_s, detail = estimate_p99(window, "fsync")
    return Sample(at_s, "etcd_wal_fsync_p99_s", source, value_s, window.count, detail)


def _build_flag_sample(name: str, flag: bool | None, source: str, at_s: float) -> Sample:
    if flag is None:
        metric = name.replace("etcd_", "etcd_server_", 1)
        return Sample(at_s, name, source, None, None, f"{metric} is missing")
    return Sample(at_s, name, source, float(flag))


def _build_db_size_sample(scrape: EtcdScrape, source: str, at_s: float) -> Sample:
    detail = f"{_DB_SIZE} is missing" if scrape.db_size_bytes is None else ""
    return Sample(at_s, DB_SIZE_SIGNAL, source, scrape.db_size_bytes, None, detail)


def _build_leader_changes_sample(before: EtcdScrape, after: EtcdScrape, source: str, at_s: float) -> Sample:
    name = "etcd_leader_changes_count"
    if before.leader_changes is None or after.leader_changes is None:
        detail = "etcd_server_leader_changes_seen_total is missing"
        return Sample(at_s, name, source, None, None, detail)
    changes = after.leader_changes - before.leader_changes
    restart = histogram.check_process_restart(before.process_start_s, after.process_start_s, "etcd")
    if restart is not None or changes < 0:
        detail = restart or "a counter went backwards: window discarded"
        return Sample(at_s, name, source, None, None, detail)
    return Sample(at_s, name, source, float(changes))
