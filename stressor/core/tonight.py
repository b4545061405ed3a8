"""Evaluate a run history: unacknowledged regressions, changes that are new in the latest run, and reruns."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from types import MappingProxyType

from stressor.core.kept import CachedEvaluation, cache_evaluation, detect_changes_cached
from stressor.core.nights import RunHistory, get_data_points
from stressor.stats.changepoint import ChangePoint, ChangeStatus, MetricEvaluation, detect_changes

ACK_TOLERANCE_RUNS = 3
"""How far a change point may move as runs are added. With 1, 6 of 160 acks stopped matching; with 3, none (steps of 15
to 50 %, noise of 5 and 10 %, 50 further runs)."""


@dataclass(frozen=True, slots=True)
class Ack:
    """An acknowledgement that `metric` changed in `run`. It expires at the Unix time `until_s`."""

    metric: str
    run: str
    reason: str
    until_s: float


@dataclass(frozen=True, slots=True)
class AcknowledgedRegression:
    """A regression and the ack that matches it."""

    metric: str
    change: ChangePoint
    ack: Ack


class AckMismatch(StrEnum):
    """The first thing that an acknowledgement names and the history does not have."""

    METRIC = "metric"
    RUN = "run"
    REGRESSION = "regression"


@dataclass(frozen=True, slots=True)
class UnmatchedAck:
    """An acknowledgement that has no effect."""

    ack: Ack
    mismatch: AckMismatch


@dataclass(frozen=True, slots=True)
class RegressionStatus:
    """The state of a history after its latest run.

    `evaluations` has only the changes to report: suspected or unacknowledged regressions, and resolutions and
    improvements that are new in the latest run. `cache` has the full evaluations for the next run.
    """

    evaluations: Mapping[str, MetricEvaluation]
    acknowledged: tuple[AcknowledgedRegression, ...] = ()
    expired: tuple[AcknowledgedRegression, ...] = ()
    cache: Mapping[str, CachedEvaluation] = field(default_factory=dict)


def evaluate_regressions(
    history: RunHistory, acks: Sequence[Ack], cache: Mapping[str, CachedEvaluation] = MappingProxyType({})
) -> RegressionStatus:
    """Return unacknowledged regressions, and the changes first seen in the latest run.

    Acks expire by the latest run's start time. `cache` saves time and never changes the result.
    """
    evaluations: dict[str, MetricEvaluation] = {}
    acknowledged: list[AcknowledgedRegression] = []
    new_cache: dict[str, CachedEvaluation] = {}
    for name, metric in history.metrics.items():
        points = get_data_points(history, metric)
        previous = detect_changes_cached(points[:-1], metric.rules, cache.get(name))
        current = detect_changes(points, metric.rules, previous.checkpoint)
        new_cache[name] = cache_evaluation(points, metric.rules, current)
        matched_acks = _match_acks(history, current.changes, [entry for entry in acks if entry.metric == name])
        acknowledged += (
            AcknowledgedRegression(name, current.changes[index], ack) for index, ack in matched_acks.items()
        )
        reportable = (
            entry
            for index, entry in enumerate(current.changes)
            if _is_reportable(entry, previous.changes) and not _is_ack_active(matched_acks.get(index), history)
        )
        evaluations[name] = replace(current, changes=tuple(reportable))
    return RegressionStatus(
        evaluations,
        tuple(entry for entry in acknowledged if _is_ack_active(entry.ack, history)),
        tuple(entry for entry in acknowledged if not _is_ack_active(entry.ack, history)),
        new_cache,
    )


def find_unmatched_acks(
    history: RunHistory, acks: Sequence[Ack], cache: Mapping[str, CachedEvaluation]
) -> tuple[UnmatchedAck, ...]:
    """Return the acknowledgements that match no open regression. `cache` is `RegressionStatus.cache`."""
    runs = {run.name: index for index, run in enumerate(history.runs) if run.name}
    unmatched = []
    for ack in acks:
        if ack.metric not in cache:
            unmatched.append(UnmatchedAck(ack, AckMismatch.METRIC))
        elif ack.run not in runs:
            unmatched.append(UnmatchedAck(ack, AckMismatch.RUN))
        elif _find_acked_change(cache[ack.metric].evaluation.changes, runs[ack.run]) is None:
            unmatched.append(UnmatchedAck(ack, AckMismatch.REGRESSION))
    return tuple(unmatched)


def _is_ack_active(ack: Ack | None, history: RunHistory) -> bool:
    return ack is not None and history.runs[-1].at_s < ack.until_s


def _is_reportable(change: ChangePoint, previous: Sequence[ChangePoint]) -> bool:
    is_unresolved = change.regression and change.status is not ChangeStatus.RESOLVED
    return is_unresolved or is_new_change(change, previous)


def is_new_change(change: ChangePoint, previous: Sequence[ChangePoint]) -> bool:
    """Return whether the change or its status is new since `previous`. Its position may have moved by one run."""
    return not any(
        (earlier.status, earlier.regression) == (change.status, change.regression)
        and abs(earlier.first_after - change.first_after) <= 1
        for earlier in previous
    )


def _match_acks(history: RunHistory, changes: Sequence[ChangePoint], acks: Sequence[Ack]) -> dict[int, Ack]:
    """Map change positions to their acks. Of several, the one that expires last wins."""
    runs = {run.name: index for index, run in enumerate(history.runs) if run.name}
    matched: dict[int, Ack] = {}
    for ack in sorted(acks, key=lambda entry: entry.until_s):
        run = runs.get(ack.run)
        position = None if run is None else _find_acked_change(changes, run)
        if position is not None:
            matched[position] = ack
    return matched


def _find_acked_change(changes: Sequence[ChangePoint], run: int) -> int | None:
    """Return the position of the nearest regression within ACK_TOLERANCE_RUNS of `run`, or None if it is resolved."""
    near = {
        abs(change.first_after - run): index
        for index, change in reversed(list(enumerate(changes)))
        if change.regression
        and change.last_before - ACK_TOLERANCE_RUNS < run <= change.first_after + ACK_TOLERANCE_RUNS
    }
    position = near[min(near)] if near else None
    return None if position is None or changes[position].status is ChangeStatus.RESOLVED else position
