"""Readings over time, as many as a chart can show, whatever the length of the run.

Each bucket keeps its lowest and its highest value: a mean would hide the one slow fsync that the
run was stopped for.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import groupby

from stressor.core.leadership import CHANGES
from stressor.core.thresholds import STALE_PERIODS
from stressor.journal import Record
from stressor.model import Plan
from stressor.report import read
from stressor.report.facts import BreachFact
from stressor.report.happenings import told
from stressor.report.planned import PERIOD_S, plan_of, step_of

BUCKETS = 500
"""At most, and half as many at least in a long run: two to four pixels each."""
SAME_CHANGE_S = 4.0
"""Each member reports one change of leader, within two periods of that signal."""


class Kind(StrEnum):
    """What is marked across the charts."""

    ABORT = "abort"
    WARNING = "warning"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class Mark:
    """A moment. `signal`: the one that it is about alone; empty: all. `breach` led to it."""

    at_s: float
    kind: Kind
    text: str
    signal: str = ""
    breach: BreachFact | None = None


@dataclass(frozen=True, slots=True)
class Band:
    """From the order of a step to the end of its load. `to_s` None: no end is known."""

    phase: str
    from_s: float
    to_s: float | None = None


@dataclass(frozen=True, slots=True)
class Bucket:
    """`after_gap`: the signal was stale before one of its readings; no line leads here (I4)."""

    low: float
    high: float
    after_gap: bool

    def joined(self, other: "Bucket | None") -> "Bucket":
        """Both as one."""
        if other is None:
            return self
        gap = self.after_gap or other.after_gap
        return Bucket(min(self.low, other.low), max(self.high, other.high), gap)


@dataclass(slots=True)
class Timeline:
    """`series` has, by signal and source, the buckets by their number; each is `bucket_s` long.
    Times are seconds since the run's anchor."""

    plan: Plan = field(default_factory=lambda: plan_of({}))
    bucket_s: float = 0.25
    end_s: float = 1.0
    series: dict[str, dict[str, dict[int, Bucket]]] = field(default_factory=dict)
    bands: list[Band] = field(default_factory=list)
    marks: list[Mark] = field(default_factory=list)
    _known_s: dict[tuple[str, str], float] = field(default_factory=dict)

    def take(self, records: Iterable[Record]) -> None:
        """The next records of the journal."""
        for record in records:
            if not record.kind.startswith("note."):
                self.end_s = max(self.end_s, record.t)
            self._take(record)

    @property
    def phases(self) -> tuple[Band, ...]:
        """Each from the order of its first step to that of the next phase, or to the end."""
        firsts = [next(some) for _, some in groupby(self.bands, key=lambda band: band.phase)]
        ends_s = [*(band.from_s for band in firsts[1:]), self.end_s]
        return tuple(Band(b.phase, b.from_s, s) for b, s in zip(firsts, ends_s, strict=False))

    def _take(self, record: Record) -> None:
        match record.kind:
            case "event.SampleTaken":
                self._sample(record)
            case "note.Plan":
                self.plan = plan_of(record.data)
            case "effect.StartLoad":
                self.bands.append(Band(step_of(read.part(record.data, "step")).phase, record.t))
            case "effect.ProveClean":
                self._end_band(record.t)
            case "effect.StopLoad":
                self._end_band(record.t)
                self._mark(record, Kind.ABORT)
            case "effect.WarnOperator":
                self._mark(record, Kind.WARNING)
            case _:
                pass

    def _mark(self, record: Record, kind: Kind) -> None:
        breach = read.breach(read.part(record.data, "breach"))
        signal = breach.signal if breach is not None and kind is Kind.WARNING else ""
        self.marks.append(Mark(record.t, kind, told(record) or "", signal, breach))

    def _end_band(self, at_s: float) -> None:
        if self.bands and self.bands[-1].to_s is None:
            self.bands[-1] = Band(self.bands[-1].phase, self.bands[-1].from_s, at_s)

    def _sample(self, record: Record) -> None:
        sample, at_s = read.part(record.data, "sample"), max(0.0, record.t)
        signal, source = read.text(sample, "signal"), read.text(sample, "source")
        while at_s >= self.bucket_s * BUCKETS:
            self._coarsen()
        buckets = self.series.setdefault(signal, {}).setdefault(source, {})
        if (value := read.number(sample, "value")) is None:
            return
        since_s = at_s - self._known_s.get((signal, source), at_s)
        gap = since_s > STALE_PERIODS * self.plan.periods_s.get(signal, PERIOD_S)
        self._known_s[signal, source], number = at_s, int(at_s / self.bucket_s)
        buckets[number] = Bucket(value, value, gap).joined(buckets.get(number))
        if signal == CHANGES and value > 0:
            self._new_leader(at_s, source)

    def _new_leader(self, at_s: float, source: str) -> None:
        earlier = (mark.at_s for mark in self.marks if mark.kind is Kind.LEADER)
        if all(at_s - one > SAME_CHANGE_S for one in earlier):
            self.marks.append(Mark(at_s, Kind.LEADER, f"the etcd of {source} has a new leader"))

    def _coarsen(self) -> None:
        self.bucket_s *= 2
        for sources in self.series.values():
            for source, fine in sources.items():
                coarse: dict[int, Bucket] = {}
                for number, bucket in fine.items():
                    coarse[number // 2] = bucket.joined(coarse.get(number // 2))
                sources[source] = coarse
