"""Each status transition of a regression is reported once."""

from collections.abc import Sequence

from stressor.core.changepoint import Rules, Worse
from stressor.core.news import news
from stressor.core.nights import History, Metric, Run
from stressor.core.tonight import Ack, tonight
from tests.history.nights import CPU, FIXED, OUTLIER, READY, SLOWER, nights

LAST = FIXED + 6
DAY_S = 86400.0


def told(acks: Sequence[Ack] = ()) -> list[tuple[int, str, str]]:
    """Replay the kubelet upgrade history run by run."""
    found = []
    for last in range(12, LAST):
        history = _history(last)
        now = tonight(history, acks)
        for one in news(history, now.found, now.expired):
            what = "expired" if one.expired else str(one.change.standing)
            found.append((last, one.metric, what))
    return found


def _history(last: int) -> History:
    runs = list(nights(last))
    metrics = {
        f"density/{one.figure.name}": Metric(
            tuple(run.phases[0].figures[at].figure.value for run in runs), Rules(worse=Worse.HIGHER)
        )
        for at, one in enumerate(runs[0].phases[0].figures)
    }
    return History(tuple(Run(run.started_unix_s, run.run) for run in runs), metrics)


def test_a_regression_is_suspected_confirmed_and_resolved_once_each() -> None:
    assert told() == [
        (OUTLIER, CPU, "suspect"),
        (OUTLIER, READY, "suspect"),
        (SLOWER, CPU, "suspect"),
        (SLOWER, READY, "suspect"),
        (SLOWER + 1, CPU, "confirmed"),
        (SLOWER + 1, READY, "confirmed"),
        (FIXED + 1, CPU, "resolved"),
        (FIXED + 1, READY, "resolved"),
    ]


def test_what_is_accepted_is_not_told_until_it_counts_again() -> None:
    until_s = _history(SLOWER).runs[-1].at_s + 3.5 * DAY_S
    ack = Ack(READY, f"r{SLOWER}", "issue 12", until_s)
    assert [one for one in told((ack,)) if one[1] == READY and one[0] > OUTLIER] == [
        (SLOWER + 4, READY, "expired"),
        (FIXED + 1, READY, "resolved"),
    ]


def test_what_is_confirmed_comes_first() -> None:
    """The number of notifications is limited, so order matters."""
    level = tuple(100.0 + at % 3 for at in range(28))
    values = {"a": (*level, 101.0, 200.0), "b": (*level, 200.0, 201.0)}
    rules = Rules(worse=Worse.HIGHER)
    history = History(
        tuple(Run(at * DAY_S) for at in range(30)),
        {name: Metric(each, rules) for name, each in values.items()},
    )
    found = news(history, tonight(history, ()).found, ())
    assert [(one.metric, one.change.standing) for one in found] == [
        ("b", "confirmed"),
        ("a", "suspect"),
    ]
