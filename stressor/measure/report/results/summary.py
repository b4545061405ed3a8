"""Build a run's report around the results of its phases: its steps, guards, stop, proofs and verdict."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.results import PhaseResult
from stressor.base.common.verdict import exit_code_to_verdict, merge_verdicts
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.base.model.outcomes import HostState, Verdict
from stressor.base.model.plans import Plan
from stressor.engine.controller.effects import Finish
from stressor.engine.controller.parts import is_part_source
from stressor.engine.journal.digest import SignalTotals
from stressor.engine.journal.notes import LeaderMoved, MoveLeader, RunVerdict
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.model import (
    HostTiming,
    ProofFact,
    RecoveryFact,
    RunReport,
    SignalFact,
    StepFact,
    StopFact,
    list_inherited_phases,
)
from stressor.measure.report.replay.records import summarize_plan
from stressor.measure.report.replay.run import RunReplay, replay_journal
from stressor.measure.report.replay.verdict import evaluate_run, prefer_recorded
from stressor.measure.report.results.next_step import add_next_step
from stressor.measure.report.results.search.progress import describe_status


def summarize_run(
    journal: Journal, phases: tuple[PhaseResult, ...], earlier: Iterable[SignalTotals] = (), *, is_analysed: bool = True
) -> RunReport:
    """Build the report around the results of its phases. `earlier` covers samples that `journal` leaves out.

    Without `is_analysed`, `phases` only say how far each got, and a recorded verdict is not checked against them.
    """
    header, replay = journal.header, replay_journal(journal)
    started = any(not step.never_started for step in replay.steps.values())
    # Only the controller accepts proofs. The exit code of a crash says nothing about them (I5).
    accepted = replay.finish is not None and replay.finish.exit_code != ExitCode.NOT_PROVEN_DEAD
    proofs = replay.proofs.get_final_proofs(replay.guarded, accepted=accepted) if started else ()
    steps = tuple(_evaluate_step(step, replay) for step in replay.steps.values())
    # A level that a ramp could not carry is a result, so only the phase's analysis judges such steps.
    analysed_phases = set(replay.plan.ramps)
    for phase in phases:
        # A closed host port is a result too. That phase passes only if every other step is valid.
        if phase.has_finding(Code.HOST_PORT_CLOSED):
            analysed_phases.add(phase.phase)
    evidence = _list_evidence(tuple(step for step in steps if step.phase not in analysed_phases), proofs)
    computed = replay.finish
    is_assessed = RecordKind.REQUIREMENTS in replay.note_data
    if computed is not None and is_assessed and computed.exit_code in COMPLETED_CODES:
        # The requirements decide, not the phases: a run whose phases all pass can be NOT READY.
        computed = replay.recorded or RunVerdict(ExitCode.INCONCLUSIVE, "the assessment has not been recorded")
    elif computed is not None and is_analysed:
        computed = evaluate_run(computed, phases, replay.continued, evidence)
    elif computed is not None and computed.exit_code != ExitCode.NOT_PROVEN_DEAD:
        computed = None
    end = prefer_recorded(replay.recorded, computed)
    so_far = (*evidence, *(p.verdict for p in (*list_inherited_phases(replay.continued, phases), *phases)))
    leader_note = _describe_final_leader(replay.leader_moves)
    summary = (end.summary if end else "", "" if replay.finish else leader_note)
    report = RunReport(
        run=header.run if header else "",
        cluster=header.cluster if header else "",
        suite=header.suite if header else "",
        user=header.user if header else "",
        host=header.host if header else "",
        argv=header.argv if header else (),
        reason=header.reason if header else "",
        started_unix_s=header.anchor_unix_s if header else None,
        stage=replay.stages.name,
        verdict=end.verdict if end else merge_verdicts((Verdict.UNKNOWN, *so_far)),
        exit_code=end.exit_code if end else None,
        summary="; ".join(filter(None, summary)),
        next_command="",
        is_truncated=journal.is_truncated,
        last_s=journal.digest.last_s,
        plan=replay.plan_fact,
        steps=steps,
        phases=phases,
        stop=_add_host_timings(replay),
        warnings=tuple(replay.warnings),
        proofs=proofs,
        guards=tuple(replay.guards.values()),
        signals=tuple(SignalFact(*totals) for totals in journal.digest.sum_series(earlier)),
        cleanup=replay.cleanup,
        recovery=replay.recovery,
        manual_abort_commands=replay.manual_abort_commands,
        unknown_kinds=tuple(replay.unknown_kinds),
        continued=replay.continued,
        search_status=() if end else describe_status(replay.searches, journal.digest.last_s or 0.0),
        leader_note=leader_note,
        verified_unix_s=replay.verified_unix_s,
        has_finished=replay.finish is not None,
    )
    is_cleaned = replay.cleanup is not None and replay.cleanup.ok and not replay.suspend_only
    needs_cleanup = report.has_started_load and not is_cleaned and replay.verified_unix_s is None
    return add_next_step(report, header, needs_cleanup=needs_cleanup)


def summarize_unread_run(
    plan: Plan, finish: Finish, phases: tuple[PhaseResult, ...], recovery: RecoveryFact | None, *, needs_cleanup: bool
) -> RunReport:
    """Build a report from what the run's own process has in memory. It has no steps, stop or proofs."""
    report = replace(
        summarize_run(Journal(None, (), is_truncated=False), phases),
        run=plan.run,
        cluster=plan.cluster,
        suite=plan.suite,
        plan=summarize_plan(plan),
        verdict=exit_code_to_verdict(finish.exit_code),
        exit_code=finish.exit_code,
        summary=finish.summary,
        recovery=recovery,
    )
    return add_next_step(report, None, needs_cleanup=needs_cleanup)


def _evaluate_step(step: StepFact, replay: RunReplay) -> StepFact:
    """Set the step's verdict from its results (one per node) and from a stop during it."""
    # A load tool that was killed on purpose reports a failure, which says nothing about the cluster.
    verdicts = [Verdict.UNKNOWN] if step.ended_early else [result.verdict for result in step.results]
    if {result.node for result in step.results if not is_part_source(result.node)} != set(step.nodes):
        verdicts.append(Verdict.UNKNOWN)
    if replay.stop is not None and step.index == replay.step:
        verdicts.append(Verdict.FAIL if replay.stop.breach else Verdict.UNKNOWN)
    return replace(step, verdict=merge_verdicts(verdicts))


def _list_evidence(steps: tuple[StepFact, ...], proofs: tuple[ProofFact, ...]) -> list[Verdict]:
    """The verdict of each step, and one for each host that is not proven clean."""
    verdicts = [step.verdict for step in steps]
    verdicts += [
        Verdict.FAIL if proof.state is HostState.SURVIVORS else Verdict.UNKNOWN for proof in proofs if not proof.proven
    ]
    return verdicts


def _add_host_timings(replay: RunReplay) -> StopFact | None:
    if replay.stop is None:
        return None
    hosts = dict.fromkeys((*replay.guarded, *replay.acked_s, *replay.proven_s))
    proven_s = {h: at_s for h, at_s in replay.proven_s.items() if h not in replay.proofs.unseen_load}
    timings = tuple(HostTiming(h, replay.acked_s.get(h), proven_s.get(h)) for h in hosts)
    return replace(replay.stop, hosts=timings)


def _describe_final_leader(moves: Sequence[MoveLeader | LeaderMoved]) -> str:
    """Describe who leads etcd after a stored run with `move_leader`; "" if it did not move or was restored."""
    original = current = pending = ""
    for move in moves:
        if isinstance(move, MoveLeader):
            pending = move.to
        else:
            original, current, pending = original or move.was, move.now, ""
    before = f" ({original} was leader before this run)" if original else ""
    if pending:
        return f"etcd leader may now be {pending}{before}"
    if moves and not current:
        return f"etcd leader unknown{before}"
    return "" if current == original else f"etcd leader is now {current}{before}"
