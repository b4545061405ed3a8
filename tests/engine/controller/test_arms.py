"""Counterbalanced ordering of arms, and their comparison."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.engine.controller.arms import ArmComparison, ArmSample, compare_arms, format_arm_comparison, order_arms

ARMS = ("leader", "follower", "spread")


def simulate_blocks(count: int, drift: float = 1.0, **latencies_s: float) -> list[list[ArmSample]]:
    """Return the samples of these arms if everything gets `drift` times slower each round."""
    turns = [arm for block in order_arms(tuple(latencies_s), count, seed=4) for arm in block]
    result = [ArmSample(arm, latencies_s[arm] * drift**index) for index, arm in enumerate(turns)]
    size = 2 * len(latencies_s)
    return [result[begin : begin + size] for begin in range(0, len(result), size)]


@given(st.integers(), st.integers(1, 8), st.sampled_from([ARMS, ARMS[:2]]))
def test_every_block_is_an_order_and_its_mirror(seed: int, count: int, arms: tuple[str]) -> None:
    result = order_arms(arms, count, seed)
    assert len(result) == count
    assert result == order_arms(arms, count, seed)
    for block in result:
        assert block == block[::-1]
        assert sorted(block[: len(arms)]) == sorted(arms)


def test_first_arm_is_random() -> None:
    begins = {block[0] for block in order_arms(ARMS, 20, seed=1)}
    assert begins == set(ARMS)


@given(st.floats(0.8, 1.25))
def test_steady_drift_does_not_bias_the_ratio(drift: float) -> None:
    result = compare_arms(simulate_blocks(6, drift, leader=0.4, spread=0.25, follower=0.3), "leader", "spread")
    assert result.ratio is not None
    assert (result.ratio.low, result.ratio.high) == pytest.approx((1.6, 1.6))
    assert result.is_significant


def test_consistent_59_percent_slowdown_is_significant() -> None:
    result = compare_arms(simulate_blocks(6, leader=0.159, spread=0.1), "leader", "spread")
    assert format_arm_comparison(result) == (
        "leader against spread: 1.59 times, 1.59 to 1.59 (97% confidence, p = 0.031 from 6 blocks); significant"
    )


def test_too_few_blocks_are_never_significant() -> None:
    result = compare_arms(simulate_blocks(3, leader=9.0, spread=0.1), "leader", "spread")
    assert not result.is_significant
    assert format_arm_comparison(result).endswith("too few blocks for p below 0.25: 6 are needed")


def test_inconsistent_differences_are_not_significant() -> None:
    both = [*simulate_blocks(3, a=1.1, b=1.0), *simulate_blocks(4, a=1.0, b=1.1)]
    result = compare_arms(both, "a", "b")
    assert not result.is_significant
    assert format_arm_comparison(result).endswith("not significant")


def test_invalid_sample_invalidates_block_only_for_its_arm() -> None:
    measured = simulate_blocks(7, leader=0.2, follower=0.1, spread=0.1)
    measured[0] = [ArmSample(t.arm, None if t.arm == "follower" else t.latency_s) for t in measured[0]]
    measured[1] = measured[1][:-1]
    missing = measured[1][0].arm
    for other in set(ARMS) - {"follower"}:
        result = compare_arms(measured, "follower", other)
        assert result.invalid_blocks == (2 if missing in {"follower", other} else 1)
    unaffected = compare_arms(measured, "leader", "spread")
    assert unaffected.invalid_blocks == (missing != "follower")


def test_comparison_without_valid_block_is_unknown() -> None:
    result = compare_arms([[ArmSample("a", None), ArmSample("b", 1.0)]], "a", "b")
    assert result == ArmComparison("a", "b", None, 1)
    assert not result.is_significant
    assert format_arm_comparison(result) == "a against b: unknown, no valid block; 1 invalid"


def test_each_block_counts_as_one_pair() -> None:
    result = compare_arms(simulate_blocks(6, a=4.0, b=1.0), "a", "b")
    assert result.ratio is not None
    assert result.ratio.pairs == 6
    assert math.isclose(result.ratio.p, 2 / 64)
