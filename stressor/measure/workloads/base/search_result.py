"""Evaluate a capacity search from the trials that the controller recorded.

The controller's rule has already chosen the answer (I9). It stands only if the idle cluster was well afterwards.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import cast

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity, Code, CurveGap, CurvePoint, Finding, Measurement, PhaseResult
from stressor.base.common.search_results import (
    IDLE_LEVEL,
    SearchLimit,
    SearchSummary,
    SearchTrial,
    TrialPurpose,
    list_good_trials_since_miss,
)
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Ramp, RampStop, RampStopReason
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.engine.controller.capacity.levels import format_level
from stressor.engine.controller.capacity.rule import is_fill, list_good_rises
from stressor.engine.controller.capacity.trial_limits import (
    CONFIRMING_PURPOSES,
    count_needed_requests,
    get_provable_share,
)
from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.limiting_component import (
    LimitingComponent,
    find_limiting_component,
    list_limit_tries,
)
from stressor.measure.workloads.base.requests import describe_first_outage, describe_outage_during
from stressor.measure.workloads.base.search_spec import SearchSpec
from stressor.measure.workloads.base.spec import Params

SEARCH_SOURCE = "capacity search"
BELOW_LOWEST_LEVEL = "capacity-below-lowest-level"
FEW_REQUESTS = "capacity-requests-few"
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
    RampStopReason.BRACKETED: BELOW_LOWEST_LEVEL,
    RampStopReason.NEAR_GATE: BELOW_LOWEST_LEVEL,
    RampStopReason.SATURATED: BELOW_LOWEST_LEVEL,
    RampStopReason.OUT_OF_MEMORY: Code.CAPACITY_OUT_OF_MEMORY,
}
"""Without an answer, these ends fail the phase. Every other leaves it inconclusive."""
_FAILURE_ADVICE = {
    BELOW_LOWEST_LEVEL: "run `stressor diagnose`, and remove the cause before you measure again",
    Code.CAPACITY_OUT_OF_MEMORY: "check that the node and its pods have recovered before you run the phase again",
}


def evaluate_search(phase: PhaseEvidence, spec: SearchSpec) -> PhaseResult:
    assert phase.ramp is not None
    ramp, stop = phase.ramp, phase.ramp_stop
    judged = RequestType.WRITES if phase.has_probe_writes else RequestType.READS
    nodes = phase.steps[0].nodes
    summary = SearchSummary(None, judged, phase.trials, node=nodes[0] if len(nodes) == 1 else "")
    scope = f"on {format_name_list(nodes)}"
    capacity = Capacity(spec.resource, ramp.unit, scope, None, None, ramp.available, search=summary)
    curve, gaps = _build_curve(phase.trials)
    result = PhaseResult(phase.phase, phase.kind, Verdict.UNKNOWN, "", capacity=capacity, curve=curve, curve_gaps=gaps)
    if damage := _describe_damage(phase, ramp, spec):
        return spec.complete_result(phase, withdraw_answer(result, damage))
    if stop is None or stop.confirmed_level is None or _describe_refutation(phase):
        result = _add_missing_answer(phase, ramp, result)
    else:
        result = _add_answer(phase, ramp, stop, spec, result)
    result = _set_component(result, _find_component(phase, spec))
    return _note_few_requests(phase, spec.complete_result(phase, result))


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


def set_scope(result: PhaseResult, scope: str) -> PhaseResult:
    assert result.capacity is not None
    return replace(result, capacity=replace(result.capacity, scope=scope))


def set_node(result: PhaseResult, node: str) -> PhaseResult:
    """Name the node that the answer is about, if that is not the load's. An empty name means none or several."""
    assert result.capacity is not None
    assert result.capacity.search is not None
    return replace(result, capacity=replace(result.capacity, search=replace(result.capacity.search, node=node)))


def _set_component(result: PhaseResult, component: LimitingComponent) -> PhaseResult:
    """Record what limited the search. Without an answer the report has no LIMIT line, so the advice names it."""
    assert result.capacity is not None
    assert result.capacity.search is not None
    names = "; ".join(component.names)
    summary = replace(result.capacity.search, component=names, etcd_fsync_s=component.etcd_fsync_s)
    summary = replace(summary, has_several_components=len(component.names) > 1)
    if component.includes_etcd:
        advice = f"run `stressor diagnose` to check what limited it ({names}), then measure again"
    else:
        advice = component.advice or f"check what limited it ({names}), then measure again"
    findings = list(result.findings)
    for index, finding in enumerate(findings):
        if names and finding.code == BELOW_LOWEST_LEVEL:
            findings[index] = replace(finding, advice=advice)
    return replace(result, capacity=replace(result.capacity, search=summary), findings=tuple(findings))


def withdraw_answer(result: PhaseResult, *reasons: str) -> PhaseResult:
    """Return the result as inconclusive, and without anything that rests on its answer. A FAIL stays one."""
    assert result.capacity is not None
    assert result.capacity.search is not None
    summary = SearchSummary(None, result.capacity.search.judged, result.capacity.search.trials)
    return replace(
        result,
        verdict=Verdict.FAIL if result.verdict is Verdict.FAIL else Verdict.UNKNOWN,
        measured="no answer",
        capacity=replace(result.capacity, carried=None, exceeded=None, limited_by="", search=summary),
        measurements=(),
        reasons=(*reasons, *result.reasons),
    )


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


def _describe_idle_problem(phase: PhaseEvidence) -> str:
    checks = [trial for trial in phase.trials if trial.purpose is TrialPurpose.IDLE_AFTER]
    if not checks:
        is_skipped = phase.ramp_stop is not None and phase.ramp_stop.skips_idle_check
        return "" if is_skipped and phase.has_later_good_trial else "the idle cluster was not checked after the search"
    # A second try forgives a few misses, but not an outage, whichever level ran last.
    problem = describe_outage_during(phase, (checks[0].from_s, checks[-1].to_s))
    if checks[-1].is_good and not problem:
        return ""
    return f"after the search, the idle cluster was not good: {problem or checks[-1].detail}"


def list_confirmations(phase: PhaseEvidence) -> list[SearchTrial]:
    """Return the good full-length trials that the answer rests on."""
    level = None if phase.ramp_stop is None else phase.ramp_stop.confirmed_level
    good_trials = list_good_trials_since_miss(phase.trials, level)
    return [trial for trial in good_trials if trial.purpose in CONFIRMING_PURPOSES]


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
    if ramp is None or ramp.rules is None or not is_fill(ramp) or ramp.rules.is_self_paced:
        return False
    stalled = [trial for trial in phase.trials if trial.has_stall and not trial.is_pace_suspected]
    if limit.is_transient and any(trial.level < limit.level for trial in stalled):
        return True
    if not (limit.has_stall and limit.is_transient):
        return False
    at_limit_s = sum(trial.to_s - trial.from_s for trial in phase.trials if trial.level >= limit.level)
    total_s = sum(trial.to_s - trial.from_s for trial in phase.trials)
    return total_s <= 0 or (at_limit_s / total_s) ** len(stalled) > MAX_STALL_CHANCE


def _add_totals(summary: SearchSummary, confirmations: Sequence[SearchTrial]) -> SearchSummary:
    """Add the requests to all servers, which the journals of 0.2 lack."""
    sent = missed = 0
    for trial in confirmations:
        if trial.total_sent is None or trial.total_missed is None:
            return summary
        sent += trial.total_sent
        missed += trial.total_missed
    return replace(summary, total_sent=sent, total_missed=missed)


def _add_throughputs(summary: SearchSummary) -> SearchSummary:
    served = [trial.achieved for trial in list_good_rises(summary.trials) if trial.achieved is not None]
    reached_after = None
    for trial in summary.trials:
        if trial.purpose is TrialPurpose.RECHECK and trial.is_good:
            reached_after = trial.achieved
    return replace(summary, reached_before=max(served, default=None), reached_after=reached_after)


def _add_answer(phase: PhaseEvidence, ramp: Ramp, stop: RampStop, spec: SearchSpec, result: PhaseResult) -> PhaseResult:
    confirmations = list_confirmations(phase)
    achieved = [trial.achieved for trial in confirmations if trial.achieved is not None]
    carried = min((confirmations[0].value, *achieved))
    ended_by, limit_trial = _LIMITS[stop.reason], find_limit_trial(phase)
    is_bounded = ended_by in CLUSTER_LIMITS and not _is_limit_a_disturbance(phase)
    exceeded = limit_trial.value if limit_trial is not None and is_bounded else None
    p99s_s = [trial.p99_s for trial in confirmations if trial.p99_s is not None]
    # 0.2 called a search disturbed only after its long hold. Its trials have no totals.
    counts_stalls = any(trial.total_sent or trial.purpose is TrialPurpose.OUTLAST_STALLS for trial in confirmations)
    has_stall = any(trial.has_stall and trial.level <= confirmations[0].level for trial in phase.trials)
    assert result.capacity is not None
    assert result.capacity.search is not None
    summary = replace(
        result.capacity.search,
        ended_by=ended_by,
        confirmed_s=sum(trial.held_s for trial in confirmations),
        sent=sum(trial.sent for trial in confirmations),
        missed=sum(trial.missed for trial in confirmations),
        p99_s=max(p99s_s) if len(p99s_s) == len(confirmations) else None,
        is_disturbed=counts_stalls and has_stall,
    )
    summary = _add_totals(summary, confirmations)
    if ramp.rules is not None and ramp.rules.is_rate and ended_by is not SearchLimit.CEILING:
        summary = _add_throughputs(summary)
    limited_by = "" if limit_trial is None else limit_trial.detail or limit_trial.shortfall
    capacity = replace(result.capacity, carried=carried, exceeded=exceeded, limited_by=limited_by, search=summary)
    return replace(
        result,
        verdict=Verdict.PASS,
        measured=f"confirmed {format_level(ramp, confirmations[0].level)}",
        capacity=capacity,
        measurements=(Measurement(spec.measurement, carried, SEARCH_SOURCE, n=summary.sent),),
    )


def _note_few_requests(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """The plan warns of a short `hold` too, but an operator may see only the report."""
    capacity = result.capacity
    if capacity is None or capacity.search is None or capacity.carried is None:
        return result
    share = get_provable_share(phase.objective)
    sent, needed = capacity.search.total_sent or capacity.search.sent, count_needed_requests(share)
    # Without any request the probe was off, and a longer hold would not help.
    if sent == 0 or sent >= needed:
        return result
    text = f"the answer rests on {sent} requests; a claim of {share * 100:g}% needs {needed}"
    # A node that is full ends a self-paced fill, whatever the hold.
    advice = "" if capacity.search.start_times else "raise the phase's `hold`"
    note = Finding(Verdict.PASS, text, advice, code=FEW_REQUESTS)
    return replace(result, findings=(*result.findings, note))


def _add_missing_answer(phase: PhaseEvidence, ramp: Ramp, result: PhaseResult) -> PhaseResult:
    stop = phase.ramp_stop
    assert result.capacity is not None
    assert result.capacity.search is not None
    best = _find_highest_unrefuted(phase.trials)
    summary = replace(result.capacity.search, unconfirmed=None if best is None else best.value)
    measured = "no answer"
    if best is not None:
        measured += f"; {format_level(ramp, best.level)} held for {best.held_s:.0f} s, unconfirmed"
    result = replace(result, measured=measured, capacity=replace(result.capacity, search=summary))
    if stop is None:
        return replace(result, reasons=("the run ended before the search did",))
    if stop.confirmed_level is not None:
        return replace(result, reasons=(_describe_refutation(phase),))
    if stop.reason not in _FAILURE_CODES:
        return replace(result, reasons=(stop.detail,))
    code = _FAILURE_CODES[stop.reason]
    cause, limit = stop.detail, find_limit_trial(phase)
    if limit is not None and _can_chance_explain_stalls(phase, limit):
        cause = f"the API stalled even at the lowest level, so the load need not be the cause: {limit.detail}"
    finding = Finding(Verdict.FAIL, cause, _FAILURE_ADVICE[code], code=code)
    return replace(result, verdict=Verdict.FAIL, bottleneck=cause, findings=(finding,))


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
