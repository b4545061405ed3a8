"""The capacity search of the `api` workload, whose generator ends at a low rate."""

from typing import cast

from stressor.base.common.search_results import SearchLimit
from stressor.base.common.text import format_name_list
from stressor.base.model.plans import LoadLimit, Objective
from stressor.base.model.signals import Comparison
from stressor.measure.workloads.api import rates, spec
from stressor.measure.workloads.api.step_stats import API_SERVED_TOPIC
from stressor.measure.workloads.base import api_rate
from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.api_answer import measure_write_rates
from stressor.measure.workloads.base.search_spec import Answer, AnswerDetails, AnswerLimit, SearchSpec
from stressor.measure.workloads.base.spec import Params


def build_limits(params: Params, objective: Objective) -> tuple[LoadLimit, ...]:
    """Each client sends one request at a time, so a slow server lowers the rate. That is a miss, not a shortfall."""
    blocked = LoadLimit(
        rates.BLOCKED_RATIO_METRIC,
        "requests not sent while the clients waited for answers",
        Comparison.ABOVE,
        api_rate.MAX_ERROR_RATIO,
    )
    return (*api_rate.build_request_limits(objective, has_writes=spec.get_write_percent(params) > 0), blocked)


def find_details(phase: PhaseEvidence, answer: Answer | None) -> AnswerDetails:
    """At the generator's cap no higher ceiling can be set, so the generator ended the search."""
    assert phase.ramp is not None
    write_percent = spec.get_write_percent(cast(Params, phase.steps[0].params))
    limit = None
    if answer and answer.limit.ended_by is SearchLimit.CEILING and phase.ramp.levels[-1].value >= spec.MAX_RATE_PER_S:
        cause = f"stressor itself sends at most {spec.MAX_RATE_PER_S} requests/s"
        limit = AnswerLimit(SearchLimit.GENERATOR, cause, answer.limit.component)
    return AnswerDetails(
        scope=f"{_describe_target(phase)}, {api_rate.describe_writes(write_percent)}",
        node="" if _is_through_endpoint(phase) else None,
        limit=limit,
        writes=measure_write_rates(phase, answer, write_percent * len(phase.steps[0].nodes)),
    )


def _is_through_endpoint(phase: PhaseEvidence) -> bool:
    facts = [fact for step in phase.steps for fact in step.get_facts(API_SERVED_TOPIC)]
    return phase.workers_only or any(fact.get("through_endpoint") for fact in facts)


def _describe_target(phase: PhaseEvidence) -> str:
    nodes = phase.steps[0].nodes
    if _is_through_endpoint(phase):
        return "through the API endpoint" if len(nodes) == 1 else "per API server, through the API endpoint"
    return f"on {nodes[0]}" if len(nodes) == 1 else f"on each of {format_name_list(nodes)}"


SEARCH = SearchSpec(
    resource=api_rate.RESOURCE,
    metric_unit=api_rate.METRIC_UNIT,
    start=api_rate.START_PER_S,
    ceiling=spec.MAX_RATE_PER_S,
    build_limits=build_limits,
    achieved_metric=api_rate.OFFERED,
    is_rate=True,
    is_write_rate=lambda params: spec.get_write_percent(params) > 0,
    find_details=find_details,
)
