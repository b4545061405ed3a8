"""Status transitions, so that each is notified once."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.core.changepoint import Change, Judgement, Standing, is_open, judge
from stressor.core.nights import History, nights
from stressor.core.tonight import Ack, Known, is_news


@dataclass(frozen=True, slots=True)
class News:
    """A regression that the latest run first suspects, confirms or resolves, or whose ack has just expired."""

    metric: str
    change: Change
    expired: Ack | None = None


def news(history: History, found: Mapping[str, Judgement], expired: Sequence[Known]) -> tuple[News, ...]:
    """Return the updates, confirmed first and resolved last. The arguments come from `RegressionStatus`."""
    told = {(one.metric, one.change.first_after): one for one in _back(history, expired)}
    for name, change in _changed(history, found):
        told.setdefault((name, change.first_after), News(name, change))
    return tuple(sorted(told.values(), key=_weight))


def _weight(one: News) -> int:
    order = (Standing.CONFIRMED, Standing.SUSPECT, Standing.RESOLVED)
    return order.index(one.change.standing)


def _back(history: History, expired: Sequence[Known]) -> Iterator[News]:
    """Yield the regressions whose ack was still active at the previous run."""
    earlier_s = [run.at_s for run in history.runs[-2:-1]]
    for one in expired:
        if is_open(one.change) and any(at_s < one.ack.until_s for at_s in earlier_s):
            yield News(one.metric, one.change, one.ack)


def _changed(history: History, found: Mapping[str, Judgement]) -> Iterator[tuple[str, Change]]:
    """Re-evaluate without the latest run, but only the metrics that have a regression."""
    for name, now in found.items():
        worse = [one for one in now.changes if one.regression]
        if not worse:
            continue
        metric = history.metrics[name]
        before = judge(nights(history, metric)[:-1], metric.rules).changes
        yield from ((name, one) for one in worse if is_news(one, before))
