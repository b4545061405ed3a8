"""Coverage and power of the comparison of two fixed periods, by seeded simulation."""

import math
from dataclasses import replace
from random import Random

import pytest

from stressor.base.stats.sequential import LatencyDecision, compare_latency
from stressor.measure.soak.probe_drift import compare_fixed_periods
from tests.support.probe_windows import draw_windows

THIRD_S = 160


def draw_loaded_period(rng, ratio=1.0):
    """Imitate reads on a busy lab: widely scattered, and slow together for a few seconds."""
    level, windows = rng.gauss(0, 0.5), []
    for _ in range(THIRD_S):
        level = 0.6 * level + rng.gauss(0, 0.4)
        windows += draw_windows(rng, 1, ratio * math.exp(level), scatter=0.9)
    return windows


@pytest.mark.slow
@pytest.mark.parametrize("ratio", [1.0, 1.5])
def test_interval_covers_the_true_ratio_when_seconds_are_correlated(ratio):
    """A true 95 % interval misses more than 17 times in 200 with a probability of 1 %."""
    rng = Random(1)
    looks = [compare_fixed_periods(draw_loaded_period(rng), draw_loaded_period(rng, ratio)) for _ in range(200)]
    assert sum(not look.low <= ratio <= look.high for look in looks) <= 17


def test_it_decides_more_often_than_an_interval_for_repeated_looks():
    rng = Random(2)
    periods = [(draw_loaded_period(rng), draw_loaded_period(rng)) for _ in range(30)]
    batched, sequential = (
        sum(compare(*pair).decision is LatencyDecision.WITHIN for pair in periods)
        for compare in (compare_fixed_periods, compare_latency)
    )
    assert batched > sequential


def test_difference_of_one_bucket_is_not_significant():
    (window,) = draw_windows(Random(3), 1)
    first, last = ([replace(window, counts=((bucket, 6),))] * 40 for bucket in (250, 251))
    assert compare_fixed_periods(first, last).low == pytest.approx(1.0)


def test_i4_failed_requests_are_infinitely_slow():
    rng = Random(4)
    failing = [replace(window, timeouts=20) for window in draw_windows(rng, 40)]
    assert compare_fixed_periods(draw_windows(rng, 40), failing).decision is LatencyDecision.ABOVE
    assert compare_fixed_periods(failing, draw_windows(rng, 40)).ratio is None


@pytest.mark.parametrize(("first_s", "last_s"), [(0, 40), (40, 0), (40, 1)])
def test_i4_too_few_requests_decide_nothing(first_s, last_s):
    rng = Random(5)
    comparison = compare_fixed_periods(draw_windows(rng, first_s), draw_windows(rng, last_s))
    assert comparison.decision is LatencyDecision.UNDECIDED
