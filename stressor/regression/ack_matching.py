"""Match acknowledgements with regressions. One acknowledgement covers all that got worse in one phase and first run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.regression.model import MetricSeries, RunHistory, select_metrics
from stressor.regression.node_changes import is_undecided
from stressor.stats.changepoint import ChangePoint, ChangeStatus

ACK_TOLERANCE_RUNS = 3
"""How far a change point may move as runs are added. With 1, 6 of 160 acks stopped matching; with 3, none (steps of 15
to 50 %, noise of 5 and 10 %, 50 further runs)."""

MetricChange = tuple[str, ChangePoint]


@dataclass(frozen=True, slots=True)
class Ack:
    """An acknowledgement that `metric`, which may be a phase, changed in `run`. It expires at Unix time `until_s`."""

    metric: str
    run: str
    reason: str
    until_s: float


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


def match_acks(
    history: RunHistory, changes: Mapping[str, Sequence[ChangePoint]], acks: Sequence[Ack]
) -> tuple[dict[MetricChange, Ack], tuple[UnmatchedAck, ...]]:
    """Return the ack of each unresolved regression, and those that match none. The ack that expires last wins."""
    runs = {run.name: index for index, run in enumerate(history.runs) if run.name}
    matched: dict[MetricChange, Ack] = {}
    unmatched = []
    for ack in acks:
        # An ack for a metric applies to all of its series, so that it still matches after the metric is split.
        named = list(select_metrics(history, [ack.metric]).metrics)
        phase = ack.metric.partition("/")[0]
        in_phase = [name for name, metric in history.metrics.items() if metric.phase and metric.phase == phase]
        if not named and not in_phase:
            unmatched.append(UnmatchedAck(ack, AckMismatch.METRIC))
            continue
        if ack.run not in runs:
            unmatched.append(UnmatchedAck(ack, AckMismatch.RUN))
            continue
        run, phase_changes = runs[ack.run], _list_regressions(changes, in_phase)
        groups = [phase_changes] if ack.metric == phase and in_phase else []
        groups += [_list_regressions(changes, [name]) for name in named]
        nearest = [entry for group in groups if (entry := _find_nearest(group, run))]
        covered = list(nearest)
        for name, change in phase_changes:
            # The tolerance is not for the other metrics: it would accept the next night's regression too.
            if change.first_after == run or any(has_same_start(change, other) for _, other in nearest):
                covered.append((name, change))
        unresolved = [(name, change) for name, change in covered if not is_resolved(history.metrics[name], change)]
        if not unresolved:
            unmatched.append(UnmatchedAck(ack, AckMismatch.REGRESSION))
        for entry in unresolved:
            if entry not in matched or matched[entry].until_s <= ack.until_s:
                matched[entry] = ack
    return matched, tuple(unmatched)


def has_same_start(change: ChangePoint, other: ChangePoint) -> bool:
    """Return whether two changes have the same first run, allowing for a few runs that measured only one of them."""
    has_overlap = change.last_before < other.first_after and other.last_before < change.first_after
    return has_overlap and abs(change.first_after - other.first_after) <= ACK_TOLERANCE_RUNS


def is_resolved(metric: MetricSeries, change: ChangePoint) -> bool:
    """A recovery that only other nodes show does not count, so the regression is still reported and keeps its ack."""
    return change.status is ChangeStatus.RESOLVED and not is_undecided(metric, change, len(metric.values))


def _list_regressions(changes: Mapping[str, Sequence[ChangePoint]], names: Sequence[str]) -> list[MetricChange]:
    return [(name, change) for name in names for change in changes[name] if change.regression]


def _find_nearest(regressions: Sequence[MetricChange], run: int) -> MetricChange | None:
    """Return the nearest regression within ACK_TOLERANCE_RUNS of `run`, even if it is resolved."""
    near = [
        (name, change)
        for name, change in regressions
        if change.last_before - ACK_TOLERANCE_RUNS < run <= change.first_after + ACK_TOLERANCE_RUNS
    ]
    return min(near, key=lambda entry: abs(entry[1].first_after - run), default=None)
