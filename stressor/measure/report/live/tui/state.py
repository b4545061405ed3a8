"""The state of the live screen, built from a journal in constant memory.

It makes no decisions. Gates are evaluated with the controller's functions, on the controller's samples.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.base.common.verdict import is_operator_request
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import PROVEN
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import Comparison, Gate, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.election_timeout import adjust_gate
from stressor.engine.controller.machine import ARMING_LIMIT_S
from stressor.engine.controller.probe_grants import add_probe_baselines
from stressor.engine.controller.state import LOAD_STAGES, RunState, Stage
from stressor.engine.controller.thresholds import GateMonitor, apply_sample, build_monitors
from stressor.engine.journal.notes import RunVerdict
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.journal.values import EMPTY_PLAN, UNKNOWN_INT, get_known, list_known_gates
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.formats.record_text import describe_record
from stressor.measure.report.live.duration import RemainingTime, estimate_remaining
from stressor.measure.report.live.requests import LiveRequests
from stressor.measure.report.live.soak import LiveSoak
from stressor.measure.report.model import JOURNAL_SILENCE_S, BreachFact, ProofFact, summarize_breach
from stressor.measure.report.replay.searches import SearchTracker
from stressor.measure.report.replay.stages import StageTracker
from stressor.measure.report.results.search.progress import build_answer, describe_answer

NEAR_LIMIT_RATIO = 0.75
"""For display only; it affects no decision."""
_GUARD_PROBLEM_LABELS = {ev.GuardRefused: "REFUSED", ev.GuardLost: "LOST", ev.GuardTripped: "TRIPPED"}


@dataclass(slots=True)
class StepTimings:
    """How long steps really took. `took_s` sums each phase's finished steps, from one start to the next."""

    took_s: dict[str, float] = field(default_factory=dict)
    _last: tuple[Step, float] | None = None

    def record_start(self, step: Step, at_s: float) -> None:
        """Start timing `step`, which ends the previous one."""
        if self._last is not None:
            last, since_s = self._last
            self.took_s[last.phase] = self.took_s.get(last.phase, 0.0) + at_s - since_s
        self._last = (step, at_s)


def format_step_params(plan: Plan, step: Step, *, only_varying: bool = False) -> str:
    """Format the step's parameters, starting with those that vary within its phase."""
    others = [other.params for other in plan.steps if other.phase == step.phase]
    varying = [name for name, value in step.params.items() if any(o.get(name) != value for o in others)]
    names = varying if only_varying else dict.fromkeys((*varying, *step.params))
    # fio's `jobs` would be read as the number of Kubernetes Jobs.
    return " ".join(f"{'fio_jobs' if name == 'jobs' else name}={step.params[name]}" for name in names)


SPARKLINE_WINDOW_S = 60.0
MAX_EVENTS = 200


@dataclass(frozen=True, slots=True)
class DashboardEvent:
    """A line of the event list. `kind` is that of the record that it describes."""

    at_s: float
    text: str
    kind: str


@dataclass(slots=True)
class DashboardState:
    """Times are seconds since the run's anchor. `step` is the latest started step; `cause` stopped the run.

    `watched` and `recent_values` are keyed by signal and source. By host, `guard_responses` has the time and round trip
    of the last response, and `load` the step's state. `event_count` includes events that were dropped from `events`.
    """

    plan: Plan = EMPTY_PLAN
    stages: StageTracker = field(default_factory=StageTracker)
    last_s: float | None = None
    step: Step | None = None
    finish: fx.Finish | None = None
    cause: BreachFact | None = None
    is_operator_stop: bool = False
    watched: dict[tuple[str, str], list[GateMonitor]] = field(default_factory=dict)
    recent_values: dict[tuple[str, str], deque[tuple[float, float]]] = field(default_factory=dict)
    guard_responses: dict[str, tuple[float, float | None]] = field(default_factory=dict)
    guard_problems: dict[str, str] = field(default_factory=dict)
    load: dict[str, str] = field(default_factory=dict)
    skipped: set[str] = field(default_factory=set)
    timings: StepTimings = field(default_factory=StepTimings)
    events: deque[DashboardEvent] = field(default_factory=lambda: deque(maxlen=MAX_EVENTS))
    event_count: int = 0
    requests: LiveRequests = field(default_factory=LiveRequests)
    searches: SearchTracker = field(default_factory=SearchTracker)
    soak: LiveSoak = field(default_factory=LiveSoak)
    is_load_added: bool = False

    @property
    def stage(self) -> Stage:
        return self.stages.stage

    @property
    def since_s(self) -> float:
        return self.stages.since_s

    def apply_records(self, records: Iterable[JournalRecord]) -> None:
        for record in records:
            self.last_s = record.t
            if record.kind == RecordKind.SAMPLE_TAKEN:
                self._add_sample(record)
                continue
            self.requests.apply_record(record)
            self.searches.apply_record(record)
            self.soak.apply_value(record.value)
            self._follow_stage(record)
            self._follow_guards(record.value, record.t)
            self._follow_load(record.value, record.t)
            if self.finish is None and (text := self._describe_event(record)) and self._is_new_event(text):
                self.events.append(DashboardEvent(record.t, text, record.kind))
                self.event_count += 1

    def is_silent(self, now_s: float) -> bool:
        """Return whether an unfinished run has stopped writing.

        A record from the future means that the clocks differ. Until a host responds, there may be nothing to write.
        """
        limit_s = JOURNAL_SILENCE_S + (0.0 if self.guard_responses else ARMING_LIMIT_S)
        return self.finish is None and not -JOURNAL_SILENCE_S <= now_s - (self.last_s or 0.0) <= limit_s

    @property
    def ended_unproven(self) -> bool:
        """Whether the run ended with load that may be alive."""
        return self.finish is not None and self.finish.exit_code == ExitCode.NOT_PROVEN_DEAD

    def list_proofs(self) -> tuple[ProofFact, ...]:
        """Return the current proof of each guarded host."""
        accepted = self.finish is not None and not self.ended_unproven
        return self.stages.proofs.get_final_proofs(self.plan.guarded, accepted=accepted)

    @property
    def upcoming(self) -> tuple[Step, ...]:
        """The steps that have not started."""
        after = -1 if self.step is None else self.step.index
        return tuple(s for s in self.plan.steps if s.index > after and s.phase not in self.skipped)

    def estimate_remaining(self, now_s: float) -> RemainingTime | None:
        """Rebuild as much of the controller's state as the estimate needs."""
        steps = (*(() if self.step is None else (self.step,)), *self.upcoming)
        if not steps:
            return None
        plan = replace(self.plan, steps=steps)
        state = RunState(plan, self.stage, self.since_s, TRAITS_BY_KIND, is_load_added=self.is_load_added)
        return estimate_remaining(state, self.searches, now_s)

    def _describe_event(self, record: JournalRecord) -> str | None:
        """During cleanup a guard may stop responding; that does not revoke its proof."""
        text = describe_record(record)
        # In a capacity search, the decision after each trial says what its other records would.
        is_in_search = self.searches.current is not None
        match record.value:
            case fx.StartLoad() | ev.LoadFinished() if is_in_search:
                return None
            case ev.HostProven(proof=proof) if is_in_search and proof.state in PROVEN:
                return None
            case ev.HostProven(proof=proof) if self.stage is Stage.CLEANING:
                return text if self.stages.proofs.by_host[proof.host].at_s == record.t else None
            case fx.RecordDecision(phase) if search := self.searches.searches.get(phase):
                if search.is_over and build_answer(search) is not None:
                    return f"ANSWER {phase}: {describe_answer(search)}"
            case fx.StartLoad(step):
                return f"{text}  {format_step_params(self.plan, step, only_varying=True)}".rstrip()
            case _:
                pass
        return text

    def _is_new_event(self, text: str) -> bool:
        return not self.events or self.events[-1].text != text

    def _follow_stage(self, record: JournalRecord) -> None:
        """Like the controller, watch the next step's gates while the cluster is idle."""
        previous = self.stage
        self.stages.apply_record(record)
        if self.stage is not previous and self.stage in (Stage.BASELINE, Stage.COOLING):
            finished = () if self.step is None else (self.step,)
            self._watch_gates((*finished, *self.upcoming[:1]), record.t)

    def _watch_gates(self, steps: Iterable[Step], at_s: float) -> None:
        gates: dict[Gate, None] = dict.fromkeys(gate for step in steps for gate in list_known_gates(step))
        existing = tuple(watch for group in self.watched.values() for watch in group)
        self.watched = {}
        sources, periods_s = dict(self.plan.sources), dict(self.plan.periods_s)
        for gate_watch in build_monitors(gates, sources, periods_s, at_s, existing, partial(adjust_gate, self.plan)):
            self.watched.setdefault((gate_watch.gate.signal, gate_watch.source), []).append(gate_watch)

    def _follow_guards(self, value: object, at_s: float) -> None:
        match value:
            case ev.GuardArmed(host=host):
                self.guard_responses[host] = (at_s, None)
            case ev.GuardAcknowledged(host=host, round_trip_s=round_trip_s):
                self.guard_responses[host] = (at_s, get_known(round_trip_s))
            case ev.GuardRefused() | ev.GuardLost() | ev.GuardTripped():
                # The cleanup trips every guard.
                if self.stage not in (Stage.CLEANING, Stage.ENDED):
                    self.guard_problems[value.host] = _GUARD_PROBLEM_LABELS[type(value)]
            case _:
                pass

    def _follow_load(self, value: object, at_s: float) -> None:
        match value:
            case Plan():
                self.plan = add_probe_baselines(value)
            case fx.StartLoad(step):
                self.step, self.load, self.is_load_added = step, {}, False
                self.timings.record_start(step, at_s)
                self._watch_gates((step,), at_s)
            case fx.AddLoad():
                self.is_load_added = True
            case ev.LoadSeen(host=host, processes=count) if self.stage in LOAD_STAGES and (count or host in self.load):
                self.load[host] = f"{count} running"
            case fx.GrantRequests(is_churn=False) if self.step is not None:
                self.load |= dict.fromkeys(self.step.nodes, "sending")
            case ev.LoadFinished(result=result):
                self.load[result.node] = "ended"
            case fx.SkipPhase(phase):
                self.skipped.add(phase)
            case fx.RecordDecision(dropped_steps=count):
                self._drop_steps(count, at_s)
            case fx.StopLoad(reason=reason, breach=breach, is_automatic=is_automatic):
                self.cause = None if breach is None else summarize_breach(breach)
                self.is_operator_stop = is_operator_request(reason, is_automatic=is_automatic)
            case fx.Finish() | RunVerdict() if value.exit_code != UNKNOWN_INT and not self.ended_unproven:
                self.finish = value if isinstance(value, fx.Finish) else fx.Finish(value.exit_code, value.summary)

    def _add_sample(self, record: JournalRecord) -> None:
        key = record.series
        if key not in self.watched or not isinstance(record.value, ev.SampleTaken):
            return
        if (value := record.value.sample.value) is None:
            return
        sample = Sample(record.value.sample.at_s or record.t, *key, value)
        self.watched[key] = [apply_sample(watch, sample) for watch in self.watched[key]]
        recent = self.recent_values.setdefault(key, deque())
        recent.append((record.t, value))
        while record.t - recent[0][0] > SPARKLINE_WINDOW_S:
            recent.popleft()

    def _drop_steps(self, count: int, at_s: float) -> None:
        """Remove the steps that a search does not need. The current step takes over the last one's cool-down."""
        if self.step is None or not (dropped := self.upcoming[:count]):
            return
        self.plan = replace(self.plan, steps=tuple(step for step in self.plan.steps if step not in dropped))
        self.step = replace(self.step, cool_down_s=dropped[-1].cool_down_s)
        self._watch_gates((self.step, *self.upcoming[:1]), at_s)


def is_near_limit(gate: Gate, value: float) -> bool:
    return gate.comparison is Comparison.ABOVE and value > NEAR_LIMIT_RATIO * gate.limit
