"""Seeded randomness is reproducible and uniform."""

from collections import Counter
from itertools import permutations

from hypothesis import given
from hypothesis import strategies as st

from stressor.core.chance import numbers, orders


@given(st.integers(), st.integers(0, 50))
def test_the_same_seed_gives_the_same_numbers(seed: int, count: int) -> None:
    found = numbers(seed, count)
    assert found == numbers(seed, count + 1)[:count]
    assert all(0 <= number < 1 for number in found)


def test_seeds_differ() -> None:
    assert len({numbers(seed, 1) for seed in range(-50, 50)}) == 100


def test_every_order_is_as_likely_as_any_other() -> None:
    found = Counter(orders("abc", 6000, seed=1))
    assert set(found) == set(permutations("abc"))
    # 1000 of each are expected, with a standard deviation of 29.
    assert all(abs(count - 1000) < 4 * 29 for count in found.values())
