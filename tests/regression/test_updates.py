"""Each status transition of a regression is reported once."""

from collections.abc import Sequence

from stressor.regression.ack_matching import Ack
from stressor.regression.detect import evaluate_regressions
from stressor.regression.model import HistoryRun, MetricSeries, RunHistory
from stressor.stats.changepoint import DetectionRules, WorseDirection
from tests.support.regression_history import CPU, FIXED, OUTLIER, READY, SLOWER, iter_nightly_runs

LAST = FIXED + 6
DAY_S = 86400.0


def list_updates(acks: Sequence[Ack] = ()) -> list[tuple[int, str, str]]:
    """Replay the kubelet upgrade history run by run."""
    updates = []
    for last in range(12, LAST):
        for update in evaluate_regressions(_build_history(last), acks).updates:
            status_name = "expired" if update.expired else str(update.change.status)
            updates.append((last, update.metric, status_name))
    return updates


def _build_history(last: int) -> RunHistory:
    runs = list(iter_nightly_runs(last))
    metrics = {
        f"density/{item.measurement.name}": MetricSeries(
            tuple(run.phases[0].measurements[index].measurement.value for run in runs),
            DetectionRules(worse=WorseDirection.HIGHER),
        )
        for index, item in enumerate(runs[0].phases[0].measurements)
    }
    return RunHistory(tuple(HistoryRun(run.started_unix_s, run.run) for run in runs), metrics)


def test_a_regression_is_suspected_confirmed_and_resolved_once_each() -> None:
    assert list_updates() == [
        (OUTLIER, CPU, "suspect"),
        (OUTLIER, READY, "suspect"),
        (SLOWER, CPU, "suspect"),
        (SLOWER, READY, "suspect"),
        (SLOWER + 1, CPU, "confirmed"),
        (SLOWER + 1, READY, "confirmed"),
        (FIXED + 1, CPU, "resolved"),
        (FIXED + 1, READY, "resolved"),
    ]


def test_acknowledged_regression_is_not_notified_until_ack_expires() -> None:
    until_s = _build_history(SLOWER).runs[-1].at_s + 3.5 * DAY_S
    ack = Ack(READY, f"r{SLOWER}", "issue 12", until_s)
    assert [item for item in list_updates((ack,)) if item[1] == READY and item[0] > OUTLIER] == [
        (SLOWER + 4, READY, "expired"),
        (FIXED + 1, READY, "resolved"),
    ]


def test_confirmed_regressions_come_first() -> None:
    """The number of notifications is limited, so order matters."""
    level = tuple(100.0 + index % 3 for index in range(28))
    values = {"a": (*level, 101.0, 200.0), "b": (*level, 200.0, 201.0)}
    rules = DetectionRules(worse=WorseDirection.HIGHER)
    history = RunHistory(
        tuple(HistoryRun(index * DAY_S) for index in range(30)),
        {name: MetricSeries(entry, rules) for name, entry in values.items()},
    )
    updates = evaluate_regressions(history, ()).updates
    assert [(item.metric, item.change.status) for item in updates] == [("b", "confirmed"), ("a", "suspect")]
