"""Replay a journal's events and effects: the stage, steps, guards, stop, proofs and verdict of its run."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from stressor.base.common.results import Code, PhaseResult
from stressor.base.common.verdict import merge_verdicts
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.base.model.outcomes import HostState, Verdict
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.parts import is_part_source
from stressor.engine.controller.state import Stage
from stressor.engine.journal.digest import SignalTotals
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import JournalRecord, RecordKind, is_note
from stressor.measure.report.model import (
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
    list_inherited_phases,
)
from stressor.measure.report.replay import records
from stressor.measure.report.replay.proofs import ProofTracker
from stressor.measure.report.replay.stages import StageTracker
from stressor.measure.report.replay.verdict import RunVerdict, evaluate_run, prefer_recorded, read_verdict
from stressor.measure.report.results.next_step import add_next_step
from stressor.measure.report.results.search.progress import SearchTracker

MAX_UPTIME_DELAY_S = 60.0
"""An uptime may arrive late. A scan over a new connection is given up after 45 s."""


def summarize_run(
    journal: Journal, phases: tuple[PhaseResult, ...], earlier: Iterable[SignalTotals] = (), *, is_analysed: bool = True
) -> RunReport:
    """Build the report around the results of its phases. `earlier` covers samples that `journal` leaves out.

    Without `is_analysed`, `phases` only say how far each got, and a recorded verdict is not checked against them.
    """
    signals = tuple(SignalFact(*totals) for totals in journal.digest.sum_series(earlier))
    builder = _ReportBuilder(arrived_s=journal.digest.arrived_s, signals=signals)
    for record in journal.digest.records:
        builder.apply_record(record)
    return _finish_report(journal, builder, phases, is_analysed)


@dataclass(slots=True)
class _ReportBuilder:
    """The state after the records applied so far."""

    stages: StageTracker = field(default_factory=StageTracker)
    plan: PlanFact | None = None
    steps: dict[int, StepFact] = field(default_factory=dict)
    step: int | None = None
    stop: StopFact | None = None
    warnings: list[BreachFact] = field(default_factory=list)
    guarded: tuple[str, ...] = ()
    guards: dict[str, GuardFact] = field(default_factory=dict)
    proofs: ProofTracker = field(default_factory=ProofTracker)
    acked_s: dict[str, float] = field(default_factory=dict)
    proven_s: dict[str, float] = field(default_factory=dict)
    arrived_s: dict[tuple[str, str], float] = field(default_factory=dict)
    signals: tuple[SignalFact, ...] = ()
    cleanup: CleanupFact | None = None
    recovery: RecoveryFact | None = None
    manual_abort_commands: tuple[str, ...] = ()
    suspend_only: bool = False
    finish: RunVerdict | None = None
    recorded: RunVerdict | None = None
    unknown_kinds: dict[str, None] = field(default_factory=dict)
    continued: ResumedRun | None = None
    ramp_phases: frozenset[str] = frozenset()
    dropped_steps: int = 0
    verified_unix_s: float | None = None
    searches: SearchTracker = field(default_factory=SearchTracker)

    def apply_record(self, record: JournalRecord) -> None:
        self.stages.apply_record(record)
        self.searches.apply_record(record)
        handler = _HANDLERS.get(record.kind)
        if handler is not None:
            handler(self, record)
        elif record.kind not in _IGNORED_KINDS and not is_note(record.kind):
            self.unknown_kinds[record.kind] = None

    def _update_guard(self, record: JournalRecord, **changes: Any) -> None:
        host = records.get_text(record.data, "host")
        self.guards[host] = replace(self.guards.get(host) or GuardFact(host), **changes)

    def _update_step(self, index: int | None, change: Callable[[StepFact], StepFact]) -> None:
        if index is not None and index in self.steps:
            self.steps[index] = change(self.steps[index])

    def on_plan(self, record: JournalRecord) -> None:
        self.plan = records.parse_plan_summary(record.data)
        self.guarded = self.plan.guarded
        self.ramp_phases = frozenset(records.get_mapping(record.data, "ramps"))

    def on_decision(self, record: JournalRecord) -> None:
        """Steps that a search does not need no longer count as planned."""
        if self.plan is not None and (dropped := records.get_int(record.data, "dropped_steps")):
            plan, self.dropped_steps = self.plan, self.dropped_steps + dropped
            self.plan = replace(plan, steps=plan.steps - dropped, spare_steps=max(0, plan.spare_steps - dropped))

    def on_continued(self, record: JournalRecord) -> None:
        self.continued = records.parse_resumed_run(record.data)

    def on_manual_abort(self, record: JournalRecord) -> None:
        self.manual_abort_commands = records.get_texts(record.data, "commands")

    def on_arm(self, record: JournalRecord) -> None:
        self.guarded = self.guarded or records.get_texts(record.data, "hosts")

    def on_armed(self, record: JournalRecord) -> None:
        facts = records.get_texts(record.data, "facts")
        self._update_guard(record, armed_s=record.t, facts=facts)

    def on_refused(self, record: JournalRecord) -> None:
        holder = records.get_text(record.data, "lock_holder")
        reason = records.get_text(record.data, "reason") + (f" (held by run {holder})" if holder else "")
        self._update_guard(record, refused=reason)

    def on_acknowledged(self, record: JournalRecord) -> None:
        self._update_guard(record, last_ack_s=record.t)
        if self.stop is not None and records.get_text(record.data, "verb") == "kill":
            self.acked_s.setdefault(records.get_text(record.data, "host"), record.t)

    def on_lost(self, record: JournalRecord) -> None:
        self._update_guard(record, lost=records.get_text(record.data, "reason"))

    def on_tripped(self, record: JournalRecord) -> None:
        """Ignore trips during cleanup: its tombstones trip every guard."""
        if self.stages.stage not in (Stage.CLEANING, Stage.ENDED):
            self._update_guard(record, tripped=records.get_text(record.data, "reason"))

    def on_start(self, record: JournalRecord) -> None:
        step = records.get_mapping(record.data, "step")
        index = records.get_int(step, "index")
        if index is None:
            return
        self.step, self.proofs = index, ProofTracker()
        if self.plan is not None:
            spare_steps = max(0, self.plan.spare_steps - (step.get("spare") is True))
            self.plan = replace(self.plan, spare_steps=spare_steps, dropped_before=self.dropped_steps)
        self.steps[index] = StepFact(
            index=index,
            phase=records.get_text(step, "phase"),
            kind=records.get_text(step, "kind"),
            nodes=records.get_texts(step, "nodes"),
            params=records.get_mapping(step, "params"),
            verdict=Verdict.UNKNOWN,
            ordered_s=record.t,
        )

    def on_created(self, record: JournalRecord) -> None:
        step = records.get_int(record.data, "step")
        self._update_step(step, lambda s: replace(s, created_s=record.t))

    def on_dropped(self, record: JournalRecord) -> None:
        reason, created = records.get_text(record.data, "reason"), records.get_int(record.data, "created")
        step = records.get_int(record.data, "step")
        self._update_step(step, lambda s: replace(s, dropped=reason, created=created))

    def on_finished(self, record: JournalRecord) -> None:
        result = records.parse_load_result(records.get_mapping(record.data, "result"))
        step = records.get_int(record.data, "step")
        self._update_step(step, lambda s: replace(s, results=(*s.results, result)))

    def on_step_ended(self, record: JournalRecord) -> None:
        reason = records.get_text(record.data, "reason")
        if reason and self.searches.current is not None:
            self._update_step(self.step, lambda s: replace(s, ended_early=reason))

    def on_prove(self, record: JournalRecord) -> None:
        self.proofs.record_request(records.get_texts(record.data, "hosts") if self.stop else (), record.t)

    def on_warning(self, record: JournalRecord) -> None:
        breach = records.parse_breach(records.get_mapping(record.data, "breach"))
        if breach is not None:
            self.warnings.append(breach)
            self._update_step(self.step, lambda s: replace(s, breaches=(*s.breaches, breach)))

    def on_stop(self, record: JournalRecord) -> None:
        breach = records.parse_breach(records.get_mapping(record.data, "breach"))
        reason, detail = records.get_text(record.data, "reason"), records.get_text(record.data, "detail")
        is_automatic = record.data.get("is_automatic") is True
        self.stop = StopFact(
            record.t, reason, detail, breach, self._get_sample_time(breach), (), is_automatic=is_automatic
        )
        self.proofs = ProofTracker()
        self.proofs.record_request(self.guarded, record.t)
        if breach is not None:
            self._update_step(self.step, lambda s: replace(s, breaches=(*s.breaches, breach)))

    def _get_sample_time(self, breach: BreachFact | None) -> float | None:
        """Return when the breaching sample arrived; None for a stale signal."""
        if breach is None or breach.stale:
            return None
        return self.arrived_s.get((breach.signal, breach.source))

    def on_proven(self, record: JournalRecord) -> None:
        proof = self.proofs.record_proof(record)
        self._check_uptime(proof.host, records.get_mapping(record.data, "proof"), record.t)
        if self.stop is not None and proof.proven:
            self.proven_s.setdefault(proof.host, record.t)
        elif proof.state is HostState.SURVIVORS:
            self.proven_s.pop(proof.host, None)

    def on_uptime(self, record: JournalRecord) -> None:
        read_s = records.get_number(record.data, "read_s") or record.t
        self._check_uptime(records.get_text(record.data, "host"), record.data, read_s)

    def _check_uptime(self, host: str, data: Mapping[str, object], read_s: float) -> None:
        guard, uptime_s = self.guards.get(host), records.get_number(data, "uptime_s")
        if guard is None or guard.armed_s is None or uptime_s is None:
            return
        elapsed_s = read_s - guard.armed_s
        lowest_s = _parse_armed_uptime_s(guard) + max(0.0, elapsed_s - MAX_UPTIME_DELAY_S)
        # An uptime from before the guard was armed is no reboot, however the two clocks have drifted.
        if uptime_s < min(lowest_s, elapsed_s):
            self.guards[host] = replace(guard, has_rebooted=True)

    def on_verified(self, record: JournalRecord) -> None:
        hosts = set(records.get_texts(record.data, "hosts"))
        # The cleanup scans as the run did, so it proves nothing where the run's scans could not see the load (I5).
        if hosts.issuperset((*self.guarded, *self.proofs.by_host)) and not self.proofs.unseen_load:
            self.verified_unix_s = records.get_number(record.data, "at_unix_s")

    def on_fallback_kill(self, record: JournalRecord) -> None:
        self.proofs.record_fallback_kill(record)

    def on_cleaning(self, record: JournalRecord) -> None:
        self.suspend_only = record.data.get("suspend_only") is True

    def on_cleaned(self, record: JournalRecord) -> None:
        self.cleanup = CleanupFact(record.data.get("ok") is True, records.get_text(record.data, "detail"))

    def on_recovery(self, record: JournalRecord) -> None:
        self.recovery = records.parse_recovery_start(record.data)

    def on_recovery_message(self, record: JournalRecord) -> None:
        if self.recovery is not None:
            messages = (*self.recovery.messages, records.get_text(record.data, "text"))
            self.recovery = replace(self.recovery, messages=messages)

    def on_recovered(self, record: JournalRecord) -> None:
        if self.recovery is not None:
            self.recovery = records.parse_recovery_end(self.recovery, record.data)

    def on_end(self, record: JournalRecord) -> None:
        self.finish = read_verdict(record)

    def on_verdict(self, record: JournalRecord) -> None:
        self.recorded = read_verdict(record)


_HANDLERS: Mapping[str, Callable[[_ReportBuilder, JournalRecord], None]] = {
    RecordKind.PLAN: _ReportBuilder.on_plan,
    RecordKind.MANUAL_ABORT: _ReportBuilder.on_manual_abort,
    RecordKind.CONTINUED: _ReportBuilder.on_continued,
    RecordKind.RECOVERY_BEGUN: _ReportBuilder.on_recovery,
    RecordKind.RECOVERY_MESSAGE: _ReportBuilder.on_recovery_message,
    RecordKind.RECOVERY_ENDED: _ReportBuilder.on_recovered,
    RecordKind.ARM_GUARDS: _ReportBuilder.on_arm,
    RecordKind.GUARD_ARMED: _ReportBuilder.on_armed,
    RecordKind.GUARD_REFUSED: _ReportBuilder.on_refused,
    RecordKind.GUARD_ACKNOWLEDGED: _ReportBuilder.on_acknowledged,
    RecordKind.GUARD_LOST: _ReportBuilder.on_lost,
    RecordKind.GUARD_TRIPPED: _ReportBuilder.on_tripped,
    RecordKind.START_LOAD: _ReportBuilder.on_start,
    RecordKind.RECORD_DECISION: _ReportBuilder.on_decision,
    RecordKind.LOAD_CREATED: _ReportBuilder.on_created,
    RecordKind.START_DROPPED: _ReportBuilder.on_dropped,
    RecordKind.LOAD_FINISHED: _ReportBuilder.on_finished,
    RecordKind.END_STEP: _ReportBuilder.on_step_ended,
    RecordKind.PROVE_CLEAN: _ReportBuilder.on_prove,
    RecordKind.WARN_OPERATOR: _ReportBuilder.on_warning,
    RecordKind.STOP_LOAD: _ReportBuilder.on_stop,
    RecordKind.HOST_PROVEN: _ReportBuilder.on_proven,
    RecordKind.HOST_UPTIME: _ReportBuilder.on_uptime,
    RecordKind.HOSTS_VERIFIED: _ReportBuilder.on_verified,
    RecordKind.KILL_OVER_SSH: _ReportBuilder.on_fallback_kill,
    RecordKind.CLEAN_UP: _ReportBuilder.on_cleaning,
    RecordKind.CLEANUP_DONE: _ReportBuilder.on_cleaned,
    RecordKind.CLEANUP_REPEATED: _ReportBuilder.on_cleaned,
    RecordKind.FINISH: _ReportBuilder.on_end,
    RecordKind.VERDICT: _ReportBuilder.on_verdict,
}
_IGNORED_KINDS = frozenset(
    {
        RecordKind.TICK,
        RecordKind.STOP_REQUESTED,
        RecordKind.PODS_PENDING,
        RecordKind.PODS_CHECKED,
        RecordKind.PODS_LISTED,
        RecordKind.PODS_FILLED,
        RecordKind.MEMORY_CHECKED,
        RecordKind.LOAD_MISSED,
        RecordKind.LOAD_SEEN,
        RecordKind.ADD_LOAD,
        RecordKind.JUDGE_STAGE,
        RecordKind.STAGE_JUDGED,
        RecordKind.GRANT_REQUESTS,
        RecordKind.GRANT_PROBE,
        RecordKind.STOP_PROBE,
        RecordKind.SEND_HEARTBEAT,
        RecordKind.SKIP_PHASE,
        RecordKind.EXTEND_IDLE,
        RecordKind.SET_BASELINE,
        RecordKind.RECORD_SILENCE,
        RecordKind.WATCH_LOAD,
        RecordKind.MOVE_LEADER,
        RecordKind.LEADER_MOVED,
        RecordKind.DISARM,
    }
)


def _parse_armed_uptime_s(guard: GuardFact) -> float:
    """Return the host's uptime when it was armed. If that is unknown, 0 is its lower bound."""
    for fact in guard.facts:
        name, _, value = fact.partition("=")
        if name == "boot" and value.replace(".", "", 1).isdecimal():
            return float(value)
    return 0.0


def _finish_report(
    journal: Journal, builder: _ReportBuilder, phases: tuple[PhaseResult, ...], is_analysed: bool
) -> RunReport:
    header = journal.header
    started = any(not step.never_started for step in builder.steps.values())
    # Only the controller accepts proofs. The exit code of a crash says nothing about them (I5).
    accepted = builder.finish is not None and builder.finish.exit_code != ExitCode.NOT_PROVEN_DEAD
    proofs = builder.proofs.get_final_proofs(builder.guarded, accepted=accepted) if started else ()
    steps = tuple(_evaluate_step(step, builder) for step in builder.steps.values())
    # A level that a ramp could not carry is a result, so only the phase's analysis judges such steps.
    analysed_phases = set(builder.ramp_phases)
    for phase in phases:
        # A closed host port is a result too. That phase passes only if every other step is valid.
        if phase.has_finding(Code.HOST_PORT_CLOSED):
            analysed_phases.add(phase.phase)
    evidence = _list_evidence(tuple(step for step in steps if step.phase not in analysed_phases), proofs)
    computed = builder.finish
    is_assessed = any(journal.filter_records((RecordKind.REQUIREMENTS,)))
    if computed is not None and is_assessed and computed.exit_code in COMPLETED_CODES:
        # The requirements decide, not the phases: a run whose phases all pass can be NOT READY.
        computed = builder.recorded or RunVerdict(ExitCode.INCONCLUSIVE, "the assessment has not been recorded")
    elif computed is not None and is_analysed:
        computed = evaluate_run(computed, phases, builder.continued, evidence)
    elif computed is not None and computed.exit_code != ExitCode.NOT_PROVEN_DEAD:
        computed = None
    end = prefer_recorded(builder.recorded, computed)
    so_far = (*evidence, *(p.verdict for p in (*list_inherited_phases(builder.continued, phases), *phases)))
    leader_note = describe_final_leader(journal)
    summary = (end.summary if end else "", "" if builder.finish else leader_note)
    report = RunReport(
        run=header.run if header else "",
        cluster=header.cluster if header else "",
        suite=header.suite if header else "",
        user=header.user if header else "",
        host=header.host if header else "",
        argv=header.argv if header else (),
        reason=header.reason if header else "",
        started_unix_s=header.anchor_unix_s if header else None,
        stage=builder.stages.name,
        verdict=end.verdict if end else merge_verdicts((Verdict.UNKNOWN, *so_far)),
        exit_code=end.exit_code if end else None,
        summary="; ".join(filter(None, summary)),
        next_command="",
        is_truncated=journal.is_truncated,
        last_s=journal.digest.last_s,
        plan=builder.plan,
        steps=steps,
        phases=phases,
        stop=_add_host_timings(builder),
        warnings=tuple(builder.warnings),
        proofs=proofs,
        guards=tuple(builder.guards.values()),
        signals=builder.signals,
        cleanup=builder.cleanup,
        recovery=builder.recovery,
        manual_abort_commands=builder.manual_abort_commands,
        unknown_kinds=tuple(builder.unknown_kinds),
        continued=builder.continued,
        search_status=() if end else builder.searches.describe_status(journal.digest.last_s or 0.0),
        leader_note=leader_note,
        verified_unix_s=builder.verified_unix_s,
        has_finished=builder.finish is not None,
    )
    is_cleaned = builder.cleanup is not None and builder.cleanup.ok and not builder.suspend_only
    needs_cleanup = report.has_started_load and not is_cleaned and builder.verified_unix_s is None
    return add_next_step(report, header, needs_cleanup=needs_cleanup)


def _evaluate_step(step: StepFact, builder: _ReportBuilder) -> StepFact:
    """Set the step's verdict from its results (one per node) and from a stop during it."""
    # A load tool that was killed on purpose reports a failure, which says nothing about the cluster.
    verdicts = [Verdict.UNKNOWN] if step.ended_early else [result.verdict for result in step.results]
    if {result.node for result in step.results if not is_part_source(result.node)} != set(step.nodes):
        verdicts.append(Verdict.UNKNOWN)
    if builder.stop is not None and step.index == builder.step:
        verdicts.append(Verdict.FAIL if builder.stop.breach else Verdict.UNKNOWN)
    return replace(step, verdict=merge_verdicts(verdicts))


def _list_evidence(steps: tuple[StepFact, ...], proofs: tuple[ProofFact, ...]) -> list[Verdict]:
    """The verdict of each step, and one for each host that is not proven clean."""
    verdicts = [step.verdict for step in steps]
    verdicts += [
        Verdict.FAIL if proof.state is HostState.SURVIVORS else Verdict.UNKNOWN for proof in proofs if not proof.proven
    ]
    return verdicts


def _add_host_timings(builder: _ReportBuilder) -> StopFact | None:
    if builder.stop is None:
        return None
    hosts = dict.fromkeys((*builder.guarded, *builder.acked_s, *builder.proven_s))
    proven_s = {h: at_s for h, at_s in builder.proven_s.items() if h not in builder.proofs.unseen_load}
    timings = tuple(HostTiming(h, builder.acked_s.get(h), proven_s.get(h)) for h in hosts)
    return replace(builder.stop, hosts=timings)


def describe_final_leader(journal: Journal) -> str:
    """Describe who leads etcd after a stored run with `move_leader`; "" if it did not move or was restored."""
    original = current = pending = ""
    moves = tuple(journal.filter_records((RecordKind.MOVE_LEADER, RecordKind.LEADER_MOVED)))
    for record in moves:
        if record.kind == RecordKind.MOVE_LEADER:
            pending = records.get_text(record.data, "to")
        else:
            original = original or records.get_text(record.data, "was")
            current, pending = records.get_text(record.data, "now"), ""
    before = f" ({original} was leader before this run)" if original else ""
    if pending:
        return f"etcd leader may now be {pending}{before}"
    if moves and not current:
        return f"etcd leader unknown{before}"
    return "" if current == original else f"etcd leader is now {current}{before}"
