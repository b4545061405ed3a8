"""Evidence is a separate pass over the journal: analysis needs every reading, and the report only summaries."""

import math
from array import array
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from stressor.journal import Journal, JournalRecord
from stressor.model import LoadResult
from stressor.report import read
from stressor.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence, StepFact, TimeWindow
from stressor.workloads.network import spec as network_spec


def collect_evidence(journal: Journal) -> tuple[PhaseEvidence, ...]:
    """Return the evidence of each phase that started, in order."""
    builder = _EvidenceBuilder()
    for record in journal.filter_records(_EVIDENCE_HANDLERS):
        _EVIDENCE_HANDLERS[record.kind](builder, record)
    # Notes can be written after monitoring has ended.
    watched = (last.t for last in reversed(journal.records) if not last.kind.startswith("note."))
    end_s = next(watched, 0.0)
    return _build_all_evidence(builder, end_s)


class _Readings(Sequence[float | None]):
    """A series' values and times, packed: a day has millions, at 16 bytes each instead of 120. NaN encodes None."""

    def __init__(self) -> None:
        self.at_s, self._values = array("d"), array("d")

    def add(self, at_s: float, value: float | None) -> None:
        self.at_s.append(at_s)
        self._values.append(math.nan if value is None else value)

    def __len__(self) -> int:
        return len(self._values)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return tuple(None if math.isnan(value) else value for value in self._values[index])
        return None if math.isnan(value := self._values[index]) else value


@dataclass(slots=True)
class _EvidenceBuilder:
    """`step_info` has each step's phase, kind, warm-up and hold. `until_s`: when its earliest load is due to end.

    `clean_s`: when the hosts were last proven clean or armed. `led_s`: when the last requested leader took over.
    `cleaning_s`: when the last cool-down ended.
    """

    periods_s: dict[str, float] = field(default_factory=dict)
    storage_isolation: dict[str, str] = field(default_factory=dict)
    steps: dict[int, StepEvidence] = field(default_factory=dict)
    step_info: dict[int, tuple[str, str, float, float]] = field(default_factory=dict)
    until_s: dict[int, float] = field(default_factory=dict)
    idle_before: dict[int, TimeWindow] = field(default_factory=dict)
    current_step: int | None = None
    clean_s: float | None = None
    stopped_s: float | None = None
    led_s: float | None = None
    cleaning_s: float = math.inf
    readings: dict[tuple[str, str], _Readings] = field(default_factory=lambda: defaultdict(_Readings))

    def on_plan(self, record: JournalRecord) -> None:
        periods_s = read.get_mapping(record.data, "periods_s")
        periods = {name: read.get_number(periods_s, name) for name in periods_s}
        self.periods_s = {name: value for name, value in periods.items() if value}
        isolation = read.get_mapping(record.data, "storage_apart")
        self.storage_isolation = {host: read.get_text(isolation, host) for host in isolation}

    def on_armed(self, record: JournalRecord) -> None:
        if self.current_step is None:
            self.clean_s = record.t

    def on_start(self, record: JournalRecord) -> None:
        step = read.get_mapping(record.data, "step")
        index = read.get_int(step, "index")
        if index is None:
            return
        if self.clean_s is not None:
            self.idle_before[index] = TimeWindow(self.clean_s, record.t)
        self.current_step, self.clean_s = index, None
        warm_up_s, hold_s = read.get_number(step, "warm_up_s"), read.get_number(step, "hold_s")
        spans_s = (warm_up_s or 0.0, math.inf if hold_s is None else hold_s)
        self.step_info[index] = (read.get_text(step, "phase"), read.get_text(step, "kind"), *spans_s)
        nodes, params = read.get_texts(step, "nodes"), read.get_mapping(step, "params")
        leader = read.get_text(step, "leader")
        baseline = TimeWindow(self.led_s, record.t) if leader and self.led_s is not None else None
        self.steps[index] = StepEvidence(index, nodes, params, record.t, None, leader=leader, idle=baseline)

    def on_leader_moved(self, record: JournalRecord) -> None:
        self.led_s = None if read.get_text(record.data, "problem") else record.t

    def on_seen(self, record: JournalRecord) -> None:
        """The measured window starts when the last node shows its load."""
        count = read.get_int(record.data, "processes")
        if self.current_step is None or not count:
            return
        step, host = self.steps[self.current_step], read.get_text(record.data, "host")
        seen = {**step.seen, host: max(count, step.seen.get(host, 0))}
        held, (warm_up_s, hold_s) = step.held, self.step_info[self.current_step][2:]
        self.until_s.setdefault(self.current_step, record.t + warm_up_s + hold_s)
        if held is None and not set(step.nodes) - set(seen):
            from_s = record.t + warm_up_s
            held = TimeWindow(from_s, from_s)
            if self.step_info[self.current_step][1] == network_spec.KIND:
                # The server starts first, waits for its client and ends with it.
                self.until_s[self.current_step] = from_s + hold_s
        self.steps[self.current_step] = replace(step, seen=seen, held=held)

    def on_granted(self, record: JournalRecord) -> None:
        """API load starts with its first request; guards cannot see it."""
        index = read.get_int(record.data, "step")
        step = None if index is None else self.steps.get(index)
        if index is None or step is None or step.held is not None:
            return
        self.until_s[index] = record.t + self.step_info[index][3]
        self.steps[index] = replace(step, held=TimeWindow(record.t, record.t))

    def on_finished(self, record: JournalRecord) -> None:
        index = read.get_int(record.data, "step")
        if index is None or index not in self.steps:
            return
        fact = read.parse_load_result(read.get_mapping(record.data, "result"))
        result = LoadResult(fact.node, fact.verdict, fact.metrics, fact.problems)
        self._end_step(index, record.t)
        step = self.steps[index]
        self.steps[index] = replace(step, results=(*step.results, result))

    def _end_step(self, index: int, at_s: float) -> None:
        """Close the step's window at its first end. Load that ends in its warm-up has no window.

        A result arrives a second or two after its load ends.
        """
        step = self.steps[index]
        if step.held is not None and not step.results and not step.stopped:
            from_s = step.held.from_s
            to_s = min(at_s, self.until_s[index])
            held = TimeWindow(from_s, to_s) if to_s > from_s else None
            self.steps[index] = replace(step, held=held)

    def on_stop(self, record: JournalRecord) -> None:
        self.stopped_s = record.t
        if self.current_step is not None and self.clean_s is None:
            self._end_step(self.current_step, record.t)
            self.steps[self.current_step] = replace(self.steps[self.current_step], stopped=True)

    def on_proven(self, record: JournalRecord) -> None:
        """Ignore proofs from the cleanup: they belong to no step."""
        is_running = self.stopped_s is None and record.t <= self.cleaning_s
        if self.current_step is not None and self.steps[self.current_step].results and is_running:
            self.clean_s = record.t

    def on_cleaning(self, record: JournalRecord) -> None:
        self.cleaning_s = min(self.cleaning_s, record.t)

    def on_fact(self, record: JournalRecord) -> None:
        index = read.get_int(record.data, "step")
        if index in self.steps:
            topic, data = read.get_text(record.data, "topic"), read.get_mapping(record.data, "data")
            step = self.steps[index]
            self.steps[index] = replace(step, facts=(*step.facts, StepFact(record.t, topic, data)))

    def on_sample(self, record: JournalRecord) -> None:
        sample = read.get_mapping(record.data, "sample")
        key = (read.get_text(sample, "signal"), read.get_text(sample, "source"))
        self.readings[key].add(record.t, read.get_number(sample, "value"))


_EVIDENCE_HANDLERS: Mapping[str, Callable[[_EvidenceBuilder, JournalRecord], None]] = {
    "note.Plan": _EvidenceBuilder.on_plan,
    "note.Fact": _EvidenceBuilder.on_fact,
    "event.GuardArmed": _EvidenceBuilder.on_armed,
    "event.SampleTaken": _EvidenceBuilder.on_sample,
    "event.LeaderMoved": _EvidenceBuilder.on_leader_moved,
    "event.LoadSeen": _EvidenceBuilder.on_seen,
    "effect.GrantRequests": _EvidenceBuilder.on_granted,
    "event.LoadFinished": _EvidenceBuilder.on_finished,
    "event.HostProven": _EvidenceBuilder.on_proven,
    "effect.StartLoad": _EvidenceBuilder.on_start,
    "effect.StopLoad": _EvidenceBuilder.on_stop,
    "effect.CleanUp": _EvidenceBuilder.on_cleaning,
}


def _build_all_evidence(builder: _EvidenceBuilder, end_s: float) -> tuple[PhaseEvidence, ...]:
    series = {key: _build_series(key, readings, builder.periods_s) for key, readings in builder.readings.items()}
    names = dict.fromkeys(info[:2] for info in builder.step_info.values())
    return tuple(_build_phase_evidence(builder, name, kind, series, end_s) for name, kind in names)


def _build_phase_evidence(
    builder: _EvidenceBuilder, name: str, kind: str, series: Mapping[tuple[str, str], SignalSeries], end_s: float
) -> PhaseEvidence:
    steps = tuple(
        _drop_open_window(step) for index, step in builder.steps.items() if builder.step_info[index][:2] == (name, kind)
    )
    first, last = steps[0].index, steps[-1].index
    after = builder.idle_before.get(last + 1)
    if last == max(builder.steps) and builder.clean_s is not None:
        after = TimeWindow(builder.clean_s, min(end_s, builder.cleaning_s))
    return PhaseEvidence(name, kind, steps, series, builder.idle_before.get(first), after, builder.storage_isolation)


def _drop_open_window(step: StepEvidence) -> StepEvidence:
    """If the journal lacks the end of the load, its duration is unknown."""
    return replace(step, held=None) if step.held and not step.held.length_s else step


def _build_series(key: tuple[str, str], readings: _Readings, periods_s: Mapping[str, float]) -> SignalSeries:
    signal, source = key
    return SignalSeries(signal, source, periods_s.get(signal, 1.0), readings.at_s, readings)
