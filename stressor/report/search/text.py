"""A capacity search's answer and trials in words. The same words serve every report format and the live screen."""

from stressor.common.request_results import RequestType
from stressor.common.results import Capacity, PhaseResult
from stressor.common.search_results import ApiLimit, SearchLimit, SearchSummary, SearchTrial, TrialOutcome, TrialPurpose
from stressor.common.units import format_duration, format_number
from stressor.report.capacity import format_amount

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
_FULL_LOAD_SHARE = 0.9
"""If a load got less of its level, the report tells the two amounts apart."""


def get_search(phase: PhaseResult) -> SearchSummary | None:
    """Return the summary of a phase that is a capacity search."""
    return None if phase.capacity is None else phase.capacity.search


def get_miss_counts(result: SearchSummary | SearchTrial) -> tuple[int, int]:
    """Return the probe's missed and sent requests to all servers. A journal of 0.2 has only the worst server's."""
    if result.total_missed is None or result.total_sent is None:
        return result.missed, result.sent
    return result.total_missed, result.total_sent


def _find_filled_level(capacity: Capacity) -> float | None:
    """Return the ceiling to which a search filled its node. None for a rate, and for a search that ended lower."""
    search = capacity.search
    if search is None or search.ended_by is not SearchLimit.CEILING or capacity.unit not in NODE_UNITS:
        return None
    if capacity.unit != "cores":
        return capacity.carried
    # On a full node the load gets only the CPU that other processes leave, so `carried` is below the level.
    return max((trial.value for trial in search.trials if trial.is_good), default=capacity.carried)


def format_answer(capacity: Capacity) -> str:
    """Return the confirmed load with its unit. Without a bad level above it, the cluster may carry more."""
    if capacity.carried is None:
        return "no answer"
    if (filled := _find_filled_level(capacity)) is not None:
        return f"filled to {format_amount(filled, capacity.unit)}"
    amount = format_amount(capacity.carried, capacity.unit)
    return f"at least {amount}" if capacity.exceeded is None else amount


def describe_search_end(capacity: Capacity, search: SearchSummary) -> str:
    """Say what kept a search with an answer from going higher."""
    if search.api_limit is ApiLimit.ETCD_QUOTA:
        return "ended at the highest rate that etcd's quota allows"
    if search.ended_by is SearchLimit.CEILING:
        return "the objective held" if capacity.unit in NODE_UNITS else "ended at the ceiling"
    if search.ended_by is SearchLimit.NOT_MEASURED:
        return "a higher level could not be measured"
    if search.ended_by is SearchLimit.GENERATOR:
        return "ended at the generator's limit"
    if capacity.exceeded is None:
        return "one stall or slow fsync ended the search"
    level = format_amount(capacity.exceeded, capacity.unit)
    if capacity.unit != "bytes":
        level = format_amount(capacity.exceeded, "")
    if capacity.unit == "cores" and any(map(_is_below_its_level, search.trials)):
        # The answer is what the load got, so a bare number would read as a gap that the search left untested.
        level = f"trying to use {level}"
    if search.api_limit is ApiLimit.SERVER:
        level = f"ended at the server's limit: {level}"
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
    clauses += _list_load_details(capacity, search)
    for trial in search.trials:
        if trial.purpose is TrialPurpose.RECHECK and not trial.is_good:
            clauses.append(f"afterwards at {format_amount(trial.value, capacity.unit)}, {trial.detail}")
    return "; ".join(filter(None, (*clauses, *_list_conditions(search))))


def list_answer_caveats(capacity: Capacity, search: SearchSummary) -> list[str]:
    """Return the parts of the confirmation without which the answer would mislead."""
    clauses = (_describe_shortfall(capacity), _describe_writes(search), *_list_conditions(search))
    return list(filter(None, clauses))


def _list_conditions(search: SearchSummary) -> list[str]:
    conditions = ["disturbed"] if search.is_disturbed else []
    if search.judged is RequestType.READS:
        conditions.append("judged on reads")
    return conditions


def _describe_throughput(search: SearchSummary) -> str:
    amounts = []
    for reached, when in ((search.reached_before, "before"), (search.reached_after, "after")):
        if reached is not None:
            amounts.append(f"{format_number(reached, 3)} {when}")
    return f"reached {' and '.join(amounts)}" if amounts else ""


def _describe_shortfall(capacity: Capacity) -> str:
    filled = _find_filled_level(capacity)
    if filled is not None and capacity.carried is not None and capacity.carried < _FULL_LOAD_SHARE * filled:
        return f"the load got {format_amount(capacity.carried, capacity.unit)}"
    return ""


def _describe_writes(search: SearchSummary) -> str:
    if search.total_writes_per_s is None:
        return ""
    writes = f"{format_number(search.total_writes_per_s, 3)} writes/s"
    if search.probe_writes_per_s:
        writes += f", including the probe's {format_number(search.probe_writes_per_s, 2)}"
    return writes


def _list_load_details(capacity: Capacity, search: SearchSummary) -> list[str]:
    details = [_describe_shortfall(capacity)]
    if search.load_p99_s is not None:
        details.append(f"the load's own p99 {format_duration(search.load_p99_s)}")
    details.append(_describe_writes(search))
    if search.pod_starts is not None:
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
    held_s = [trial.held_s for trial in search.trials if trial.is_good and trial.value == search.unconfirmed]
    if search.unconfirmed is None or not held_s:
        return ""
    return f"{format_amount(search.unconfirmed, capacity.unit)} held {held_s[-1]:.0f} s, unconfirmed"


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
    clauses += filter(None, (trial.detail, trial.shortfall))
    return "; ".join(clauses)
