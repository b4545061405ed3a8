"""The length of each trial, and the misses that it may have."""

import pytest

from stressor.base.common.search_results import TrialPurpose
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective
from stressor.engine.controller.capacity.trial_limits import compute_trial_s, count_allowed_misses

WRITES_PER_S = 5.5


@pytest.mark.parametrize(
    ("purpose", "length_s", "misses"),
    [
        (TrialPurpose.IDLE_BEFORE, 60, 3),
        (TrialPurpose.RISE, 10, 0),
        (TrialPurpose.CONFIRM, 120, 2),
        (TrialPurpose.RECHECK, 10, 0),
        (TrialPurpose.IDLE_AFTER, 30, 1),
    ],
)
def test_built_in_hold_gives_the_documented_lengths_and_misses(purpose, length_s, misses):
    assert compute_trial_s(purpose, 120.0) == length_s
    assert count_allowed_misses(purpose, WRITES_PER_S * length_s, DEFAULT_OBJECTIVE) == misses


@pytest.mark.parametrize(("requests", "misses"), [(0, 0), (298, 0), (299, 0), (472, 0), (473, 1), (627, 1), (628, 2)])
def test_confirmation_allows_a_miss_only_with_enough_requests(requests, misses):
    """Showing 99% with 95% confidence takes 299 requests without a miss, 473 with one and 628 with two."""
    assert count_allowed_misses(TrialPurpose.CONFIRM, requests, DEFAULT_OBJECTIVE) == misses


@pytest.mark.parametrize("purpose", TrialPurpose)
def test_objective_of_all_requests_allows_no_miss(purpose):
    assert count_allowed_misses(purpose, 720, Objective(1.0, 1.0)) == 0


def test_long_confirmation_allows_nearly_the_share_of_the_objective():
    assert 9_000 < count_allowed_misses(TrialPurpose.CONFIRM, 100_000, Objective(1.0, 0.9)) < 10_000


@pytest.mark.parametrize(("hold_s", "rise_s"), [(5.0, 5.0), (30.0, 8.0), (160.0, 13.0)])
def test_i2_short_trial_lasts_whole_seconds_and_never_longer_than_the_hold(hold_s, rise_s):
    assert compute_trial_s(TrialPurpose.RISE, hold_s) == rise_s
