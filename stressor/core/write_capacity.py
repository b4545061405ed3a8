"""How many writes a second an etcd takes, by the measure of its makers: `etcdctl check perf`.

That program writes for a minute, at a rate that its `--load` names, from clients that each wait for
their answer. Rates, clients and limits are those of its source (etcd v3.6, etcdctl/ctlv3/command/
check.go), and have been the same since v3.3.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean, pstdev
from types import MappingProxyType

from stressor import wire
from stressor.formatting import format_duration

PERF_S = 60.0
"""How long it writes, whatever the load."""
LEAST_RATIO = 0.9
"""Of the rate that was asked for: less, and etcd does not carry it."""
MOST_SLOWEST_S = 0.5
"""For the slowest write of all. Half of etcd's default election time-out."""
MOST_STDDEV_S = 0.1
"""For the standard deviation of all writes."""
KEY_BYTES, VALUE_BYTES = 256, 1024
"""Of each write, behind the prefix."""
ETCDCTL, GATEWAY = "etcdctl", "gateway"
"""Who writes: that program on a member's host, or the run itself through the JSON gateway."""
ECHO_S = 0.1
"""Between two timings of the way to the gateway: so much of a stall may go unseen."""


@dataclass(frozen=True, slots=True)
class Load:
    """One `--load`: so many writes a second, by so many clients at once."""

    writes_per_s: int
    clients: int


LOADS: Mapping[str, Load] = MappingProxyType(
    {"s": Load(150, 50), "m": Load(1000, 200), "l": Load(8000, 500), "xl": Load(15000, 1000)}
)
"""`s` is the least that etcd's makers ask of any cluster. By their own page on hardware it fits a
cluster of up to 50 nodes, `m` one of 250, `l` one of 1000, `xl` one of 3000."""


def load_of(params: Mapping[str, object]) -> str:
    """The name of a step's load."""
    return str(params.get("load", "s"))


def by_gateway(params: Mapping[str, object]) -> bool:
    """Whether the run itself makes the writes of a step."""
    return params.get("client") == GATEWAY


@dataclass(frozen=True, slots=True)
class Measured:
    """What one such minute showed. `writes_per_s` is rounded down to a whole number, as precisely
    as it is told; None: not known."""

    load: str
    writes_per_s: float | None
    slowest_s: float | None
    stddev_s: float | None
    error_count: float | None

    @classmethod
    def of(cls, load: str, metrics: Mapping[str, float]) -> "Measured":
        """From the metrics of a load's result."""
        names = ("etcd_writes_per_s", "etcd_write_slowest_s", "etcd_write_stddev_s")
        return cls(load, *(metrics.get(name) for name in (*names, "etcd_write_error_count")))

    @property
    def asked_per_s(self) -> int:
        """The rate that was asked for."""
        return LOADS[self.load].writes_per_s

    @property
    def ratio(self) -> float | None:
        """What etcd took of what was asked for."""
        return None if self.writes_per_s is None else self.writes_per_s / self.asked_per_s


def shortfalls(found: Measured) -> tuple[str, ...]:
    """Each limit that was missed, in words; empty: etcd carries this load, where all is known."""
    lines = []
    if found.error_count:
        lines.append(f"{found.error_count:.0f} writes failed")
    if found.ratio is not None and found.ratio < LEAST_RATIO:
        least = LEAST_RATIO * found.asked_per_s
        lines.append(f"{found.writes_per_s:.0f} writes/s, {least:.0f} are the least")
    if found.slowest_s is not None and found.slowest_s > MOST_SLOWEST_S:
        lines.append(f"the slowest took {found.slowest_s:.2f} s, {MOST_SLOWEST_S:g} s is the most")
    if found.stddev_s is not None and found.stddev_s > MOST_STDDEV_S:
        text = f"standard deviation {format_duration(found.stddev_s)}"
        lines.append(f"{text}, {format_duration(MOST_STDDEV_S)} is the most")
    return tuple(lines)


@dataclass(frozen=True, slots=True)
class Timed:
    """What the run's own clients saw within `span_s`: how long each good write took, to how many
    etcd said no, and how long questions took on the same way that cost etcd nothing."""

    writes_s: tuple[float, ...]
    refused: int
    span_s: float
    echoes_s: tuple[float, ...]

    @property
    def metrics(self) -> Mapping[str, float]:
        """Those of `check perf`, reckoned as it does, and the way's own; as far as known."""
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
    """Why what fell short cannot be laid at etcd's door; empty: nothing did, or etcd misses a limit
    even where the way and this machine get all the blame that they may have."""
    lines = shortfalls(Measured.of(load, timed.metrics))
    if not lines or timed.refused:
        return ""
    if timed.writes_s and any(timed.echoes_s) and shortfalls(_at_best(load, timed)):
        return ""
    way = f"took up to {format_duration(max(timed.echoes_s))}" if timed.echoes_s else "was not timed"
    return f"this machine or the SSH hop may have been the limit: {'; '.join(lines)}; the hop {way}"


def _at_best(load: str, timed: Timed) -> Measured:
    """etcd without the way. Clients that each wait for their answer make their number of writes in
    the mean time of one (Little's law). A stall meets one echo and many writes, so each echo weighs
    as much as it took. What lies between 0 and a most deviates by half of that at most."""
    most_s = max(timed.echoes_s)
    way_s = sum(one * one for one in timed.echoes_s) / sum(timed.echoes_s)
    own_s = fmean(timed.writes_s) - way_s
    rate = LOADS[load].clients / own_s if own_s > 0 else None
    slowest_s = max(timed.writes_s) - most_s - ECHO_S
    return Measured(load, rate, slowest_s, pstdev(timed.writes_s) - most_s / 2, 0.0)


@wire.names("member size_bytes in_use_bytes")
@dataclass(frozen=True, slots=True)
class DbSize:
    """The db file of one member, in bytes; `in_use_bytes` of it hold something."""

    member: str
    size_bytes: int
    in_use_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class Growth:
    """One member's file before and after. `back_bytes`: about what a compaction and then a
    defragmentation give back, as far as the load has made it grow."""

    member: str
    before_bytes: int
    after_bytes: int
    back_bytes: int


def growths(before: Sequence[DbSize], after: Sequence[DbSize]) -> tuple[Growth, ...]:
    """Of each member that was seen both times. Deleted keys stay in the file until both are done,
    so what was in use before the load is what remains."""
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
