"""Counterbalanced ordering of arms, and their comparison."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.core.arms import Contrast, Turn, contrast, plan, told

ARMS = ("leader", "follower", "spread")


def blocks(count: int, drift: float = 1.0, **latencies_s: float) -> list[list[Turn]]:
    """Return the samples of these arms if everything gets `drift` times slower each round."""
    turns = [arm for block in plan(tuple(latencies_s), count, seed=4) for arm in block]
    found = [Turn(arm, latencies_s[arm] * drift**at) for at, arm in enumerate(turns)]
    size = 2 * len(latencies_s)
    return [found[begin : begin + size] for begin in range(0, len(found), size)]


@given(st.integers(), st.integers(1, 8), st.sampled_from([ARMS, ARMS[:2]]))
def test_every_block_is_an_order_and_its_mirror(seed: int, count: int, arms: tuple[str]) -> None:
    found = plan(arms, count, seed)
    assert len(found) == count
    assert found == plan(arms, count, seed)
    for block in found:
        assert block == block[::-1]
        assert sorted(block[: len(arms)]) == sorted(arms)


def test_which_arm_begins_is_drawn_by_lot() -> None:
    begins = {block[0] for block in plan(ARMS, 20, seed=1)}
    assert begins == set(ARMS)


@given(st.floats(0.8, 1.25))
def test_a_steady_drift_is_taken_for_no_effect(drift: float) -> None:
    found = contrast(blocks(6, drift, leader=0.4, spread=0.25, follower=0.3), "leader", "spread")
    assert found.ratio is not None
    assert (found.ratio.low, found.ratio.high) == pytest.approx((1.6, 1.6))
    assert found.shown


def test_beside_the_leader_is_worse_than_spread() -> None:
    found = contrast(blocks(6, leader=0.159, spread=0.1), "leader", "spread")
    assert told(found) == (
        "leader against spread: 1.59 times, 1.59 to 1.59 (97% confidence, p = 0.031 from 6 blocks); significant"
    )


def test_too_few_blocks_are_said_as_such_however_clear_they_look() -> None:
    found = contrast(blocks(3, leader=9.0, spread=0.1), "leader", "spread")
    assert not found.shown
    assert told(found).endswith("too few blocks for p below 0.25: 6 are needed")


def test_what_goes_both_ways_is_chance() -> None:
    both = [*blocks(3, a=1.1, b=1.0), *blocks(4, a=1.0, b=1.1)]
    found = contrast(both, "a", "b")
    assert not found.shown
    assert told(found).endswith("not significant")


def test_a_void_turn_voids_its_block_for_its_arm_only() -> None:
    measured = blocks(7, leader=0.2, follower=0.1, spread=0.1)
    measured[0] = [Turn(t.arm, None if t.arm == "follower" else t.latency_s) for t in measured[0]]
    measured[1] = measured[1][:-1]
    missing = measured[1][0].arm
    for other in set(ARMS) - {"follower"}:
        found = contrast(measured, "follower", other)
        assert found.void == (2 if missing in {"follower", other} else 1)
    kept = contrast(measured, "leader", "spread")
    assert kept.void == (missing != "follower")


def test_nothing_whole_is_unknown() -> None:
    found = contrast([[Turn("a", None), Turn("b", 1.0)]], "a", "b")
    assert found == Contrast("a", "b", None, 1)
    assert not found.shown
    assert told(found) == "a against b: unknown, no valid block; 1 invalid"


def test_a_turn_is_one_measurement_however_often_it_was_sampled() -> None:
    found = contrast(blocks(6, a=4.0, b=1.0), "a", "b")
    assert found.ratio is not None
    assert found.ratio.pairs == 6
    assert math.isclose(found.ratio.p, 2 / 64)
