"""A capacity search's answer and trials in words. The same words serve every report format and the live screen."""

from collections.abc import Sequence

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity
from stressor.base.common.search_results import (
    ApiLimit,
    SearchLimit,
    SearchSummary,
    SearchTrial,
    Stall,
    TrialOutcome,
    TrialPurpose,
)
from stressor.base.common.text import format_elapsed
from stressor.base.common.units import format_amount, format_duration, format_number
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.measure.workloads.base.pod_fill import STUCK_AFTER_S
from stressor.measure.workloads.base.search_result import CLUSTER_LIMITS

NODE_UNITS = frozenset({"cores", "bytes", "pods"})
"""A search in one of these units fills a node. Every other search measures a rate."""
_PURPOSES = {
    TrialPurpose.IDLE_BEFORE: "idle before",
    TrialPurpose.RISE: "rise",
    TrialPurpose.BISECT: "bisect",
    TrialPurpose.REPRODUCE: "repeat",
    TrialPurpose.CONFIRM: "confirm",
    TrialPurpose.OUTLAST_STALLS: "hold after stalls",
    TrialPurpose.RECHECK: "recheck",
    TrialPurpose.IDLE_AFTER: "idle after",
}
_OUTCOMES = {
    TrialOutcome.GOOD: "good",
    TrialOutcome.MISSED: "missed the objective",
    TrialOutcome.MARGIN: "reached a safety margin",
    TrialOutcome.INVALID: "not measured",
}
_NOT_CONFIRMED = "not confirmed"
"""A trial ends at its first few misses. They are too few to show that the level misses the objective (I12)."""
_NOT_SERVED = "not served in full"
_ENDS = {
    SearchLimit.OBJECTIVE: "more load failed",
    SearchLimit.MARGIN: "more load came close to a safety limit",
    SearchLimit.SATURATED: "the server cannot keep up with more",
    SearchLimit.CEILING: "stressor's ceiling ended the search",
    SearchLimit.GENERATOR: "stressor could not produce more load",
    SearchLimit.NOT_MEASURED: "more load could not be measured",
}
_FULL_NODE_SHARE = 0.99
_FULL_LOAD_SHARE = 0.9
"""If a load got less of its level, the report tells the two amounts apart."""


def get_miss_counts(result: SearchSummary | SearchTrial) -> tuple[int, int]:
    """Return the probe's missed and sent requests to all servers. A journal of 0.2 has only the worst server's."""
    if result.total_missed is None or result.total_sent is None:
        return result.missed, result.sent
    return result.total_missed, result.total_sent


def _is_node_full(capacity: Capacity, search: SearchSummary) -> bool:
    """Return whether a CPU search reached all of the node. Its load gets only what other processes leave."""
    if capacity.unit != "cores" or search.ended_by is not SearchLimit.CEILING or not capacity.available:
        return False
    return any(trial.is_good and trial.value >= _FULL_NODE_SHARE * capacity.available for trial in search.trials)


def is_ended_by_disturbance(capacity: Capacity, search: SearchSummary) -> bool:
    return capacity.exceeded is None and search.ended_by in CLUSTER_LIMITS


def format_answer(capacity: Capacity) -> str:
    """Return the amount to plan with. Without a bad level above it, the cluster may carry more."""
    if capacity.carried is None:
        return "no answer"
    amount = format_amount(capacity.carried, capacity.unit)
    is_all = capacity.search is not None and _is_node_full(capacity, capacity.search)
    return amount if is_all or capacity.exceeded is not None else f"at least {amount}"


def describe_scope(capacity: Capacity, search: SearchSummary) -> str:
    """One node's figure is no total: other nodes share the control plane, and were not loaded (I12)."""
    if not search.node:
        return capacity.scope
    if search.like_nodes is None:
        return f"{capacity.scope} (this node only)"
    others = {0: "no other is", 1: "1 other is"}.get(search.like_nodes, f"{search.like_nodes} others are")
    return f"{capacity.scope} (this node only; {others} like it)"


def describe_search_end(capacity: Capacity, search: SearchSummary) -> str:
    """Say what kept a search with an answer from going higher."""
    if search.api_limit is ApiLimit.ETCD_QUOTA:
        return f"{_ENDS[SearchLimit.CEILING]}: etcd's quota allows no higher rate"
    if _is_node_full(capacity, search):
        return "that is all the CPU that was free"
    if search.ended_by is SearchLimit.GENERATOR and search.start_times:
        return f"limited by {search.component}"
    service = _find_limiting_service(search)
    if is_ended_by_disturbance(capacity, search):
        cause = f"one failure of the service {service}" if service else "a stall or slow fsync"
        return f"{cause} ended the search, and need not come from this load"
    if service:
        return f"the service {service} fails under more load"
    if search.ended_by is SearchLimit.SATURATED and search.start_times:
        return "the node starts no more"
    return "" if search.ended_by is None else _ENDS[search.ended_by]


def _find_limiting_service(search: SearchSummary) -> str:
    """Return the health check whose failure was the search's last margin, or ""."""
    margins = [trial for trial in search.trials if trial.outcome is TrialOutcome.MARGIN]
    is_limit = search.ended_by is SearchLimit.MARGIN and margins and margins[-1].margin_signal == HEALTH_SIGNAL
    return margins[-1].failed_service if is_limit else ""


def describe_start_times(search: SearchSummary) -> str:
    times = search.start_times
    if times is None:
        return ""
    slowest = f"over {STUCK_AFTER_S:g} s" if times.slowest_s is None else format_duration(times.slowest_s)
    timely = f"{times.timely_pods} of {times.pods} within {times.limit_s:g} s"
    return f"median start {format_duration(times.median_s)}, slowest {slowest}, {timely}"


def _describe_bad_level(capacity: Capacity, search: SearchSummary) -> str:
    if capacity.exceeded is None or capacity.exceeded == capacity.carried:
        return ""
    level = format_amount(capacity.exceeded, capacity.unit)
    if capacity.unit == "cores" and any(map(_is_below_its_level, search.trials)):
        # The answer is what the load got, so a bare number would read as a gap that the search left untested.
        level = f"trying to use {level}"
    if search.ended_by is SearchLimit.SATURATED:
        return f"{level} {_NOT_SERVED}"
    if search.ended_by is SearchLimit.MARGIN:
        return f"{level} {_OUTCOMES[TrialOutcome.MARGIN]}"
    return f"{level} {_NOT_CONFIRMED}"


def _is_below_its_level(trial: SearchTrial) -> bool:
    return trial.is_good and trial.achieved is not None and trial.achieved < _FULL_LOAD_SHARE * trial.value


def describe_confirmation(capacity: Capacity, search: SearchSummary) -> str:
    """Give counts and duration, never a confidence: stalls make the requests depend on each other."""
    missed, sent = get_miss_counts(search)
    requests = f"{missed:,} of {sent:,} missed"
    if search.p99_s is not None:
        requests += f", p99 {format_duration(search.p99_s)}"
    if capacity.unit in NODE_UNITS or capacity.carried is None:
        clauses = [f"confirmed for {search.confirmed_s:.0f} s: {requests}"]
    else:
        held = f"held {format_amount(capacity.carried, capacity.unit)} for {search.confirmed_s:.0f} s"
        clauses = [held, _describe_throughput(search), requests]
    clauses += [*_list_load_details(search), _describe_bad_level(capacity, search)]
    for trial in search.trials:
        if trial.purpose is TrialPurpose.RECHECK and not trial.is_good:
            clauses.append(f"afterwards at {format_amount(trial.value, capacity.unit)}, {trial.detail}")
    clauses += _list_conditions(search)
    for trial in search.trials:
        if trial.stalls:
            load = "without load" if trial.step is None else f"under {format_amount(trial.value, capacity.unit)}"
            clauses.append(f"{_describe_stalls(trial.stalls)} {load}")
    return "; ".join(filter(None, clauses))


def _describe_stalls(stalls: Sequence[Stall]) -> str:
    times = (f"for {stall.length_s:.0f} s at {format_elapsed(stall.from_s)}" for stall in stalls)
    return f"stalled {', '.join(times)}" if stalls else ""


def list_answer_caveats(search: SearchSummary) -> list[str]:
    """Return the parts of the confirmation without which the answer would mislead."""
    clauses = (_describe_writes(search), *_list_conditions(search))
    return list(filter(None, clauses))


def _list_conditions(search: SearchSummary) -> list[str]:
    conditions = ["the API also stalled at this load or below"] if search.is_disturbed else []
    if search.judged is RequestType.READS:
        conditions.append("judged on reads")
    return conditions


def _describe_throughput(search: SearchSummary) -> str:
    amounts = []
    for reached, when in ((search.reached_before, "before"), (search.reached_after, "after")):
        if reached is not None:
            amounts.append(f"{format_number(reached, 3)} {when}")
    return f"reached {' and '.join(amounts)}" if amounts else ""


def _describe_writes(search: SearchSummary) -> str:
    if search.total_writes_per_s is None:
        return ""
    writes = f"{format_number(search.total_writes_per_s, 3)} writes/s"
    if search.probe_writes_per_s:
        writes += f", including the probe's {format_number(search.probe_writes_per_s, 2)}"
    return writes


def _list_load_details(search: SearchSummary) -> list[str]:
    details = []
    if search.load_p99_s is not None:
        details.append(f"the load's own p99 {format_duration(search.load_p99_s)}")
    details.append(_describe_writes(search))
    if search.pod_starts is not None and search.start_times is None:
        details.append(f"{search.pod_starts:,} {'pod' if search.pod_starts == 1 else 'pods'} started")
    return details


def _describe_outcome(trial: SearchTrial) -> str:
    if trial.is_good and trial.is_saturated:
        return _NOT_SERVED
    if trial.outcome is TrialOutcome.MISSED and trial.step is not None:
        return _NOT_CONFIRMED
    return _OUTCOMES[trial.outcome]


def describe_unconfirmed(capacity: Capacity, search: SearchSummary) -> str:
    """Name the highest good level of a search without an answer; "" if it had none."""
    good = [trial for trial in search.trials if trial.is_good and trial.value == search.unconfirmed]
    if search.unconfirmed is None or not good:
        return ""
    held_s = sum(trial.held_s for trial in good if trial.purpose is TrialPurpose.CONFIRM) or good[-1].held_s
    return f"{format_amount(search.unconfirmed, capacity.unit)} held {held_s:.0f} s, unconfirmed"


def describe_trial(trial: SearchTrial, unit: str) -> str:
    subject = _PURPOSES[trial.purpose]
    if trial.step is not None:
        subject += f" at {format_amount(trial.value, unit)}"
    clauses = [f"{subject}: {_describe_outcome(trial)}"]
    if trial.sent:
        p99 = "unknown" if trial.p99_s is None else format_duration(trial.p99_s)
        missed, sent = get_miss_counts(trial)
        requests = f"{missed:,} of {sent:,} missed"
        if trial.total_sent is None:
            clauses.append(f"{requests} on {trial.server} in {trial.held_s:.0f} s, p99 {p99}")
        else:
            clauses.append(f"{requests} in {trial.held_s:.0f} s, p99 {p99} on {trial.server}")
    clauses += filter(None, (trial.detail, trial.shortfall, _describe_stalls(trial.stalls)))
    return "; ".join(clauses)
