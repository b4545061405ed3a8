"""What an etcd member says about its own disk and quorum, read from its /metrics exposition.

Every figure is a difference between two scrapes: lifetime quantiles lag behind what happens now.
An fsync that hangs is invisible until it ends, so a window in which none finished says *unknown*,
never "healthy". docs/signals.md has the measurements behind these rules.
"""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass

from stressor.core import histogram
from stressor.core.histogram import Histogram, Window
from stressor.model import Sample, SignalSpec, Subject

_FSYNC = "etcd_disk_wal_fsync_duration_seconds"
_WANTED = (
    _FSYNC,
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_leader_changes_seen_total",
    "process_start_time_seconds",
)
_LINE = re.compile(r"^([a-zA-Z_:][\w:]*)(?:\{([^}]*)\})?\s+(\S+)(?:\s+-?\d+)?$")
_LE = re.compile(r'(?:^|,)le="([^"]+)"')
_RESIDENT = re.compile(rb"\nprocess_resident_memory_bytes (\S+)\r?\n")

# Below this many observations a 99th percentile is just the largest one (docs/signals.md).
QUANTILE_MIN_COUNT = 100

FSYNC_SIGNALS = (
    SignalSpec("etcd_wal_fsync_slow_count", Subject.ETCD, 2.0, "fsyncs beyond half the election time-out"),
    SignalSpec("etcd_wal_fsync_p99_s", Subject.ETCD, 2.0, "99th percentile of the WAL fsyncs"),
    SignalSpec("etcd_wal_fsync_mean_s", Subject.ETCD, 2.0, "mean of the WAL fsyncs"),
)
SIGNALS = (
    *FSYNC_SIGNALS,
    SignalSpec("etcd_has_leader", Subject.ETCD, 2.0, "1 while the member knows a leader, else 0"),
    SignalSpec("etcd_is_leader", Subject.ETCD, 2.0, "1 while the member leads, 0 while it follows"),
    SignalSpec("etcd_leader_changes_count", Subject.ETCD, 2.0, "leader changes seen in the window"),
)


@dataclass(frozen=True, slots=True)
class EtcdScrape:
    """One exposition, reduced to what is needed. None: the member did not say.

    `fsync_buckets` are cumulative counts by upper edge in seconds, ascending, +Inf last.
    """

    fsync_buckets: tuple[tuple[float, int], ...] = ()
    fsync_sum_s: float | None = None
    fsync_count: int | None = None
    has_leader: bool | None = None
    is_leader: bool | None = None
    leader_changes: int | None = None
    process_start_s: float | None = None


def parse(text: bytes | str) -> EtcdScrape:
    """Pick the known metrics out of an exposition, line by line.

    Never raises: what is missing, malformed or cut off becomes None. A last line without its
    newline is dropped, because `18` may be the beginning of `189`.
    """
    buckets: dict[float, int] = {}
    single: dict[str, float] = {}
    for name, labels, value in metrics(text, _WANTED):
        edge = _LE.search(labels)
        if name == f"{_FSYNC}_bucket":
            if edge is not None and (at := _number(edge.group(1))) is not None:
                buckets[at] = int(value)
        else:
            single[name] = value
    return EtcdScrape(
        fsync_buckets=tuple(sorted(buckets.items())),
        fsync_sum_s=single.get(f"{_FSYNC}_sum"),
        fsync_count=_whole(single.get(f"{_FSYNC}_count")),
        has_leader=_flag(single.get("etcd_server_has_leader")),
        is_leader=_flag(single.get("etcd_server_is_leader")),
        leader_changes=_whole(single.get("etcd_server_leader_changes_seen_total")),
        process_start_s=single.get("process_start_time_seconds"),
    )


def resident_bytes(text: bytes) -> float | None:
    """How much memory the member holds, the mapped pages of its db included; None: not said."""
    found = _RESIDENT.search(text)
    value = None if found is None else _number(found[1].decode("ascii", "replace"))
    return value if value is not None and math.isfinite(value) else None


def difference(
    before: EtcdScrape, after: EtcdScrape, *, source: str, at_s: float, slow_above_s: float
) -> tuple[Sample, ...]:
    """All signals of the window between two scrapes of one member.

    `slow_above_s` is half the election time-out. A window across a restart, with a counter that
    went backwards, or without a finished fsync has no fsync figures: their value is None.
    """
    fsyncs = histogram.window(_fsyncs(before), _fsyncs(after), process="etcd", event="fsync")
    if isinstance(fsyncs, str):
        slow, p99, mean = (_unknown(spec.name, source, at_s, fsyncs) for spec in FSYNC_SIGNALS)
    else:
        slow = _slow(fsyncs, source, at_s, slow_above_s)
        p99 = _p99(fsyncs, source, at_s)
        mean = Sample(at_s, "etcd_wal_fsync_mean_s", source, fsyncs.mean_s, fsyncs.count)
    return (
        *(slow, p99, mean),
        _told("etcd_has_leader", after.has_leader, source, at_s),
        _told("etcd_is_leader", after.is_leader, source, at_s),
        _changes(before, after, source, at_s),
    )


def unanswered(source: str, at_s: float, detail: str) -> tuple[Sample, ...]:
    """All signals as unknown: the member was asked and gave no answer that counts."""
    return tuple(_unknown(spec.name, source, at_s, detail) for spec in SIGNALS)


def tail(window: Window, event: str) -> tuple[float, str]:
    """The 99th percentile in seconds, and what has to be said of it; of few observations it is the
    largest. `event` is the noun of one."""
    few = window.count < QUANTILE_MIN_COUNT
    found = histogram.largest(window) if few else histogram.quantile(window, 0.99)
    if math.isinf(found.most_s):
        return found.value_s, f">={found.value_s:g} s: beyond the last bucket"
    detail = f"{window.count} {event}s are too few for a percentile: the largest bucket's edge"
    return found.value_s, detail if few else ""


def metrics(text: bytes | str, wanted: tuple[str, ...]) -> Iterator[tuple[str, str, float]]:
    """Name, labels and value of each whole line whose name begins like one of `wanted`."""
    for line in _complete_lines(text):
        if not line.startswith(wanted):
            continue
        match = _LINE.match(line)
        value = None if match is None else _number(match.group(3))
        if match is not None and value is not None and math.isfinite(value):
            yield match.group(1), match.group(2) or "", value


def _complete_lines(text: bytes | str) -> Iterator[str]:
    whole = text.decode("utf-8", "replace") if isinstance(text, bytes) else text
    start = 0
    while (end := whole.find("\n", start)) >= 0:
        yield whole[start:end].rstrip("\r")
        start = end + 1


def _number(text: str) -> float | None:
    try:
        return float(text)
    except ValueError:
        return None


def _whole(value: float | None) -> int | None:
    return None if value is None else int(value)


def _flag(value: float | None) -> bool | None:
    return None if value is None else value != 0


def _fsyncs(scrape: EtcdScrape) -> Histogram:
    return Histogram(
        _FSYNC,
        scrape.fsync_buckets,
        scrape.fsync_sum_s,
        scrape.fsync_count,
        scrape.process_start_s,
    )


def _slow(window: Window, source: str, at_s: float, slow_above_s: float) -> Sample:
    """Count what lies certainly above the limit. An election time-out beyond the histogram's last
    edge is counted from that edge on: earlier than asked, never later."""
    slow, edge_s = histogram.beyond(window, slow_above_s)
    detail = f"{slow} of {window.count} fsyncs took more than {edge_s:g} s"
    name = "etcd_wal_fsync_slow_count"
    return Sample(at_s, name, source, float(slow), window.count, detail if slow else "")


def _p99(window: Window, source: str, at_s: float) -> Sample:
    value_s, detail = tail(window, "fsync")
    return Sample(at_s, "etcd_wal_fsync_p99_s", source, value_s, window.count, detail)


def _told(name: str, flag: bool | None, source: str, at_s: float) -> Sample:
    """What the member says of itself at this moment."""
    if flag is None:
        metric = name.replace("etcd_", "etcd_server_", 1)
        return _unknown(name, source, at_s, f"{metric} is missing")
    return Sample(at_s, name, source, float(flag))


def _changes(before: EtcdScrape, after: EtcdScrape, source: str, at_s: float) -> Sample:
    name = "etcd_leader_changes_count"
    if before.leader_changes is None or after.leader_changes is None:
        detail = "etcd_server_leader_changes_seen_total is missing"
        return _unknown(name, source, at_s, detail)
    changes = after.leader_changes - before.leader_changes
    restart = histogram.restarted(before.process_start_s, after.process_start_s, "etcd")
    if restart is not None or changes < 0:
        detail = restart or "a counter went backwards: window discarded"
        return _unknown(name, source, at_s, detail)
    return Sample(at_s, name, source, float(changes))


def _unknown(signal: str, source: str, at_s: float, detail: str) -> Sample:
    return Sample(at_s, signal, source, None, None, detail)
