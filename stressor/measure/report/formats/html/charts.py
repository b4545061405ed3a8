"""Chart geometry for the HTML report: signal timelines.

Lines use a grid of buckets by VALUE_STEPS. Everything else is in per cent of the plot from its top left, so that text
keeps its size on any screen.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import groupby

from stressor.base.common.text import format_signal_value
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Breach, Comparison, Gate
from stressor.engine.controller import effects as fx
from stressor.engine.controller.events import SampleTaken
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.engine.controller.thresholds import STALE_PERIODS
from stressor.engine.journal.digest import JournalDigest
from stressor.engine.journal.records import JournalRecord, is_note
from stressor.engine.journal.unpacking import SampleGroup
from stressor.engine.journal.values import DEFAULT_PERIOD_S, EMPTY_PLAN, list_known_gates
from stressor.engine.signals.registry import SIGNALS
from stressor.measure.report.formats.html.plots import QUIET_SHARE
from stressor.measure.report.formats.record_text import describe_record
from stressor.measure.report.model import BreachFact, StopFact, summarize_breach
from stressor.measure.report.replay.stop_evidence import FSYNC_P99_SIGNAL
from stressor.measure.report.results.signal_text import describe_breach, get_signal_title

# Readings are downsampled into buckets. Each keeps its minimum and maximum: a mean would hide the single slow fsync
# that stopped the run.

MAX_BUCKETS = 500
"""A long run has at least half as many: two to four pixels each."""
SAME_LEADER_CHANGE_S = 4.0
"""All members report the same leader change within two periods of that signal."""


class MarkKind(StrEnum):
    """The events that are marked on the charts."""

    ABORT = "abort"
    WARNING = "warning"
    LEADER = "leader"


MARK_LABELS = {MarkKind.ABORT: "load stopped", MarkKind.WARNING: "warning", MarkKind.LEADER: "new etcd leader"}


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
    """`after_gap` means that the reading before failed or was stale, so no line leads here (I4)."""

    low: float
    high: float
    after_gap: bool

    def merge_with(self, other: Bucket | None) -> Bucket:
        if other is None:
            return self
        gap = self.after_gap or other.after_gap
        return Bucket(min(self.low, other.low), max(self.high, other.high), gap)


@dataclass(slots=True)
class Timeline:
    """Buckets of `bucket_s` by signal, source and number. Times are seconds since the run's anchor."""

    plan: Plan = EMPTY_PLAN
    bucket_s: float = 0.25
    end_s: float = 1.0
    series: dict[str, dict[str, dict[int, Bucket]]] = field(default_factory=dict)
    bands: list[StepBand] = field(default_factory=list)
    marks: list[TimelineMark] = field(default_factory=list)
    _last_value_s: dict[tuple[str, str], float] = field(default_factory=dict)

    def apply_records(self, records: Iterable[JournalRecord]) -> None:
        for record in records:
            if not is_note(record.kind):
                self.end_s = max(self.end_s, record.t)
            self._apply_record(record)

    def apply_digest(self, digest: JournalDigest) -> None:
        """Take a whole run from its digest, so that the journal's rows are not read again."""
        self.apply_records(digest.records)
        self.end_s = max(self.end_s, digest.end_s)
        last_sample_s = max((readings.at_s[-1] for readings in digest.series.values()), default=0.0)
        while last_sample_s >= self.bucket_s * MAX_BUCKETS:
            self._double_bucket_size()
        for (signal, source), readings in digest.series.items():
            for group in readings.iter_groups():
                self._add_group(signal, source, group)
        self.marks.sort(key=lambda mark: mark.at_s)

    @property
    def phases(self) -> tuple[StepBand, ...]:
        """A band for each phase, from its first step to the next phase or the end."""
        firsts = [next(bands) for _, bands in groupby(self.bands, key=lambda band: band.phase)]
        ends_s = [*(band.from_s for band in firsts[1:]), self.end_s]
        return tuple(StepBand(b.phase, b.from_s, s) for b, s in zip(firsts, ends_s, strict=False))

    def _apply_record(self, record: JournalRecord) -> None:
        match record.value:
            case SampleTaken(sample=sample):
                self._add_reading(sample.signal, sample.source, record.t, sample.value)
            case Plan() as plan:
                self.plan = plan
            case fx.StartLoad(step):
                self.bands.append(StepBand(step.phase, record.t))
            case fx.EndStep() | fx.ProveClean():
                self._end_band(record.t)
            case fx.StopLoad(breach=breach):
                self._end_band(record.t)
                self._add_mark(record, MarkKind.ABORT, breach)
            case fx.WarnOperator(breach):
                self._add_mark(record, MarkKind.WARNING, breach)
            case _:
                pass

    def _add_mark(self, record: JournalRecord, kind: MarkKind, fired: Breach | None) -> None:
        breach = None if fired is None else summarize_breach(fired)
        signal = breach.signal if breach is not None and kind is MarkKind.WARNING else ""
        if breach is None:
            text = describe_record(record) or ""
        elif kind is MarkKind.WARNING:
            text = f"Warning: {describe_breach(breach)}"
        else:
            text = f"Load stopped by the gate {breach.signal} on {breach.source}"
        self.marks.append(TimelineMark(record.t, kind, text, signal, breach))

    def _end_band(self, at_s: float) -> None:
        if self.bands and self.bands[-1].to_s is None:
            self.bands[-1] = StepBand(self.bands[-1].phase, self.bands[-1].from_s, at_s)

    def _add_group(self, signal: str, source: str, group: SampleGroup) -> None:
        """A summary's group has no gap inside, and its extremes may lie anywhere in it."""
        value = None if math.isnan(group.value) else group.value
        self._add_reading(signal, source, group.from_s, value)
        if value is None or group.samples == 1:
            return
        buckets, extremes = self.series[signal][source], Bucket(group.low, group.high, after_gap=False)
        first, last = max(0, int(group.from_s / self.bucket_s)), int(group.to_s / self.bucket_s)
        for number in range(first, min(last + 1, MAX_BUCKETS)):
            buckets[number] = extremes.merge_with(buckets.get(number))
        self._last_value_s[signal, source] = group.to_s

    def _add_reading(self, signal: str, source: str, at_s: float, value: float | None) -> None:
        at_s = max(0.0, at_s)
        while at_s >= self.bucket_s * MAX_BUCKETS:
            self._double_bucket_size()
        buckets = self.series.setdefault(signal, {}).setdefault(source, {})
        if value is None:
            # The next value then counts as late, so no line crosses the failed reading (I4).
            self._last_value_s[signal, source] = -math.inf
            return
        since_s = at_s - self._last_value_s.get((signal, source), at_s)
        gap = since_s > STALE_PERIODS * self.plan.periods_s.get(signal, DEFAULT_PERIOD_S)
        self._last_value_s[signal, source], number = at_s, int(at_s / self.bucket_s)
        buckets[number] = Bucket(value, value, gap).merge_with(buckets.get(number))
        if signal == LEADER_CHANGES_SIGNAL and value > 0:
            self._mark_leader_change(at_s, source)

    def _mark_leader_change(self, at_s: float, source: str) -> None:
        earlier = (mark.at_s for mark in self.marks if mark.kind is MarkKind.LEADER)
        if all(abs(at_s - earlier_s) > SAME_LEADER_CHANGE_S for earlier_s in earlier):
            self.marks.append(TimelineMark(at_s, MarkKind.LEADER, f"etcd on {source} reports a new leader"))

    def _double_bucket_size(self) -> None:
        self.bucket_s *= 2
        for sources in self.series.values():
            for source, fine in sources.items():
                coarse: dict[int, Bucket] = {}
                for number, bucket in fine.items():
                    coarse[number // 2] = bucket.merge_with(coarse.get(number // 2))
                sources[source] = coarse


VALUE_STEPS = 400
"""Resolution of the value axis; finer than its pixels."""
MAX_TRACES = 10
"""Per chart: the number of distinguishable colours."""
MAX_LIMIT_RATIO = 20.0
"""A limit this many times the highest value is not drawn, because it would flatten the lines."""


@dataclass(frozen=True, slots=True)
class Trace:
    """One source's line. `path` is an SVG path; empty if there is no value."""

    source: str
    colour: int
    path: str
    span: str
    is_constant: bool


@dataclass(frozen=True, slots=True)
class SignalChart:
    """One signal, from 0 to `top`.

    `hidden` counts sources that are healthier than all drawn ones. `rank` is 0 if a gate fired, 1 if the signal has a
    gate, else 2. `gates` maps each gate to its phases; empty means all. `slow_limit_s` is the limit for a single fsync.
    """

    signal: str
    meaning: str
    top: float
    traces: tuple[Trace, ...]
    hidden: int
    gates: Mapping[Gate, tuple[str, ...]]
    marks: tuple[TimelineMark, ...]
    rank: int
    slow_limit_s: float | None = None
    is_far_from_limits: bool = False

    @property
    def title(self) -> str:
        return get_signal_title(self.signal)

    @property
    def is_flat(self) -> bool:
        """Whether no source's value ever changed, so that the chart can be folded away."""
        return self.rank > 0 and all(trace.is_constant for trace in self.traces)


def build_signal_charts(timeline: Timeline, fired: frozenset[str]) -> list[SignalChart]:
    """Build a chart for each sampled signal, those with a fired gate first."""
    charts = (_build_chart(timeline, signal, signal in fired) for signal in timeline.series)
    return sorted(charts, key=lambda chart: (chart.rank, chart.signal))


def build_breach_chart(timeline: Timeline, stop: StopFact | None) -> SignalChart | None:
    """Chart the signal that stopped the run. For a slow fsync that is the latency, which says more than the count."""
    breach = None if stop is None else stop.cause
    if stop is None or breach is None:
        return None
    slow = stop.slow_fsync
    if slow is None or slow.p99_s is None or FSYNC_P99_SIGNAL not in timeline.series:
        return _build_chart(timeline, breach.signal, True) if breach.signal in timeline.series else None
    chart = _build_chart(timeline, FSYNC_P99_SIGNAL, True, slow.limit_s)
    as_latency = replace(breach, signal=FSYNC_P99_SIGNAL, value=slow.p99_s)
    marks = tuple(replace(mark, breach=as_latency) if mark.kind is MarkKind.ABORT else mark for mark in chart.marks)
    return replace(chart, marks=marks, slow_limit_s=slow.limit_s)


def round_up_axis(highest: float) -> float:
    """Round up to a number whose half is also round; 1 if there is nothing to show."""
    if not 1e-12 < highest < 1e300:
        return 1.0
    unit = 10.0 ** math.floor(math.log10(highest))
    return next(unit * step for step in (1, 1.5, 2, 3, 4, 6, 8, 10, 15) if unit * step >= highest)


def _build_chart(timeline: Timeline, signal: str, fired: bool, min_top: float = 0.0) -> SignalChart:
    sources = timeline.series[signal]
    gates = _find_gate_phases(timeline.plan, signal)
    low_is_bad = any(gate.comparison is Comparison.BELOW for gate in gates)
    drawn = sorted(sorted(sources, key=lambda name: _score_health(sources[name], low_is_bad))[:MAX_TRACES])
    highest = max((bucket.high for name in drawn for bucket in sources[name].values()), default=0.0)
    top = round_up_axis(
        max([highest, min_top, *(gate.limit for gate in gates if gate.limit < MAX_LIMIT_RATIO * highest)])
    )
    # Keep each host's colour across charts if there are enough colours.
    hosts = sorted({name for by_source in timeline.series.values() for name in by_source})
    order = hosts if len(hosts) <= MAX_TRACES else drawn
    return SignalChart(
        signal=signal,
        meaning=next((spec.meaning for spec in SIGNALS if spec.name == signal), ""),
        top=top,
        traces=tuple(_build_trace(signal, name, order.index(name), sources[name], top) for name in drawn),
        hidden=len(sources) - len(drawn),
        gates=gates,
        marks=tuple(mark for mark in timeline.marks if mark.signal in ("", signal)),
        rank=0 if fired else 1 if gates else 2,
        is_far_from_limits=not fired and _is_far_from_limits(highest, sources.values(), gates),
    )


def _is_far_from_limits(highest: float, series: Iterable[Mapping[int, Bucket]], gates: Collection[Gate]) -> bool:
    """A gap in the readings is never hidden (I4). Neither is a sum, whose single readings are all small."""
    for buckets in series:
        if not buckets or any(buckets[index].after_gap for index in sorted(buckets)[1:]):
            return False
    has_only_ceilings = bool(gates) and all(gate.comparison is Comparison.ABOVE and not gate.window_s for gate in gates)
    return has_only_ceilings and all(highest < QUIET_SHARE * gate.limit for gate in gates)


def _find_gate_phases(plan: Plan, signal: str) -> dict[Gate, tuple[str, ...]]:
    phases: dict[Gate, dict[str, None]] = {}
    for step in plan.steps:
        for gate in (gate for gate in list_known_gates(step) if gate.signal == signal):
            phases.setdefault(gate, {})[step.phase] = None
    all_phases = {step.phase for step in plan.steps}
    return {gate: () if set(names) == all_phases else tuple(names) for gate, names in phases.items()}


def _score_health(buckets: Mapping[int, Bucket], low_is_bad: bool) -> float:
    return min((b.low if low_is_bad else -b.high for b in buckets.values()), default=-math.inf)


def _build_trace(signal: str, source: str, colour: int, buckets: Mapping[int, Bucket], top: float) -> Trace:
    path = _build_svg_path(buckets, top)
    if not buckets:
        return Trace(source, colour, path, "no value", is_constant=False)
    low = format_signal_value(signal, min(bucket.low for bucket in buckets.values()))
    high = format_signal_value(signal, max(bucket.high for bucket in buckets.values()))
    if low == high:
        return Trace(source, colour, path, low, is_constant=bool(path))
    return Trace(source, colour, path, f"{low} to {high}", is_constant=False)


def _build_svg_path(buckets: Mapping[int, Bucket], top: float) -> str:
    return "".join(_iter_strokes(buckets, top)).replace(" -", "-")


def _iter_strokes(buckets: Mapping[int, Bucket], top: float) -> Iterator[str]:
    """Yield relative moves, to the nearer end of each bucket first, which keeps the path short."""
    x = y = 0
    for count, (number, bucket) in enumerate(sorted(buckets.items())):
        ends = (round(VALUE_STEPS * (1 - min(1.0, max(0.0, v / top)))) for v in (bucket.low, bucket.high))
        near, far = ends
        if abs(far - y) < abs(near - y):
            near, far = far, near
        starts_segment = bucket.after_gap or not count
        yield f"{'m' if starts_segment else 'l'}{number - x} {near - y}"
        # A zero-length stroke draws a dot, so a reading between two gaps is visible.
        yield f"v{far - near}" if far != near or starts_segment else ""
        x, y = number, far
