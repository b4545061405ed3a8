"""Tell a regression, or a recovery, from a change of the loaded nodes.

A series continues when nodes come and go, because an autoscaled cluster would otherwise never have a baseline. A worse
value that neither the earlier nodes nor their replacements show may be due to the other nodes. A better one may only
mean that the slow node was left out. Such a regression is undecided: it is neither a failure nor a pass. So is a
regression whose series has ended.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from stressor.common.text import format_compact, format_name_list
from stressor.regression.model import MetricSeries, NodeRecords, RunHistory
from stressor.stats.changepoint import MIN_DATA_POINTS, ChangePoint, ChangeStatus, MetricEvaluation

RUNS_TO_CONFIRM = 2

NodeNames = tuple[str, ...]


def is_undecided(metric: MetricSeries, change: ChangePoint, run_count: int) -> bool:
    """Return whether a change of the loaded nodes could explain a regression, or it is only no longer seen.

    Only the first `run_count` runs are considered.
    """
    if not metric.nodes or not change.regression:
        return False
    if change.resolved_by is not None:
        return _is_resolved_only_on_other_nodes(metric, change, change.resolved_by, run_count)
    if metric.ended_at is not None and metric.ended_at < run_count:
        # A metric does not recover by going unmeasured (I12). One bad run is a suspect, which never holds a night.
        return change.status is ChangeStatus.CONFIRMED
    return _is_worse_only_on_other_nodes(metric, change, run_count)


def was_confirmed(metric: MetricSeries, change: ChangePoint) -> bool:
    """Return whether an undecided regression was confirmed on its baseline's nodes, so that only its end is unknown."""
    end = len(metric.values) if change.resolved_by is None else change.resolved_by
    return change.status is not ChangeStatus.SUSPECT and not _is_worse_only_on_other_nodes(metric, change, end)


def has_nodes_without_baseline(metric: MetricSeries) -> bool:
    """Return whether the latest value comes from a size of node that too few runs have loaded."""
    if not metric.nodes or metric.values[-1] is None:
        return False
    run_counts = Counter(nodes for nodes, value in zip(metric.nodes, metric.values, strict=True) if value is not None)
    list_sizes = metric.node_records.list_sizes
    for size in list_sizes(metric.nodes[-1]):
        # A run without a record of its nodes counts for each, so that an upgrade of stressor keeps the baseline.
        size_run_count = sum(count for nodes, count in run_counts.items() if not nodes or size in list_sizes(nodes))
        if size_run_count < MIN_DATA_POINTS:
            return True
    return False


def _is_worse_only_on_other_nodes(metric: MetricSeries, change: ChangePoint, run_count: int) -> bool:
    # Unrecorded nodes never excuse a regression (I11).
    baseline_nodes = _collect_baseline_nodes(metric, change)
    if not baseline_nodes:
        return False
    bad_runs = _list_nodes_by_run(metric, change, range(change.first_after, run_count), is_bad=True)
    records = metric.node_records
    if change.resolved_by is not None:
        # A node that took load again had not been replaced, even if it has left the cluster since.
        records = replace(records, removed=records.removed.difference(*metric.nodes[change.resolved_by :]))
    alike_count = 0
    for nodes in bad_runs:
        # A node that only stands in confirms nothing: once its load ends, no run could show a recovery on it.
        same_count = [baseline for baseline in baseline_nodes if len(baseline) == len(nodes)]
        if not nodes or any(_has_nodes_or_replacements(records, nodes, baseline) for baseline in same_count):
            alike_count += 1
    return alike_count < min(RUNS_TO_CONFIRM, len(bad_runs))


def _is_resolved_only_on_other_nodes(
    metric: MetricSeries, change: ChangePoint, resolved_by: int, run_count: int
) -> bool:
    bad_runs = _list_nodes_by_run(metric, change, range(change.first_after, resolved_by), is_bad=True)
    deciding_nodes = {nodes for nodes in bad_runs if nodes}
    if not deciding_nodes:
        # An earlier release resolved this without a record of the nodes, so no run could ever repeat them.
        return False
    if _is_worse_only_on_other_nodes(metric, change, resolved_by):
        # The baseline's nodes never confirmed it, so a good run on them shows that the other nodes were the cause.
        deciding_nodes |= _collect_baseline_nodes(metric, change)
    for good_nodes in _list_nodes_by_run(metric, change, range(resolved_by, run_count), is_bad=False):
        if any(_has_nodes_or_replacements(metric.node_records, good_nodes, nodes) for nodes in deciding_nodes):
            return False
    return True


def _has_nodes_or_replacements(records: NodeRecords, loaded: NodeNames, expected: NodeNames) -> bool:
    missing, added = set(expected) - set(loaded), set(loaded) - set(expected)
    # A good run without a node that is still in the cluster proves nothing, because that may be the slow one (I12).
    return missing <= records.removed and Counter(records.list_sizes(missing)) <= Counter(records.list_sizes(added))


def _collect_baseline_nodes(metric: MetricSeries, change: ChangePoint) -> set[NodeNames]:
    good_runs = _list_nodes_by_run(metric, change, range(change.first_after), is_bad=False)
    return {nodes for nodes in good_runs[-MIN_DATA_POINTS:] if nodes}


def _list_nodes_by_run(metric: MetricSeries, change: ChangePoint, runs: range, *, is_bad: bool) -> list[NodeNames]:
    """Return the nodes of each bad, or each good, run. A bad run's value is nearer to the level after the change."""
    nodes_by_run = []
    for index in runs:
        value = metric.values[index]
        if value is None:
            continue
        is_bad_run = abs(value - change.after) < abs(value - change.before)
        if is_bad_run == is_bad:
            nodes_by_run.append(metric.nodes[index])
    return nodes_by_run


def has_series_ended(metric: MetricSeries, evaluation: MetricEvaluation, since: int = 0) -> bool:
    """Return whether the series has ended, with no undecided regression from run `since` on."""
    if metric.ended_at is None:
        return False
    recent_changes = [change for change in evaluation.changes if change.first_after >= since]
    return not any(is_undecided(metric, change, len(metric.values)) for change in recent_changes)


def flag_node_changes(
    history: RunHistory, metric: MetricSeries, evaluation: MetricEvaluation, since: int = 0
) -> MetricEvaluation:
    """Set the undecided regressions apart. One from run `since` on makes the metric unknown."""
    changes, undecided = [], []
    # No value is expected in a series that has ended, so only its regression can hold the night.
    reason = evaluation.unknown if metric.ended_at is None else ""
    for change in evaluation.changes:
        if not is_undecided(metric, change, len(history.runs)):
            changes.append(change)
        elif change.first_after >= since:
            undecided.append(change)
            reason = describe_undecided_change(history, metric, change)
    return replace(evaluation, changes=tuple(changes), unknown=reason, undecided=tuple(undecided))


def describe_undecided_change(history: RunHistory, metric: MetricSeries, change: ChangePoint) -> str:
    """Say what leaves a regression undecided, and what the operator can do."""
    levels = f"{format_compact(change.before)} -> {format_compact(change.after)}"
    subject = f"worse since run {history.runs[change.first_after].name} ({levels})"
    if metric.end_reason:
        return (
            f"{subject}, and no run has shown a recovery, because {metric.end_reason}:"
            " measure it as before, or acknowledge the change"
        )
    if change.resolved_by is None and metric.ended_at is None:
        node_change = describe_node_change(metric.nodes[change.last_before :]) or "the loaded nodes changed"
        return (
            f"{subject}, but {node_change}: run on the earlier nodes or their replacements, or acknowledge the change"
        )
    end = len(history.runs) if change.resolved_by is None else change.resolved_by
    bad_runs = _list_nodes_by_run(metric, change, range(change.first_after, end), is_bad=True)
    bad_nodes = next((nodes for nodes in reversed(bad_runs) if nodes), ())
    location = format_name_list(bad_nodes) or "the earlier nodes"
    # A long list of nodes is cut short, so the missing ones are named separately.
    missing = [node for node in bad_nodes if node not in metric.nodes[-1]]
    note = f" (the latest run did not load {format_name_list(missing)})" if missing else ""
    return (
        f"{subject} on {location}, and no run on those nodes has shown a recovery{note}:"
        " run on those nodes again, or acknowledge the change"
    )


def describe_node_change(nodes_by_run: Sequence[tuple[str, ...]]) -> str:
    """Describe the first change in the recorded nodes of these runs; "" if there is none."""
    distinct = list(dict.fromkeys(nodes for nodes in nodes_by_run if nodes))
    if len(distinct) < 2:
        return ""
    return f"the loaded nodes changed from {format_name_list(distinct[0])} to {format_name_list(distinct[1])}"
