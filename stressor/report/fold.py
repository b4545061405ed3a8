"""Build a run's report from its journal alone (I8).

A newer version can therefore report an old run, and a killed run is reported as far as it got. `report.verdict` decides
the verdict; a run without an end never passes (I5).
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from stressor.core.findings import PhaseResult
from stressor.core.needs import ResumedRun
from stressor.core.verdict import merge
from stressor.errors import ExitCode
from stressor.journal import Journal, JournalRecord
from stressor.model import HostState, Verdict
from stressor.report import read
from stressor.report.facts import (
    BreachFact,
    CleanupFact,
    GuardFact,
    HostTiming,
    PlanFact,
    ProofFact,
    RecoveryFact,
    RunReport,
    SignalFact,
    StepFact,
    StopFact,
)
from stressor.report.leaders import left
from stressor.report.phases import NOT_RUN, earlier, results
from stressor.report.proofs import Proofs
from stressor.report.verdict import (
    RULES_KIND,
    VERDICT_KIND,
    RunVerdict,
    evaluate_run,
    prefer_recorded,
    read_verdict,
)

_AFTER_STOP = frozenset({"cleaning", "ended"})


def fold(journal: Journal) -> RunReport:
    """Build the report. Records of unknown kinds are listed and otherwise ignored."""
    state = _Fold()
    for record in journal.records:
        state.take(record)
    return _report(journal, state)


@dataclass(slots=True)
class _Fold:
    """The state after the records applied so far."""

    stage: str = "created"
    plan: PlanFact | None = None
    steps: dict[int, StepFact] = field(default_factory=dict)
    step: int | None = None
    stop: StopFact | None = None
    warnings: list[BreachFact] = field(default_factory=list)
    guarded: tuple[str, ...] = ()
    guards: dict[str, GuardFact] = field(default_factory=dict)
    proofs: Proofs = field(default_factory=Proofs)
    acked_s: dict[str, float] = field(default_factory=dict)
    proven_s: dict[str, float] = field(default_factory=dict)
    arrived_s: dict[tuple[str, str], float] = field(default_factory=dict)
    signals: dict[tuple[str, str], SignalFact] = field(default_factory=dict)
    cleanup: CleanupFact | None = None
    recovery: RecoveryFact | None = None
    by_hand: tuple[str, ...] = ()
    suspend_only: bool = False
    finish: RunVerdict | None = None
    recorded: RunVerdict | None = None
    rules_version: int = 1
    unknown_kinds: dict[str, None] = field(default_factory=dict)
    continued: ResumedRun | None = None

    @property
    def exit_code(self) -> int | None:
        """The controller's exit code, or that of an error which ended the run without one."""
        end = self.finish or self.recorded
        return None if end is None else end.exit_code

    def take(self, record: JournalRecord) -> None:
        handler = _HANDLERS.get(record.kind)
        if handler is not None:
            handler(self, record)
        elif record.kind not in _PASSED_OVER and not record.kind.startswith("note."):
            self.unknown_kinds[record.kind] = None

    def _reach(self, stage: str) -> None:
        """Enter a stage. An abort can only be followed by cleanup or the end (I3)."""
        if self.stage != "aborting" or stage in _AFTER_STOP:
            self.stage = stage

    def _guard(self, record: JournalRecord) -> GuardFact:
        host = read.text(record.data, "host")
        return self.guards.setdefault(host, GuardFact(host))

    def _change_guard(self, guard: GuardFact) -> None:
        self.guards[guard.host] = guard

    def _change_step(self, index: int | None, change: Callable[[StepFact], StepFact]) -> None:
        if index is not None and index in self.steps:
            self.steps[index] = change(self.steps[index])

    def on_plan(self, record: JournalRecord) -> None:
        self.plan = read.plan(record.data)
        self.guarded = self.plan.guarded

    def on_continued(self, record: JournalRecord) -> None:
        self.continued = read.continued(record.data)

    def on_by_hand(self, record: JournalRecord) -> None:
        self.by_hand = read.texts(record.data, "commands")

    def on_arm(self, record: JournalRecord) -> None:
        self.guarded = self.guarded or read.texts(record.data, "hosts")
        self._reach("arming")

    def on_armed(self, record: JournalRecord) -> None:
        facts = read.texts(record.data, "facts")
        self._change_guard(replace(self._guard(record), armed_s=record.t, facts=facts))
        armed = {guard.host for guard in self.guards.values() if guard.armed_s is not None}
        if armed.issuperset(self.guarded) and self.stage == "arming":
            self._reach("baseline")

    def on_refused(self, record: JournalRecord) -> None:
        holder = read.text(record.data, "lock_holder")
        why = read.text(record.data, "reason") + (f" (held by run {holder})" if holder else "")
        self._change_guard(replace(self._guard(record), refused=why))

    def on_acknowledged(self, record: JournalRecord) -> None:
        guard = replace(self._guard(record), last_ack_s=record.t)
        self._change_guard(guard)
        if self.stop is not None and read.text(record.data, "verb") == "kill":
            self.acked_s.setdefault(guard.host, record.t)

    def on_lost(self, record: JournalRecord) -> None:
        self._change_guard(replace(self._guard(record), lost=read.text(record.data, "reason")))

    def on_tripped(self, record: JournalRecord) -> None:
        """Ignore trips during cleanup: its tombstones trip every guard."""
        if self.stage in _AFTER_STOP:
            return
        self._change_guard(replace(self._guard(record), tripped=read.text(record.data, "reason")))

    def on_sample(self, record: JournalRecord) -> None:
        sample = read.part(record.data, "sample")
        key = (read.text(sample, "signal"), read.text(sample, "source"))
        self.arrived_s[key] = record.t
        old = self.signals.get(key) or SignalFact(*key, 0, 0, None, None, None, record.t)
        self.signals[key] = _counted(old, read.number(sample, "value"), record.t)

    def on_start(self, record: JournalRecord) -> None:
        step = read.part(record.data, "step")
        index = read.whole(step, "index")
        if index is None:
            return
        self.step, self.proofs = index, Proofs()
        self.steps[index] = StepFact(
            index=index,
            phase=read.text(step, "phase"),
            kind=read.text(step, "kind"),
            nodes=read.texts(step, "nodes"),
            params=read.part(step, "params"),
            verdict=Verdict.UNKNOWN,
            ordered_s=record.t,
        )
        self._reach("starting")

    def on_created(self, record: JournalRecord) -> None:
        step = read.whole(record.data, "step")
        self._change_step(step, lambda s: replace(s, created_s=record.t))
        self._reach("appearing")

    def on_granted(self, _: JournalRecord) -> None:
        self._reach("loading")

    def on_dropped(self, record: JournalRecord) -> None:
        why, created = read.text(record.data, "reason"), read.whole(record.data, "created")
        step = read.whole(record.data, "step")
        self._change_step(step, lambda s: replace(s, dropped=why, created=created))

    def on_seen(self, record: JournalRecord) -> None:
        if read.whole(record.data, "processes") and self.stage == "appearing":
            self._reach("loading")

    def on_finished(self, record: JournalRecord) -> None:
        result = read.result(read.part(record.data, "result"))
        step = read.whole(record.data, "step")
        self._change_step(step, lambda s: replace(s, results=(*s.results, result)))

    def on_prove(self, record: JournalRecord) -> None:
        self.proofs.ask(read.texts(record.data, "hosts") if self.stop else (), record.t)
        self._reach("proving")

    def on_warning(self, record: JournalRecord) -> None:
        breach = read.breach(read.part(record.data, "breach"))
        if breach is not None:
            self.warnings.append(breach)
            self._change_step(self.step, lambda s: replace(s, breaches=(*s.breaches, breach)))

    def on_stop(self, record: JournalRecord) -> None:
        breach = read.breach(read.part(record.data, "breach"))
        reason, detail = read.text(record.data, "reason"), read.text(record.data, "detail")
        self.stop = StopFact(record.t, reason, detail, breach, self._cause_s(breach), ())
        self.proofs = Proofs()
        self.proofs.ask(self.guarded, record.t)
        if breach is not None:
            self._change_step(self.step, lambda s: replace(s, breaches=(*s.breaches, breach)))
        self._reach("aborting")

    def _cause_s(self, breach: BreachFact | None) -> float | None:
        """Return when the breaching sample arrived; None for a stale signal."""
        if breach is None or breach.stale:
            return None
        return self.arrived_s.get((breach.signal, breach.source))

    def on_proven(self, record: JournalRecord) -> None:
        proof = self.proofs.take(record)
        if self.stop is not None and proof.proven:
            self.proven_s.setdefault(proof.host, record.t)
        elif proof.state is HostState.SURVIVORS:
            self.proven_s.pop(proof.host, None)

    def on_cold_kill(self, record: JournalRecord) -> None:
        self.proofs.record_cold_kill(record)

    def on_cleaning(self, record: JournalRecord) -> None:
        self.suspend_only = record.data.get("suspend_only") is True
        self._reach("cleaning")

    def on_cleaned(self, record: JournalRecord) -> None:
        ok = record.data.get("ok") is True
        self.cleanup = CleanupFact(ok, read.text(record.data, "detail"))

    def on_recovery(self, record: JournalRecord) -> None:
        self.recovery = read.recovery(record.data)

    def on_told(self, record: JournalRecord) -> None:
        if self.recovery is not None:
            told = (*self.recovery.told, read.text(record.data, "text"))
            self.recovery = replace(self.recovery, told=told)

    def on_recovered(self, record: JournalRecord) -> None:
        if self.recovery is not None:
            self.recovery = read.recovered(self.recovery, record.data)

    def on_end(self, record: JournalRecord) -> None:
        self.finish = read_verdict(record)
        self._reach("ended")

    def on_verdict(self, record: JournalRecord) -> None:
        self.recorded = read_verdict(record)
        self._reach("ended")

    def on_rules(self, record: JournalRecord) -> None:
        self.rules_version = read.whole(record.data, "version") or 1


_HANDLERS: Mapping[str, Callable[[_Fold, JournalRecord], None]] = {
    "note.Plan": _Fold.on_plan,
    "note.ByHand": _Fold.on_by_hand,
    "note.Continued": _Fold.on_continued,
    "note.RecoveryBegun": _Fold.on_recovery,
    "note.RecoveryTold": _Fold.on_told,
    "note.RecoveryEnded": _Fold.on_recovered,
    "effect.ArmGuards": _Fold.on_arm,
    "event.GuardArmed": _Fold.on_armed,
    "event.GuardRefused": _Fold.on_refused,
    "event.GuardAcknowledged": _Fold.on_acknowledged,
    "event.GuardLost": _Fold.on_lost,
    "event.GuardTripped": _Fold.on_tripped,
    "event.SampleTaken": _Fold.on_sample,
    "effect.StartLoad": _Fold.on_start,
    "event.LoadCreated": _Fold.on_created,
    "effect.GrantRequests": _Fold.on_granted,
    "event.StartDropped": _Fold.on_dropped,
    "event.LoadSeen": _Fold.on_seen,
    "event.LoadFinished": _Fold.on_finished,
    "effect.ProveClean": _Fold.on_prove,
    "effect.WarnOperator": _Fold.on_warning,
    "effect.StopLoad": _Fold.on_stop,
    "event.HostProven": _Fold.on_proven,
    "effect.ColdKill": _Fold.on_cold_kill,
    "effect.CleanUp": _Fold.on_cleaning,
    "event.CleanupDone": _Fold.on_cleaned,
    "effect.Finish": _Fold.on_end,
    VERDICT_KIND: _Fold.on_verdict,
    RULES_KIND: _Fold.on_rules,
}
_PASSED_OVER = frozenset(
    {
        "event.Tick",
        "event.StopRequested",
        "event.PodsPending",
        "event.PodsChecked",
        "effect.Beat",
        "effect.SkipPhase",
        "effect.WatchLoad",
        "effect.MoveLeader",
        "event.LeaderMoved",
        "effect.Disarm",
    }
)


def _counted(old: SignalFact, value: float | None, at_s: float) -> SignalFact:
    if value is None:
        unknown = old.unknown + 1
        return replace(old, count=old.count + 1, unknown=unknown, last=None, last_s=at_s)
    low = value if old.low is None else min(old.low, value)
    high = value if old.high is None else max(old.high, value)
    # This runs for every sample, and `replace` takes three times as long.
    return SignalFact(old.signal, old.source, old.count + 1, old.unknown, low, high, value, at_s)


def _report(journal: Journal, state: _Fold) -> RunReport:
    header = journal.header
    started = any(not step.never_was for step in state.steps.values())
    accepted = state.exit_code not in (None, ExitCode.NOT_PROVEN_DEAD)
    proofs = state.proofs.final(state.guarded, accepted=accepted) if started else ()
    steps = tuple(_judged(step, state) for step in state.steps.values())
    phases = results(journal)
    evidence = _list_evidence(steps, proofs)
    computed = state.finish and evaluate_run(state.finish, phases, state.continued, evidence, state.rules_version)
    end = prefer_recorded(state.recorded, computed)
    so_far = (*evidence, *(p.verdict for p in (*earlier(state.continued, phases), *phases)))
    summary = (end.summary if end else "", "" if state.finish else left(journal))
    return RunReport(
        run=header.run if header else "",
        cluster=header.cluster if header else "",
        suite=header.suite if header else "",
        who=header.user if header else "",
        host=header.host if header else "",
        argv=header.argv if header else (),
        reason=header.reason if header else "",
        started_unix_s=header.anchor_unix_s if header else None,
        stage=state.stage,
        verdict=end.verdict if end else merge((Verdict.UNKNOWN, *so_far)),
        exit_code=end.exit_code if end else None,
        summary="; ".join(filter(None, summary)),
        next_command=_next_command(header.run if header else None, state, started, proofs, phases),
        cut=journal.is_truncated,
        last_s=journal.records[-1].t if journal.records else None,
        plan=state.plan,
        steps=steps,
        phases=phases,
        stop=_timed(state),
        warnings=tuple(state.warnings),
        proofs=proofs,
        guards=tuple(state.guards.values()),
        signals=tuple(state.signals.values()),
        cleanup=state.cleanup,
        recovery=state.recovery,
        by_hand=state.by_hand,
        unknown_kinds=tuple(state.unknown_kinds),
        continued=state.continued,
    )


def _judged(step: StepFact, state: _Fold) -> StepFact:
    """Set the step's verdict from its results (one per node) and from a stop during it."""
    verdicts = [result.verdict for result in step.results]
    if {result.node for result in step.results} != set(step.nodes):
        verdicts.append(Verdict.UNKNOWN)
    if state.stop is not None and step.index == state.step:
        verdicts.append(Verdict.FAIL if state.stop.breach else Verdict.UNKNOWN)
    return replace(step, verdict=merge(verdicts))


def _list_evidence(steps: tuple[StepFact, ...], proofs: tuple[ProofFact, ...]) -> list[Verdict]:
    """The verdict of each step, and one for each host that is not proven clean."""
    verdicts = [step.verdict for step in steps]
    verdicts += [
        Verdict.FAIL if proof.state is HostState.SURVIVORS else Verdict.UNKNOWN for proof in proofs if not proof.proven
    ]
    return verdicts


def _next_command(
    run: str | None,
    state: _Fold,
    started: bool,
    proofs: tuple[ProofFact, ...],
    phases: tuple[PhaseResult, ...],
) -> str:
    proven = bool(proofs) and all(proof.proven for proof in proofs)
    if run is None or (started and not proven) or state.exit_code == ExitCode.NOT_PROVEN_DEAD:
        return "stressor abort"
    if state.recovery is not None and state.recovery.next_command:
        return state.recovery.next_command
    cleaned = state.cleanup is not None and state.cleanup.ok and not state.suspend_only
    if started and not cleaned:
        return f"stressor cleanup --run {run}"
    through = state.stop is None and state.exit_code is not None and started
    if through and any(phase.measured == NOT_RUN for phase in phases):
        return f"stressor run PHASEFILE --resume {run}"
    return f"stressor report {run}"


def _timed(state: _Fold) -> StopFact | None:
    if state.stop is None:
        return None
    hosts = dict.fromkeys((*state.guarded, *state.acked_s, *state.proven_s))
    proven_s = {h: at_s for h, at_s in state.proven_s.items() if h not in state.proofs.unseen_load}
    timings = tuple(HostTiming(h, state.acked_s.get(h), proven_s.get(h)) for h in hosts)
    return replace(state.stop, hosts=timings)
