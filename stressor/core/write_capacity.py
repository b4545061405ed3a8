"""Rates, client counts and limits of `etcdctl check perf` (etcd v3.6, etcdctl/ctlv3/command/check.go; unchanged since
v3.3). Each client waits for its response before it writes again."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean, pstdev

from stressor import wire
from stressor.common.units import format_duration
from stressor.controller.rate_limit import PERF_LOADS

PERF_DURATION_S = 60.0
MIN_THROUGHPUT_RATIO = 0.9
"""The share of the target rate that etcd must sustain."""
MAX_WRITE_LATENCY_S = 0.5
"""The limit for the slowest write: half of etcd's default election timeout."""
MAX_WRITE_STDDEV_S = 0.1
KEY_BYTES, VALUE_BYTES = 256, 1024
"""Per write, not counting the prefix."""
ECHO_PERIOD_S = 0.1
"""The interval between round-trip probes to the gateway. A stall this short may be missed."""


@dataclass(frozen=True, slots=True)
class WritePerf:
    """The result of one run. `writes_per_s` is rounded down, as etcdctl reports it. None means unknown."""

    load: str
    writes_per_s: float | None
    slowest_s: float | None
    stddev_s: float | None
    error_count: float | None

    @classmethod
    def from_metrics(cls, load: str, metrics: Mapping[str, float]) -> "WritePerf":
        names = ("etcd_writes_per_s", "etcd_write_slowest_s", "etcd_write_stddev_s")
        return cls(load, *(metrics.get(name) for name in (*names, "etcd_write_error_count")))

    @property
    def target_per_s(self) -> int:
        return PERF_LOADS[self.load].writes_per_s

    @property
    def ratio(self) -> float | None:
        """The achieved share of the target rate."""
        return None if self.writes_per_s is None else self.writes_per_s / self.target_per_s


def describe_missed_limits(perf: WritePerf) -> tuple[str, ...]:
    """Return a message for each limit that was missed."""
    lines = []
    if perf.error_count:
        lines.append(f"{perf.error_count:.0f} writes failed")
    if perf.ratio is not None and perf.ratio < MIN_THROUGHPUT_RATIO:
        minimum = MIN_THROUGHPUT_RATIO * perf.target_per_s
        lines.append(f"{perf.writes_per_s:.0f} writes/s (minimum {minimum:.0f})")
    if perf.slowest_s is not None and perf.slowest_s > MAX_WRITE_LATENCY_S:
        lines.append(f"slowest write {perf.slowest_s:.2f} s (limit {MAX_WRITE_LATENCY_S:g} s)")
    if perf.stddev_s is not None and perf.stddev_s > MAX_WRITE_STDDEV_S:
        text = f"standard deviation {format_duration(perf.stddev_s)}"
        lines.append(f"{text} (limit {format_duration(MAX_WRITE_STDDEV_S)})")
    return tuple(lines)


@dataclass(frozen=True, slots=True)
class WriteTimings:
    """Timings of the built-in client over `span_s`: successful writes, the number that etcd rejected, and round-trip
    probes on the same route."""

    writes_s: tuple[float, ...]
    rejected: int
    span_s: float
    echoes_s: tuple[float, ...]

    @property
    def metrics(self) -> Mapping[str, float]:
        """The metrics of `check perf`, computed in the same way, and the latency of the SSH hop."""
        values = {
            "etcd_writes_per_s": float(math.floor(len(self.writes_s) / self.span_s)),
            "etcd_write_count": float(len(self.writes_s)),
            "etcd_write_error_count": float(self.rejected),
        }
        if self.writes_s:
            values["etcd_write_slowest_s"] = max(self.writes_s)
            values["etcd_write_stddev_s"] = pstdev(self.writes_s)
        if self.echoes_s:
            values["hop_mean_s"], values["hop_slowest_s"] = fmean(self.echoes_s), max(self.echoes_s)
        return values


def explain_client_bottleneck(load: str, timings: WriteTimings) -> str:
    """Return why a missed limit may be the client's fault. Return an empty string if none was missed, or etcd misses
    one even after subtracting the worst case for the route and this machine."""
    lines = describe_missed_limits(WritePerf.from_metrics(load, timings.metrics))
    if not lines or timings.rejected:
        return ""
    if timings.writes_s and any(timings.echoes_s) and describe_missed_limits(_estimate_best_case(load, timings)):
        return ""
    hop = f"took up to {format_duration(max(timings.echoes_s))}" if timings.echoes_s else "was not timed"
    return f"this machine or the SSH hop may have been the limit: {'; '.join(lines)}; the hop {hop}"


def _estimate_best_case(load: str, timings: WriteTimings) -> WritePerf:
    """Estimate etcd's best case without the route.

    The rate is clients divided by the mean write time (Little's law). A stall hits one probe but many writes, so probes
    are weighted by their duration. Values between 0 and a maximum deviate by at most half of it.
    """
    slowest_echo_s = max(timings.echoes_s)
    route_s = sum(echo_s * echo_s for echo_s in timings.echoes_s) / sum(timings.echoes_s)
    etcd_s = fmean(timings.writes_s) - route_s
    rate = PERF_LOADS[load].clients / etcd_s if etcd_s > 0 else None
    slowest_s = max(timings.writes_s) - slowest_echo_s - ECHO_PERIOD_S
    return WritePerf(load, rate, slowest_s, pstdev(timings.writes_s) - slowest_echo_s / 2, 0.0)


@wire.names("member size_bytes in_use_bytes")
@dataclass(frozen=True, slots=True)
class DbSize:
    """The size of one member's database file, and the part that is in use."""

    member: str
    size_bytes: int
    in_use_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class DbGrowth:
    """One member's database size before and after the load, and roughly how much compaction and defragmentation would
    reclaim."""

    member: str
    before_bytes: int
    after_bytes: int
    reclaimable_bytes: int


def compute_db_growth(before: Sequence[DbSize], after: Sequence[DbSize]) -> tuple[DbGrowth, ...]:
    """Compare members that were measured both times. What was in use before the load is what would remain."""
    previous = {size.member: size for size in before}
    return tuple(
        DbGrowth(
            current.member,
            previous[current.member].size_bytes,
            current.size_bytes,
            max(0, current.size_bytes - (previous[current.member].in_use_bytes or previous[current.member].size_bytes)),
        )
        for current in after
        if current.member in previous
    )
