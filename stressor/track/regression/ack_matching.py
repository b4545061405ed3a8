"""Acknowledgements, and which regression each of them means."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol

from stressor.base.stats.changepoint import ChangeStatus

ACK_TOLERANCE_RUNS = 3
"""How far a change point may move as runs are added. With 1, 6 of 160 acks stopped matching; with 3, none (steps of 15
to 50 %, noise of 5 and 10 %, 50 further runs)."""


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


class Change(Protocol):
    """A regression of the stored history, or of one series of a result file."""

    @property
    def last_before(self) -> int: ...
    @property
    def first_after(self) -> int: ...
    @property
    def status(self) -> ChangeStatus: ...


def find_acknowledged[C: Change](ack: Ack, runs: Sequence[str], regressions: Iterable[C]) -> C | None:
    """Return the regression nearest to the ack's run. None if that is resolved: an ack covers no recurrence."""
    if ack.run not in runs:
        return None
    run = runs.index(ack.run)
    near = [
        regression
        for regression in regressions
        if regression.last_before - ACK_TOLERANCE_RUNS < run <= regression.first_after + ACK_TOLERANCE_RUNS
    ]
    nearest = min(near, key=lambda regression: abs(regression.first_after - run), default=None)
    return None if nearest is None or nearest.status is ChangeStatus.RESOLVED else nearest


def explain_mismatch(ack: Ack, runs: Sequence[str], *, has_metric: bool) -> UnmatchedAck:
    if not has_metric:
        return UnmatchedAck(ack, AckMismatch.METRIC)
    return UnmatchedAck(ack, AckMismatch.REGRESSION if ack.run in runs else AckMismatch.RUN)
