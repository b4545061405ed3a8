"""The state of the live screen, built from a journal in constant memory.

It makes no decisions. Gates are evaluated with the controller's functions, on the controller's samples.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace

from stressor.core import leadership
from stressor.core.effects import Finish
from stressor.core.events import LeaderMoved
from stressor.core.remaining import RemainingTime, estimate_remaining_time
from stressor.core.run import ARMING_LIMIT_S
from stressor.core.state import STOPPED_STAGES, RunState, Stage
from stressor.core.thresholds import GateMonitor, apply_sample, build_monitors
from stressor.errors import ExitCode
from stressor.journal import JournalRecord
from stressor.model import Gate, Plan, Sample, Step
from stressor.report import read
from stressor.report.facts import BreachFact, ProofFact
from stressor.report.happenings import told
from stressor.report.planned import plan_of, step_of
from stressor.report.proofs import Proofs
from stressor.report.screen.pace import Pace, setting
from stressor.report.status import SILENCE_S

PAST_S = 60.0
EVENTS_KEPT = 200


@dataclass(slots=True)
class Board:
    """Times are seconds since the run's anchor. `step` is the latest started step; `cause` stopped the run.

    `watched` and `recent_values` are keyed by signal and source. By host, `guard_responses` has the time and round trip
    of the last response, and `load` the step's state. `event_count` includes events that were dropped from `events`.
    """

    plan: Plan = field(default_factory=lambda: plan_of({}))
    stage: Stage = Stage.ARMING
    since_s: float = 0.0
    last_s: float | None = None
    step: Step | None = None
    finish: Finish | None = None
    cause: BreachFact | None = None
    watched: dict[tuple[str, str], list[GateMonitor]] = field(default_factory=dict)
    past: dict[tuple[str, str], deque[tuple[float, float]]] = field(default_factory=dict)
    answers: dict[str, tuple[float, float | None]] = field(default_factory=dict)
    troubles: dict[str, str] = field(default_factory=dict)
    load: dict[str, str] = field(default_factory=dict)
    proofs: Proofs = field(default_factory=Proofs)
    skipped: set[str] = field(default_factory=set)
    pace: Pace = field(default_factory=Pace)
    events: deque[tuple[float, str]] = field(default_factory=lambda: deque(maxlen=EVENTS_KEPT))
    count: int = 0
    _lead: leadership.LeaderState = field(default_factory=leadership.LeaderState)

    def take(self, records: Iterable[JournalRecord]) -> None:
        for record in records:
            self.last_s = record.t
            if handler := _HANDLERS.get(record.kind):
                handler(self, record)
            if self.finish is None and (text := self._told(record)) and self._is_news(text):
                self.events.append((record.t, text))
                self.count += 1

    def silent(self, now_s: float) -> bool:
        """Return whether an unfinished run has stopped writing.

        A record from the future is from an earlier boot. Until a host responds, there may be nothing to write.
        """
        limit_s = SILENCE_S + (0.0 if self.answers else ARMING_LIMIT_S)
        return self.finish is None and not -SILENCE_S <= now_s - (self.last_s or 0.0) <= limit_s

    @property
    def unproven_end(self) -> bool:
        """Whether the run ended with load that may be alive."""
        return self.finish is not None and self.finish.exit_code == ExitCode.NOT_PROVEN_DEAD

    def words(self) -> tuple[ProofFact, ...]:
        """Return the current proof of each guarded host."""
        accepted = self.finish is not None and not self.unproven_end
        return self.proofs.final(self.plan.guarded, accepted=accepted)

    @property
    def upcoming(self) -> tuple[Step, ...]:
        """The steps that have not started."""
        after = -1 if self.step is None else self.step.index
        return tuple(s for s in self.plan.steps if s.index > after and s.phase not in self.skipped)

    def left(self, now_s: float) -> RemainingTime | None:
        """Return the planned remaining time, plus the average overhead so far for each upcoming step."""
        steps = (*(() if self.step is None else (self.step,)), *self.upcoming)
        state = RunState(replace(self.plan, steps=steps), self.stage, self.since_s)
        planned = estimate_remaining_time(state, now_s) if steps else None
        if planned is None:
            return None
        more_s = [(step.phase, self.pace.on_top_s) for step in steps[1:]]
        same_s = sum(span_s for phase, span_s in more_s if phase == steps[0].phase)
        return RemainingTime(planned.phase_s + same_s, planned.run_s + sum(s for _, s in more_s))

    def _told(self, record: JournalRecord) -> str | None:
        """During cleanup a guard may stop responding; that does not revoke its proof."""
        text = told(record)
        if record.kind == "event.HostProven" and self.stage is Stage.CLEANING:
            word = self.proofs.words[read.text(read.part(record.data, "proof"), "host")]
            return text if word.at_s == record.t else None
        if record.kind == "effect.StartLoad" and self.step is not None:
            return f"{text}  {setting(self.plan, self.step, only_own=True)}".rstrip()
        return text

    def _is_news(self, text: str) -> bool:
        return not self.events or self.events[-1][1] != text

    def _enter(self, stage: Stage, at_s: float) -> None:
        if self.stage not in STOPPED_STAGES or stage in STOPPED_STAGES:
            self.stage, self.since_s = stage, at_s

    def _watch(self, steps: Iterable[Step], at_s: float) -> None:
        gates: dict[Gate, None] = dict.fromkeys(gate for step in steps for gate in step.gates)
        known = tuple(watch for some in self.watched.values() for watch in some)
        self.watched = {}
        for one in build_monitors(gates, dict(self.plan.sources), dict(self.plan.periods_s), at_s, known):
            self.watched.setdefault((one.gate.signal, one.source), []).append(one)

    def on_plan(self, record: JournalRecord) -> None:
        self.plan = plan_of(record.data)

    def on_answer(self, record: JournalRecord) -> None:
        took_s = read.number(record.data, "round_trip_s")
        self.answers[read.text(record.data, "host")] = (record.t, took_s)
        if self.stage is Stage.ARMING and self.answers.keys() >= set(self.plan.guarded):
            self._enter(Stage.BASELINE, record.t)
            self._watch(self.upcoming[:1], record.t)

    def on_trouble(self, record: JournalRecord) -> None:
        """Ignore problems during cleanup, which trips every guard."""
        if self.stage not in (Stage.CLEANING, Stage.ENDED):
            word = record.kind.removeprefix("event.Guard").upper()
            self.troubles[read.text(record.data, "host")] = word

    def on_sample(self, record: JournalRecord) -> None:
        data = read.part(record.data, "sample")
        key, value = (
            (read.text(data, "signal"), read.text(data, "source")),
            read.number(data, "value"),
        )
        if key not in self.watched or value is None:
            return
        taken = Sample(read.number(data, "at_s") or record.t, *key, value)
        self._lead, sample = leadership.discount_requested_change(self._lead, taken)
        self.watched[key] = [apply_sample(watch, sample) for watch in self.watched[key]]
        past = self.past.setdefault(key, deque())
        past.append((record.t, value))
        while record.t - past[0][0] > PAST_S:
            past.popleft()

    def on_move(self, record: JournalRecord) -> None:
        self._lead = self._lead.begin_transfer(read.text(record.data, "to"), self.plan.members)

    def on_moved(self, record: JournalRecord) -> None:
        said = (read.text(record.data, key) for key in ("to", "was", "now", "problem"))
        self._lead = self._lead.apply_result(LeaderMoved(record.t, *said))

    def on_start(self, record: JournalRecord) -> None:
        self.step, self.load, self.proofs = step_of(read.part(record.data, "step")), {}, Proofs()
        self._lead = self._lead.finish_settling()
        self.pace.ordered(self.step, record.t)
        self._enter(Stage.STARTING, record.t)
        self._watch((self.step,), record.t)

    def on_seen(self, record: JournalRecord) -> None:
        host, count = read.text(record.data, "host"), read.whole(record.data, "processes")
        if self.stage in (Stage.STARTING, Stage.LOADING) and (count or host in self.load):
            self._there({host: f"{count} running"}, record.t)

    def on_granted(self, record: JournalRecord) -> None:
        self._there(dict.fromkeys(self.step.nodes if self.step else (), "sending"), record.t)

    def _there(self, load: Mapping[str, str], at_s: float) -> None:
        self.load |= load
        if self.stage is Stage.STARTING and self.step and self.load.keys() >= set(self.step.nodes):
            self._enter(Stage.LOADING, at_s)

    def on_finished(self, record: JournalRecord) -> None:
        self.load[read.text(read.part(record.data, "result"), "node")] = "ended"

    def on_prove(self, record: JournalRecord) -> None:
        self.proofs.ask(read.texts(record.data, "hosts"), record.t)
        self._enter(Stage.PROVING, record.t)

    def on_proven(self, record: JournalRecord) -> None:
        self.proofs.take(record)
        if self.stage is Stage.PROVING and self.step and not self.proofs.asked_s:
            self._enter(Stage.COOLING, record.t)
            self._watch((self.step, *self.upcoming[:1]), record.t)

    def on_cold_kill(self, record: JournalRecord) -> None:
        self.proofs.record_cold_kill(record)

    def on_skip(self, record: JournalRecord) -> None:
        self.skipped.add(read.text(record.data, "phase"))

    def on_stop(self, record: JournalRecord) -> None:
        self.proofs, self.cause = Proofs(), read.breach(read.part(record.data, "breach"))
        self.proofs.ask(self.plan.guarded, record.t)
        self._enter(Stage.ABORTING, record.t)

    def on_cleaning(self, record: JournalRecord) -> None:
        """An abort suspends Jobs while it is still waiting for proofs."""
        if self.stage is not Stage.ABORTING:
            self._enter(Stage.CLEANING, record.t)

    def on_end(self, record: JournalRecord) -> None:
        if (code := read.whole(record.data, "exit_code")) is not None and not self.unproven_end:
            self.finish = Finish(code, read.text(record.data, "summary"))
            self._enter(Stage.ENDED, record.t)


_HANDLERS: Mapping[str, Callable[[Board, JournalRecord], None]] = {
    "note.Plan": Board.on_plan,
    "event.GuardArmed": Board.on_answer,
    "event.GuardAcknowledged": Board.on_answer,
    "event.GuardRefused": Board.on_trouble,
    "event.GuardLost": Board.on_trouble,
    "event.GuardTripped": Board.on_trouble,
    "event.SampleTaken": Board.on_sample,
    "event.LeaderMoved": Board.on_moved,
    "event.LoadSeen": Board.on_seen,
    "event.LoadFinished": Board.on_finished,
    "event.HostProven": Board.on_proven,
    "effect.ColdKill": Board.on_cold_kill,
    "effect.MoveLeader": Board.on_move,
    "effect.StartLoad": Board.on_start,
    "effect.GrantRequests": Board.on_granted,
    "effect.ProveClean": Board.on_prove,
    "effect.SkipPhase": Board.on_skip,
    "effect.StopLoad": Board.on_stop,
    "effect.CleanUp": Board.on_cleaning,
    "effect.Finish": Board.on_end,
    "note.Verdict": Board.on_end,
}
