"""The details of a search for the pod start rate: how long the starts took, and what limited their rate."""

from dataclasses import replace

from stressor.base.common.search_results import SearchLimit, SearchTrial, StartTimes
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base import pod_fill
from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.limiting_component import LimitingComponent
from stressor.measure.workloads.base.paced_pods import (
    NODE_COMPONENT,
    SCHEDULER,
    NodeOutcome,
    is_self_paced,
    list_step_outcomes,
    report_lost_pods,
    report_obstacle,
)
from stressor.measure.workloads.base.search_result import find_limit_trial, list_confirmations
from stressor.measure.workloads.base.search_spec import Answer, AnswerDetails, AnswerLimit
from stressor.measure.workloads.pod_rate import start_rate
from stressor.measure.workloads.pod_rate.fill_timings import MEDIAN_METRIC, NEAR_RATE_LIMIT, SLOWEST_METRIC

QUEUED_RATIO = 1.3
"""If pods that start together take this many times as long as those that start alone, they wait for the node."""
MAX_CREATION_S = 0.5
"""An idle Job controller creates a pod in under half of that."""
_NEEDED_METRICS = {
    start_rate.STARTED_METRIC,
    start_rate.TIMELY_METRIC,
    start_rate.STUCK_METRIC,
    start_rate.LONE_METRIC,
    start_rate.CREATION_METRIC,
    MEDIAN_METRIC,
    SLOWEST_METRIC,
}


def find_component(phase: PhaseEvidence) -> LimitingComponent:
    """Name the stage at which a pod was late, or else the API if it missed its objective."""
    trial = find_limit_trial(phase)
    if trial is None or trial.is_good:
        return LimitingComponent()
    if trial.total_missed and is_self_paced(phase.steps[0].params):
        return LimitingComponent(("the API",))
    stages = [outcome.component for outcome in list_step_outcomes(phase, trial.step) if outcome.component]
    return LimitingComponent(tuple(stages[:1]))


def find_details(phase: PhaseEvidence, answer: Answer | None) -> AnswerDetails:
    findings = list(report_lost_pods(phase)) if is_self_paced(phase.steps[0].params) else []
    if answer is None:
        return AnswerDetails(findings=tuple(findings))
    confirmations = list_confirmations(phase)
    starts = sum(outcome.pods for trial in confirmations for outcome in list_step_outcomes(phase, trial.step))
    limit_s = start_rate.get_start_limit_s(phase.steps[0].params)
    if not is_self_paced(phase.steps[0].params):
        # Up to release 0.3, a search rose until one pod was late.
        scope = f"on {format_name_list(phase.steps[0].nodes)}, each within {limit_s:g} s"
        return AnswerDetails(scope=scope, pod_starts=starts)

    # The slowest fill is the answer.
    trial = min(confirmations, key=lambda confirmation: confirmation.achieved or 0.0)
    outcomes = list_step_outcomes(phase, trial.step)
    if not outcomes or not outcomes[0].metrics.keys() >= _NEEDED_METRICS:
        return AnswerDetails(
            withdrawal=f"the journal lacks the start times of step {trial.step}", findings=tuple(findings)
        )
    limit_trial, limit = find_limit_trial(phase), None
    if limit_trial is None:
        limit = _find_limit_of_fill(answer.carried, trial, outcomes[0])
    elif answer.limit.exceeded is not None and limit_trial.achieved:
        # The level of that fill was only its cap.
        limit = replace(answer.limit, exceeded=max(limit_trial.achieved, answer.carried))
    for outcome in outcomes:
        if outcome.reason:
            text = f"{outcome.node} started {outcome.pods} pods, but others did not start: {outcome.reason}"
            findings.append(report_obstacle(outcome, text, Verdict.FAIL))
    return AnswerDetails(
        measured=f"{starts} pods started, {answer.carried:g} a second",
        limit=limit,
        findings=tuple(findings),
        pod_starts=starts,
        start_times=_build_start_times(outcomes[0], limit_s),
    )


def _build_start_times(outcome: NodeOutcome, limit_s: float) -> StartTimes:
    """Pods beyond the limit of a full node are no starts. Those that were stuck before it was full are late."""
    metrics = outcome.metrics
    stuck = int(metrics[start_rate.STUCK_METRIC])
    if outcome.is_node_full:
        stuck = int(metrics.get(start_rate.EARLY_STUCK_METRIC, 0))
    return StartTimes(
        pods=int(metrics[start_rate.STARTED_METRIC]) + stuck,
        timely_pods=int(metrics[start_rate.TIMELY_METRIC]),
        limit_s=limit_s,
        median_s=metrics[MEDIAN_METRIC],
        slowest_s=None if stuck else metrics[SLOWEST_METRIC],
    )


def _find_limit_of_fill(carried: float, trial: SearchTrial, outcome: NodeOutcome) -> AnswerLimit | None:
    """Say what set the pace of a fill that met the objective. Only a queue shows that it was the node (I12)."""
    metrics = outcome.metrics
    together_s, alone_s = metrics[MEDIAN_METRIC], metrics[start_rate.LONE_METRIC]
    creation_s = metrics[start_rate.CREATION_METRIC]
    if carried >= NEAR_RATE_LIMIT * trial.value:
        return None  # The search's own ceiling set the pace.
    took = format_duration(together_s)
    scheduling_s = metrics.get(start_rate.SCHEDULING_METRIC)
    if scheduling_s is not None:
        took += f" (scheduler: {format_duration(scheduling_s)})"
    waits_for_scheduler = scheduling_s is not None and scheduling_s > together_s / 2
    if together_s >= QUEUED_RATIO * alone_s and not waits_for_scheduler:
        cause = f"a start took {took} among others, and {format_duration(alone_s)} alone"
        return AnswerLimit(SearchLimit.SATURATED, cause, NODE_COMPONENT, exceeded=carried)
    if waits_for_scheduler:
        cause, component = f"a start took {took}", SCHEDULER
    elif creation_s > MAX_CREATION_S:
        cause = f"it took {format_duration(creation_s)} to create a pod; see kube-controller-manager's --kube-api-qps"
        component = "the Job controller"
    elif outcome.is_node_full:
        cause, component = f"{outcome.node} was full after {outcome.pods} pods, which ended the fill", "a full node"
    elif metrics[start_rate.STUCK_METRIC] > 1:
        cause = f"pods were not ready within {pod_fill.STUCK_AFTER_S:g} s, which ended the fill"
        component = "pods that did not start"
    else:
        cause = f"no queue formed with up to {pod_fill.MAX_PODS_IN_PROGRESS} of them; a slow node gets fewer"
        component = "the pods in flight"
    return AnswerLimit(SearchLimit.GENERATOR, cause, component)
