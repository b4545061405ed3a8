"""Apply acknowledgements to the changes of result files, in which each metric stands by itself."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.base.stats.changepoint import ChangePoint, ChangeStatus, MetricEvaluation, detect_changes
from stressor.track.regression.ack_matching import Ack, UnmatchedAck, explain_mismatch, find_acknowledged
from stressor.track.regression.model import RunHistory, evaluate_history, get_data_points, select_metrics


@dataclass(frozen=True, slots=True)
class AcknowledgedRegression:
    """A regression and the ack that matches it."""

    metric: str
    change: ChangePoint
    ack: Ack


@dataclass(frozen=True, slots=True)
class RegressionStatus:
    """`evaluations` has only the changes to report: suspected or unacknowledged regressions, and resolutions and
    improvements that are new in the latest run. `all_changes` has the others too."""

    evaluations: Mapping[str, MetricEvaluation]
    all_changes: Mapping[str, Sequence[ChangePoint]]
    acknowledged: tuple[AcknowledgedRegression, ...]
    expired: tuple[AcknowledgedRegression, ...]
    unmatched_acks: tuple[UnmatchedAck, ...]


def evaluate_regressions(history: RunHistory, acks: Sequence[Ack]) -> RegressionStatus:
    """Acks expire by the latest run's start time."""
    all_evaluations = evaluate_history(history)
    all_changes = {name: evaluation.changes for name, evaluation in all_evaluations.items()}
    matched, unmatched = _match_acks(history, all_changes, acks)
    active = {key: entry for key, entry in matched.items() if history.runs[-1].at_s < entry.ack.until_s}
    evaluations = {}
    for name, evaluation in all_evaluations.items():
        metric = history.metrics[name]
        previous = detect_changes(get_data_points(history, metric)[:-1], metric.rules).changes
        reported = [
            item for item in evaluation.changes if _is_reportable(item, previous) and (name, item) not in active
        ]
        evaluations[name] = replace(evaluation, changes=tuple(reported))
    expired = tuple(entry for key, entry in matched.items() if key not in active)
    return RegressionStatus(evaluations, all_changes, tuple(active.values()), expired, tuple(unmatched))


def _match_acks(
    history: RunHistory, changes: Mapping[str, Sequence[ChangePoint]], acks: Sequence[Ack]
) -> tuple[dict[tuple[str, ChangePoint], AcknowledgedRegression], list[UnmatchedAck]]:
    """The ack that expires last wins."""
    runs, matched, unmatched = [run.name for run in history.runs], {}, []
    for ack in sorted(acks, key=lambda ack: ack.until_s):
        # An ack for a metric applies to all of its series, so that it still matches after the metric is split.
        names, has_match = select_metrics(history, [ack.metric]).metrics, False
        for name in names:
            if change := find_acknowledged(ack, runs, (item for item in changes[name] if item.regression)):
                matched[name, change], has_match = AcknowledgedRegression(name, change, ack), True
        if not has_match:
            unmatched.append(explain_mismatch(ack, runs, has_metric=bool(names)))
    return matched, unmatched


def _is_reportable(change: ChangePoint, previous: Sequence[ChangePoint]) -> bool:
    if change.regression and change.status is not ChangeStatus.RESOLVED:
        return True
    for earlier in previous:
        # A new run can move a change by one run.
        is_same_position = abs(earlier.first_after - change.first_after) <= 1
        if is_same_position and (earlier.status, earlier.regression) == (change.status, change.regression):
            return False
    return True
