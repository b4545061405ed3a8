"""The exact sign-flip test of paired ratios, and its interval."""

import math
import random
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.stats.inference import ALPHA, compare_pairs, count_pairs_needed, get_min_p_value

LATENCY = st.integers(1, 60).map(lambda tenths: tenths / 10)
PAIRS = st.lists(st.tuples(LATENCY, LATENCY), min_size=1, max_size=7)


def brute_force_p(pairs: list[tuple[float, float]]) -> float:
    """Return the share of sign choices that are at least as extreme as the data."""
    logs = [math.log(first / other) for first, other in pairs]
    sums = [abs(sum(s * x for s, x in zip(signs, logs, strict=True))) for signs in _list_signs(logs)]
    return sum(total >= abs(sum(logs)) - 1e-9 for total in sums) / len(sums)


def _list_signs(logs: list[float]) -> list[tuple[int, ...]]:
    return list(product((1, -1), repeat=len(logs)))


@given(PAIRS)
def test_p_counts_every_choice_of_signs(pairs: list[tuple[float, float]]) -> None:
    result = compare_pairs(pairs)
    assert result is not None
    assert result.p == pytest.approx(brute_force_p(pairs))


@given(st.lists(st.tuples(LATENCY, LATENCY), min_size=6, max_size=9))
def test_the_interval_and_the_test_never_contradict_each_other(pairs: list[tuple[float, float]]) -> None:
    result = compare_pairs(pairs)
    assert result is not None
    assert result.confidence >= 1 - ALPHA
    assert (result.p <= ALPHA) == (not result.low <= 1 + 1e-9 or not result.high >= 1 - 1e-9)


@given(PAIRS, st.sampled_from([0.25, 1.0, 1024.0]), st.randoms(use_true_random=False))
def test_neither_unit_nor_order_matters(pairs: list[tuple[float, float]], unit: float, rng: random.Random) -> None:
    changed = [(first * unit, other * unit) for first, other in rng.sample(pairs, len(pairs))]
    first, other = compare_pairs(pairs), compare_pairs(changed)
    assert first is not None
    assert other is not None
    assert (other.ratio, other.low, other.high) == pytest.approx((first.ratio, first.low, first.high))
    assert other.p == first.p


@given(PAIRS)
def test_swapped_pairs_give_the_inverse_ratio(pairs: list[tuple[float, float]]) -> None:
    first, other = compare_pairs(pairs), compare_pairs([(b, a) for a, b in pairs])
    assert first is not None
    assert other is not None
    assert (1 / other.ratio, 1 / other.high, 1 / other.low) == pytest.approx((first.ratio, first.low, first.high))
    assert other.p == first.p


def test_significance_needs_at_least_six_pairs() -> None:
    six, five = (compare_pairs([(3.0, 1.0), *[(2.0, 1.0)] * more]) for more in (5, 4))
    assert six is not None
    assert five is not None
    assert (six.p, five.p) == (2 / 64, 2 / 32)
    assert (get_min_p_value(6), get_min_p_value(5), get_min_p_value(1), count_pairs_needed()) == (
        2 / 64,
        2 / 32,
        1.0,
        6,
    )
    # The means of all subsets reach from the smallest ratio to the largest.
    assert (six.low, six.high, six.confidence) == pytest.approx((2, 3, 62 / 64))


def test_one_pair_proves_nothing_and_none_is_unknown() -> None:
    result = compare_pairs([(5.0, 1.0)])
    assert result is not None
    assert (result.ratio, result.p, result.confidence) == pytest.approx((5, 1, 0))
    assert compare_pairs([]) is None


@pytest.mark.parametrize("count", [6, 12, 13, 40])
def test_interval_coverage_matches_its_confidence(count: int) -> None:
    rng, covered, trials = random.Random(count), 0, 200
    for _ in range(trials):
        result = compare_pairs([(1.3 * rng.lognormvariate(0, 0.4), 1.0) for _ in range(count)])
        assert result is not None
        covered += result.low <= 1.3 <= result.high
    # 95 % less three standard deviations of 200 trials
    assert covered >= 0.95 * trials - 3 * math.sqrt(trials * 0.95 * 0.05)
    assert covered < trials
