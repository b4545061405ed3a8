"""The answer that every report format starts with: the cluster's capacity, or how the run was stopped."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.results import PhaseResult
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_amount
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import COMPLETED_CODES, NOT_STARTED_CODES, ExitCode
from stressor.base.model.outcomes import OperatorStop, StopReason, Verdict
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.engine.controller.effects import Finish
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL
from stressor.measure.registry import SOAK_KINDS
from stressor.measure.report.model import Fix, Headline, LeaderOutcome, Outcome, RunReport, StopFact
from stressor.measure.report.replay.health_checks import describe_health_checks
from stressor.measure.report.results.capacity import build_capacity_lines, find_first_bottleneck, select_fixes
from stressor.measure.report.results.headline_requests import (
    describe_objectives,
    describe_phase_misses,
    describe_request_limits,
    describe_soaks,
    has_light_load,
)
from stressor.measure.report.results.run_end import (
    describe_earlier_problems,
    describe_failed_phases,
    describe_later_proof,
    describe_proof_delay,
    describe_safety,
)
from stressor.measure.report.results.search.bottleneck import (
    describe_cluster_limit,
    explain_missing_answers,
    find_cluster_limit,
)
from stressor.measure.report.results.search.headline import (
    build_resource_lines,
    describe_expected_misses,
    describe_idle_checks,
    describe_limit,
    describe_measured_resources,
    describe_search_objective,
    describe_stopped_level,
    select_search_fixes,
)
from stressor.measure.report.results.signal_text import describe_breach, describe_breached_component
from stressor.measure.soak.stage_results import describe_stage_answer
from stressor.measure.workloads.base.process_costs import has_unchecked_functions

_MAX_DB_GROWTH = 10
_TITLES = {
    Outcome.STOPPED_SAFELY: "Stopped safely",
    Outcome.ABORTED: "Aborted on request",
    Outcome.ERROR: "Stopped by an error",
    Outcome.NOT_PROVEN_DEAD: "Load may still be running",
    Outcome.UNFINISHED: "The run has not finished",
    Outcome.NO_LOAD: "No load was started",
}
RUNNING_TITLE = "The run is still running"
_OPERATOR_TITLE = "Stopped by the operator"
_VERIFIED_TITLE = "The run ended without proof that its load was dead"
_OUTCOMES_BY_REASON: dict[str, Outcome] = {
    **dict.fromkeys((StopReason.OPERATOR, StopReason.TERMINATED, StopReason.ABORTED_ELSEWHERE), Outcome.ABORTED),
    **dict.fromkeys((StopReason.START_FAILED, StopReason.LEFTOVERS, StopReason.INTERNAL), Outcome.ERROR),
}
_LEADER_SENTENCES = {
    LeaderOutcome.KEPT: "etcd kept its leader.",
    LeaderOutcome.KEPT_UNTIL_STOP: "etcd kept its leader up to the stop; later samples are missing.",
    LeaderOutcome.CHANGED: "etcd did not keep its leader: there was an election.",
    LeaderOutcome.LOST: "etcd did not keep its leader: a member reported that it had none.",
    LeaderOutcome.UNKNOWN: "Whether etcd kept its leader is unknown.",
}


def build_headline(
    report: RunReport, *, is_short: bool = False, is_provisional: bool = False, is_running: bool = False
) -> Headline:
    """Build the headline of a run, including the phases of the runs that it resumes.

    `is_short`: it is for the one-screen summary, which gives each fact once.
    `is_provisional`: the run is cleaning up, and has not stored its profiles yet.
    `is_running`: the run is still writing its journal, so no proof is due yet.
    """
    phases, is_capacity = report.all_phases, report.is_capacity
    outcome = Outcome.UNFINISHED if is_running else _classify_run(report)
    is_completed = outcome is Outcome.COMPLETED
    measured = phases if is_completed else [phase for phase in phases if _has_result(phase)]
    bottleneck, breach_fixes = ("", ()) if is_completed else _explain_breach(report)

    cluster_limit, slow_disk = None, ""
    # Nothing may come before load that is still alive.
    if outcome is not Outcome.NOT_PROVEN_DEAD:
        cluster_limit = find_cluster_limit(phases if is_completed else (), report.idle_fsyncs)
        slow_disk = explain_missing_answers(report, phases) if is_capacity else ""
    first_limit = slow_disk or ("" if cluster_limit is None else describe_cluster_limit(cluster_limit))

    if is_capacity:
        capacities, bottleneck = build_resource_lines(report, is_short=is_short), first_limit
        fixes = select_search_fixes(phases, breach_fixes)
        if slow_disk:
            # The searches' own advice is to lower the load or to try again, which cannot help.
            fixes = select_fixes([phase for phase in phases if phase.search is None])
    else:
        capacities, fixes = build_capacity_lines(measured), select_fixes(measured, breach_fixes)
        if is_short and not _is_bottleneck_needed(outcome, phases):
            bottleneck = ""
        elif not bottleneck and (measured or is_completed):
            bottleneck = find_first_bottleneck(measured)

    if is_running:
        title, sentences, safety = RUNNING_TITLE, _describe_progress(report), ""
    else:
        title = _choose_title(report, outcome, is_provisional=is_provisional)
        sentences = _describe_end_shortly(report, outcome) if is_short else _describe_end(report, outcome)
        safety = _describe_safety_row(report, is_short=is_short)

    search_objective = describe_search_objective(phases)
    return Headline(
        outcome=outcome,
        title=title,
        sentences=tuple(sentences),
        capacities=capacities,
        bottleneck=bottleneck,
        fixes=fixes,
        operator_stop=report.operator_stop,
        objective=search_objective or describe_objectives(phases),
        misses=describe_phase_misses(phases),
        soak=_describe_soaks_shortly(report, outcome) if is_short else describe_soaks(phases),
        is_soak=_is_soak(phases),
        is_capacity=is_capacity,
        limits=tuple(filter(None, (describe_limit(phase, with_level=not is_short) for phase in phases))),
        expected_misses=describe_expected_misses(phases),
        idle=describe_idle_checks(phases, only_problems=is_short),
        safety=safety,
        next_command=report.next_command if is_capacity else "",
        cluster_limit=cluster_limit,
        request_limit=search_objective or describe_request_limits(phases),
        health=describe_health_checks(report.health_checks),
        first_limit=first_limit,
        etcd_growth=_describe_etcd_growth(report),
        stages=tuple(stage for phase in phases for stage in phase.stages),
    )


def _choose_title(report: RunReport, outcome: Outcome, *, is_provisional: bool) -> str:
    if report.operator_stop is not None:
        return _OPERATOR_TITLE
    if outcome is not Outcome.COMPLETED:
        return _TITLES[outcome] if report.verified_unix_s is None else _VERIFIED_TITLE
    phases = report.all_phases
    title = describe_measured_resources(report) if report.is_capacity else _describe_phases(phases, report.verdict)
    unchecked = [phase.phase for phase in phases if has_unchecked_functions(phase)]
    if unchecked and not is_provisional:
        title += f"; functions were not checked in {format_name_list(unchecked)}"
    return title


def _describe_progress(report: RunReport) -> Iterator[str]:
    if report.stop is not None:
        yield describe_cause(report)
        yield "It is stopping its load."
    yield f"These are its results so far (stage {report.stage})."


def _describe_safety_row(report: RunReport, *, is_short: bool) -> str:
    """The long formats have a section on safety, so their headline has this row only in a capacity run."""
    if is_short or (report.is_capacity and report.proofs):
        return describe_safety(report)
    return "no load was started" if report.is_capacity else ""


def _describe_soaks_shortly(report: RunReport, outcome: Outcome) -> tuple[str, ...]:
    if report.stop is not None:
        return describe_soaks([_drop_stop_reason(phase, report.run) for phase in report.all_phases])
    # The answer of a soak with a verdict already says that its load was light.
    has_verdict = outcome is Outcome.COMPLETED and report.verdict is not Verdict.UNKNOWN
    return describe_soaks(report.all_phases, with_load=not has_verdict)


def _describe_etcd_growth(report: RunReport) -> str:
    """Say how to shrink the database of a member on which it grew more than tenfold, or return ""."""
    # A defragmentation pauses each member, so it is not suggested while load may be alive.
    if report.has_unproven_load or any(map(_has_defragmented, report.phases)):
        return ""
    members = {fsync.member for fsync in report.idle_fsyncs}
    for size in report.signals:
        is_member_size = size.signal == DB_SIZE_SIGNAL and size.source in members
        if is_member_size and size.low and size.last and size.last > _MAX_DB_GROWTH * size.low:
            cluster = shlex.quote(report.cluster)
            options = f"--cluster {cluster} --confirm {cluster}"
            # Whatever stopped the run may have cost etcd a member, and pausing another would lose the quorum.
            check = f"check etcd with `stressor diagnose --cluster {cluster}` first, " if report.stop else ""
            return (
                f"etcd's database grew from {format_amount(size.low, 'bytes')} to {format_amount(size.last, 'bytes')}."
                f" To get the space back, {check}run `stressor etcd compact {options}`,"
                f" then `stressor etcd defrag {options}`"
            )
    return ""


def _has_defragmented(phase: PhaseResult) -> bool:
    return any(metric.name == "etcd_db_given_back_bytes" and metric.value is not None for metric in phase.measurements)


def _is_soak(phases: Sequence[PhaseResult]) -> bool:
    return bool(phases) and all(phase.kind in SOAK_KINDS for phase in phases)


def build_brief_headline(finish: Finish, phases: Sequence[PhaseResult], live_misses: Sequence[str]) -> Headline:
    """Say what the run's end alone proves, for when the journal is not read."""
    outcomes: dict[int, Outcome] = {
        **dict.fromkeys(COMPLETED_CODES, Outcome.COMPLETED),
        **dict.fromkeys(NOT_STARTED_CODES, Outcome.NO_LOAD),
        ExitCode.NOT_PROVEN_DEAD: Outcome.NOT_PROVEN_DEAD,
        ExitCode.BREACH: Outcome.STOPPED_SAFELY,
        ExitCode.INTERRUPTED: Outcome.ABORTED,
        ExitCode.TERMINATED: Outcome.ABORTED,
    }
    outcome = outcomes.get(finish.exit_code, Outcome.ERROR)
    caveat = (
        "The phases were not evaluated here. The report shows whether one failed, and whether etcd kept its leader."
    )
    misses = (*describe_phase_misses(phases), *live_misses)
    if finish.by_operator and outcome is not Outcome.NOT_PROVEN_DEAD:
        return Headline(Outcome.ABORTED, _OPERATOR_TITLE, (caveat,), operator_stop=OperatorStop.STOPPED, misses=misses)
    return Headline(outcome, _TITLES.get(outcome, ""), () if outcome is Outcome.NO_LOAD else (caveat,), misses=misses)


def get_headline_tone(headline: Headline, exit_code: int | None) -> Verdict:
    """Return the verdict whose colour the title gets. A safe stop is a warning: red is for what needs action now."""
    if headline.outcome is Outcome.COMPLETED and exit_code is not None:
        return exit_code_to_verdict(exit_code)
    return Verdict.FAIL if headline.outcome in (Outcome.NOT_PROVEN_DEAD, Outcome.ERROR) else Verdict.UNKNOWN


def _classify_run(report: RunReport) -> Outcome:
    has_started = report.has_started_load
    if report.has_unproven_load:
        return Outcome.NOT_PROVEN_DEAD
    if report.stop is not None and has_started:
        if report.stop.is_automatic:
            return Outcome.STOPPED_SAFELY
        return _OUTCOMES_BY_REASON.get(report.stop.reason, Outcome.STOPPED_SAFELY)
    if report.exit_code is None:
        return Outcome.UNFINISHED
    if report.exit_code in COMPLETED_CODES and report.stop is None and (has_started or report.continued):
        return Outcome.COMPLETED
    return Outcome.ERROR if has_started else Outcome.NO_LOAD


def _describe_phases(phases: Sequence[PhaseResult], verdict: Verdict) -> str:
    state = {Verdict.PASS: "passed", Verdict.FAIL: "failed", Verdict.UNKNOWN: "gave no answer"}[verdict]
    if _is_soak(phases):
        load = " under light load" if any(map(has_light_load, phases)) else ""
        # The run may be inconclusive for another reason than its stages, such as a host without proof.
        if len(phases) == 1 and phases[0].stages and phases[0].verdict is verdict:
            answer = f"The cluster {describe_stage_answer(phases[0].stages, with_cause=False)}"
            return f"{answer}; the load was light" if load else answer
        return f"The soak {'was inconclusive' if verdict is Verdict.UNKNOWN else state}{load}"
    count = sum(phase.verdict is verdict for phase in phases)
    if not count or len(phases) == 1:
        return f"The test {state}"
    return f"All {count} phases {state}" if count == len(phases) else f"{count} of {len(phases)} phases {state}"


def _has_result(phase: PhaseResult) -> bool:
    """The phase that was stopped has a result only if it carried a lower level first. A staged soak always has one."""
    if phase.stages:
        return True
    if phase.verdict is Verdict.UNKNOWN:
        return False
    return not phase.was_stopped or (phase.capacity is not None and bool(phase.capacity.carried))


def _explain_breach(report: RunReport) -> tuple[str, tuple[Fix, ...]]:
    """Return the bottleneck and the fix that a breach shows. A stale signal shows neither, unless a service hangs."""
    breach = report.breach
    if breach is None or (breach.stale and breach.signal != HEALTH_SIGNAL) or not report.steps:
        return "", ()
    phase, (component, advice) = report.steps[-1].phase, describe_breached_component(breach)
    has_finished = any(other.phase == phase and not other.was_stopped for other in report.phases)
    when = f"after phase {phase}" if has_finished else f"phase {phase}"
    return f"{component} ({when})", (Fix(phase, "", advice),) if advice else ()


def _describe_end(report: RunReport, outcome: Outcome) -> Iterator[str]:
    if outcome is Outcome.COMPLETED:
        return
    if report.verified_unix_s is not None:
        yield f"{describe_later_proof(report)}."
    elif outcome is Outcome.NOT_PROVEN_DEAD:
        hosts = format_name_list(proof.host for proof in report.proofs if not proof.proven) or "every host"
        yield f"There is no proof that the load is dead on {hosts}."
    if report.stop is not None:
        yield from _describe_stop(report, report.stop, outcome)
    elif report.exit_code is None:
        yield "The run's process was killed or is still running."
    elif report.summary:
        yield describe_cause(report)
    for phase in report.all_phases:
        if phase.stages:
            yield f"The cluster {describe_stage_answer(phase.stages, with_cause=False)}."


def _describe_stop(report: RunReport, stop: StopFact, outcome: Outcome) -> Iterator[str]:
    yield describe_stopped_level(report) or describe_cause(report)
    if outcome is Outcome.ABORTED:
        yield from describe_earlier_problems(report)
    if outcome not in (Outcome.NOT_PROVEN_DEAD, Outcome.NO_LOAD, Outcome.UNFINISHED):
        yield _describe_proof(stop, len(report.proofs))
    if report.recovery is not None:
        result = f" Recovery: {report.recovery.verdict}." if report.recovery.verdict else ""
        yield f"etcd's quorum at the end of the run: {report.recovery.quorum or 'unknown'}.{result}"
    yield from _describe_leader(report, stop)


def describe_cause(report: RunReport) -> str:
    """Say in a sentence why a run ended early."""
    stop, breach = report.stop, report.breach
    if stop is None:
        return _to_sentence(report.summary)
    return _to_sentence(describe_breach(breach, stop.slow_fsync) if breach else stop.detail or stop.reason)


def _describe_leader(report: RunReport, stop: StopFact) -> Iterator[str]:
    if report.recovery is None or stop.leader in (LeaderOutcome.LOST, LeaderOutcome.CHANGED):
        yield _LEADER_SENTENCES[stop.leader]


def _describe_proof(stop: StopFact, host_count: int) -> str:
    hosts = "its host" if host_count == 1 else f"the run's {host_count} hosts"
    return f"The load was proven dead on {hosts}{describe_proof_delay(stop)}."


def _to_sentence(text: str) -> str:
    """Any other first word may be a name, such as etcd or a host."""
    capitalised = text[0].upper() + text[1:] if text.startswith(("the ", "lost ", "no ", "nothing ")) else text
    return f"{capitalised.rstrip('.')}."


def _describe_end_shortly(report: RunReport, outcome: Outcome) -> Iterator[str]:
    """Say why the run ended early. Proofs, warnings and recovery have rows of their own."""
    if report.stop is None:
        if report.exit_code is not None and report.exit_code not in COMPLETED_CODES:
            yield describe_cause(report)
        return
    # The row of the resource has the level that held.
    yield describe_stopped_level(report, with_unconfirmed=False) or describe_cause(report)
    if outcome is Outcome.ABORTED:
        yield from describe_failed_phases(report)
    yield from _describe_leader(report, report.stop)


def _drop_stop_reason(phase: PhaseResult, run: str) -> PhaseResult:
    """The title says why this run was stopped, so its part of a soak does not."""
    if phase.soak is None or phase.soak.has_required_time:
        return phase
    segments = []
    for segment in phase.soak.segments:
        segments.append(replace(segment, end_text="stopped") if segment.run == run else segment)
    return replace(phase, soak=replace(phase.soak, segments=tuple(segments)))


def _is_bottleneck_needed(outcome: Outcome, phases: Sequence[PhaseResult]) -> bool:
    """A stop names its cause in the title, and a finding in FIX. A pass below every limit has no bottleneck."""
    if outcome is not Outcome.COMPLETED or _is_soak(phases):
        return False
    for phase in phases:
        if phase.verdict is Verdict.FAIL:
            return not any(finding.severity is Verdict.FAIL for finding in phase.findings)
    passed = [phase for phase in phases if phase.verdict is Verdict.PASS]
    return any(phase.capacity and phase.capacity.exceeded is not None for phase in passed)
