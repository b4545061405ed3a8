"""The delay before a density step."""

from itertools import pairwise

import pytest

from stressor.run.startup_watcher import RELIST_PERIOD_S, compute_start_delay_s


@pytest.mark.parametrize("first", [0, 7, 62])
def test_five_consecutive_steps_cover_the_relist_period(first):
    delays_s = sorted(compute_start_delay_s(index) for index in range(first, first + 5))
    assert delays_s[0] >= 0
    assert delays_s[-1] < RELIST_PERIOD_S
    gaps_s = [later - earlier for earlier, later in pairwise((*delays_s, delays_s[0] + RELIST_PERIOD_S))]
    assert max(gaps_s) < RELIST_PERIOD_S / 4
