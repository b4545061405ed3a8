"""Readings are downsampled into buckets. Each keeps its minimum and maximum: a mean would hide the single slow fsync
that stopped the run."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import groupby

from stressor.core.leadership import LEADER_CHANGES_SIGNAL
from stressor.core.thresholds import STALE_PERIODS
from stressor.journal import JournalRecord
from stressor.model import Plan
from stressor.report import read
from stressor.report.facts import BreachFact
from stressor.report.happenings import told
from stressor.report.planned import PERIOD_S, plan_of, step_of

BUCKETS = 500
"""A long run has at least half as many: two to four pixels each."""
SAME_CHANGE_S = 4.0
"""All members report the same leader change within two periods of that signal."""


class Kind(StrEnum):
    """The events that are marked on the charts."""

    ABORT = "abort"
    WARNING = "warning"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class Mark:
    """An event on the chart of `signal`, or on all charts if that is empty."""

    at_s: float
    kind: Kind
    text: str
    signal: str = ""
    breach: BreachFact | None = None


@dataclass(frozen=True, slots=True)
class Band:
    """The time from a step's start to the end of its load; `to_s` is None if unknown."""

    phase: str
    from_s: float
    to_s: float | None = None


@dataclass(frozen=True, slots=True)
class Bucket:
    """`after_gap` means that the signal was stale before a reading, so no line leads here (I4)."""

    low: float
    high: float
    after_gap: bool

    def joined(self, other: "Bucket | None") -> "Bucket":
        if other is None:
            return self
        gap = self.after_gap or other.after_gap
        return Bucket(min(self.low, other.low), max(self.high, other.high), gap)


@dataclass(slots=True)
class Timeline:
    """Buckets of `bucket_s` by signal, source and number. Times are seconds since the run's anchor."""

    plan: Plan = field(default_factory=lambda: plan_of({}))
    bucket_s: float = 0.25
    end_s: float = 1.0
    series: dict[str, dict[str, dict[int, Bucket]]] = field(default_factory=dict)
    bands: list[Band] = field(default_factory=list)
    marks: list[Mark] = field(default_factory=list)
    _known_s: dict[tuple[str, str], float] = field(default_factory=dict)

    def take(self, records: Iterable[JournalRecord]) -> None:
        for record in records:
            if not record.kind.startswith("note."):
                self.end_s = max(self.end_s, record.t)
            self._take(record)

    @property
    def phases(self) -> tuple[Band, ...]:
        """A band for each phase, from its first step to the next phase or the end."""
        firsts = [next(some) for _, some in groupby(self.bands, key=lambda band: band.phase)]
        ends_s = [*(band.from_s for band in firsts[1:]), self.end_s]
        return tuple(Band(b.phase, b.from_s, s) for b, s in zip(firsts, ends_s, strict=False))

    def _take(self, record: JournalRecord) -> None:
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

    def _mark(self, record: JournalRecord, kind: Kind) -> None:
        breach = read.breach(read.part(record.data, "breach"))
        signal = breach.signal if breach is not None and kind is Kind.WARNING else ""
        self.marks.append(Mark(record.t, kind, told(record) or "", signal, breach))

    def _end_band(self, at_s: float) -> None:
        if self.bands and self.bands[-1].to_s is None:
            self.bands[-1] = Band(self.bands[-1].phase, self.bands[-1].from_s, at_s)

    def _sample(self, record: JournalRecord) -> None:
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
        if signal == LEADER_CHANGES_SIGNAL and value > 0:
            self._new_leader(at_s, source)

    def _new_leader(self, at_s: float, source: str) -> None:
        earlier = (mark.at_s for mark in self.marks if mark.kind is Kind.LEADER)
        if all(at_s - one > SAME_CHANGE_S for one in earlier):
            self.marks.append(Mark(at_s, Kind.LEADER, f"etcd on {source} reports a new leader"))

    def _coarsen(self) -> None:
        self.bucket_s *= 2
        for sources in self.series.values():
            for source, fine in sources.items():
                coarse: dict[int, Bucket] = {}
                for number, bucket in fine.items():
                    coarse[number // 2] = bucket.joined(coarse.get(number // 2))
                sources[source] = coarse
