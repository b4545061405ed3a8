"""The capacity search of a node's CPU: how busy the node may be, with the etcd role and the weight that it had."""

import math
from collections.abc import Iterator, Sequence

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_number
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.measure.workloads.base import cpu_stress
from stressor.measure.workloads.base.analysis import (
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    TimeWindow,
    describe_missing_readings,
)
from stressor.measure.workloads.base.scaling import UsableResources
from stressor.measure.workloads.base.search_result import list_confirmations
from stressor.measure.workloads.base.search_spec import Answer, AnswerDetails, SearchSpec
from stressor.measure.workloads.base.spec import Params

MIN_ETCD_MEMBERS = 3
"""With fewer, one starved member costs the quorum."""
MAX_FREE_SHARE = 0.9
"""Of the node's unrequested CPU. The rest lets small pods still be scheduled there."""


def fit_request(params: Params, nodes: Sequence[UsableResources]) -> Params:
    """Return the `max_request` that lets the load's pod be scheduled. Unknown free CPU counts as none (I11)."""
    if params.get("request_level") is not True:
        return {}
    free_cores = [(node.free.cpu_cores if node.free else None) or 0.0 for node in nodes]
    cores = min(MAX_FREE_SHARE * min(free_cores, default=0.0), cpu_stress.get_max_request_cores(params))
    return {"max_request": f"{math.floor(round(1000 * max(cores, cpu_stress.MIN_REQUEST_CORES), 6))}m"}


def validate_plan(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Load with a large request can starve etcd. A member counts only if the gates watch its health."""
    members = {host.name for host in list_etcd_hosts(inventory.hosts)}
    watched = members.intersection(plan.sources.get("etcd_has_leader", ()))
    for step in plan.steps:
        if step.kind != cpu_stress.KIND or step.params.get("request_level") is not True:
            continue
        loaded = [node for node in step.nodes if node in members]
        if len(loaded) > 1:
            yield (
                f"phase {step.phase}: `request_level` could starve {len(loaded)} etcd members at once "
                f"({format_name_list(loaded)}): place it on one of them"
            )
        elif loaded and len(watched) < MIN_ETCD_MEMBERS:
            yield (
                f"phase {step.phase}: `request_level` could starve etcd on {loaded[0]}, and the run watches "
                f"{len(watched)} etcd members (minimum {MIN_ETCD_MEMBERS}): remove it, or place the phase on a worker"
            )


def describe_risks(step: Step) -> Iterator[str]:
    if step.params.get("request_level") is True:
        yield "the load requests as much CPU as it uses, so it takes CPU from other pods, and new ones may not fit"


def find_details(phase: PhaseEvidence, answer: Answer | None) -> AnswerDetails:
    nodes = phase.steps[0].nodes
    locations = format_name_list(_describe_node(phase, node) for node in nodes)
    scope = f"on {locations}, with a request of {_format_request(phase)}"
    if answer is not None and (node := _find_former_leader(phase)):
        finding = _report_followers_answer(node, answer.carried)
        return AnswerDetails(scope=scope, withdrawal=finding.text, findings=(finding,))
    # The objective is about writes, and reads say little about etcd's write path.
    if answer is None or answer.limit.exceeded is None or not phase.has_probe_writes:
        return AnswerDetails(scope=scope)
    # `exceeded` is the offered load. Pods on a saturated node get less.
    offered, carried = format_number(answer.limit.exceeded, 3), format_number(answer.carried, 3)
    text = f"when pods on {format_name_list(nodes)} tried to use {offered} cores, {answer.limit.limited_by}"
    advice = f"keep pod CPU usage there below {carried} cores, with CPU limits, a quota or a taint"
    return AnswerDetails(scope=scope, findings=(Finding(Verdict.PASS, text, advice, code=Code.CPU_LIMIT_FOUND),))


def _find_former_leader(phase: PhaseEvidence) -> str:
    """Return a loaded node that led etcd during the search, but not throughout the confirmation; or else ""."""
    holds = [TimeWindow(trial.from_s, trial.to_s) for trial in list_confirmations(phase)]
    since_idle_check = TimeWindow(phase.trials[0].from_s, holds[-1].to_s)
    for node in phase.steps[0].nodes:
        series = phase.series.get(("etcd_is_leader", node))
        if series is None or 1.0 not in series.get_values(since_idle_check):
            continue
        if any(0.0 in series.get_values(hold) for hold in holds):
            return node
    return ""


def _report_followers_answer(node: str, cores: float) -> Finding:
    """A busy follower slows no write, so its load says nothing about the leader's node (I12)."""
    ceiling = format_number(cores, 3)
    text = f"etcd's leader moved away from {node}, so {ceiling} cores were confirmed only on a follower"
    advice = "search on the new leader, below the load at which the leader moved"
    return Finding(Verdict.UNKNOWN, text, advice, "cpu-leader-moved", settings=(f"ramp.to={ceiling}",))


def _describe_node(phase: PhaseEvidence, node: str) -> str:
    """Name the node with the etcd role that it had from the first load to the last."""
    series = phase.series.get(("etcd_is_leader", node))
    if series is None:
        has_api_server = (READYZ_LATENCY_SIGNAL, node) in phase.series
        return f"{node} (no etcd)" if has_api_server else f"{node} (worker)"
    holds = [step.held for step in phase.steps if step.held is not None]
    roles = set(series.get_values(TimeWindow(phase.steps[0].ordered_s, holds[-1].to_s))) if holds else set()
    if len(roles) > 1:
        return f"{node} (etcd's leader for part of the search)"
    if not roles or any(describe_missing_readings(series, hold) for hold in holds if hold.length_s > series.period_s):
        return f"{node} (etcd role unknown)"
    return f"leader {node}" if roles == {1.0} else f"follower {node}"


def _format_request(phase: PhaseEvidence) -> str:
    """Format the request of the step that confirmed the answer, or else of the last step."""
    confirming = {trial.step for trial in list_confirmations(phase)}
    step = next((step for step in phase.steps if step.index in confirming), phase.steps[-1])
    return f"{1000 * cpu_stress.compute_request_cores(step.params):.0f}m"


SEARCH = SearchSpec(
    resource="CPU",
    metric_unit="cores",
    start="25%",
    ceiling="100%",
    skipped_rises=2,
    achieved_metric=cpu_stress.BUSY_CORES_METRIC,
    fit_params=fit_request,
    find_details=find_details,
)
