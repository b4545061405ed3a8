"""Evidence is a separate pass over the journal: analysis needs every reading, and the report only summaries."""

import math
from array import array
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from stressor.core.evidence import PhaseEvidence, SignalSeries, StepEvidence, StepFact, TimeWindow
from stressor.journal import Journal, JournalRecord
from stressor.model import LoadResult
from stressor.report import read
from stressor.workloads import network


def evidence(journal: Journal) -> tuple[PhaseEvidence, ...]:
    """Return the evidence of each phase that started, in order."""
    state = _Fold()
    for record in journal.filter_records(_HANDLERS):
        _HANDLERS[record.kind](state, record)
    # Notes can be written after monitoring has ended.
    watched = (one.t for one in reversed(journal.records) if not one.kind.startswith("note."))
    end_s = next(watched, 0.0)
    return _phases(state, end_s)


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
            return tuple(None if math.isnan(one) else one for one in self._values[index])
        return None if math.isnan(one := self._values[index]) else one


@dataclass(slots=True)
class _Fold:
    """`step_info` has each step's phase, kind, warm-up and hold. `until_s`: when its earliest load is due to end.

    `clean_s`: when the hosts were last proven clean or armed. `led_s`: when the last requested leader took over.
    `cleaning_s`: when the last cool-down ended.
    """

    periods_s: dict[str, float] = field(default_factory=dict)
    apart: dict[str, str] = field(default_factory=dict)
    steps: dict[int, StepEvidence] = field(default_factory=dict)
    about: dict[int, tuple[str, str, float, float]] = field(default_factory=dict)
    until_s: dict[int, float] = field(default_factory=dict)
    quiet: dict[int, TimeWindow] = field(default_factory=dict)
    on: int | None = None
    clean_s: float | None = None
    stopped_s: float | None = None
    led_s: float | None = None
    cleaning_s: float = math.inf
    readings: dict[tuple[str, str], _Readings] = field(default_factory=lambda: defaultdict(_Readings))

    def on_plan(self, record: JournalRecord) -> None:
        periods_s = read.part(record.data, "periods_s")
        found = {name: read.number(periods_s, name) for name in periods_s}
        self.periods_s = {name: value for name, value in found.items() if value}
        apart = read.part(record.data, "storage_apart")
        self.apart = {host: read.text(apart, host) for host in apart}

    def on_armed(self, record: JournalRecord) -> None:
        if self.on is None:
            self.clean_s = record.t

    def on_start(self, record: JournalRecord) -> None:
        step = read.part(record.data, "step")
        index = read.whole(step, "index")
        if index is None:
            return
        if self.clean_s is not None:
            self.quiet[index] = TimeWindow(self.clean_s, record.t)
        self.on, self.clean_s = index, None
        warm_up_s, hold_s = read.number(step, "warm_up_s"), read.number(step, "hold_s")
        spans_s = (warm_up_s or 0.0, math.inf if hold_s is None else hold_s)
        self.about[index] = (read.text(step, "phase"), read.text(step, "kind"), *spans_s)
        nodes, params = read.texts(step, "nodes"), read.part(step, "params")
        leader = read.text(step, "leader")
        calm = TimeWindow(self.led_s, record.t) if leader and self.led_s is not None else None
        self.steps[index] = StepEvidence(index, nodes, params, record.t, None, leader=leader, idle=calm)

    def on_led(self, record: JournalRecord) -> None:
        self.led_s = None if read.text(record.data, "problem") else record.t

    def on_seen(self, record: JournalRecord) -> None:
        """The measured window starts when the last node shows its load."""
        count = read.whole(record.data, "processes")
        if self.on is None or not count:
            return
        step, host = self.steps[self.on], read.text(record.data, "host")
        seen = {**step.seen, host: max(count, step.seen.get(host, 0))}
        held, (warm_up_s, hold_s) = step.held, self.about[self.on][2:]
        self.until_s.setdefault(self.on, record.t + warm_up_s + hold_s)
        if held is None and not set(step.nodes) - set(seen):
            from_s = record.t + warm_up_s
            held = TimeWindow(from_s, from_s)
            if self.about[self.on][1] == network.KIND:
                # The server starts first, waits for its client and ends with it.
                self.until_s[self.on] = from_s + hold_s
        self.steps[self.on] = replace(step, seen=seen, held=held)

    def on_granted(self, record: JournalRecord) -> None:
        """API load starts with its first request; guards cannot see it."""
        index = read.whole(record.data, "step")
        step = None if index is None else self.steps.get(index)
        if index is None or step is None or step.held is not None:
            return
        self.until_s[index] = record.t + self.about[index][3]
        self.steps[index] = replace(step, held=TimeWindow(record.t, record.t))

    def on_finished(self, record: JournalRecord) -> None:
        index = read.whole(record.data, "step")
        if index is None or index not in self.steps:
            return
        found = read.result(read.part(record.data, "result"))
        result = LoadResult(found.node, found.verdict, found.metrics, found.problems)
        self._end(index, record.t)
        step = self.steps[index]
        self.steps[index] = replace(step, results=(*step.results, result))

    def _end(self, index: int, at_s: float) -> None:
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
        if self.on is not None and self.clean_s is None:
            self._end(self.on, record.t)
            self.steps[self.on] = replace(self.steps[self.on], stopped=True)

    def on_proven(self, record: JournalRecord) -> None:
        """Ignore proofs from the cleanup: they belong to no step."""
        going = self.stopped_s is None and record.t <= self.cleaning_s
        if self.on is not None and self.steps[self.on].results and going:
            self.clean_s = record.t

    def on_cleaning(self, record: JournalRecord) -> None:
        self.cleaning_s = min(self.cleaning_s, record.t)

    def on_fact(self, record: JournalRecord) -> None:
        index = read.whole(record.data, "step")
        if index in self.steps:
            topic, data = read.text(record.data, "topic"), read.part(record.data, "data")
            step = self.steps[index]
            self.steps[index] = replace(step, facts=(*step.facts, StepFact(record.t, topic, data)))

    def on_sample(self, record: JournalRecord) -> None:
        sample = read.part(record.data, "sample")
        key = (read.text(sample, "signal"), read.text(sample, "source"))
        self.readings[key].add(record.t, read.number(sample, "value"))


_HANDLERS: Mapping[str, Callable[[_Fold, JournalRecord], None]] = {
    "note.Plan": _Fold.on_plan,
    "note.Fact": _Fold.on_fact,
    "event.GuardArmed": _Fold.on_armed,
    "event.SampleTaken": _Fold.on_sample,
    "event.LeaderMoved": _Fold.on_led,
    "event.LoadSeen": _Fold.on_seen,
    "effect.GrantRequests": _Fold.on_granted,
    "event.LoadFinished": _Fold.on_finished,
    "event.HostProven": _Fold.on_proven,
    "effect.StartLoad": _Fold.on_start,
    "effect.StopLoad": _Fold.on_stop,
    "effect.CleanUp": _Fold.on_cleaning,
}


def _phases(state: _Fold, end_s: float) -> tuple[PhaseEvidence, ...]:
    series = {key: _series(key, found, state.periods_s) for key, found in state.readings.items()}
    names = dict.fromkeys(about[:2] for about in state.about.values())
    return tuple(_phase(state, name, kind, series, end_s) for name, kind in names)


def _phase(
    state: _Fold, name: str, kind: str, series: Mapping[tuple[str, str], SignalSeries], end_s: float
) -> PhaseEvidence:
    steps = tuple(_ended(step) for index, step in state.steps.items() if state.about[index][:2] == (name, kind))
    first, last = steps[0].index, steps[-1].index
    after = state.quiet.get(last + 1)
    if last == max(state.steps) and state.clean_s is not None:
        after = TimeWindow(state.clean_s, min(end_s, state.cleaning_s))
    return PhaseEvidence(name, kind, steps, series, state.quiet.get(first), after, state.apart)


def _ended(step: StepEvidence) -> StepEvidence:
    """If the journal lacks the end of the load, its duration is unknown."""
    return replace(step, held=None) if step.held and not step.held.length_s else step


def _series(key: tuple[str, str], found: _Readings, periods_s: Mapping[str, float]) -> SignalSeries:
    signal, source = key
    return SignalSeries(signal, source, periods_s.get(signal, 1.0), found.at_s, found)
