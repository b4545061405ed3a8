"""The hinge fit finds a bend where there is one, and only there."""

import random
from statistics import median

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.core.hinge import LEAST_F, LEAST_LOADS, bend, find

LOADS = tuple(float(load) for load in range(8))


def ramp(knee: float, slope: float, noise: float, rng: random.Random) -> list[list[float]]:
    """Five latencies at each of LOADS: level up to the knee, rising from there."""
    level = [1 + slope * max(0.0, load - knee) for load in LOADS]
    return [[value * rng.gauss(1, noise) for _ in range(5)] for value in level]


@given(st.floats(0.0, 5.9), st.floats(0.1, 10.0), st.floats(1e-4, 1e4))
def test_a_ramp_without_noise_bends_where_it_bends(knee: float, slope: float, unit: float) -> None:
    found = bend(LOADS, [unit * own[0] for own in ramp(knee, slope, 0, random.Random(0))])
    assert found is not None
    assert found[0] == pytest.approx(knee, abs=1e-5)
    assert found[1] > 1e6


@pytest.mark.parametrize("values", [[0.1] * 8, [8, 7, 6, 5, 4, 3, 2, 1], [0.1, 0.3] * 4])
def test_what_does_not_rise_has_no_hinge(values: list[float]) -> None:
    assert find(LOADS, [[value] for value in values], seed=1) is None


def test_few_loads_have_no_hinge() -> None:
    values = [[1.0], [1.0], [1.0], [2.0], [3.0]]
    assert find(LOADS[:LEAST_LOADS], values, seed=1) is not None
    assert find(LOADS[: LEAST_LOADS - 1], values[1:], seed=1) is None


def test_chance_alone_hardly_ever_bends_a_line() -> None:
    rng = random.Random(11)
    found = [bend(LOADS, [median(own) for own in ramp(0, 0, 0.08, rng)]) for _ in range(200)]
    assert sum(each is not None and each[1] > LEAST_F for each in found) <= 6


@pytest.mark.slow
def test_the_seed_alone_decides_the_interval() -> None:
    values = ramp(3, 0.5, 0.08, random.Random(1))
    assert find(LOADS, values, seed=1) == find(LOADS, values, seed=1)
    assert find(LOADS, values, seed=1) != find(LOADS, values, seed=2)


def test_every_knee_is_found_where_it_is() -> None:
    """The bend is at load 3 of 0 to 7, with 8 % noise; each further load adds the baseline latency."""
    rng = random.Random(2)
    found = [bend(LOADS, [median(own) for own in ramp(3, 1, 0.08, rng)]) for _ in range(200)]
    assert all(each is not None and each[1] > LEAST_F and 2.5 <= each[0] <= 3.5 for each in found)


@pytest.mark.slow
def test_the_interval_holds_the_knee() -> None:
    """Medians of five are few: a percentile interval of them is known to be somewhat narrow."""
    rng, trials = random.Random(2), 25
    found = [find(LOADS, ramp(3, 0.5, 0.08, rng), seed=seed) for seed in range(trials)]
    held = sum(hinge is not None and hinge.low <= 3 <= hinge.high for hinge in found)
    assert held >= 0.85 * trials
