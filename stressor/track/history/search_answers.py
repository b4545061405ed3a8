"""Record how a capacity search measured, and the range of its answer."""

from dataclasses import replace

from stressor.base.common.results import Capacity, Measurement
from stressor.base.common.search_results import SearchLimit, SearchSummary, TrialPurpose
from stressor.measure.workloads.base.paced_pods import SELF_PACED_PARAM
from stressor.measure.workloads.base.search_result import SEARCH_SOURCE
from stressor.track.history.model import AnswerRange, SearchConditions, SearchMethod

MAX_LEVEL_RATIO = 1.4
"""The next level is 25% higher, and a load may get only 90% of its own. A bad level further above the answer was
offered but never reached, and a range up to it would hide a real loss."""


def is_search_answer(source: str) -> bool:
    return source == SEARCH_SOURCE


def is_lower_bound(answer: Measurement) -> bool:
    """An answer's interval ends at the first bad level. Without one, the cluster may carry more."""
    return answer.high is None


def add_search_result(conditions: SearchConditions, capacity: Capacity, search: SearchSummary) -> SearchConditions:
    """Add the search's method, and the range and latency of its answer."""
    if not search.trials:
        return replace(conditions, method=None)
    if all(trial.total_sent is None for trial in search.trials):
        return conditions
    method = SearchMethod.FILL if SELF_PACED_PARAM in conditions.params else SearchMethod.SATURATION
    conditions = replace(conditions, method=method)
    if capacity.carried is None:
        return conditions
    confirmations = [trial for trial in search.trials if trial.purpose is TrialPurpose.CONFIRM and trial.is_good]
    return replace(
        conditions,
        answer_range=_build_answer_range(capacity.carried, capacity.exceeded, conditions.ceiling, search),
        p50_s=confirmations[-1].p50_s if confirmations else None,
        p99_s=search.p99_s,
    )


def _build_answer_range(held: float, exceeded: float | None, ceiling: float, search: SearchSummary) -> AnswerRange:
    reached = [rate for rate in (search.reached_before, search.reached_after) if rate is not None]
    loads = [held]
    if search.ended_by is SearchLimit.CEILING:
        loads.append(ceiling)
    elif search.ended_by is SearchLimit.SATURATED and reached:
        loads += reached
    elif exceeded is not None:
        # Without saturation, a short trial shows only a burst, which may be twice what the cluster can hold.
        loads.append(min(exceeded, MAX_LEVEL_RATIO * held))
    return AnswerRange(min(loads), max(loads))
