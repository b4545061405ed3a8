"""Which change an ack matches."""

import pytest

from stressor.core.changepoint import Rules, Worse, is_open
from stressor.core.nights import History, Metric, Run
from stressor.core.tonight import Ack, tonight


def counted(levels: str, acked: int) -> list[int]:
    """Return the starts of open regressions, given an ack for run `acked`. `_` is 100 and `-` is 150."""
    values = tuple({"_": 100.0, "-": 150.0}[one] + at % 3 for at, one in enumerate(levels))
    runs = tuple(Run(86400.0 * at, f"r{at}") for at in range(len(values)))
    history = History(runs, {"m": Metric(values, Rules(10.0, Worse.HIGHER))})
    found = tonight(history, (Ack("m", f"r{acked}", "known", 1e12),)).found["m"]
    return [one.first_after for one in found.changes if is_open(one)]


@pytest.mark.parametrize(("acked", "found"), [(16, [20]), (17, []), (20, []), (23, []), (24, [20])])
def test_an_acceptance_goes_with_a_border_that_moves(acked: int, found: list[int]) -> None:
    assert counted(20 * "_" + 10 * "-", acked) == found


def test_what_comes_back_after_its_fix_was_not_accepted() -> None:
    assert counted(20 * "_" + "---__---", 22) == [25]
