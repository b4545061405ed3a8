"""Ramps with a knee, without one, and inconclusive ramps."""

import random
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core.knee import LEAST_SAMPLES, Inconclusive, Knee, LoadStep, NoKnee, find


def ramp(*ratios: float, samples: int = LEAST_SAMPLES) -> list[LoadStep]:
    """Steps of load 0, 1, 2 … with these multiples of 100 ms."""
    return [LoadStep(float(i), (0.1 * ratio,) * samples) for i, ratio in enumerate(ratios)]


def noisy(rng: random.Random, noise: float, knee: float = 99.0) -> list[LoadStep]:
    """Six loads with five samples each; from `knee` on, each adds the baseline latency."""
    level = {load: 0.1 * (1 + max(0.0, load - knee)) for load in range(1, 7)}
    return [
        LoadStep(float(load), tuple(value * max(0.01, rng.gauss(1, noise)) for _ in range(5)))
        for load, value in level.items()
    ]


@pytest.mark.parametrize("noise", [0.08, 0.2])
def test_no_flat_ramp_has_a_knee(noise: float) -> None:
    rng = random.Random(1)
    found = [find(noisy(rng, noise), seed=1) for _ in range(200)]
    assert not any(isinstance(answer, Knee) for answer in found)
    if noise == 0.08:
        assert all(isinstance(answer, NoKnee) and answer.up_to == 6 for answer in found)


def test_scattered_latencies_make_no_knee() -> None:
    """Single answers of a flat ramp, one in three twice as slow or as fast as the median."""
    rng = random.Random(3)
    for _ in range(200):
        steps = [LoadStep(i, tuple(rng.lognormvariate(0, 0.7) for _ in range(30))) for i in range(7)]
        assert not isinstance(find(steps, seed=1), Knee)


def test_a_rise_within_the_scatter_is_none() -> None:
    wide = (0.05, 0.1, 0.1, 0.4, 0.4)
    found = find([LoadStep(0, wide), *(LoadStep(i, wide[::-1][:3] + wide[2:4]) for i in (1, 2))], seed=1)
    assert isinstance(found, Inconclusive)
    assert found.reasons == ("load 1: the latency rise is within the noise; use longer steps",)


@pytest.mark.slow
def test_every_ramp_with_a_knee_has_it_where_it_is() -> None:
    """At load 3 of 6 with 8 % noise; test_hinge.py has the hinge of 200 ramps."""
    rng = random.Random(2)
    for _ in range(20):
        found = find(noisy(rng, 0.08, knee=3.0), seed=1)
        assert isinstance(found, Knee)
        assert (found.calm_to, found.load) == (3, 4)
        assert found.hinge is not None
        assert 2.5 <= found.hinge.at <= 3.5


def test_the_ramp_of_the_field_report() -> None:
    """API latency of 173, 157 and about 2.6 times as many milliseconds at 0, 2 and 4 workers."""
    steps = [LoadStep(load, (s,) * 9) for load, s in ((0, 0.173), (2, 0.157), (4, 0.408))]
    once = find(steps, seed=1)
    assert once == Inconclusive(
        ("load 4: 2.4 times the baseline latency, and nothing confirms it: repeat the step, or add a higher one",),
        calm_to=2,
    )
    calm_again = find([*steps, LoadStep(4, (0.2,) * 8)], seed=1, named="{:g} workers".format)
    assert calm_again == Inconclusive(
        (
            "4 workers: 2.4 times the baseline latency, but only 1 of 2 steps was slow:"
            " repeat the step, or add a higher one",
        ),
        calm_to=2,
    )
    twice = find([*steps, steps[-1]], seed=1)
    assert isinstance(twice, Knee)
    assert (twice.calm_to, twice.load, twice.baseline_s, twice.hinge) == (2, 4, 0.173, None)


def test_the_first_confirmed_step_is_the_knee() -> None:
    found = find(ramp(1, 1.2, 1.55, 1.45, 1.6, 2.0), seed=1)
    assert isinstance(found, Knee)
    assert (found.calm_to, found.load, found.ratio) == pytest.approx((3, 4, 1.6))


def test_the_multiple_itself_is_calm() -> None:
    found = find(ramp(1, 2, 2), seed=1, slo_ratio=2.0)
    assert found == NoKnee(2, 2, 0.1)
    assert isinstance(find(ramp(1, 2, 2), seed=1, slo_ratio=1.99), Knee)


@pytest.mark.parametrize(
    ("steps", "why"),
    [
        ([], "the ramp has no baseline"),
        (ramp(1), "the ramp has only one load level"),
        (ramp(1, 2.6, 1, 1), "latency fell from 2.6 to 1 times the baseline while load grew"),
        (ramp(1, 1, 3, 3, 1.1), "latency fell from 3 to 1.1 times the baseline while load grew"),
        ([*ramp(1, 1, 1), *ramp(2)], "the baseline latency varied from 100 ms to 200 ms"),
        (ramp(1, 1, 1, samples=LEAST_SAMPLES - 1), "load 0: 4 samples are too few: 5 are needed"),
    ],
)
def test_a_ramp_that_says_neither_says_why(steps: list[LoadStep], why: str) -> None:
    found = find(steps, seed=1)
    assert isinstance(found, Inconclusive)
    assert found.calm_to is None
    assert why in " ".join(found.reasons)


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({"invalid_reasons": ("the leader moved", "a worker was killed")}, "the leader moved; a worker was"),
        ({"latencies_s": (0.1,) * 3 + (None,) * 3}, "only 3 of 6 requests were answered in time"),
        ({"latencies_s": (None,) * 6}, "only 0 of 6 requests were answered in time"),
        ({"latencies_s": ()}, "0 samples are too few"),
        ({"latencies_s": (-0.1, *(0.1,) * 5)}, "a latency is not a positive number"),
        ({"latencies_s": (float("nan"), *(0.1,) * 5)}, "a latency is not a positive number"),
    ],
)
def test_a_step_that_does_not_count_is_no_calm_one(change: dict[str, object], why: str) -> None:
    steps = ramp(1, 1, 1, 1)
    top = find([*steps[:3], replace(steps[3], **change)], seed=1)  # type: ignore[arg-type]
    assert isinstance(top, Inconclusive)
    assert top.calm_to == 2
    assert f"load 3: {why}" in top.reasons[0]
    # A fast higher load covers an invalid lower one, but nothing replaces the baseline.
    assert find([*steps[:2], replace(steps[2], **change), steps[3]], seed=1) == NoKnee(3, 1, 0.1)  # type: ignore[arg-type]
    base = find([replace(steps[0], **change), *steps[1:]], seed=1)  # type: ignore[arg-type]
    assert isinstance(base, Inconclusive)
    assert base.reasons[-1] == "the ramp has no baseline"


def test_a_step_that_does_not_count_widens_where_the_knee_is() -> None:
    steps = ramp(1, 1, 1, 2, 3)
    found = find([*steps[:2], replace(steps[2], flaws=("void",)), *steps[3:]], seed=1)
    assert isinstance(found, Knee)
    assert (found.calm_to, found.load) == (1, 3)


def test_answers_that_never_came_do_not_make_a_cluster_faster() -> None:
    """Six of ten responses took at most 200 ms. Their median alone would be fast."""
    late = LoadStep(1.0, (0.11, 0.12, 0.13, 0.16, 0.17, 0.2, None, None, None, None))
    found = find([*ramp(1), late, replace(late, load=2.0)], seed=1)
    assert isinstance(found, Knee)
    assert found.ratio == pytest.approx(1.85)


@settings(max_examples=25, deadline=None)
@given(
    st.lists(st.floats(0.8, 4.0), min_size=2, max_size=6),
    st.integers(-10, 10),
    st.randoms(use_true_random=False),
)
def test_neither_unit_nor_order_of_the_steps_matters(ratios: list[float], power: int, rng: random.Random) -> None:
    # By powers of two, so that no rounding moves a step across the limit.
    steps = ramp(*ratios)
    scaled = [replace(step, latencies_s=tuple(2.0**power * (s or 0) for s in step.latencies_s)) for step in steps]
    one, other = find(steps, seed=1), find(rng.sample(scaled, len(scaled)), seed=1)
    assert type(one) is type(other)
    if isinstance(one, Knee) and isinstance(other, Knee):
        assert (other.calm_to, other.load) == (one.calm_to, one.load)
        assert other.ratio == pytest.approx(one.ratio)
