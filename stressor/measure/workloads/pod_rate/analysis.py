"""Evaluate a `pod_rate` phase that is no capacity search."""

from collections.abc import Iterator

from stressor.base.common.results import Finding, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence
from stressor.measure.workloads.base.paced_pods import evaluate_fixed_levels, list_outcomes
from stressor.measure.workloads.pod_rate.fill import is_fill
from stressor.measure.workloads.pod_rate.fill_analysis import evaluate_fill_phase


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
