"""The bound on the requests that an API search has in flight."""

import pytest

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.engine.controller.capacity.backlog import compute_max_in_flight, is_backlog_full


@pytest.mark.parametrize(("idle_median_s", "bound"), [(None, 20), (0.01, 20), (0.06, 30), (0.3, 40)])
def test_bound_follows_a_slow_disk_but_stays_below_the_margin(idle_median_s, bound):
    idle = SearchTrial(TrialPurpose.IDLE_BEFORE, IDLE_LEVEL, 0.0, TrialOutcome.GOOD, p50_s=idle_median_s)
    assert compute_max_in_flight(100, [idle], DEFAULT_OBJECTIVE) == bound


@pytest.mark.parametrize(("rate_per_s", "bound"), [(150, 40), (50, 20)])
def test_confirmation_keeps_the_bound_of_the_highest_good_rise_unless_it_is_far_lower(rate_per_s, bound):
    good = SearchTrial(TrialPurpose.RISE, 5, 200.0, TrialOutcome.GOOD)
    missed = SearchTrial(TrialPurpose.RISE, 10, 250.0, TrialOutcome.MISSED)
    assert compute_max_in_flight(rate_per_s, [good, missed], DEFAULT_OBJECTIVE) == bound


def test_only_a_generator_that_waits_for_answers_shows_the_servers_limit():
    assert is_backlog_full(160, 0.24, 40)
    assert not is_backlog_full(160, 0.01, 40)
