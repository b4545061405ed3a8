"""Tell a regression from a change of the loaded nodes.

A series continues when nodes come and go, because an autoscaled cluster would otherwise never have a baseline. A worse
value that only other nodes show may be a regression or may be those nodes, so it is neither a failure nor a pass.
"""

from collections.abc import Sequence
from dataclasses import replace

from stressor.common.text import format_compact, format_name_list
from stressor.regression.model import MetricSeries, RunHistory
from stressor.stats.changepoint import MIN_DATA_POINTS, ChangePoint, ChangeStatus, MetricEvaluation

RUNS_TO_CONFIRM = 2


def is_seen_only_on_other_nodes(metric: MetricSeries, change: ChangePoint, run_count: int) -> bool:
    """Return whether an unresolved regression lacks runs that are worse on the nodes of its baseline.

    Only the first `run_count` runs are considered.
    """
    if not metric.nodes or not change.regression or change.status is ChangeStatus.RESOLVED:
        return False
    good_runs, bad_runs = [], []
    for index, value in enumerate(metric.values[:run_count]):
        if value is None:
            continue
        is_bad = abs(value - change.after) < abs(value - change.before)
        if index < change.first_after and not is_bad:
            good_runs.append(index)
        elif index >= change.first_after and is_bad:
            bad_runs.append(index)
    # Unrecorded nodes never excuse a regression (I11).
    baseline_nodes = {metric.nodes[index] for index in good_runs[-MIN_DATA_POINTS:] if metric.nodes[index]}
    if not baseline_nodes:
        return False
    alike_runs = [index for index in bad_runs if not metric.nodes[index] or metric.nodes[index] in baseline_nodes]
    return len(alike_runs) < min(RUNS_TO_CONFIRM, len(bad_runs))


def flag_node_changes(
    history: RunHistory, metric: MetricSeries, evaluation: MetricEvaluation, since: int = 0
) -> MetricEvaluation:
    """Remove the regressions that only other nodes show. One from run `since` on makes the metric unknown."""
    changes, reason = [], evaluation.unknown
    for change in evaluation.changes:
        if not is_seen_only_on_other_nodes(metric, change, len(history.runs)):
            changes.append(change)
        elif change.first_after >= since:
            reason = _describe_undecided_change(history, metric, change)
    return replace(evaluation, changes=tuple(changes), unknown=reason)


def _describe_undecided_change(history: RunHistory, metric: MetricSeries, change: ChangePoint) -> str:
    levels = f"{format_compact(change.before)} -> {format_compact(change.after)}"
    first_run = history.runs[change.first_after].name
    nodes = describe_node_change(metric.nodes[change.last_before :]) or "the loaded nodes changed"
    return f"worse since run {first_run} ({levels}), but {nodes}: run on the earlier nodes, or acknowledge the change"


def describe_node_change(nodes_by_run: Sequence[tuple[str, ...]]) -> str:
    """Describe the first change in the recorded nodes of these runs; "" if there is none."""
    distinct = list(dict.fromkeys(nodes for nodes in nodes_by_run if nodes))
    if len(distinct) < 2:
        return ""
    return f"the loaded nodes changed from {format_name_list(distinct[0])} to {format_name_list(distinct[1])}"
