"""Rates, client counts and limits of `etcdctl check perf` (etcd v3.6, etcdctl/ctlv3/command/check.go; unchanged since
v3.3). Each client waits for its response before it writes again."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean, pstdev
from types import MappingProxyType

from stressor import wire
from stressor.formatting import format_duration

PERF_S = 60.0
LEAST_RATIO = 0.9
"""The share of the target rate that etcd must sustain."""
MOST_SLOWEST_S = 0.5
"""The limit for the slowest write: half of etcd's default election timeout."""
MOST_STDDEV_S = 0.1
KEY_BYTES, VALUE_BYTES = 256, 1024
"""Per write, not counting the prefix."""
ETCDCTL, GATEWAY = "etcdctl", "gateway"
"""Values of the `client` parameter."""
ECHO_S = 0.1
"""The interval between round-trip probes to the gateway. A stall this short may be missed."""


@dataclass(frozen=True, slots=True)
class Load:
    """One `--load` setting."""

    writes_per_s: int
    clients: int


LOADS: Mapping[str, Load] = MappingProxyType(
    {"s": Load(150, 50), "m": Load(1000, 200), "l": Load(8000, 500), "xl": Load(15000, 1000)}
)
"""`s` is etcd's minimum for any cluster. By etcd's hardware guide it suits up to 50 nodes, `m` 250, `l` 1000 and `xl`
3000."""


def load_of(params: Mapping[str, object]) -> str:
    return str(params.get("load", "s"))


def by_gateway(params: Mapping[str, object]) -> bool:
    """Whether the step uses the built-in client instead of etcdctl."""
    return params.get("client") == GATEWAY


@dataclass(frozen=True, slots=True)
class Measured:
    """The result of one run. `writes_per_s` is rounded down, as etcdctl reports it. None means unknown."""

    load: str
    writes_per_s: float | None
    slowest_s: float | None
    stddev_s: float | None
    error_count: float | None

    @classmethod
    def of(cls, load: str, metrics: Mapping[str, float]) -> "Measured":
        names = ("etcd_writes_per_s", "etcd_write_slowest_s", "etcd_write_stddev_s")
        return cls(load, *(metrics.get(name) for name in (*names, "etcd_write_error_count")))

    @property
    def asked_per_s(self) -> int:
        return LOADS[self.load].writes_per_s

    @property
    def ratio(self) -> float | None:
        """The achieved share of the target rate."""
        return None if self.writes_per_s is None else self.writes_per_s / self.asked_per_s


def shortfalls(found: Measured) -> tuple[str, ...]:
    """Return a message for each limit that was missed."""
    lines = []
    if found.error_count:
        lines.append(f"{found.error_count:.0f} writes failed")
    if found.ratio is not None and found.ratio < LEAST_RATIO:
        least = LEAST_RATIO * found.asked_per_s
        lines.append(f"{found.writes_per_s:.0f} writes/s (minimum {least:.0f})")
    if found.slowest_s is not None and found.slowest_s > MOST_SLOWEST_S:
        lines.append(f"slowest write {found.slowest_s:.2f} s (limit {MOST_SLOWEST_S:g} s)")
    if found.stddev_s is not None and found.stddev_s > MOST_STDDEV_S:
        text = f"standard deviation {format_duration(found.stddev_s)}"
        lines.append(f"{text} (limit {format_duration(MOST_STDDEV_S)})")
    return tuple(lines)


@dataclass(frozen=True, slots=True)
class Timed:
    """Timings of the built-in client over `span_s`: successful writes, the number that etcd rejected, and round-trip
    probes on the same route."""

    writes_s: tuple[float, ...]
    refused: int
    span_s: float
    echoes_s: tuple[float, ...]

    @property
    def metrics(self) -> Mapping[str, float]:
        """The metrics of `check perf`, computed in the same way, and the latency of the SSH hop."""
        found = {
            "etcd_writes_per_s": float(math.floor(len(self.writes_s) / self.span_s)),
            "etcd_write_count": float(len(self.writes_s)),
            "etcd_write_error_count": float(self.refused),
        }
        if self.writes_s:
            found["etcd_write_slowest_s"] = max(self.writes_s)
            found["etcd_write_stddev_s"] = pstdev(self.writes_s)
        if self.echoes_s:
            found["hop_mean_s"], found["hop_slowest_s"] = fmean(self.echoes_s), max(self.echoes_s)
        return found


def client_limit(load: str, timed: Timed) -> str:
    """Return why a missed limit may be the client's fault. Return an empty string if none was missed, or etcd misses
    one even after subtracting the worst case for the route and this machine."""
    lines = shortfalls(Measured.of(load, timed.metrics))
    if not lines or timed.refused:
        return ""
    if timed.writes_s and any(timed.echoes_s) and shortfalls(_at_best(load, timed)):
        return ""
    way = f"took up to {format_duration(max(timed.echoes_s))}" if timed.echoes_s else "was not timed"
    return f"this machine or the SSH hop may have been the limit: {'; '.join(lines)}; the hop {way}"


def _at_best(load: str, timed: Timed) -> Measured:
    """Estimate etcd's best case without the route.

    The rate is clients divided by the mean write time (Little's law). A stall hits one probe but many writes, so probes
    are weighted by their duration. Values between 0 and a maximum deviate by at most half of it.
    """
    most_s = max(timed.echoes_s)
    way_s = sum(one * one for one in timed.echoes_s) / sum(timed.echoes_s)
    own_s = fmean(timed.writes_s) - way_s
    rate = LOADS[load].clients / own_s if own_s > 0 else None
    slowest_s = max(timed.writes_s) - most_s - ECHO_S
    return Measured(load, rate, slowest_s, pstdev(timed.writes_s) - most_s / 2, 0.0)


@wire.names("member size_bytes in_use_bytes")
@dataclass(frozen=True, slots=True)
class DbSize:
    """The size of one member's database file, and the part that is in use."""

    member: str
    size_bytes: int
    in_use_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class Growth:
    """One member's database size before and after the load, and roughly how much compaction and defragmentation would
    reclaim."""

    member: str
    before_bytes: int
    after_bytes: int
    back_bytes: int


def growths(before: Sequence[DbSize], after: Sequence[DbSize]) -> tuple[Growth, ...]:
    """Compare members that were measured both times. What was in use before the load is what would remain."""
    then = {one.member: one for one in before}
    return tuple(
        Growth(
            now.member,
            then[now.member].size_bytes,
            now.size_bytes,
            max(0, now.size_bytes - (then[now.member].in_use_bytes or then[now.member].size_bytes)),
        )
        for now in after
        if now.member in then
    )
