"""Ramps with a knee, without one, and inconclusive ramps."""

import random
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.base.stats.knee import MIN_SAMPLES, Knee, NoKnee, RampStep, find_knee


def build_ramp(*ratios: float, samples: int = MIN_SAMPLES) -> list[RampStep]:
    """Steps of load 0, 1, 2 … with these multiples of 100 ms."""
    return [RampStep(float(i), (0.1 * ratio,) * samples) for i, ratio in enumerate(ratios)]


def build_noisy_ramp(rng: random.Random, noise: float, knee: float = 99.0) -> list[RampStep]:
    """Six loads with five samples each; from `knee` on, each adds the baseline latency."""
    level = {load: 0.1 * (1 + max(0.0, load - knee)) for load in range(1, 7)}
    return [
        RampStep(float(load), tuple(value * max(0.01, rng.gauss(1, noise)) for _ in range(5)))
        for load, value in level.items()
    ]


@pytest.mark.parametrize("noise", [0.08, 0.2])
def test_no_flat_ramp_has_a_knee(noise: float) -> None:
    rng = random.Random(1)
    result = [find_knee(build_noisy_ramp(rng, noise), seed=1) for _ in range(200)]
    assert not any(isinstance(answer, Knee) for answer in result)
    if noise == 0.08:
        assert all(isinstance(answer, NoKnee) and answer.up_to == 6 for answer in result)


def test_scattered_latencies_make_no_knee() -> None:
    """Single answers of a flat ramp, one in three twice as slow or as fast as the median."""
    rng = random.Random(3)
    for _ in range(200):
        steps = [RampStep(i, tuple(rng.lognormvariate(0, 0.7) for _ in range(30))) for i in range(7)]
        assert not isinstance(find_knee(steps, seed=1), Knee)


def test_rise_within_noise_is_inconclusive() -> None:
    wide = (0.05, 0.1, 0.1, 0.4, 0.4)
    result = find_knee([RampStep(0, wide), *(RampStep(i, wide[::-1][:3] + wide[2:4]) for i in (1, 2))], seed=1)
    assert result is None


@pytest.mark.slow
def test_noisy_knee_is_located_correctly() -> None:
    """At load 3 of 6 with 8 % noise; test_hinge.py has the hinge of 200 ramps."""
    rng = random.Random(2)
    for _ in range(20):
        result = find_knee(build_noisy_ramp(rng, 0.08, knee=3.0), seed=1)
        assert isinstance(result, Knee)
        assert (result.flat_up_to, result.load) == (3, 4)
        assert result.hinge is not None
        assert 2.5 <= result.hinge.at <= 3.5


def test_single_slow_step_needs_confirmation() -> None:
    """API latency of 173, 157 and about 2.6 times as many milliseconds at 0, 2 and 4 workers."""
    steps = [RampStep(load, (s,) * 9) for load, s in ((0, 0.173), (2, 0.157), (4, 0.408))]
    assert find_knee(steps, seed=1) is None
    assert find_knee([*steps, RampStep(4, (0.2,) * 8)], seed=1) is None
    twice = find_knee([*steps, steps[-1]], seed=1)
    assert isinstance(twice, Knee)
    assert (twice.flat_up_to, twice.load, twice.baseline_s, twice.hinge) == (2, 4, 0.173, None)


def test_the_first_confirmed_step_is_the_knee() -> None:
    result = find_knee(build_ramp(1, 1.2, 1.55, 1.45, 1.6, 2.0), seed=1)
    assert isinstance(result, Knee)
    assert (result.flat_up_to, result.load, result.ratio) == pytest.approx((3, 4, 1.6))


def test_latency_exactly_at_slo_ratio_is_not_slow() -> None:
    steps = [RampStep(load, (latency_s,) * MIN_SAMPLES) for load, latency_s in enumerate((1.0, 1.5, 1.5))]
    assert find_knee(steps, seed=1) == NoKnee(2, 1.5)
    assert isinstance(find_knee(build_ramp(1, 1.51, 1.51), seed=1), Knee)


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param([], id="no baseline"),
        pytest.param(build_ramp(1), id="one level"),
        pytest.param(build_ramp(1, 2.6, 1, 1), id="latency fell"),
        pytest.param(build_ramp(1, 1, 3, 3, 1.1), id="latency fell after a knee"),
        pytest.param([*build_ramp(1, 1, 1), *build_ramp(2)], id="the baseline varied"),
        pytest.param(build_ramp(1, 1, 1, samples=MIN_SAMPLES - 1), id="too few samples"),
    ],
)
def test_inconclusive_ramp_has_no_result(steps: list[RampStep]) -> None:
    assert find_knee(steps, seed=1) is None


@pytest.mark.parametrize(
    "change",
    [
        {"is_valid": False},
        {"latencies_s": (0.1,) * 3 + (None,) * 3},
        {"latencies_s": (None,) * 6},
        {"latencies_s": ()},
        {"latencies_s": (-0.1, *(0.1,) * 5)},
        {"latencies_s": (float("nan"), *(0.1,) * 5)},
    ],
)
def test_invalid_step_never_counts_as_fast(change: dict[str, Any]) -> None:
    steps = build_ramp(1, 1, 1, 1)
    assert find_knee([*steps[:3], replace(steps[3], **change)], seed=1) is None
    # A fast higher load covers an invalid lower one, but nothing replaces the baseline.
    assert find_knee([*steps[:2], replace(steps[2], **change), steps[3]], seed=1) == NoKnee(3, 1)
    assert find_knee([replace(steps[0], **change), *steps[1:]], seed=1) is None


def test_invalid_step_widens_the_knee_interval() -> None:
    steps = build_ramp(1, 1, 1, 2, 3)
    result = find_knee([*steps[:2], replace(steps[2], is_valid=False), *steps[3:]], seed=1)
    assert isinstance(result, Knee)
    assert (result.flat_up_to, result.load) == (1, 3)


def test_timeouts_count_as_slow_responses() -> None:
    """Six of ten responses took at most 200 ms. Their median alone would be fast."""
    late = RampStep(1.0, (0.11, 0.12, 0.13, 0.16, 0.17, 0.2, None, None, None, None))
    result = find_knee([*build_ramp(1), late, replace(late, load=2.0)], seed=1)
    assert isinstance(result, Knee)
    assert result.ratio == pytest.approx(1.85)


@settings(max_examples=25, deadline=None)
@given(st.lists(st.floats(0.8, 4.0), min_size=2, max_size=6), st.integers(-10, 10), st.randoms(use_true_random=False))
def test_neither_unit_nor_order_of_the_steps_matters(ratios: list[float], power: int, rng: random.Random) -> None:
    # By powers of two, so that no rounding moves a step across the limit.
    steps = build_ramp(*ratios)
    scaled = [replace(step, latencies_s=tuple(2.0**power * (s or 0) for s in step.latencies_s)) for step in steps]
    first, other = find_knee(steps, seed=1), find_knee(rng.sample(scaled, len(scaled)), seed=1)
    assert type(first) is type(other)
    if isinstance(first, Knee) and isinstance(other, Knee):
        assert (other.flat_up_to, other.load) == (first.flat_up_to, first.load)
        assert other.ratio == pytest.approx(first.ratio)
