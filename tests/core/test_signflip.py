"""The exact sign-flip test of paired ratios, and its interval."""

import math
import random
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.core.signflip import ALPHA, compare, least_p, pairs_needed

LATENCY = st.integers(1, 60).map(lambda tenths: tenths / 10)
PAIRS = st.lists(st.tuples(LATENCY, LATENCY), min_size=1, max_size=7)


def brute_force_p(pairs: list[tuple[float, float]]) -> float:
    """Return the share of sign choices that are at least as extreme as the data."""
    logs = [math.log(one / other) for one, other in pairs]
    sums = [abs(sum(s * x for s, x in zip(signs, logs, strict=True))) for signs in _signs(logs)]
    return sum(found >= abs(sum(logs)) - 1e-9 for found in sums) / len(sums)


def _signs(logs: list[float]) -> list[tuple[int, ...]]:
    return list(product((1, -1), repeat=len(logs)))


@given(PAIRS)
def test_p_counts_every_choice_of_signs(pairs: list[tuple[float, float]]) -> None:
    found = compare(pairs)
    assert found is not None
    assert found.p == pytest.approx(brute_force_p(pairs))


@given(st.lists(st.tuples(LATENCY, LATENCY), min_size=6, max_size=9))
def test_the_interval_and_the_test_never_contradict_each_other(
    pairs: list[tuple[float, float]],
) -> None:
    found = compare(pairs)
    assert found is not None
    assert found.confidence >= 1 - ALPHA
    assert (found.p <= ALPHA) == (not found.low <= 1 + 1e-9 or not found.high >= 1 - 1e-9)


@given(PAIRS, st.sampled_from([0.25, 1.0, 1024.0]), st.randoms(use_true_random=False))
def test_neither_unit_nor_order_matters(pairs: list[tuple[float, float]], unit: float, rng: random.Random) -> None:
    changed = [(one * unit, other * unit) for one, other in rng.sample(pairs, len(pairs))]
    one, other = compare(pairs), compare(changed)
    assert one is not None
    assert other is not None
    assert (other.ratio, other.low, other.high) == pytest.approx((one.ratio, one.low, one.high))
    assert other.p == one.p


@given(PAIRS)
def test_the_other_way_round_is_the_inverse(pairs: list[tuple[float, float]]) -> None:
    one, other = compare(pairs), compare([(b, a) for a, b in pairs])
    assert one is not None
    assert other is not None
    assert (1 / other.ratio, 1 / other.high, 1 / other.low) == pytest.approx((one.ratio, one.low, one.high))
    assert other.p == one.p


def test_six_pairs_are_the_fewest_that_can_show_anything() -> None:
    six, five = (compare([(3.0, 1.0), *[(2.0, 1.0)] * more]) for more in (5, 4))
    assert six is not None
    assert five is not None
    assert (six.p, five.p) == (2 / 64, 2 / 32)
    assert (least_p(6), least_p(5), least_p(1), pairs_needed()) == (2 / 64, 2 / 32, 1.0, 6)
    # The means of all subsets reach from the smallest ratio to the largest.
    assert (six.low, six.high, six.confidence) == pytest.approx((2, 3, 62 / 64))


def test_one_pair_proves_nothing_and_none_is_unknown() -> None:
    found = compare([(5.0, 1.0)])
    assert found is not None
    assert (found.ratio, found.p, found.confidence) == pytest.approx((5, 1, 0))
    assert compare([]) is None


@pytest.mark.parametrize("count", [6, 12, 13, 40])
def test_the_interval_holds_the_truth_as_often_as_it_says(count: int) -> None:
    rng, held, trials = random.Random(count), 0, 200
    for _ in range(trials):
        found = compare([(1.3 * rng.lognormvariate(0, 0.4), 1.0) for _ in range(count)])
        assert found is not None
        held += found.low <= 1.3 <= found.high
    # 95 % less three standard deviations of 200 trials
    assert held >= 0.95 * trials - 3 * math.sqrt(trials * 0.95 * 0.05)
    assert held < trials
