"""Evaluate a capacity search from the trials that the controller recorded.

The controller's rule has already chosen the answer (I9). It stands only if the idle cluster was well afterwards.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import cast

from stressor.base.common.codes import Code
from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity, CurveGap, CurvePoint, Finding, Measurement, PhaseResult
from stressor.base.common.search_results import (
    IDLE_LEVEL,
    SearchLimit,
    SearchSummary,
    SearchTrial,
    TrialOutcome,
    TrialPurpose,
)
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_amount
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective, Ramp, RampStopReason
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.engine.controller.capacity.levels import format_level
from stressor.engine.controller.capacity.rule import SERVED_SHARE, list_good_rises
from stressor.measure.workloads.base.analysis import PhaseEvidence, sort_findings
from stressor.measure.workloads.base.limiting_component import (
    LimitingComponent,
    find_limiting_component,
    list_limit_tries,
)
from stressor.measure.workloads.base.metric import CAPACITY
from stressor.measure.workloads.base.requests import describe_first_outage, describe_outage_during
from stressor.measure.workloads.base.search_spec import Answer, AnswerDetails, AnswerLimit, SearchSpec
from stressor.measure.workloads.base.spec import Params

SEARCH_SOURCE = "capacity search"
CONFIRMING_PURPOSES = frozenset({TrialPurpose.CONFIRM, TrialPurpose.OUTLAST_STALLS})
FALSE_CONFIRMATION_RATE = 0.05
"""With enough requests, at most this share of holds have no miss at a level that only just meets the objective."""
MAX_STALL_CHANCE = 0.01
"""Stalls follow the level if those at random times would all fall into its trials less often than this."""
_LIMITS = {
    RampStopReason.BRACKETED: SearchLimit.OBJECTIVE,
    RampStopReason.NEAR_GATE: SearchLimit.MARGIN,
    RampStopReason.SATURATED: SearchLimit.SATURATED,
    RampStopReason.CEILING: SearchLimit.CEILING,
    RampStopReason.SHORTFALL: SearchLimit.GENERATOR,
    RampStopReason.INVALID_STEP: SearchLimit.NOT_MEASURED,
}
CLUSTER_LIMITS = (SearchLimit.OBJECTIVE, SearchLimit.MARGIN, SearchLimit.SATURATED)
_FAILURE_CODES = {
    RampStopReason.BRACKETED: Code.CAPACITY_BELOW_LOWEST_LEVEL,
    RampStopReason.NEAR_GATE: Code.CAPACITY_BELOW_LOWEST_LEVEL,
    RampStopReason.SATURATED: Code.CAPACITY_BELOW_LOWEST_LEVEL,
    RampStopReason.OUT_OF_MEMORY: Code.CAPACITY_OUT_OF_MEMORY,
}
"""Without an answer, these ends fail the phase. Every other leaves it inconclusive."""
_DIAGNOSE_ADVICE = "run `stressor diagnose`, and remove the cause before you measure again"
_FAILURE_ADVICE = {
    Code.CAPACITY_BELOW_LOWEST_LEVEL: _DIAGNOSE_ADVICE,
    Code.CAPACITY_OUT_OF_MEMORY: "check that the node and its pods have recovered before you run the phase again",
}


def evaluate_search(phase: PhaseEvidence, spec: SearchSpec) -> PhaseResult:
    """Build a search's result from its trials and from the details that its kind adds."""
    assert phase.ramp is not None
    ramp, nodes = phase.ramp, phase.steps[0].nodes
    damage = _describe_damage(phase, ramp, spec)
    component = LimitingComponent() if damage else _find_component(phase, spec)
    answer = None if damage else _find_answer(phase, component)
    details = spec.find_details(phase, answer)
    failure, reasons = None, [damage] if damage else []
    if not damage and answer is None:
        failure, reasons = _explain_missing_answer(phase, component, details)
    failures = (failure,) if failure else details.faults
    findings, measurements = (*failures, *details.findings), details.measurements

    verdict, measured = Verdict.FAIL if failures else Verdict.UNKNOWN, "no answer"
    carried, exceeded, limited_by = None, None, ""
    if damage or details.withdrawal or (details.faults and not failure):
        # Nothing that rests on the trials' outcome may remain.
        summary = SearchSummary(None, _get_judged_type(phase), phase.trials, node=details.node or "")
    elif answer is None:
        best = _find_highest_unrefuted(phase.trials)
        summary = _summarize_missing_answer(phase, best, component, details)
        if best is not None:
            measured += f"; {format_level(ramp, best.level)} held for {best.held_s:.0f} s, unconfirmed"
    else:
        limit = details.limit or answer.limit
        summary = _summarize_answer(phase, ramp, answer, component, details)
        verdict = Verdict.PASS
        holds = list_confirmations(phase)
        is_saturated = any(hold.is_saturated for hold in holds)
        amount = format_amount(answer.carried, ramp.unit) if is_saturated else format_level(ramp, holds[0].level)
        measured = details.measured or f"confirmed {amount}"
        carried, exceeded, limited_by = answer.carried, limit.exceeded, limit.limited_by
        name = CAPACITY.name.format(unit=spec.metric_unit)
        measurements = (Measurement(name, carried, SEARCH_SOURCE, n=summary.sent), *measurements)
        findings = (*findings, *_report_few_requests(phase, summary))

    scope = details.scope or f"on {format_name_list(nodes)}"
    curve, gaps = _build_curve(phase.trials)
    return PhaseResult(
        phase.phase,
        phase.kind,
        verdict,
        measured,
        bottleneck=failures[0].text if failures else "",
        measurements=measurements,
        reasons=(details.withdrawal, *reasons) if details.withdrawal else tuple(reasons),
        findings=sort_findings(findings),
        capacity=Capacity(
            spec.resource, ramp.unit, scope, carried, exceeded, ramp.available, limited_by, search=summary
        ),
        curve=curve,
        curve_gaps=gaps,
    )


def _find_component(phase: PhaseEvidence, spec: SearchSpec) -> LimitingComponent:
    """Join what the load and the signals show. A slow etcd slows the load too, so the load's view must not hide it."""
    if _is_limit_a_disturbance(phase):
        return LimitingComponent()
    limit = find_limit_trial(phase)
    if limit is not None and limit.margin_signal == HEALTH_SIGNAL:
        # Whatever else was busy, the answer is the load at which this service still answers.
        return LimitingComponent((f"the service {limit.failed_service}",))
    confirmed = next(iter(list_confirmations(phase)), None)
    is_write_rate = spec.is_write_rate(cast(Params, phase.steps[0].params))
    from_signals = find_limiting_component(phase, limit, confirmed, is_write_rate=is_write_rate)
    from_load = spec.find_component(phase)
    return replace(from_signals, names=(*from_load.names, *from_signals.names), advice=from_load.advice)


def _describe_damage(phase: PhaseEvidence, ramp: Ramp, spec: SearchSpec) -> str:
    """Describe what the journal lacks for an answer, or return "". A lost trial could be one that missed (I11)."""
    for trial in phase.trials:
        is_planned = 0 <= trial.level < len(ramp.levels) and trial.value == ramp.levels[trial.level].value
        if trial.level != IDLE_LEVEL and not is_planned:
            return f"the journal's trial of step {trial.step} has a level that the plan lacks"
    stop = phase.ramp_stop
    if stop is None or stop.confirmed_level is None:
        return ""
    if stop.reason not in _LIMITS:
        return f"the journal has an answer for a search that could not reach one: {stop.detail}"
    judged_steps = {trial.step for trial in phase.trials}
    for step in phase.steps:
        if step.index not in judged_steps:
            return f"the journal lacks the trial of step {step.index}"
    confirmations = list_confirmations(phase)
    if not confirmations:
        return "the journal lacks the trial that confirmed the answer"
    if spec.achieved_metric and not all(trial.achieved and trial.achieved > 0 for trial in confirmations):
        return f"the load reported no {spec.achieved_metric} while the answer was confirmed"
    return ""


def _describe_refutation(phase: PhaseEvidence) -> str:
    """Describe why the confirmed level is no answer after all, or return ""."""
    assert phase.ramp_stop is not None
    assert phase.ramp_stop.confirmed_level is not None
    covered = {trial.step for trial in phase.trials if trial.level <= phase.ramp_stop.confirmed_level}
    # An outage may begin after its step was judged, and end before the idle cluster's second try (I12).
    outage = describe_first_outage(phase, [step for step in phase.steps if step.index in covered])
    return outage or _describe_idle_problem(phase)


def _list_final_checks(phase: PhaseEvidence) -> list[SearchTrial]:
    """Return the checks of the idle cluster after the last load. A watch between two levels is none of them."""
    checks = []
    for trial in phase.trials:
        if trial.purpose is TrialPurpose.IDLE_AFTER:
            checks.append(trial)
        else:
            checks.clear()
    return checks


def _describe_idle_problem(phase: PhaseEvidence) -> str:
    checks = _list_final_checks(phase)
    if not checks:
        is_skipped = phase.ramp_stop is not None and phase.ramp_stop.skips_idle_check
        return "" if is_skipped and phase.has_later_good_check else "the idle cluster passed no check after the search"
    # Credit forgives a few misses, but not an outage, whichever level ran last.
    problem = describe_outage_during(phase, (checks[0].from_s, checks[-1].to_s))
    if checks[-1].is_good and not problem:
        return ""
    return f"after the search, the idle cluster was not good: {problem or checks[-1].detail}"


def list_confirmations(phase: PhaseEvidence) -> list[SearchTrial]:
    """Return the holds of the answer whose load ran to its end, and so has a result."""
    return [trial for trial in _list_holds(phase) if trial.is_good]


def _list_holds(phase: PhaseEvidence) -> list[SearchTrial]:
    """Return the holds that the answer rests on, with those that a stall ended."""
    level = None if phase.ramp_stop is None else phase.ramp_stop.confirmed_level
    holds: list[SearchTrial] = []
    for trial in phase.trials:
        if trial.level != level:
            continue
        if trial.credit is not None:
            holds += [] if trial.is_pace_suspected or trial.outcome is TrialOutcome.INVALID else [trial]
        elif trial.outcome is TrialOutcome.MISSED or trial.is_transient:
            holds.clear()  # Without credit, a level started again after a miss.
        elif trial.is_good:
            holds.append(trial)
    return [trial for trial in holds if trial.purpose in CONFIRMING_PURPOSES]


def find_limit_trial(phase: PhaseEvidence) -> SearchTrial | None:
    """Return the trial that showed what ended the search. The ceiling has none."""
    step = None if phase.ramp_stop is None else phase.ramp_stop.limit_step
    return next((trial for trial in phase.trials if step is not None and trial.step == step), None)


def _is_limit_a_disturbance(phase: PhaseEvidence) -> bool:
    """Return whether the search ended on stalls or a slow fsync that need not come from its load (I12)."""
    limit = find_limit_trial(phase)
    if limit is None or not limit.is_transient:
        return False
    return len(list_limit_tries(phase, limit)) < 2 or _can_chance_explain_stalls(phase, limit)


def _can_chance_explain_stalls(phase: PhaseEvidence, limit: SearchTrial) -> bool:
    """A fill has few trials, and each is long. A cluster that stalls by itself can fail several of them."""
    ramp = phase.ramp
    # A self-paced fill writes to the API all the time, so its stalls are the API's limit.
    if ramp is None or ramp.rules is None or ramp.stride > 1 or ramp.rules.is_self_paced:
        return False
    stalled = [trial for trial in phase.trials if trial.has_stall and not trial.is_pace_suspected]
    if limit.is_transient and any(trial.level < limit.level for trial in stalled):
        return True
    if not (limit.has_stall and limit.is_transient):
        return False
    at_limit_s = sum(trial.to_s - trial.from_s for trial in phase.trials if trial.level >= limit.level)
    total_s = sum(trial.to_s - trial.from_s for trial in phase.trials)
    return total_s <= 0 or (at_limit_s / total_s) ** len(stalled) > MAX_STALL_CHANCE


def _find_answer(phase: PhaseEvidence, component: LimitingComponent) -> Answer | None:
    stop = phase.ramp_stop
    if stop is None or stop.confirmed_level is None or _describe_refutation(phase):
        return None
    ended_by, limit_trial = _LIMITS[stop.reason], find_limit_trial(phase)
    is_bounded = ended_by in CLUSTER_LIMITS and not _is_limit_a_disturbance(phase)
    exceeded = limit_trial.value if limit_trial is not None and is_bounded else None
    limited_by = "" if limit_trial is None else limit_trial.detail or limit_trial.shortfall or stop.detail
    confirmations, achieved = _list_holds(phase), []
    for trial in list_confirmations(phase):
        if trial.achieved is not None:
            # Requests that a bounded generator could not send would have queued at a real client.
            achieved.append(round(SERVED_SHARE * trial.achieved, 1) if trial.is_saturated else trial.achieved)
    has_totals = all(trial.total_sent is not None and trial.total_missed is not None for trial in confirmations)
    return Answer(
        carried=min((confirmations[0].value, *achieved)),
        limit=AnswerLimit(ended_by, limited_by, "; ".join(component.names), exceeded),
        confirmed_s=sum(trial.held_s for trial in confirmations),
        total_sent=sum(trial.total_sent or 0 for trial in confirmations) if has_totals else None,
        total_missed=sum(trial.total_missed or 0 for trial in confirmations) if has_totals else None,
    )


def _summarize_answer(
    phase: PhaseEvidence, ramp: Ramp, answer: Answer, component: LimitingComponent, details: AnswerDetails
) -> SearchSummary:
    confirmations, limit = _list_holds(phase), details.limit or answer.limit
    p99s_s = [trial.p99_s for trial in confirmations if trial.p99_s is not None]
    # 0.2 called a search disturbed only after its long hold. Its trials have no totals.
    counts_stalls = any(trial.total_sent or trial.purpose is TrialPurpose.OUTLAST_STALLS for trial in confirmations)
    has_stall = any(trial.has_stall and trial.level <= confirmations[0].level for trial in phase.trials)
    reached_before, reached_after = None, None
    if (
        ramp.rules
        and ramp.rules.is_rate
        and details.has_throughput
        and answer.limit.ended_by is not SearchLimit.CEILING
    ):
        reached_before, reached_after = _find_throughputs(phase.trials)
    return SearchSummary(
        limit.ended_by,
        _get_judged_type(phase),
        phase.trials,
        confirmed_s=answer.confirmed_s,
        sent=sum(trial.sent for trial in confirmations),
        missed=sum(trial.missed for trial in confirmations),
        p99_s=max(p99s_s) if len(p99s_s) == len(confirmations) else None,
        is_disturbed=counts_stalls and has_stall,
        component=limit.component,
        total_sent=answer.total_sent,
        total_missed=answer.total_missed,
        reached_before=reached_before,
        reached_after=reached_after,
        probe_writes_per_s=details.writes.probe_per_s,
        total_writes_per_s=details.writes.total_per_s,
        load_p99_s=details.writes.load_p99_s,
        pod_starts=details.pod_starts,
        etcd_fsync_s=component.etcd_fsync_s,
        has_several_components=len(component.names) > 1,
        start_times=details.start_times,
        node=_get_node(phase, details),
    )


def _summarize_missing_answer(
    phase: PhaseEvidence, best: SearchTrial | None, component: LimitingComponent, details: AnswerDetails
) -> SearchSummary:
    return SearchSummary(
        None,
        _get_judged_type(phase),
        phase.trials,
        unconfirmed=None if best is None else best.value,
        component="; ".join(component.names),
        etcd_fsync_s=component.etcd_fsync_s,
        has_several_components=len(component.names) > 1,
        node=_get_node(phase, details),
    )


def _get_judged_type(phase: PhaseEvidence) -> RequestType:
    return RequestType.WRITES if phase.has_probe_writes else RequestType.READS


def _get_node(phase: PhaseEvidence, details: AnswerDetails) -> str:
    if details.node is not None:
        return details.node
    nodes = phase.steps[0].nodes
    return nodes[0] if len(nodes) == 1 else ""


def _find_throughputs(trials: Sequence[SearchTrial]) -> tuple[float | None, float | None]:
    """Return what short trials reached before and after the confirmation."""
    served = [trial.achieved for trial in list_good_rises(trials) if trial.achieved is not None]
    rechecks = [trial for trial in trials if trial.purpose is TrialPurpose.RECHECK and trial.is_good]
    return max(served, default=None), rechecks[-1].achieved if rechecks else None


def get_provable_share(objective: Objective) -> float:
    """No number of requests shows 100%, so that is held to the default's share."""
    return objective.share if objective.share < 1 else DEFAULT_OBJECTIVE.share


def count_needed_requests(share: float) -> int:
    """A share of 99% needs 299 requests without a miss. With fewer, a worse level passes too often."""
    return math.ceil(math.log(FALSE_CONFIRMATION_RATE, share))


def _report_few_requests(phase: PhaseEvidence, summary: SearchSummary) -> list[Finding]:
    """The plan warns of a short `hold` too, but an operator may see only the report."""
    share = get_provable_share(phase.objective)
    sent, needed = summary.total_sent or summary.sent, count_needed_requests(share)
    # Without any request the probe was off, and a longer hold would not help.
    if sent == 0 or sent >= needed:
        return []
    text = f"the answer rests on {sent} requests; a claim of {share * 100:g}% needs {needed}"
    # A node that is full ends a self-paced fill, whatever the hold.
    advice = "" if summary.start_times else "raise the phase's `hold`"
    return [Finding(Verdict.PASS, text, advice, code=Code.CAPACITY_REQUESTS_FEW)]


def _explain_missing_answer(
    phase: PhaseEvidence, component: LimitingComponent, details: AnswerDetails
) -> tuple[Finding | None, list[str]]:
    """Return the finding that fails the phase, or else the reason why it is inconclusive."""
    stop = phase.ramp_stop
    if stop is None:
        return None, ["the run ended before the search did"]
    for check in _list_final_checks(phase):
        # Without credit, a check was too short to fail a cluster.
        is_first_fault = stop.reason is not RampStopReason.OUT_OF_MEMORY
        if check.outcome is TrialOutcome.MISSED and check.credit is not None and is_first_fault:
            text, advice = f"the cluster misses the objective without load: {check.detail}", _DIAGNOSE_ADVICE
            return Finding(Verdict.FAIL, text, advice, code=Code.IDLE_OBJECTIVE_MISSED), []
    if stop.confirmed_level is not None:
        return None, [_describe_refutation(phase)]
    if stop.reason not in _FAILURE_CODES:
        return None, [stop.detail]
    code, cause, limit = _FAILURE_CODES[stop.reason], stop.detail, find_limit_trial(phase)
    if limit is not None and _can_chance_explain_stalls(phase, limit):
        cause = f"the API stalled even at the lowest level, so the load need not be the cause: {limit.detail}"
    if code == Code.CAPACITY_BELOW_LOWEST_LEVEL and details.has_generator_failed:
        return None, [cause]
    # Without an answer the report has no LIMIT line, so the advice names the component.
    advice = (
        _advise_on_component(component)
        if code == Code.CAPACITY_BELOW_LOWEST_LEVEL and component.names
        else _FAILURE_ADVICE[code]
    )
    return Finding(Verdict.FAIL, cause, advice, code=code), []


def _advise_on_component(component: LimitingComponent) -> str:
    names = "; ".join(component.names)
    if component.includes_etcd:
        return f"run `stressor diagnose` to check what limited it ({names}), then measure again"
    return component.advice or f"check what limited it ({names}), then measure again"


def _find_highest_unrefuted(trials: Sequence[SearchTrial]) -> SearchTrial | None:
    """Return the highest good trial below every level whose last trial was not good."""
    latest = {trial.level: trial for trial in trials if trial.level != IDLE_LEVEL}
    best = None
    for level in sorted(latest):
        if not latest[level].is_good or latest[level].is_saturated:
            break
        best = latest[level]
    return best


def _build_curve(trials: Sequence[SearchTrial]) -> tuple[tuple[CurvePoint, ...], tuple[CurveGap, ...]]:
    """Return the worst server's p99 and misses by load. Of several trials at one level, the last counts."""
    series = "p99 of the slowest API server"
    latest = {trial.value: trial for trial in trials if trial.sent}
    points, gaps = [], []
    for load, trial in sorted(latest.items()):
        if trial.p99_s is not None:
            points.append(CurvePoint(series, load, trial.p99_s))
        if trial.p99_s is None or trial.missed:
            gaps.append(CurveGap(series, load, trial.missed))
    return tuple(points), tuple(gaps)
