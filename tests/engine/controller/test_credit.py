"""The credit that decides a level and a run, and the length of each trial."""

import pytest

from stressor.base.common.search_results import TrialPurpose
from stressor.base.model.plans import Objective
from stressor.engine.controller.capacity.credit import add_credits, compute_debt_s, compute_need_s, compute_shortest_s
from tests.support.capacity_scenario import HOLD_S, NODE, make_search, start_scenario


@pytest.mark.parametrize(
    ("credit", "need_s"),
    [
        ({}, 120),
        ({"a": 120, "b": 120}, 0),
        ({"a": 120, "b": 84}, 18),
        ({"a": 200, "b": 200, "c": 60}, 0),
        ({"a": 400, "b": 400, "c": -40}, 100),
    ],
)
def test_goal_needs_the_average_and_half_of_each_server(credit, need_s):
    assert compute_need_s(credit, 120) == need_s


@pytest.mark.parametrize(("credit", "debt_s"), [({"a": -360, "b": -360}, 360), ({"a": 900, "b": -720}, 360)])
def test_one_server_may_have_twice_the_debt(credit, debt_s):
    assert compute_debt_s(credit) == debt_s


def test_credits_add_up_by_server():
    assert add_credits([{"a": 1.0}, None, {"a": 2.0, "b": -5.0}]) == {"a": 3.0, "b": -5.0}


@pytest.mark.parametrize(("share", "price_s"), [(0.99, 18.1), (0.9, 1.81), (1.0, 181_000)])
@pytest.mark.parametrize("loss", ["errors", "skipped"])
def test_i11_miss_or_unmeasured_request_costs_the_time_in_which_the_objective_allows_one(share, price_s, loss):
    scenario = start_scenario(make_search(objective=Objective(1.0, share))).start_load().run_seconds(5)
    hold = scenario.run_seconds(1, **{loss: 1}).finish_load().run_seconds(15).list_trials()[1]
    assert HOLD_S - hold.credit[NODE] == pytest.approx(price_s, rel=0.01)


@pytest.mark.parametrize(
    ("purpose", "hold_s", "length_s"),
    [
        (TrialPurpose.IDLE_BEFORE, 120.0, 20),
        (TrialPurpose.CONFIRM, 120.0, 30),
        (TrialPurpose.RISE, 120.0, 10),
        (TrialPurpose.RISE, 5.0, 5),
        (TrialPurpose.RISE, 30.0, 8),
        (TrialPurpose.RISE, 160.0, 13),
    ],
)
def test_i2_short_trial_lasts_whole_seconds_and_never_longer_than_the_hold(purpose, hold_s, length_s):
    assert compute_shortest_s(purpose, hold_s) == length_s
