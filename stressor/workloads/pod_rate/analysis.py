"""Evaluate a `pod_rate` phase."""

from collections.abc import Iterator
from dataclasses import replace

from stressor.common.results import Finding, PhaseResult
from stressor.common.search_results import TrialOutcome
from stressor.model import Verdict
from stressor.workloads.base.analysis import PhaseEvidence, StepEvidence
from stressor.workloads.base.paced_pods import evaluate_fixed_levels, list_outcomes, list_step_outcomes
from stressor.workloads.base.search_result import (
    find_component_from_signals,
    find_limit_trial,
    list_confirmations,
    set_component,
    set_scope,
)
from stressor.workloads.pod_rate.spec import CONFIRMING_STARTS, START_LIMIT_S


def evaluate_pod_rate_phase(phase: PhaseEvidence) -> PhaseResult:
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
    capacity = result.capacity
    assert capacity is not None
    workers = len(phase.steps[0].nodes)
    result = set_scope(result, f"on {workers} worker{'' if workers == 1 else 's'}")
    result = _add_limit(phase, result)
    if capacity.carried is None:
        return result
    starts = 0
    for trial in list_confirmations(phase):
        starts += sum(outcome.pods for outcome in list_step_outcomes(phase, trial.step))
    measured = f"{result.measured}: {starts} pods started, each within {START_LIMIT_S:g} s"
    result = replace(result, measured=measured)
    if starts >= CONFIRMING_STARTS:
        return result
    text = f"the answer rests on {starts} starts; a claim of 99% needs {CONFIRMING_STARTS}"
    note = Finding(Verdict.PASS, text, "raise the phase's `hold`", code="pod-starts-few")
    return replace(result, findings=(*result.findings, note))


def _add_limit(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    trial, capacity = find_limit_trial(phase), result.capacity
    assert capacity is not None
    if trial is None:
        return result
    for outcome in list_step_outcomes(phase, trial.step):
        if trial.shortfall and outcome.shortfall:
            return replace(result, capacity=replace(capacity, limited_by=outcome.shortfall))
        if trial.outcome is TrialOutcome.MISSED and outcome.component:
            limited_by = f"{trial.detail} ({outcome.reason})" if outcome.reason else trial.detail
            result = replace(result, capacity=replace(capacity, limited_by=limited_by))
            # A slow etcd delays every stage of a pod's start, so the late stage must not hide what the signals show.
            from_signals = find_component_from_signals(phase)
            return set_component(result, replace(from_signals, names=(outcome.component, *from_signals.names)))
    return result
