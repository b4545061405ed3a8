"""Coverage and power of the sequential latency comparison, by seeded simulation."""

import math
from dataclasses import replace
from random import Random

import pytest

from stressor.base.model.signals import ProbeWindow
from stressor.base.stats.sequential import LatencyDecision, compare_latency, estimate_median
from tests.support.probe_windows import IDLE_S, draw_windows


def has_any_look_missed(baseline: list[ProbeWindow], loaded: list[ProbeWindow], ratio: float) -> bool:
    looks = (compare_latency(baseline[: 8 + seconds], loaded[:seconds]) for seconds in range(2, len(loaded) + 1, 2))
    return any(not look.low <= ratio <= look.high for look in looks)


@pytest.mark.slow
def test_interval_covers_the_true_ratio_at_every_look() -> None:
    rng = Random(1)
    missed = sum(has_any_look_missed(draw_windows(rng, 38), draw_windows(rng, 30, 1.5), 1.5) for _ in range(100))
    assert missed <= 5


def test_interval_covers_the_true_ratio_when_whole_seconds_are_slow_together() -> None:
    rng = Random(2)

    def draw_correlated(seconds: int) -> list[ProbeWindow]:
        return [draw_windows(rng, 1, math.exp(rng.gauss(0, 0.4)))[0] for _ in range(seconds)]

    looks = [compare_latency(draw_correlated(15), draw_correlated(8)) for _ in range(100)]
    assert sum(not look.low <= 1.0 <= look.high for look in looks) <= 5


@pytest.mark.parametrize(
    ("ratio", "expected"), [(1.0, LatencyDecision.WITHIN), (1.1, LatencyDecision.WITHIN), (2.0, LatencyDecision.ABOVE)]
)
def test_one_step_of_8_s_nearly_always_decides(ratio: float, expected: LatencyDecision) -> None:
    rng = Random(3)
    decisions = [compare_latency(draw_windows(rng, 15), draw_windows(rng, 8, ratio)).decision for _ in range(100)]
    assert decisions.count(expected) >= 92
    assert set(decisions) <= {expected, LatencyDecision.UNDECIDED}


def test_limit_ratio_moves_the_decision() -> None:
    rng = Random(4)
    assert compare_latency(draw_windows(rng, 15), draw_windows(rng, 8, 2), limit_ratio=3).decision == "within"


def test_failed_requests_are_infinitely_slow() -> None:
    rng = Random(5)
    failing = [replace(window, timeouts=10, errors=10) for window in draw_windows(rng, 8)]
    comparison = compare_latency(draw_windows(rng, 15), failing)
    assert (comparison.ratio, comparison.decision) == (math.inf, LatencyDecision.ABOVE)
    assert compare_latency(failing, draw_windows(rng, 8)).ratio is None


@pytest.mark.parametrize(("baseline_s", "loaded_s"), [(0, 8), (15, 0), (15, 1), (1, 8)])
def test_i4_too_few_requests_decide_nothing(baseline_s: int, loaded_s: int) -> None:
    rng = Random(6)
    comparison = compare_latency(draw_windows(rng, baseline_s), draw_windows(rng, loaded_s))
    assert (comparison.low, comparison.high, comparison.decision) == (0.0, math.inf, LatencyDecision.UNDECIDED)


def test_median_has_an_interval() -> None:
    estimate = estimate_median(draw_windows(Random(8), 15))
    assert estimate is not None
    assert 0.8 * IDLE_S < estimate.low_s < IDLE_S < estimate.high_s < 1.2 * IDLE_S
