"""Which change an ack matches."""

import pytest

from stressor.base.stats.changepoint import DetectionRules, WorseDirection, is_open_regression
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.detect import evaluate_regressions
from stressor.track.regression.model import HistoryRun, MetricSeries, RunHistory


def list_open_regressions(levels: str, acked: int) -> list[int]:
    """Return the starts of open regressions, given an ack for run `acked`. `_` is 100 and `-` is 150."""
    values = tuple({"_": 100.0, "-": 150.0}[item] + index % 3 for index, item in enumerate(levels))
    runs = tuple(HistoryRun(86400.0 * index, f"r{index}") for index in range(len(values)))
    history = RunHistory(runs, {"m": MetricSeries(values, DetectionRules(10.0, WorseDirection.HIGHER))})
    evaluation = evaluate_regressions(history, (Ack("m", f"r{acked}", "known", 1e12),)).evaluations["m"]
    return [item.first_after for item in evaluation.changes if is_open_regression(item)]


@pytest.mark.parametrize(("acked", "expected"), [(16, [20]), (17, []), (20, []), (23, []), (24, [20])])
def test_ack_matches_change_within_three_runs(acked: int, expected: list[int]) -> None:
    assert list_open_regressions(20 * "_" + 10 * "-", acked) == expected


def test_ack_does_not_cover_a_recurrence_after_the_fix() -> None:
    assert list_open_regressions(20 * "_" + "---__---", 22) == [25]
