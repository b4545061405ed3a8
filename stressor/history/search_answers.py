"""Compare the answers of capacity searches across runs: which were measured alike, and what a difference means."""

import math
from dataclasses import replace

from stressor.common.results import Capacity, Measurement
from stressor.common.search_results import SearchLimit, SearchSummary, TrialPurpose
from stressor.common.text import format_name_list
from stressor.common.units import format_duration
from stressor.history.model import AnswerRange, SearchConditions, SearchMethod, StoredRun
from stressor.objective.render import format_objective
from stressor.report.capacity import format_amount
from stressor.report.search.text import NODE_UNITS
from stressor.workloads.base import api_rate
from stressor.workloads.base.paced_pods import SELF_PACED_PARAM
from stressor.workloads.base.search_result import SEARCH_SOURCE
from stressor.workloads.base.search_spec import DEFAULT_REPEAT_SPREAD
from stressor.workloads.registry import WORKLOADS

CEILING_TOLERANCE = 0.1
"""A ceiling that is a share of spare memory or of etcd's free quota is never the same twice."""
MAX_LEVEL_RATIO = 1.4
"""The next level is 25% higher, and a load may get only 90% of its own. A bad level further above the answer was
offered but never reached, and a range up to it would hide a real loss."""
MIN_LATENCY_RATIO, MIN_LATENCY_CHANGE_S = 1.5, 0.005
"""The median latency at a ceiling must differ by both. Its p99 rests on a few requests, so it decides nothing."""


def is_search_answer(source: str) -> bool:
    return source == SEARCH_SOURCE


def get_repeat_spread(measurement: str) -> float:
    """Return the share by which two answers with this name must differ to count as a change."""
    searches = [workload.search for workload in WORKLOADS if workload.search]
    spreads = [search.repeat_spread for search in searches if search.measurement == measurement]
    return max(spreads, default=DEFAULT_REPEAT_SPREAD)


def is_within_api_spread(old: Measurement, new: Measurement) -> bool:
    """Such a difference is neither proven nor dismissed, so that a real loss still does not pass."""
    lower, higher = sorted((old.value or 0.0, new.value or 0.0))
    return new.name == api_rate.MEASUREMENT and lower >= (1 - api_rate.UNPROVEN_LOSS) * higher


def is_lower_bound(answer: Measurement) -> bool:
    """An answer's interval ends at the first bad level. Without one, the cluster may carry more."""
    return answer.high is None


def get_search_conditions(run: StoredRun, phase: str) -> SearchConditions | None:
    return None if run.conditions is None else run.conditions.searches.get(phase)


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


def is_latency_higher(old_s: float | None, new_s: float | None) -> bool:
    """Return whether a median API latency rose by more than two runs of one cluster differ."""
    if old_s is None or new_s is None:
        return False
    return new_s > MIN_LATENCY_RATIO * old_s and new_s - old_s > MIN_LATENCY_CHANGE_S


def describe_ceiling_latency(old: SearchConditions, new: SearchConditions) -> str:
    """Compare the probe's latency in two like searches that both held their ceiling; otherwise return ""."""
    if {old.ended_by, new.ended_by} != {SearchLimit.CEILING} or old.p50_s is None or new.p50_s is None:
        return ""
    result = "no change in latency is shown"
    if is_latency_higher(old.p50_s, new.p50_s) or is_latency_higher(new.p50_s, old.p50_s):
        result = f"{new.judged} are {'slower' if new.p50_s > old.p50_s else 'faster'}"
    text = f"at that load, {result}: median {format_duration(old.p50_s)} -> {format_duration(new.p50_s)}"
    if old.p99_s is not None and new.p99_s is not None:
        text += f", p99 {format_duration(old.p99_s)} -> {format_duration(new.p99_s)}"
    return text


def find_search_difference(old: SearchConditions, new: SearchConditions) -> str:
    """Return why two searches answered different questions, or "".

    Node names are left out: etcd's leader moves, and an upgrade may replace every node. A node's size shows in the
    ceiling.
    """
    if old.method and new.method and old.method is not new.method:
        return f"stressor's search method changed from {old.method} to {new.method}"
    if old.probe_rate_per_s != new.probe_rate_per_s:
        return "the latency probe's rate during the search changed"
    old_objective, new_objective = (format_objective(search.objective, search.judged) for search in (old, new))
    if old_objective != new_objective:
        return f"the objective changed from {old_objective} to {new_objective}"
    if old.kind != new.kind:
        return f"the load generator changed from {old.kind} to {new.kind}"
    changed = [name for name in sorted({*old.params, *new.params}) if old.params.get(name) != new.params.get(name)]
    if changed:
        return f"the load's parameters changed: {format_name_list(changed)}"
    if len(old.nodes) != len(new.nodes):
        return f"the number of loaded nodes changed from {len(old.nodes)} to {len(new.nodes)}"
    if not math.isclose(old.ceiling, new.ceiling, rel_tol=CEILING_TOLERANCE) and not _is_far_below_ceiling(old, new):
        old_ceiling, new_ceiling = (format_amount(search.ceiling, search.unit) for search in (old, new))
        return f"the ceiling changed from {old_ceiling} to {new_ceiling}"
    return ""


def _is_far_below_ceiling(old: SearchConditions, new: SearchConditions) -> bool:
    """Return whether the lower of two ceilings had no part in its search's answer."""
    if new.unit in NODE_UNITS and set(old.nodes) != set(new.nodes):
        return False  # Another node with another ceiling has another size.
    lower, higher = sorted((old, new), key=lambda search: search.ceiling)
    # One run without an answer must not end the series.
    answer = lower.answer_range or higher.answer_range
    return answer is not None and answer.high < (1 - CEILING_TOLERANCE) * lower.ceiling


def find_series_break(run: StoredRun, latest: StoredRun, phase: str) -> str:
    """Return why the answer of `run` is no baseline for that of `latest`, or ""."""
    old, new = get_search_conditions(run, phase), get_search_conditions(latest, phase)
    if old is None or new is None:
        return ""
    if new.ended_by is SearchLimit.GENERATOR and old.ended_by is not SearchLimit.GENERATOR:
        return "the load generator ended the latest search, so a lower answer is not the cluster's"
    if new.ended_by is SearchLimit.NOT_MEASURED and old.ended_by is not SearchLimit.NOT_MEASURED:
        return "the latest search could not measure a higher level, so a lower answer is not the cluster's"
    return find_search_difference(old, new)


def list_caveats(old: SearchConditions, new: SearchConditions) -> list[str]:
    """List what, besides a change in the cluster, could explain a difference between two like searches."""
    caveats = []
    if set(old.nodes) != set(new.nodes):
        caveats.append(f"A loaded {format_name_list(old.nodes)}, but B {format_name_list(new.nodes)}")
    caveats += [f"stalls disturbed {name}" for name, search in (("A", old), ("B", new)) if search.is_disturbed]
    return caveats
