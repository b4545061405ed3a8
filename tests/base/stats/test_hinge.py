"""The hinge fit finds a bend where there is one, and only there."""

import random
from statistics import median

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.stats.knee import MIN_HINGE_F, MIN_HINGE_LOADS, find_hinge, fit_bend

LOADS = tuple(float(load) for load in range(8))


def build_ramp(knee: float, slope: float, noise: float, rng: random.Random) -> list[list[float]]:
    """Five latencies at each of LOADS: level up to the knee, rising from there."""
    level = [1 + slope * max(0.0, load - knee) for load in LOADS]
    return [[value * rng.gauss(1, noise) for _ in range(5)] for value in level]


@given(st.floats(0.0, 5.9), st.floats(0.1, 10.0), st.floats(1e-4, 1e4))
def test_noiseless_bend_is_located_exactly(knee: float, slope: float, unit: float) -> None:
    fit = fit_bend(LOADS, [unit * samples[0] for samples in build_ramp(knee, slope, 0, random.Random(0))])
    assert fit is not None
    assert fit[0] == pytest.approx(knee, abs=1e-5)
    assert fit[1] > 1e6


@pytest.mark.parametrize("values", [[0.1] * 8, [8, 7, 6, 5, 4, 3, 2, 1], [0.1, 0.3] * 4])
def test_flat_or_falling_ramp_has_no_hinge(values: list[float]) -> None:
    assert find_hinge(LOADS, [[value] for value in values], seed=1) is None


def test_few_loads_have_no_hinge() -> None:
    values = [[1.0], [1.0], [1.0], [2.0], [3.0]]
    assert find_hinge(LOADS[:MIN_HINGE_LOADS], values, seed=1) is not None
    assert find_hinge(LOADS[: MIN_HINGE_LOADS - 1], values[1:], seed=1) is None


def test_noise_alone_rarely_gives_a_hinge() -> None:
    rng = random.Random(11)
    fit = [fit_bend(LOADS, [median(samples) for samples in build_ramp(0, 0, 0.08, rng)]) for _ in range(200)]
    assert sum(result is not None and result[1] > MIN_HINGE_F for result in fit) <= 6


@pytest.mark.slow
def test_the_seed_alone_decides_the_interval() -> None:
    values = build_ramp(3, 0.5, 0.08, random.Random(1))
    assert find_hinge(LOADS, values, seed=1) == find_hinge(LOADS, values, seed=1)
    assert find_hinge(LOADS, values, seed=1) != find_hinge(LOADS, values, seed=2)


def test_noisy_bend_is_located_within_half_a_load() -> None:
    """The bend is at load 3 of 0 to 7, with 8 % noise; each further load adds the baseline latency."""
    rng = random.Random(2)
    fit = [fit_bend(LOADS, [median(samples) for samples in build_ramp(3, 1, 0.08, rng)]) for _ in range(200)]
    assert all(result is not None and result[1] > MIN_HINGE_F and 2.5 <= result[0] <= 3.5 for result in fit)


@pytest.mark.slow
def test_interval_usually_covers_the_true_bend() -> None:
    """Medians of five are few: a percentile interval of them is known to be somewhat narrow."""
    rng, trials = random.Random(2), 25
    fit = [find_hinge(LOADS, build_ramp(3, 0.5, 0.08, rng), seed=seed) for seed in range(trials)]
    covered = sum(hinge is not None and hinge.low <= 3 <= hinge.high for hinge in fit)
    assert covered >= 0.85 * trials
