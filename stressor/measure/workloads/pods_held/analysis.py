"""Evaluate a `pods_held` phase.

Too few Ready pods are a limit of the cluster only where Kubernetes gave a reason. Otherwise the node may just be slow
to start them, and could hold more.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import cast

from stressor.access.kube.job import MIB
from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.common.search_results import SearchLimit
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, find_invalid_reasons
from stressor.measure.workloads.base.fill_rules import READY_METRIC
from stressor.measure.workloads.base.paced_pods import (
    ADDRESSES_EXHAUSTED,
    NodeOutcome,
    evaluate_fixed_levels,
    list_outcomes,
    list_step_outcomes,
    report_lost_pods,
    report_obstacle,
    size_idle_pod,
)
from stressor.measure.workloads.base.search_result import find_limit_trial, list_confirmations
from stressor.measure.workloads.base.search_spec import Answer, AnswerDetails, AnswerLimit
from stressor.measure.workloads.base.spec import Params
from stressor.measure.workloads.pod_rate.fill import LIMIT_PARAM


def evaluate_pods_held_phase(phase: PhaseEvidence) -> PhaseResult:
    result = evaluate_fixed_levels(phase, Code.PODS_NOT_HELD, _judge_shortfall)
    counts = []
    for step in phase.steps:
        pods_by_node = {outcome.node: outcome.pods for outcome in list_outcomes(step)}
        if pods_by_node and pods_by_node.keys() == set(step.nodes) and not find_invalid_reasons(phase, step):
            counts.append((min(pods_by_node.values()), sum(pods_by_node.values()), step.nodes))
    if not counts:
        return result
    pods, total, nodes = max(counts)
    if result.has_finding(ADDRESSES_EXHAUSTED):
        # An assessment takes this for the most pods that fit on a worker.
        result = replace(result, measurements=(Measurement(READY_METRIC, pods, "the fullest step's emptiest node"),))
    noun = "pod" if pods == 1 else "pods"
    measured = f"{pods} Ready {noun} held per worker ({format_name_list(nodes)})"
    return replace(result, measured=f"{measured}, {total} in total" if len(nodes) > 1 else measured)


def _judge_shortfall(step: StepEvidence) -> Iterator[Finding]:
    for outcome in list_outcomes(step):
        if outcome.shortfall:
            severity = Verdict.FAIL if outcome.reason else Verdict.UNKNOWN
            finding = report_obstacle(outcome, _describe_shortfall(outcome), severity)
            # The phase asked for these pods, so a full node fails it too.
            code = "pods-do-not-fit" if finding.code == Code.FILL_LIMITED else finding.code
            yield replace(finding, severity=severity, advice=f"{finding.advice}; or lower `held_pods`", code=code)


def _describe_shortfall(outcome: NodeOutcome) -> str:
    if outcome.reason:
        return f"{outcome.node} could start no more than {outcome.pods} pods: {outcome.reason}"
    return f"{outcome.node} got only {outcome.pods} pods: {outcome.shortfall}"


def find_details(phase: PhaseEvidence, answer: Answer | None) -> AnswerDetails:
    """Return the scope, and what kept a node from holding more."""
    assert phase.ramp is not None
    scope, trial = _describe_scope(phase.steps[0], phase.ramp.available), find_limit_trial(phase)
    findings = list(report_lost_pods(phase))
    if trial is None or not trial.shortfall or answer is None:
        return AnswerDetails(scope=scope, findings=tuple(findings))
    outcomes = list_step_outcomes(phase, trial.step)
    # The answer is the lowest count of any node, so only such a node explains it.
    limiting = [outcome for outcome in outcomes if outcome.shortfall and outcome.pods == answer.carried]
    limit = None
    # A shortfall that the confirmation did not repeat was no limit.
    if limiting and trial in list_confirmations(phase):
        outcome = max(limiting, key=lambda outcome: bool(outcome.reason))
        limit = _find_node_limit(answer, outcome)
        severity = Verdict.FAIL if outcome.reason else Verdict.PASS
        findings.append(report_obstacle(outcome, _describe_shortfall(outcome), severity))
    measured = f"confirmed {answer.carried:g} Ready pods per worker"
    return AnswerDetails(scope=scope, limit=limit, measured=measured, findings=tuple(findings))


def _describe_scope(step: StepEvidence, fitting_pods: float | None) -> str:
    pod = size_idle_pod(cast(Params, step.params))
    size = f"{pod.cpu_request_cores * 1000:g}m CPU and {pod.memory_request_bytes / MIB:g} MiB"
    scope = f"of {size} on {'each of ' if len(step.nodes) > 1 else ''}{format_name_list(step.nodes)}"
    if LIMIT_PARAM in step.params and fitting_pods:
        return f"{scope}, where {fitting_pods:g} fit because of {step.params[LIMIT_PARAM]}"
    return scope


def _find_node_limit(answer: Answer, outcome: NodeOutcome) -> AnswerLimit:
    if not outcome.reason:
        return replace(answer.limit, limited_by=_describe_shortfall(outcome))
    return AnswerLimit(SearchLimit.OBJECTIVE, _describe_shortfall(outcome), outcome.component, float(outcome.pods + 1))
