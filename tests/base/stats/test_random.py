"""Seeded randomness is reproducible and uniform."""

from collections import Counter
from itertools import permutations

from hypothesis import given
from hypothesis import strategies as st

from stressor.base.stats.inference import draw_permutations, draw_uniform


@given(st.integers(), st.integers(0, 50))
def test_the_same_seed_gives_the_same_numbers(seed: int, count: int) -> None:
    actual = draw_uniform(seed, count)
    assert actual == draw_uniform(seed, count + 1)[:count]
    assert all(0 <= number < 1 for number in actual)


def test_different_seeds_give_different_numbers() -> None:
    assert len({draw_uniform(seed, 1) for seed in range(-50, 50)}) == 100


def test_permutations_are_uniform() -> None:
    counts = Counter(draw_permutations("abc", 6000, seed=1))
    assert set(counts) == set(permutations("abc"))
    # 1000 of each are expected, with a standard deviation of 29.
    assert all(abs(count - 1000) < 4 * 29 for count in counts.values())
