"""Status transitions, so that each is notified once."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.core.nights import RunHistory, get_data_points
from stressor.core.tonight import Ack, AcknowledgedRegression, is_new_change
from stressor.stats.changepoint import ChangePoint, ChangeStatus, MetricEvaluation, detect_changes, is_open_regression


@dataclass(frozen=True, slots=True)
class RegressionUpdate:
    """A regression that the latest run first suspects, confirms or resolves, or whose ack has just expired."""

    metric: str
    change: ChangePoint
    expired: Ack | None = None


def find_regression_updates(
    history: RunHistory, evaluations: Mapping[str, MetricEvaluation], expired: Sequence[AcknowledgedRegression]
) -> tuple[RegressionUpdate, ...]:
    """Return the updates, confirmed first and resolved last. The arguments come from `RegressionStatus`."""
    updates = {(update.metric, update.change.first_after): update for update in _find_newly_expired(history, expired)}
    for name, change in _find_new_regressions(history, evaluations):
        updates.setdefault((name, change.first_after), RegressionUpdate(name, change))
    return tuple(sorted(updates.values(), key=_rank_update))


def _rank_update(update: RegressionUpdate) -> int:
    order = (ChangeStatus.CONFIRMED, ChangeStatus.SUSPECT, ChangeStatus.RESOLVED)
    return order.index(update.change.status)


def _find_newly_expired(history: RunHistory, expired: Sequence[AcknowledgedRegression]) -> Iterator[RegressionUpdate]:
    """Yield the regressions whose ack was still active at the previous run."""
    earlier_s = [run.at_s for run in history.runs[-2:-1]]
    for regression in expired:
        if is_open_regression(regression.change) and any(at_s < regression.ack.until_s for at_s in earlier_s):
            yield RegressionUpdate(regression.metric, regression.change, regression.ack)


def _find_new_regressions(
    history: RunHistory, evaluations: Mapping[str, MetricEvaluation]
) -> Iterator[tuple[str, ChangePoint]]:
    """Re-evaluate without the latest run, but only the metrics that have a regression."""
    for name, evaluation in evaluations.items():
        regressions = [change for change in evaluation.changes if change.regression]
        if not regressions:
            continue
        metric = history.metrics[name]
        previous = detect_changes(get_data_points(history, metric)[:-1], metric.rules).changes
        yield from ((name, change) for change in regressions if is_new_change(change, previous))
