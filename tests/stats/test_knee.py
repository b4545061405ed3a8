"""Ramps with a knee, without one, and inconclusive ramps."""

import random
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.stats.knee import MIN_SAMPLES, InconclusiveRamp, Knee, NoKnee, RampStep, find_knee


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
    assert isinstance(result, InconclusiveRamp)
    assert result.reasons == ("load 1: the latency rise is within the noise",)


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
    once = find_knee(steps, seed=1)
    assert once == InconclusiveRamp(
        ("load 4: 2.4 times the baseline latency, and nothing confirms it: repeat the step, or add a higher one",),
        flat_up_to=2,
    )
    fast_repeat = find_knee([*steps, RampStep(4, (0.2,) * 8)], seed=1, format_load="{:g} workers".format)
    assert fast_repeat == InconclusiveRamp(
        (
            "4 workers: 2.4 times the baseline latency, but only 1 of 2 steps was slow:"
            " repeat the step, or add a higher one",
        ),
        flat_up_to=2,
    )
    twice = find_knee([*steps, steps[-1]], seed=1)
    assert isinstance(twice, Knee)
    assert (twice.flat_up_to, twice.load, twice.baseline_s, twice.hinge) == (2, 4, 0.173, None)


def test_the_first_confirmed_step_is_the_knee() -> None:
    result = find_knee(build_ramp(1, 1.2, 1.55, 1.45, 1.6, 2.0), seed=1)
    assert isinstance(result, Knee)
    assert (result.flat_up_to, result.load, result.ratio) == pytest.approx((3, 4, 1.6))


def test_latency_exactly_at_slo_ratio_is_not_slow() -> None:
    result = find_knee(build_ramp(1, 2, 2), seed=1, slo_ratio=2.0)
    assert result == NoKnee(2, 2, 0.1)
    assert isinstance(find_knee(build_ramp(1, 2, 2), seed=1, slo_ratio=1.99), Knee)


@pytest.mark.parametrize(
    ("steps", "reason"),
    [
        ([], "the ramp has no baseline"),
        (build_ramp(1), "the ramp has only one load level"),
        (build_ramp(1, 2.6, 1, 1), "latency fell from 2.6 to 1 times the baseline while load grew"),
        (build_ramp(1, 1, 3, 3, 1.1), "latency fell from 3 to 1.1 times the baseline while load grew"),
        ([*build_ramp(1, 1, 1), *build_ramp(2)], "the baseline latency varied from 100 ms to 200 ms"),
        (build_ramp(1, 1, 1, samples=MIN_SAMPLES - 1), "load 0: 4 samples are too few: 5 are needed"),
    ],
)
def test_inconclusive_ramp_has_a_reason(steps: list[RampStep], reason: str) -> None:
    result = find_knee(steps, seed=1)
    assert isinstance(result, InconclusiveRamp)
    assert result.flat_up_to is None
    assert reason in " ".join(result.reasons)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"invalid_reasons": ("the leader moved", "a worker was killed")}, "the leader moved; a worker was"),
        ({"latencies_s": (0.1,) * 3 + (None,) * 3}, "only 3 of 6 requests were answered in time"),
        ({"latencies_s": (None,) * 6}, "only 0 of 6 requests were answered in time"),
        ({"latencies_s": ()}, "0 samples are too few"),
        ({"latencies_s": (-0.1, *(0.1,) * 5)}, "a latency is not a positive number"),
        ({"latencies_s": (float("nan"), *(0.1,) * 5)}, "a latency is not a positive number"),
    ],
)
def test_invalid_step_never_counts_as_fast(change: dict[str, object], reason: str) -> None:
    steps = build_ramp(1, 1, 1, 1)
    top = find_knee([*steps[:3], replace(steps[3], **change)], seed=1)  # type: ignore[arg-type]
    assert isinstance(top, InconclusiveRamp)
    assert top.flat_up_to == 2
    assert f"load 3: {reason}" in top.reasons[0]
    # A fast higher load covers an invalid lower one, but nothing replaces the baseline.
    assert find_knee([*steps[:2], replace(steps[2], **change), steps[3]], seed=1) == NoKnee(3, 1, 0.1)  # type: ignore[arg-type]
    base = find_knee([replace(steps[0], **change), *steps[1:]], seed=1)  # type: ignore[arg-type]
    assert isinstance(base, InconclusiveRamp)
    assert base.reasons[-1] == "the ramp has no baseline"


def test_invalid_step_widens_the_knee_interval() -> None:
    steps = build_ramp(1, 1, 1, 2, 3)
    result = find_knee([*steps[:2], replace(steps[2], invalid_reasons=("void",)), *steps[3:]], seed=1)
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
