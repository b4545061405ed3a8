"""Evaluate a run history: unacknowledged regressions, changes that are new in the latest run, and reruns."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from types import MappingProxyType

from stressor.core.changepoint import Change, Judgement, Standing, judge
from stressor.core.kept import Kept, judge_on, keep
from stressor.core.nights import History, nights

MOVES = 3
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
class Known:
    """A regression and the ack that matches it."""

    metric: str
    change: Change
    ack: Ack


class Mismatch(StrEnum):
    """The first thing that an acknowledgement names and the history does not have."""

    METRIC = "metric"
    RUN = "run"
    REGRESSION = "regression"


@dataclass(frozen=True, slots=True)
class UnmatchedAck:
    """An acknowledgement that has no effect."""

    ack: Ack
    mismatch: Mismatch


@dataclass(frozen=True, slots=True)
class Tonight:
    """The state of a history after its latest run.

    `evaluations` has only the changes to report: suspected or unacknowledged regressions, and resolutions and
    improvements that are new in the latest run. `cache` has the full evaluations for the next run.
    """

    found: Mapping[str, Judgement]
    known: tuple[Known, ...] = ()
    expired: tuple[Known, ...] = ()
    kept: Mapping[str, Kept] = field(default_factory=dict)


def tonight(history: History, acks: Sequence[Ack], earlier: Mapping[str, Kept] = MappingProxyType({})) -> Tonight:
    """Return unacknowledged regressions, and the changes first seen in the latest run.

    Acks expire by the latest run's start time. `cache` saves time and never changes the result.
    """
    found: dict[str, Judgement] = {}
    known: list[Known] = []
    kept: dict[str, Kept] = {}
    for name, metric in history.metrics.items():
        its = nights(history, metric)
        before = judge_on(its[:-1], metric.rules, earlier.get(name))
        now = judge(its, metric.rules, before.settled)
        kept[name] = keep(its, metric.rules, now)
        accepted = _accepted(history, now.changes, [one for one in acks if one.metric == name])
        known += (Known(name, now.changes[at], ack) for at, ack in accepted.items())
        told = (
            one
            for at, one in enumerate(now.changes)
            if _is_told(one, before.changes) and not _holds(accepted.get(at), history)
        )
        found[name] = replace(now, changes=tuple(told))
    return Tonight(
        found,
        tuple(one for one in known if _holds(one.ack, history)),
        tuple(one for one in known if not _holds(one.ack, history)),
        kept,
    )


def find_unmatched_acks(history: History, acks: Sequence[Ack], kept: Mapping[str, Kept]) -> tuple[UnmatchedAck, ...]:
    """Return the acknowledgements that match no open regression. `cache` is `RegressionStatus.cache`."""
    runs = {run.name: index for index, run in enumerate(history.runs) if run.name}
    unmatched = []
    for ack in acks:
        if ack.metric not in kept:
            unmatched.append(UnmatchedAck(ack, Mismatch.METRIC))
        elif ack.run not in runs:
            unmatched.append(UnmatchedAck(ack, Mismatch.RUN))
        elif _meant(kept[ack.metric].judgement.changes, runs[ack.run]) is None:
            unmatched.append(UnmatchedAck(ack, Mismatch.REGRESSION))
    return tuple(unmatched)


def _holds(ack: Ack | None, history: History) -> bool:
    return ack is not None and history.runs[-1].at_s < ack.until_s


def _is_told(change: Change, before: Sequence[Change]) -> bool:
    lasts = change.regression and change.standing is not Standing.RESOLVED
    return lasts or is_news(change, before)


def is_news(change: Change, before: Sequence[Change]) -> bool:
    """Return whether the change or its status is new since `previous`. Its position may have moved by one run."""
    return not any(
        (one.standing, one.regression) == (change.standing, change.regression)
        and abs(one.first_after - change.first_after) <= 1
        for one in before
    )


def _accepted(history: History, changes: Sequence[Change], acks: Sequence[Ack]) -> dict[int, Ack]:
    """Map change positions to their acks. Of several, the one that expires last wins."""
    runs = {run.name: at for at, run in enumerate(history.runs) if run.name}
    found: dict[int, Ack] = {}
    for ack in sorted(acks, key=lambda one: one.until_s):
        run = runs.get(ack.run)
        meant = None if run is None else _meant(changes, run)
        if meant is not None:
            found[meant] = ack
    return found


def _meant(changes: Sequence[Change], run: int) -> int | None:
    """Return the position of the nearest regression within ACK_TOLERANCE_RUNS of `run`, or None if it is resolved."""
    near = {
        abs(one.first_after - run): at
        for at, one in reversed(list(enumerate(changes)))
        if one.regression and one.last_before - MOVES < run <= one.first_after + MOVES
    }
    meant = near[min(near)] if near else None
    return None if meant is None or changes[meant].standing is Standing.RESOLVED else meant
