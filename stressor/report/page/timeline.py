"""Readings are downsampled into buckets. Each keeps its minimum and maximum: a mean would hide the single slow fsync
that stopped the run."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import groupby

from stressor.controller.leader_transfer import LEADER_CHANGES_SIGNAL
from stressor.controller.thresholds import STALE_PERIODS
from stressor.journal import JournalRecord
from stressor.model import Plan
from stressor.report import read
from stressor.report.facts import BreachFact
from stressor.report.happenings import describe_record
from stressor.report.planned import DEFAULT_PERIOD_S, parse_plan, parse_step

MAX_BUCKETS = 500
"""A long run has at least half as many: two to four pixels each."""
SAME_LEADER_CHANGE_S = 4.0
"""All members report the same leader change within two periods of that signal."""


class MarkKind(StrEnum):
    """The events that are marked on the charts."""

    ABORT = "abort"
    WARNING = "warning"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class TimelineMark:
    """An event on the chart of `signal`, or on all charts if that is empty."""

    at_s: float
    kind: MarkKind
    text: str
    signal: str = ""
    breach: BreachFact | None = None


@dataclass(frozen=True, slots=True)
class StepBand:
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

    def merge_with(self, other: "Bucket | None") -> "Bucket":
        if other is None:
            return self
        gap = self.after_gap or other.after_gap
        return Bucket(min(self.low, other.low), max(self.high, other.high), gap)


@dataclass(slots=True)
class Timeline:
    """Buckets of `bucket_s` by signal, source and number. Times are seconds since the run's anchor."""

    plan: Plan = field(default_factory=lambda: parse_plan({}))
    bucket_s: float = 0.25
    end_s: float = 1.0
    series: dict[str, dict[str, dict[int, Bucket]]] = field(default_factory=dict)
    bands: list[StepBand] = field(default_factory=list)
    marks: list[TimelineMark] = field(default_factory=list)
    _last_value_s: dict[tuple[str, str], float] = field(default_factory=dict)

    def apply_records(self, records: Iterable[JournalRecord]) -> None:
        for record in records:
            if not record.kind.startswith("note."):
                self.end_s = max(self.end_s, record.t)
            self._apply_record(record)

    @property
    def phases(self) -> tuple[StepBand, ...]:
        """A band for each phase, from its first step to the next phase or the end."""
        firsts = [next(bands) for _, bands in groupby(self.bands, key=lambda band: band.phase)]
        ends_s = [*(band.from_s for band in firsts[1:]), self.end_s]
        return tuple(StepBand(b.phase, b.from_s, s) for b, s in zip(firsts, ends_s, strict=False))

    def _apply_record(self, record: JournalRecord) -> None:
        match record.kind:
            case "event.SampleTaken":
                self._add_sample(record)
            case "note.Plan":
                self.plan = parse_plan(record.data)
            case "effect.StartLoad":
                self.bands.append(StepBand(parse_step(read.get_mapping(record.data, "step")).phase, record.t))
            case "effect.ProveClean":
                self._end_band(record.t)
            case "effect.StopLoad":
                self._end_band(record.t)
                self._add_mark(record, MarkKind.ABORT)
            case "effect.WarnOperator":
                self._add_mark(record, MarkKind.WARNING)
            case _:
                pass

    def _add_mark(self, record: JournalRecord, kind: MarkKind) -> None:
        breach = read.parse_breach(read.get_mapping(record.data, "breach"))
        signal = breach.signal if breach is not None and kind is MarkKind.WARNING else ""
        self.marks.append(TimelineMark(record.t, kind, describe_record(record) or "", signal, breach))

    def _end_band(self, at_s: float) -> None:
        if self.bands and self.bands[-1].to_s is None:
            self.bands[-1] = StepBand(self.bands[-1].phase, self.bands[-1].from_s, at_s)

    def _add_sample(self, record: JournalRecord) -> None:
        sample, at_s = read.get_mapping(record.data, "sample"), max(0.0, record.t)
        signal, source = read.get_text(sample, "signal"), read.get_text(sample, "source")
        while at_s >= self.bucket_s * MAX_BUCKETS:
            self._double_bucket_size()
        buckets = self.series.setdefault(signal, {}).setdefault(source, {})
        if (value := read.get_number(sample, "value")) is None:
            return
        since_s = at_s - self._last_value_s.get((signal, source), at_s)
        gap = since_s > STALE_PERIODS * self.plan.periods_s.get(signal, DEFAULT_PERIOD_S)
        self._last_value_s[signal, source], number = at_s, int(at_s / self.bucket_s)
        buckets[number] = Bucket(value, value, gap).merge_with(buckets.get(number))
        if signal == LEADER_CHANGES_SIGNAL and value > 0:
            self._mark_leader_change(at_s, source)

    def _mark_leader_change(self, at_s: float, source: str) -> None:
        earlier = (mark.at_s for mark in self.marks if mark.kind is MarkKind.LEADER)
        if all(at_s - earlier_s > SAME_LEADER_CHANGE_S for earlier_s in earlier):
            self.marks.append(TimelineMark(at_s, MarkKind.LEADER, f"etcd on {source} reports a new leader"))

    def _double_bucket_size(self) -> None:
        self.bucket_s *= 2
        for sources in self.series.values():
            for source, fine in sources.items():
                coarse: dict[int, Bucket] = {}
                for number, bucket in fine.items():
                    coarse[number // 2] = bucket.merge_with(coarse.get(number // 2))
                sources[source] = coarse
