"""Compare the answers of capacity searches across runs: which were measured alike, and what a difference means."""

import math

from stressor.common.results import Measurement
from stressor.common.search_results import SearchLimit
from stressor.common.text import format_name_list
from stressor.history.model import SearchConditions, StoredRun
from stressor.objective.render import format_objective
from stressor.report.capacity import format_amount
from stressor.workloads.base.search_result import SEARCH_SOURCE

REPEAT_SPREAD = 0.2
"""The assumed spread of repeated searches on an unchanged cluster. Nodes that share their cores can exceed it."""
CEILING_TOLERANCE = 0.1
"""A ceiling that is a share of spare memory or of etcd's free quota is never the same twice."""


def is_search_answer(source: str) -> bool:
    return source == SEARCH_SOURCE


def is_lower_bound(answer: Measurement) -> bool:
    """An answer's interval ends at the first bad level. Without one, the cluster may carry more."""
    return answer.high is None


def get_search_conditions(run: StoredRun, phase: str) -> SearchConditions | None:
    return None if run.conditions is None else run.conditions.searches.get(phase)


def find_search_difference(old: SearchConditions, new: SearchConditions) -> str:
    """Return why two searches answered different questions, or "".

    Node names are left out: etcd's leader moves, and an upgrade may replace every node. A node's size shows in the
    ceiling.
    """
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
    if not math.isclose(old.ceiling, new.ceiling, rel_tol=CEILING_TOLERANCE):
        old_ceiling, new_ceiling = (format_amount(search.ceiling, search.unit) for search in (old, new))
        return f"the ceiling changed from {old_ceiling} to {new_ceiling}"
    return ""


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
