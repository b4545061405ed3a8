"""Evaluate a run history: unacknowledged regressions, changes that are new in the latest run, and reruns."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from hashlib import blake2b
from math import nan
from struct import pack
from types import MappingProxyType

from stressor import wire
from stressor.regression.model import (
    MetricSeries,
    RunHistory,
    drop_overlapping_changes,
    get_data_points,
    select_metrics,
)
from stressor.regression.node_changes import flag_node_changes, has_series_ended, is_undecided
from stressor.stats.changepoint import (
    ChangePoint,
    ChangeStatus,
    DataPoint,
    DetectionRules,
    MetricEvaluation,
    detect_changes,
    is_open_regression,
)

# The evaluation cache. An entry is ignored if its values or rules have changed.


@wire.names(renamed={"point_count": "nights", "evaluation": "judgement"})
@dataclass(frozen=True, slots=True)
class CachedEvaluation:
    """The evaluation of a metric's first `point_count` points. `digest` covers their values and the rules."""

    point_count: int
    digest: str
    evaluation: MetricEvaluation


def cache_evaluation(
    points: Sequence[DataPoint], rules: DetectionRules, evaluation: MetricEvaluation
) -> CachedEvaluation:
    """Build a cache entry for `detect_changes_cached`."""
    return CachedEvaluation(len(points), _hash_points(points, rules), evaluation)


def detect_changes_cached(
    points: Sequence[DataPoint], rules: DetectionRules, cached: CachedEvaluation | None
) -> MetricEvaluation:
    """Like `detect_changes`, but much faster if `cached` covers a prefix of `points`.

    The digest covers every cached point, because up to 20 later points decide whether one is an outlier.
    """
    if cached is None or cached.digest != _hash_points(points[: cached.point_count], rules):
        return detect_changes(points, rules)
    if cached.point_count == len(points):
        return cached.evaluation
    return detect_changes(points, rules, cached.evaluation.checkpoint)


def _hash_points(points: Sequence[DataPoint], rules: DetectionRules) -> str:
    values = [nan if point.value is None else point.value for point in points]
    packed = pack(f"{len(values) + 2}d", rules.precision, rules.max_p, *values)
    return blake2b(packed, digest_size=16, person=rules.worse.encode()).hexdigest()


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
class RegressionUpdate:
    """A regression that the latest run first suspects, confirms or resolves, or whose ack has just expired.

    If it `is_undecided`, the nodes have changed or the series has ended, and the change's status does not apply.
    """

    metric: str
    change: ChangePoint
    expired: Ack | None = None
    is_undecided: bool = False


_UPDATE_ORDER = (ChangeStatus.CONFIRMED, ChangeStatus.SUSPECT, ChangeStatus.RESOLVED)


@dataclass(frozen=True, slots=True)
class RegressionStatus:
    """The state of a history after its latest run.

    `evaluations` has only the changes to report: suspected or unacknowledged regressions, and resolutions and
    improvements that are new in the latest run. `cache` has the full evaluations for the next run. `updates` are what
    to notify, confirmed first and resolved last.
    """

    evaluations: Mapping[str, MetricEvaluation]
    acknowledged: tuple[AcknowledgedRegression, ...] = ()
    expired: tuple[AcknowledgedRegression, ...] = ()
    cache: Mapping[str, CachedEvaluation] = field(default_factory=dict)
    updates: tuple[RegressionUpdate, ...] = ()
    unmatched_acks: tuple[UnmatchedAck, ...] = ()


def evaluate_regressions(
    history: RunHistory,
    acks: Sequence[Ack],
    cache: Mapping[str, CachedEvaluation] = MappingProxyType({}),
    *,
    since: int = 0,
) -> RegressionStatus:
    """Return unacknowledged regressions, and the changes first seen in the latest run.

    Acks expire by the latest run's start time. `cache` saves time and never changes the result. An undecided
    change before the run `since` does not make its metric unknown.
    """
    evaluations: dict[str, MetricEvaluation] = {}
    acknowledged: list[AcknowledgedRegression] = []
    new_cache: dict[str, CachedEvaluation] = {}
    new_regressions: list[RegressionUpdate] = []
    has_current_series = any(metric.ended_at is None for metric in history.metrics.values())
    for name, metric in history.metrics.items():
        points = get_data_points(history, metric)
        previous = detect_changes_cached(points[:-1], metric.rules, cache.get(name))
        current = detect_changes(points, metric.rules, previous.checkpoint)
        new_cache[name] = cache_evaluation(points, metric.rules, current)
        previous = drop_overlapping_changes(previous, metric.ranges[:-1])
        current = drop_overlapping_changes(current, metric.ranges)
        if has_series_ended(metric, current, since):
            continue
        # An ack for a metric applies to all of its series, so that it still matches after the metric is split.
        metric_acks = [entry for entry in acks if entry.metric in (name, metric.family or name)]
        matched_acks = _match_acks(history, metric, current.changes, metric_acks)
        acknowledged += (
            AcknowledgedRegression(name, current.changes[index], ack) for index, ack in matched_acks.items()
        )
        # A change that was undecided until now is new once it is decided, even if its status is the same.
        decided_before = [change for change in previous.changes if not is_undecided(metric, change, len(points) - 1)]
        reportable = tuple(
            entry
            for index, entry in enumerate(current.changes)
            if _is_reportable(metric, entry, decided_before) and not _is_ack_active(matched_acks.get(index), history)
        )
        evaluations[name] = flag_node_changes(history, metric, replace(current, changes=reportable), since)
        new_regressions += (
            RegressionUpdate(name, entry)
            for entry in evaluations[name].changes
            if entry.regression and _is_new_change(entry, decided_before)
        )
        for change in _list_newly_undecided(metric, reportable, previous.changes):
            new_regressions.append(RegressionUpdate(name, change, is_undecided=True))
        if not has_current_series and not evaluations[name].unknown:
            # An acknowledged series that has ended cannot pass a run in which nothing was evaluated (I12).
            del evaluations[name]
    active = tuple(entry for entry in acknowledged if _is_ack_active(entry.ack, history))
    expired = tuple(entry for entry in acknowledged if not _is_ack_active(entry.ack, history))
    updates, unmatched = (
        _list_updates(history, new_regressions, expired),
        _find_unmatched_acks(history, acks, new_cache),
    )
    return RegressionStatus(evaluations, active, expired, new_cache, updates, unmatched)


def _list_newly_undecided(
    metric: MetricSeries, changes: Sequence[ChangePoint], previous: Sequence[ChangePoint]
) -> list[ChangePoint]:
    """Return the regressions that are undecided now, and were not at the previous run, whatever their status was."""
    run_count = len(metric.values)
    undecided_before = [change for change in previous if is_undecided(metric, change, run_count - 1)]
    newly_undecided = []
    for change in changes:
        was_undecided = any(_is_same_position(earlier, change) for earlier in undecided_before)
        if is_undecided(metric, change, run_count) and not was_undecided:
            newly_undecided.append(change)
    return newly_undecided


def _list_updates(
    history: RunHistory, new_regressions: Sequence[RegressionUpdate], expired: Sequence[AcknowledgedRegression]
) -> tuple[RegressionUpdate, ...]:
    """Add the open or undecided regressions whose ack was still active at the previous run. Each appears once."""
    updates: dict[tuple[str, int], RegressionUpdate] = {}
    for entry in expired:
        undecided = is_undecided(history.metrics[entry.metric], entry.change, len(history.runs))
        if (is_open_regression(entry.change) or undecided) and history.runs[-2].at_s < entry.ack.until_s:
            update = RegressionUpdate(entry.metric, entry.change, entry.ack, is_undecided=undecided)
            updates[entry.metric, entry.change.first_after] = update
    for update in new_regressions:
        updates.setdefault((update.metric, update.change.first_after), update)
    return tuple(sorted(updates.values(), key=_rank_update))


def _rank_update(update: RegressionUpdate) -> int:
    """Notifications are limited, so an undecided regression must not displace a confirmed one."""
    status = ChangeStatus.SUSPECT if update.is_undecided else update.change.status
    return _UPDATE_ORDER.index(status)


def _find_unmatched_acks(
    history: RunHistory, acks: Sequence[Ack], cache: Mapping[str, CachedEvaluation]
) -> tuple[UnmatchedAck, ...]:
    """Return the acknowledgements that match no open regression."""
    runs = {run.name: index for index, run in enumerate(history.runs) if run.name}
    unmatched = []
    for ack in acks:
        series = select_metrics(history, [ack.metric]).metrics
        if not series:
            unmatched.append(UnmatchedAck(ack, AckMismatch.METRIC))
        elif ack.run not in runs:
            unmatched.append(UnmatchedAck(ack, AckMismatch.RUN))
        elif all(
            _find_acked_change(metric, cache[name].evaluation.changes, runs[ack.run]) is None
            for name, metric in series.items()
        ):
            unmatched.append(UnmatchedAck(ack, AckMismatch.REGRESSION))
    return tuple(unmatched)


def _is_ack_active(ack: Ack | None, history: RunHistory) -> bool:
    return ack is not None and history.runs[-1].at_s < ack.until_s


def _is_reportable(metric: MetricSeries, change: ChangePoint, previous: Sequence[ChangePoint]) -> bool:
    is_unresolved = change.regression and not _is_resolved(metric, change)
    return is_unresolved or _is_new_change(change, previous)


def _is_resolved(metric: MetricSeries, change: ChangePoint) -> bool:
    """A recovery that only other nodes show does not count, so the regression is still reported and keeps its ack."""
    return change.status is ChangeStatus.RESOLVED and not is_undecided(metric, change, len(metric.values))


def _is_new_change(change: ChangePoint, previous: Sequence[ChangePoint]) -> bool:
    """Return whether the change or its status is new since `previous`."""
    return not any(
        (earlier.status, earlier.regression) == (change.status, change.regression)
        and _is_same_position(earlier, change)
        for earlier in previous
    )


def _is_same_position(earlier: ChangePoint, change: ChangePoint) -> bool:
    """A new run can move a change by one run."""
    return abs(earlier.first_after - change.first_after) <= 1


def _match_acks(
    history: RunHistory, metric: MetricSeries, changes: Sequence[ChangePoint], acks: Sequence[Ack]
) -> dict[int, Ack]:
    """Map change positions to their acks. Of several, the one that expires last wins."""
    runs = {run.name: index for index, run in enumerate(history.runs) if run.name}
    matched: dict[int, Ack] = {}
    for ack in sorted(acks, key=lambda entry: entry.until_s):
        run = runs.get(ack.run)
        position = None if run is None else _find_acked_change(metric, changes, run)
        if position is not None:
            matched[position] = ack
    return matched


def _find_acked_change(metric: MetricSeries, changes: Sequence[ChangePoint], run: int) -> int | None:
    """Return the position of the nearest regression within ACK_TOLERANCE_RUNS of `run`, or None if it is resolved."""
    near = {
        abs(change.first_after - run): index
        for index, change in reversed(list(enumerate(changes)))
        if change.regression
        and change.last_before - ACK_TOLERANCE_RUNS < run <= change.first_after + ACK_TOLERANCE_RUNS
    }
    position = near[min(near)] if near else None
    return None if position is None or _is_resolved(metric, changes[position]) else position


# Reruns of a suspected phase.
#
# A rerun shares the conditions of its night, such as a neighbour's backup or a failing disk. So it cannot confirm a
# change, and is not a separate data point (Hurlbert, "Pseudoreplication and the design of ecological field
# experiments", 1984). It can refute one: a lasting change would still be there an hour later.

RERUN_SUITE_SUFFIX = "-again"
"""Reruns are stored as a separate suite."""
REFUTED_BELOW_RATIO = 0.25
"""Share of the first run's difference. Noise exaggerates most suspects: of lasting 30 % changes with 10 % noise, 0.5
would refute one in four, and 0.25 one in fifty."""
_MAX_SUITE_NAME_CHARS = 40
"""As in `config.schema`."""


class RerunOutcome(StrEnum):
    """REPRODUCED: the rerun alone would be suspected too. REFUTED: less than REFUTED_BELOW_RATIO of the difference
    remains. UNKNOWN: the rerun has no valid value."""

    REPRODUCED = "shown"
    REFUTED = "gone"
    INCONCLUSIVE = "between"
    UNKNOWN = "unknown"


def get_rerun_suite_name(suite: str) -> str:
    return suite[: _MAX_SUITE_NAME_CHARS - len(RERUN_SUITE_SUFFIX)] + RERUN_SUITE_SUFFIX


def find_suspects(evaluations: Mapping[str, MetricEvaluation], newest: int) -> dict[str, ChangePoint]:
    """Return, by metric, the suspected regressions that start in the run at index `newest`."""
    return {
        name: change
        for name, evaluation in evaluations.items()
        for change in evaluation.changes
        if change.regression and change.status is ChangeStatus.SUSPECT and change.first_after == newest
    }


def classify_rerun(
    points: Sequence[DataPoint], rules: DetectionRules, suspect: ChangePoint, value: float | None
) -> RerunOutcome:
    """Classify a rerun by evaluating its `value` in place of the latest point."""
    first = points[-1].value
    if value is None or first is None:
        return RerunOutcome.UNKNOWN
    evaluation = detect_changes([*points[:-1], points[-1]._replace(value=value)], rules)
    rerun_suspect = find_suspects({"": evaluation}, len(points) - 1).get("")
    if rerun_suspect and (rerun_suspect.after > rerun_suspect.before) == (suspect.after > suspect.before):
        return RerunOutcome.REPRODUCED
    remaining_ratio = (value - suspect.before) / (first - suspect.before)
    return RerunOutcome.REFUTED if remaining_ratio < REFUTED_BELOW_RATIO else RerunOutcome.INCONCLUSIVE
