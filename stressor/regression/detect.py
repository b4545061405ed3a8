"""Evaluate a run history: unacknowledged regressions, changes that are new in the latest run, and reruns."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from hashlib import blake2b
from math import nan
from struct import pack
from types import MappingProxyType

from stressor import wire
from stressor.regression.ack_matching import Ack, UnmatchedAck, is_resolved, match_acks
from stressor.regression.attachment import attach_to_open_regressions
from stressor.regression.model import (
    MetricSeries,
    RunHistory,
    drop_overlapping_changes,
    get_data_points,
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
    packed = pack(f"{len(values) + 3}d", rules.precision, rules.max_p, rules.min_ratio, *values)
    return blake2b(packed, digest_size=16, person=rules.worse.encode()).hexdigest()


@dataclass(frozen=True, slots=True)
class AcknowledgedRegression:
    """A regression and the ack that matches it."""

    metric: str
    change: ChangePoint
    ack: Ack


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
    previous_evaluations: dict[str, MetricEvaluation] = {}
    all_evaluations: dict[str, MetricEvaluation] = {}
    for name, metric in history.metrics.items():
        previous, new_cache[name] = _evaluate_last_two_runs(history, metric, cache.get(name))
        previous_evaluations[name] = drop_overlapping_changes(previous, metric.ranges[:-1])
        all_evaluations[name] = drop_overlapping_changes(new_cache[name].evaluation, metric.ranges)
    previous_evaluations = attach_to_open_regressions(history, previous_evaluations)
    all_evaluations = attach_to_open_regressions(history, all_evaluations)
    previous_changes = {name: evaluation.changes for name, evaluation in previous_evaluations.items()}
    all_changes = {name: evaluation.changes for name, evaluation in all_evaluations.items()}
    matched_acks, unmatched = match_acks(history, all_changes, acks)
    for name, current in all_evaluations.items():
        metric = history.metrics[name]
        if has_series_ended(metric, current, since):
            continue
        for change in current.changes:
            if ack := matched_acks.get((name, change)):
                acknowledged.append(AcknowledgedRegression(name, change, ack))
        # A change that was undecided until now is new once it is decided, even if its status is the same.
        previous_count = len(history.runs) - 1
        decided_before = [item for item in previous_changes[name] if not is_undecided(metric, item, previous_count)]
        reportable = tuple(
            entry
            for entry in current.changes
            if _is_reportable(metric, entry, decided_before)
            and not _is_ack_active(matched_acks.get((name, entry)), history)
        )
        evaluations[name] = flag_node_changes(history, metric, replace(current, changes=reportable), since)
        new_regressions += (
            RegressionUpdate(name, entry)
            for entry in evaluations[name].changes
            if entry.regression and _is_new_change(entry, decided_before)
        )
        for change in _list_newly_undecided(metric, reportable, previous_changes[name]):
            new_regressions.append(RegressionUpdate(name, change, is_undecided=True))
        if not has_current_series and not evaluations[name].unknown:
            # An acknowledged series that has ended cannot pass a run in which nothing was evaluated (I12).
            del evaluations[name]
    active = tuple(entry for entry in acknowledged if _is_ack_active(entry.ack, history))
    expired = tuple(entry for entry in acknowledged if not _is_ack_active(entry.ack, history))
    updates = _list_updates(history, new_regressions, expired)
    return RegressionStatus(evaluations, active, expired, new_cache, updates, unmatched)


def _evaluate_last_two_runs(
    history: RunHistory, metric: MetricSeries, cached: CachedEvaluation | None
) -> tuple[MetricEvaluation, CachedEvaluation]:
    """Return the evaluation before the latest run, and the cache entry with the one after it."""
    points = get_data_points(history, metric)
    if metric.function is not None:
        previous, current = metric.function.previous, metric.function.evaluation
    else:
        previous = detect_changes_cached(points[:-1], metric.rules, cached)
        current = detect_changes(points, metric.rules, previous.checkpoint)
    return previous, cache_evaluation(points, metric.rules, current)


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


def _is_ack_active(ack: Ack | None, history: RunHistory) -> bool:
    return ack is not None and history.runs[-1].at_s < ack.until_s


def _is_reportable(metric: MetricSeries, change: ChangePoint, previous: Sequence[ChangePoint]) -> bool:
    is_unresolved = change.regression and not is_resolved(metric, change)
    return is_unresolved or _is_new_change(change, previous)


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
    return classify_weaker_rerun(suspect, first, value)


def classify_weaker_rerun(suspect: ChangePoint, first: float, value: float) -> RerunOutcome:
    """Classify a rerun whose `value` would not be suspected. `first` is the value of the suspected run."""
    remaining_ratio = (value - suspect.before) / (first - suspect.before)
    return RerunOutcome.REFUTED if remaining_ratio < REFUTED_BELOW_RATIO else RerunOutcome.INCONCLUSIVE
