"""Attach a metric's later steps to the regression of its phase that raised it.

A regression may raise a metric by less than its smallest step. Noise then lifts single runs over that step, and each
would be reported as a new regression, outside the acknowledgement.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from statistics import median

from stressor.regression.model import MetricSeries, RunHistory
from stressor.stats.changepoint import ChangePoint, ChangeStatus, MetricEvaluation, add_worse_outliers


def attach_to_open_regressions(
    history: RunHistory, evaluations: Mapping[str, MetricEvaluation]
) -> dict[str, MetricEvaluation]:
    """Give each such step the regression's first run, and drop such suspects and outliers."""
    confirmed: dict[tuple[str, int | None], list[ChangePoint]] = {}
    for name, evaluation in evaluations.items():
        metric = history.metrics[name]
        regressions = confirmed.setdefault((metric.phase, metric.ended_at), [])
        regressions += [item for item in evaluation.changes if item.regression and item.status != ChangeStatus.SUSPECT]
    attached = dict(evaluations)
    for name, evaluation in evaluations.items():
        metric = history.metrics[name]
        regressions = sorted(confirmed[metric.phase, metric.ended_at], key=lambda change: change.first_after)
        if metric.rules.min_ratio and regressions:
            attached[name] = _attach_changes(metric, evaluation, regressions)
    return attached


def _attach_changes(
    metric: MetricSeries, evaluation: MetricEvaluation, regressions: Sequence[ChangePoint]
) -> MetricEvaluation:
    changes = []
    for change in evaluation.changes:
        # An acknowledgement must not hide a new regression, so the metric must have been raised before this step.
        earlier_level = None if change.status is ChangeStatus.SUSPECT else change.before
        cause = _find_cause(metric, regressions, change.first_after, change.after, earlier_level)
        if cause is None or not change.regression:
            changes.append(change)
        elif change.status is not ChangeStatus.SUSPECT:
            changes.append(replace(change, last_before=cause.last_before, first_after=cause.first_after))
    measured = {run: value for run, value in enumerate(metric.values) if value is not None}
    outliers = [run for run in evaluation.worse_outliers if not _find_cause(metric, regressions, run, measured[run])]
    attached = add_worse_outliers(replace(evaluation, changes=tuple(changes)), outliers, list(measured))
    # A missing value is still unknown (I4).
    return replace(attached, unknown=evaluation.unknown) if metric.values[-1] is None else attached


def _find_cause(
    metric: MetricSeries, regressions: Sequence[ChangePoint], run: int, value: float, earlier_level: float | None = None
) -> ChangePoint | None:
    """Return a regression that was open at `run`, and since whose start `value` is less than the smallest step.

    With `earlier_level`, the runs since that start must also be nearer to `value` than to that level.
    """
    for regression in regressions:
        is_open = regression.resolved_by is None or run < regression.resolved_by
        values = [item for item in metric.values[regression.first_after : run] if item is not None]
        if not is_open or not values:
            continue
        level = median(values)
        distance_before = math.inf if earlier_level is None else abs(level - earlier_level)
        if abs(value - level) < min(metric.rules.min_ratio * min(value, level), distance_before):
            return regression
    return None
