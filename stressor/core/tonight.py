"""What a history says tonight: regressions that nobody has accepted, and each good news once."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from types import MappingProxyType

from stressor.core.changepoint import Change, Judgement, Standing, judge
from stressor.core.kept import Kept, judge_on, keep
from stressor.core.nights import History, nights

MOVES = 3
"""Runs by which the border of a change may move while more follow it. With 1, 6 of 160 acceptances
were lost to that, with 3 none (steps of 15 to 50 %, scatter of 5 and 10 %, 50 more nights)."""


@dataclass(frozen=True, slots=True)
class Ack:
    """Somebody has accepted that `metric` changed in the run named `run`, for a `reason`, and until
    a time (Unix time)."""

    metric: str
    run: str
    reason: str
    until_s: float


@dataclass(frozen=True, slots=True)
class Known:
    """A regression that was accepted."""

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
    """`found` has the judgement of each metric with those changes only that are to be told: what is
    suspected, what is worse and not accepted, and what was resolved or became better by the newest
    run. `known` is accepted, `expired` was accepted for a time that is over, and counts again.
    `kept` are the whole judgements, for the next night."""

    found: Mapping[str, Judgement]
    known: tuple[Known, ...] = ()
    expired: tuple[Known, ...] = ()
    kept: Mapping[str, Kept] = field(default_factory=dict)


def tonight(history: History, acks: Sequence[Ack], earlier: Mapping[str, Kept] = MappingProxyType({})) -> Tonight:
    """Judge the history twice, with its newest run and without: what both say is no news. Whether
    an acceptance has expired goes by the start of the newest run. `earlier` is what an earlier
    night has kept: it saves time, and changes nothing."""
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
    """Return the acknowledgements that match no open regression. `kept` is `Tonight.kept`."""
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
    """Whether it is bad and lasts, or is news."""
    lasts = change.regression and change.standing is not Standing.RESOLVED
    return lasts or is_news(change, before)


def is_news(change: Change, before: Sequence[Change]) -> bool:
    """Whether it was not known, or stood otherwise, a run ago, when there were the changes
    `before`. By one more run, a border may have moved by one."""
    return not any(
        (one.standing, one.regression) == (change.standing, change.regression)
        and abs(one.first_after - change.first_after) <= 1
        for one in before
    )


def _accepted(history: History, changes: Sequence[Change], acks: Sequence[Ack]) -> dict[int, Ack]:
    """By the positions of changes who has accepted them; of several the one that lasts longest."""
    runs = {run.name: at for at, run in enumerate(history.runs) if run.name}
    found: dict[int, Ack] = {}
    for ack in sorted(acks, key=lambda one: one.until_s):
        run = runs.get(ack.run)
        meant = None if run is None else _meant(changes, run)
        if meant is not None:
            found[meant] = ack
    return found


def _meant(changes: Sequence[Change], run: int) -> int | None:
    """The regression that began in a run; or, as more runs may have moved its border since, the
    next one to either side. None, too, where that one is over: a later one is another one."""
    near = {
        abs(one.first_after - run): at
        for at, one in reversed(list(enumerate(changes)))
        if one.regression and one.last_before - MOVES < run <= one.first_after + MOVES
    }
    meant = near[min(near)] if near else None
    return None if meant is None or changes[meant].standing is Standing.RESOLVED else meant
