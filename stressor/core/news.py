"""What a night has to say that none before it has said: for those who are to hear of it once."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.core.changepoint import Change, Judgement, Standing, is_open, judge
from stressor.core.nights import History, nights
from stressor.core.tonight import Ack, Known, is_news


@dataclass(frozen=True, slots=True)
class News:
    """A regression that the newest run suspects, confirms or shows to be over, each for the first
    time. `expired`: it was accepted until now, and counts again."""

    metric: str
    change: Change
    expired: Ack | None = None


def news(history: History, found: Mapping[str, Judgement], expired: Sequence[Known]) -> tuple[News, ...]:
    """Confirmed ones first, resolved ones last. `found` and `expired` are those of `Tonight`, so
    that nothing is in it that somebody has accepted."""
    told = {(one.metric, one.change.first_after): one for one in _back(history, expired)}
    for name, change in _changed(history, found):
        told.setdefault((name, change.first_after), News(name, change))
    return tuple(sorted(told.values(), key=_weight))


def _weight(one: News) -> int:
    order = (Standing.CONFIRMED, Standing.SUSPECT, Standing.RESOLVED)
    return order.index(one.change.standing)


def _back(history: History, expired: Sequence[Known]) -> Iterator[News]:
    """Those that were accepted still when the run before the newest one began."""
    earlier_s = [run.at_s for run in history.runs[-2:-1]]
    for one in expired:
        if is_open(one.change) and any(at_s < one.ack.until_s for at_s in earlier_s):
            yield News(one.metric, one.change, one.ack)


def _changed(history: History, found: Mapping[str, Judgement]) -> Iterator[tuple[str, Change]]:
    """Only metrics with something to tell are judged once more as they were a run ago."""
    for name, now in found.items():
        worse = [one for one in now.changes if one.regression]
        if not worse:
            continue
        metric = history.metrics[name]
        before = judge(nights(history, metric)[:-1], metric.rules).changes
        yield from ((name, one) for one in worse if is_news(one, before))
