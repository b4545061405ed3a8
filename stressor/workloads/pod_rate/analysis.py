"""Evaluate a `pod_rate` phase."""

from collections.abc import Iterator
from dataclasses import replace
from typing import cast

from stressor.common.results import Finding, PhaseResult
from stressor.common.search_results import TrialOutcome
from stressor.model import Verdict
from stressor.workloads.base.analysis import PhaseEvidence, StepEvidence
from stressor.workloads.base.limiting_component import LimitingComponent
from stressor.workloads.base.paced_pods import NodeOutcome, evaluate_fixed_levels, list_outcomes, list_step_outcomes
from stressor.workloads.base.search_result import (
    FEW_POD_STARTS,
    SLOW_LONE_POD,
    find_limit_trial,
    list_confirmations,
    set_scope,
)
from stressor.workloads.base.spec import Params
from stressor.workloads.pod_rate.fill import is_fill
from stressor.workloads.pod_rate.fill_analysis import evaluate_fill_phase
from stressor.workloads.pod_rate.spec import (
    CONFIRMING_STARTS,
    LIMIT_PARAM,
    MAX_START_LIMIT_S,
    START_LIMIT_S,
    get_start_limit_s,
)


def evaluate_pod_rate_phase(phase: PhaseEvidence) -> PhaseResult:
    if any(is_fill(step.params) for step in phase.steps):
        return evaluate_fill_phase(phase)
    return evaluate_fixed_levels(phase, "pod-start-missed", _judge_shortfall)


def _judge_shortfall(step: StepEvidence) -> Iterator[Finding]:
    """A rate that was not offered in full is not shown to hold."""
    for outcome in list_outcomes(step):
        if outcome.shortfall:
            text = f"step {step.index} did not reach its rate: {outcome.shortfall}"
            yield Finding(Verdict.UNKNOWN, text, "lower `starts_per_s`", code="pod-rate-not-reached")
            return


def complete_result(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """Add the scope, what limited the rate, and how many starts confirm it."""
    nodes = phase.steps[0].nodes
    limit_s = get_start_limit_s(cast(Params, phase.steps[0].params))
    scope = f"per worker ({nodes[0]})" if len(nodes) == 1 else f"on {len(nodes)} workers"
    if limit_s != START_LIMIT_S:
        scope += f", each within {limit_s:g} s instead of {START_LIMIT_S:g} s"
    result = _advise_longer_limit(phase, _add_limit(phase, set_scope(result, scope)), limit_s)
    capacity = result.capacity
    assert capacity is not None
    assert capacity.search is not None
    if capacity.carried is None:
        return result
    starts = 0
    for trial in list_confirmations(phase):
        starts += sum(outcome.pods for outcome in list_step_outcomes(phase, trial.step))
    measured = f"{result.measured}: {starts} pods started, each within {limit_s:g} s"
    summary = replace(capacity.search, pod_starts=starts)
    result = replace(result, measured=measured, capacity=replace(capacity, search=summary))
    if starts >= CONFIRMING_STARTS:
        return result
    text = f"the answer rests on {starts} starts; a claim of 99% needs {CONFIRMING_STARTS}"
    note = Finding(Verdict.PASS, text, "raise the phase's `hold`", code=FEW_POD_STARTS)
    return replace(result, findings=(*result.findings, note))


def _advise_longer_limit(phase: PhaseEvidence, result: PhaseResult, limit_s: float) -> PhaseResult:
    """If a pod is late with none before it in the queue, no lower rate helps. Only the operator relaxes the limit."""
    lone_rate_per_s = len(phase.steps[0].nodes) / limit_s
    has_lone_miss = False
    for trial in phase.trials:
        if trial.step is not None and trial.outcome is TrialOutcome.MISSED and trial.value <= lone_rate_per_s:
            has_lone_miss |= any(outcome.component for outcome in list_step_outcomes(phase, trial.step))
    if not has_lone_miss or limit_s >= MAX_START_LIMIT_S:
        return result
    text = f"a pod took over {limit_s:g} s to start even without a queue, so this search does not show the node's rate"
    advice = f"to measure the rate, allow each pod {MAX_START_LIMIT_S} s"
    settings = (f"params.{LIMIT_PARAM}={MAX_START_LIMIT_S}",)
    finding = Finding(result.verdict, text, advice, code=SLOW_LONE_POD, settings=settings)
    return replace(result, findings=(*result.findings, finding))


def find_late_stage(phase: PhaseEvidence) -> LimitingComponent:
    late = _find_late_node(phase)
    return LimitingComponent() if late is None else LimitingComponent((late.component,))


def _find_late_node(phase: PhaseEvidence) -> NodeOutcome | None:
    """Return a node whose pod was late at a known stage, if a miss ended the search."""
    trial = find_limit_trial(phase)
    if trial is None or trial.outcome is not TrialOutcome.MISSED:
        return None
    return next((outcome for outcome in list_step_outcomes(phase, trial.step) if outcome.component), None)


def _add_limit(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    trial, capacity = find_limit_trial(phase), result.capacity
    assert capacity is not None
    if trial is None:
        return result
    if late := _find_late_node(phase):
        limited_by = f"{trial.detail} ({late.reason})" if late.reason else trial.detail
        return replace(result, capacity=replace(capacity, limited_by=limited_by))
    for outcome in list_step_outcomes(phase, trial.step):
        if trial.shortfall and outcome.shortfall:
            return replace(result, capacity=replace(capacity, limited_by=outcome.shortfall))
    return result
