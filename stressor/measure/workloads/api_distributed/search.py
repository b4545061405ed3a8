"""The capacity search of the `api_distributed` workload. The pods of one node share each level equally."""

from typing import cast

from stressor.base.common.search_results import SearchLimit, TrialOutcome
from stressor.base.model.plans import LoadLimit, Objective
from stressor.base.model.signals import Comparison
from stressor.engine.controller.capacity.trial import MIN_HELD_SHARE
from stressor.measure.workloads.api_distributed import budget, parse, planning, spec
from stressor.measure.workloads.base import api_rate
from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.api_answer import measure_write_rates
from stressor.measure.workloads.base.search_result import find_limit_trial, list_confirmations
from stressor.measure.workloads.base.search_spec import Answer, AnswerDetails, AnswerLimit, SearchSpec
from stressor.measure.workloads.base.spec import Params


def build_limits(params: Params, objective: Objective) -> tuple[LoadLimit, ...]:
    """Slow reads are a miss too. They can use up the pod's requests in flight, which would look like a shortfall."""
    reads = LoadLimit(parse.READ_P99, "the load's read p99", Comparison.ABOVE, objective.within_s)
    return (*api_rate.build_request_limits(objective, has_writes=spec.get_write_percent(params) > 0), reads)


def find_details(phase: PhaseEvidence, answer: Answer | None) -> AnswerDetails:
    """Name the API servers in the scope, instead of the generator's node."""
    params = cast(Params, phase.steps[0].params)
    target = f"on {params.get(spec.SERVER_NAMES) or ', '.join(spec.list_servers(params))}"
    node = str(params.get(spec.SERVER_NAMES, ""))
    if len(spec.list_servers(params)) > 1:
        target, node = f"{target} together", ""
    scope = f"{target}, {api_rate.describe_writes(spec.get_write_percent(params))}"
    if late_start := _describe_late_start(phase):
        return AnswerDetails(scope=scope, withdrawal=late_start)
    # The controller treated such a level as a margin, so that it was not repeated. It says nothing about the API.
    is_terminated = _is_generator_terminated(phase)
    return AnswerDetails(
        scope=scope,
        node=node,
        limit=AnswerLimit(SearchLimit.GENERATOR, answer.limit.limited_by, "") if answer and is_terminated else None,
        has_generator_failed=is_terminated,
        has_throughput=not _has_staggered_trial(phase),
        writes=measure_write_rates(phase, answer, spec.get_write_percent(params)),
    )


def _has_staggered_trial(phase: PhaseEvidence) -> bool:
    """Pods that ran together for under half of a short trial do not show that the server reached their sum (I12)."""
    held_by_step_s = {trial.step: trial.held_s for trial in phase.trials if trial.is_good}
    for step in phase.steps:
        spread_s = max((load.metrics.get(parse.START_SPREAD, 0.0) for load in step.results), default=0.0)
        if step.index in held_by_step_s and spread_s > held_by_step_s[step.index] / 2:
            return True
    return False


def _describe_late_start(phase: PhaseEvidence) -> str:
    """The pods' rates add up only while all of them run. Otherwise the server never had the confirmed load (I12)."""
    results_by_step = {step.index: step.results for step in phase.steps}
    for trial in list_confirmations(phase):
        if trial.step is None:
            continue
        allowed_s = (1 - MIN_HELD_SHARE) * trial.held_s
        for result in results_by_step.get(trial.step, ()):
            spread_s = result.metrics.get(parse.START_SPREAD)
            if spread_s is not None and spread_s > allowed_s:
                return (
                    f"the generator's pods started {spread_s:.0f} s apart (limit {allowed_s:.0f} s):"
                    " lower `pods`, or raise `hold`"
                )
    return ""


def _is_generator_terminated(phase: PhaseEvidence) -> bool:
    """Return whether only the generator's OOM kill or eviction ended the search.

    A generator also grows when the API is slow, but then writes miss.
    """
    trial = find_limit_trial(phase)
    if trial is None or trial.outcome is not TrialOutcome.MARGIN or trial.missed or trial.margin_signal:
        return False
    results = [result for step in phase.steps if step.index == trial.step for result in step.results]
    return any(result.termination for result in results)


SEARCH = SearchSpec(
    resource=api_rate.RESOURCE,
    metric_unit=api_rate.METRIC_UNIT,
    start=api_rate.START_PER_S,
    ceiling=spec.DEFAULT_CEILING_PER_S,
    # The bound on its backlog keeps a level above the limit from building a queue.
    skipped_rises=3,
    build_limits=build_limits,
    achieved_metric=api_rate.OFFERED,
    is_rate=True,
    is_write_rate=lambda params: spec.get_write_percent(params) > 0,
    backlog_metric=parse.MEAN_LATENCY,
    complete_phase=planning.add_search_server,
    fit_to_etcd_space=budget.fit_to_etcd_space,
    build_fallback_phase=budget.build_fallback_phase,
    compute_default_budget=budget.compute_default_budget,
    find_details=find_details,
)
