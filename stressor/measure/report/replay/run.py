"""Replay a journal in one pass: the plan, stage, steps, guards, stop, proofs, searches and verdict of its run."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from stressor.base.model.outcomes import HostState, Verdict
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import Breach
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.state import Stage
from stressor.engine.journal import notes
from stressor.engine.journal.reader import Journal, cache_per_journal
from stressor.engine.journal.records import JournalRecord, RecordKind, is_note
from stressor.engine.journal.values import EMPTY_PLAN, RECORD_CLASSES, UNKNOWN_INT
from stressor.measure.report.model import (
    BreachFact,
    CleanupFact,
    GuardFact,
    PlanFact,
    RecordData,
    RecoveryFact,
    ResultFact,
    StepFact,
    StopFact,
    summarize_breach,
)
from stressor.measure.report.replay import records
from stressor.measure.report.replay.phase_progress import PlanProgress
from stressor.measure.report.replay.proofs import ProofTracker
from stressor.measure.report.replay.searches import SearchTracker
from stressor.measure.report.replay.stages import StageTracker
from stressor.measure.report.replay.verdict import read_verdict

MAX_UPTIME_DELAY_S = 60.0
"""An uptime may arrive late. A scan over a new connection is given up after 45 s."""


@cache_per_journal
def replay_journal(journal: Journal) -> RunReplay:
    """Return the state at the journal's end. All callers share it, so none may change it."""
    replay = RunReplay(arrived_s=journal.digest.arrived_s)
    for record in journal.digest.records:
        replay.apply_record(record)
    return replay


@dataclass(slots=True)
class RunReplay:
    """The state after the records applied so far."""

    stages: StageTracker = field(default_factory=StageTracker)
    progress: PlanProgress = field(default_factory=PlanProgress)
    searches: SearchTracker = field(default_factory=SearchTracker)
    proofs: ProofTracker = field(default_factory=ProofTracker)
    plan: Plan = EMPTY_PLAN
    plan_fact: PlanFact | None = None
    continued: ResumedRun | None = None
    note_data: dict[str, RecordData] = field(default_factory=dict)
    """By kind, the data of the first note, for the package that decodes it."""
    texts: list[tuple[float, notes.TextNote]] = field(default_factory=list)
    started: list[Step] = field(default_factory=list)
    steps: dict[int, StepFact] = field(default_factory=dict)
    step: int | None = None
    dropped_steps: int = 0
    probe_grants_s: list[float] = field(default_factory=list)
    leader_moves: list[notes.MoveLeader | notes.LeaderMoved] = field(default_factory=list)
    warnings: list[BreachFact] = field(default_factory=list)
    guarded: tuple[str, ...] = ()
    guards: dict[str, GuardFact] = field(default_factory=dict)
    lost_s: dict[str, float] = field(default_factory=dict)
    trips: list[ev.GuardTripped] = field(default_factory=list)
    trip_before_stop: ev.GuardTripped | None = None
    load_end: tuple[float, fx.StopLoad | fx.CleanUp | fx.Finish] | None = None
    """The first record after which no step starts, with its time."""
    stop: StopFact | None = None
    acked_s: dict[str, float] = field(default_factory=dict)
    proven_s: dict[str, float] = field(default_factory=dict)
    arrived_s: dict[tuple[str, str], float] = field(default_factory=dict)
    cleanup: CleanupFact | None = None
    suspend_only: bool = False
    recovery: RecoveryFact | None = None
    manual_abort_commands: tuple[str, ...] = ()
    finish: notes.RunVerdict | None = None
    recorded: notes.RunVerdict | None = None
    verified_unix_s: float | None = None
    unknown_kinds: dict[str, None] = field(default_factory=dict)

    def apply_record(self, record: JournalRecord) -> None:
        self.stages.apply_record(record)
        self.progress.apply_record(record)
        self.searches.apply_record(record)
        for follow in (self._follow_steps, self._follow_guards, self._follow_proofs, self._follow_end):
            follow(record.value, record.t)
        if is_note(record.kind):
            self._apply_note(record)
        elif record.kind not in RECORD_CLASSES:
            self.unknown_kinds[record.kind] = None

    def _apply_note(self, record: JournalRecord) -> None:
        self.note_data.setdefault(record.kind, record.data)
        match record.value:
            case Plan() as plan:
                self.plan, self.plan_fact, self.guarded = plan, records.summarize_plan(plan), plan.guarded
            case ResumedRun() as continued:
                self.continued = continued
            case notes.TextNote() as text:
                self.texts.append((record.t, text))
            case notes.ManualAbort(commands):
                self.manual_abort_commands = commands
            case _ if record.kind == RecordKind.RECOVERY_BEGUN:
                self.recovery = records.decode_fields(RecoveryFact, record.data)
            case _ if record.kind == RecordKind.RECOVERY_MESSAGE and self.recovery is not None:
                message = records.decode_fields(notes.TextNote, record.data).text
                self.recovery = replace(self.recovery, messages=(*self.recovery.messages, message))
            case _ if record.kind == RecordKind.RECOVERY_ENDED and self.recovery is not None:
                self.recovery = records.add_recovery_end(self.recovery, record.data)

    def _follow_steps(self, value: object, at_s: float) -> None:
        match value:
            case fx.StartLoad(step):
                self._start_step(step, at_s)
            case fx.RecordDecision(dropped_steps=dropped) if dropped and (plan := self.plan_fact):
                # Steps that a search does not need no longer count as planned.
                self.dropped_steps += dropped
                spare_steps = max(0, plan.spare_steps - dropped)
                self.plan_fact = replace(plan, steps=plan.steps - dropped, spare_steps=spare_steps)
            case ev.LoadCreated(step=index):
                self._update_step(index, lambda s: replace(s, created_s=at_s))
            case ev.StartDropped(step=index, reason=reason, created=count):
                created = None if count == UNKNOWN_INT else count
                self._update_step(index, lambda s: replace(s, dropped=reason, created=created))
            case ev.LoadFinished(step=index, result=result):
                fact = ResultFact(result.node, result.verdict, result.metrics, result.problems)
                self._update_step(index, lambda s: replace(s, results=(*s.results, fact)))
            case fx.EndStep(reason=reason) if reason and self.searches.current is not None:
                self._update_step(self.step, lambda s: replace(s, ended_early=reason))
            case fx.WarnOperator(breach):
                self.warnings.append(self._add_breach(breach))
            case fx.GrantProbe():
                self.probe_grants_s.append(at_s)
            case notes.MoveLeader() | notes.LeaderMoved():
                self.leader_moves.append(value)
            case _:
                pass

    def _follow_guards(self, value: object, at_s: float) -> None:
        match value:
            case fx.ArmGuards(hosts):
                self.guarded = self.guarded or hosts
            case ev.GuardArmed(host=host, facts=facts):
                self._update_guard(host, armed_s=at_s, facts=facts)
            case ev.GuardRefused(host=host, reason=reason, lock_holder=holder):
                self._update_guard(host, refused=f"{reason} (held by run {holder})" if holder else reason)
            case ev.GuardAcknowledged(host=host, command=command):
                self._update_guard(host, last_ack_s=at_s)
                if self.stop is not None and command == "kill":
                    self.acked_s.setdefault(host, at_s)
            case ev.GuardLost(host=host, reason=reason):
                self._update_guard(host, lost=reason)
                self.lost_s.setdefault(host, at_s)
            case ev.GuardTripped(host=host, reason=reason):
                self.trips.append(value)
                # The cleanup's tombstones trip every guard.
                if self.stages.stage not in (Stage.CLEANING, Stage.ENDED):
                    self._update_guard(host, tripped=reason)
            case _:
                pass

    def _follow_proofs(self, value: object, at_s: float) -> None:
        match value:
            case fx.ProveClean(hosts) if self.stop is not None:
                self.proofs.record_request(hosts, at_s)
            case fx.KillOverSsh():
                self.proofs.record_fallback_kill(value)
            case ev.HostProven():
                self._add_proof(value, at_s)
            case notes.HostUptime(host, uptime_s, read_s):
                self._check_uptime(host, uptime_s, read_s or at_s)
            case notes.HostsVerified(hosts, at_unix_s):
                # The cleanup scans as the run did, so it proves nothing where the run could not see the load (I5).
                if set(hosts).issuperset((*self.guarded, *self.proofs.by_host)) and not self.proofs.unseen_load:
                    self.verified_unix_s = at_unix_s
            case _:
                pass

    def _follow_end(self, value: object, at_s: float) -> None:
        if self.load_end is None and isinstance(value, fx.StopLoad | fx.CleanUp | fx.Finish):
            self.load_end = at_s, value
        match value:
            case fx.StopLoad():
                self._stop_load(value, at_s)
            case fx.CleanUp(suspend_only):
                self.suspend_only = suspend_only
            case ev.CleanupDone(ok=ok, detail=detail):
                self.cleanup = CleanupFact(ok, detail)
            case fx.Finish():
                self.finish = read_verdict(value)
            case notes.RunVerdict():
                self.recorded = read_verdict(value)
            case _:
                pass

    def _update_guard(self, host: str, **changes: Any) -> None:
        self.guards[host] = replace(self.guards.get(host) or GuardFact(host), **changes)

    def _update_step(self, index: int | None, change: Callable[[StepFact], StepFact]) -> None:
        if index is not None and index in self.steps:
            self.steps[index] = change(self.steps[index])

    def _start_step(self, step: Step, at_s: float) -> None:
        self.started.append(step)
        if step.index == UNKNOWN_INT:
            return
        self.step, self.proofs = step.index, ProofTracker()
        if self.plan_fact is not None:
            spare_steps = max(0, self.plan_fact.spare_steps - step.is_spare)
            self.plan_fact = replace(self.plan_fact, spare_steps=spare_steps, dropped_before=self.dropped_steps)
        identity = (step.index, step.phase, step.kind, step.nodes, step.params)
        self.steps[step.index] = StepFact(*identity, Verdict.UNKNOWN, ordered_s=at_s, hold_s=step.hold_s)

    def _add_breach(self, breach: Breach) -> BreachFact:
        fact = summarize_breach(breach)
        self._update_step(self.step, lambda s: replace(s, breaches=(*s.breaches, fact)))
        return fact

    def _stop_load(self, stop: fx.StopLoad, at_s: float) -> None:
        if self.stop is None and self.trips:
            # An event is journaled directly before its effects, so the last trip before the stop is its cause.
            self.trip_before_stop = self.trips[-1]
        breach = None if stop.breach is None else self._add_breach(stop.breach)
        sample_s = None if breach is None or breach.stale else self.arrived_s.get((breach.signal, breach.source))
        self.stop = StopFact(at_s, str(stop.reason), stop.detail, breach, sample_s, (), is_automatic=stop.is_automatic)
        self.proofs = ProofTracker()
        self.proofs.record_request(self.guarded, at_s)

    def _add_proof(self, event: ev.HostProven, at_s: float) -> None:
        proof = self.proofs.record_proof(event, at_s)
        self._check_uptime(proof.host, event.proof.uptime_s, at_s)
        if self.stop is not None and proof.proven:
            self.proven_s.setdefault(proof.host, at_s)
        elif proof.state is HostState.SURVIVORS:
            self.proven_s.pop(proof.host, None)

    def _check_uptime(self, host: str, uptime_s: float | None, read_s: float) -> None:
        guard = self.guards.get(host)
        if guard is None or guard.armed_s is None or uptime_s is None:
            return
        elapsed_s = read_s - guard.armed_s
        lowest_s = _parse_armed_uptime_s(guard) + max(0.0, elapsed_s - MAX_UPTIME_DELAY_S)
        # An uptime from before the guard was armed is no reboot, however the two clocks have drifted.
        if uptime_s < min(lowest_s, elapsed_s):
            self.guards[host] = replace(guard, has_rebooted=True)


def _parse_armed_uptime_s(guard: GuardFact) -> float:
    """Return the host's uptime when it was armed. If that is unknown, 0 is its lower bound."""
    for fact in guard.facts:
        name, _, value = fact.partition("=")
        if name == "boot" and value.replace(".", "", 1).isdecimal():
            return float(value)
    return 0.0
