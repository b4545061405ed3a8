"""Write pulses can prove a shared disk, but never a separate one."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core.placement import Isolation
from stressor.core.pulses import ROUNDS, Arm, Round, Tail, judge, plan

FSYNC_S = 0.005
APART = "by Ceph's CRUSH rules"


def rounds(count: int = ROUNDS, *, pulse: float = 1.0, sham: float = 1.0, beyond_count: int = 0) -> list[Round]:
    """Build rounds in which each arm's tail is the given multiple of an idle disk's."""
    rng, slower = random.Random(count), {Arm.PULSE: pulse, Arm.SHAM: sham, Arm.REST: 1.0}
    return [
        {arm: Tail(FSYNC_S * slower[arm] * rng.lognormvariate(0, 0.2), beyond_count) for arm in Arm}
        for _ in range(count)
    ]


def isolation(found: list[Round], apart: str = "") -> tuple[str, str]:
    judgement = judge(found, apart)
    return judgement.isolation, judgement.why


@given(st.integers())
def test_each_round_has_each_arm_once(seed: int) -> None:
    found = plan(seed)
    assert len(found) == ROUNDS
    assert all(sorted(each) == sorted(Arm) for each in found)
    assert found == plan(seed)


def test_a_pulse_that_reaches_etcd_convicts() -> None:
    word, why = isolation(rounds(pulse=8.0))
    assert word == "shared"
    assert "times slower than CPU work alone (p = 0.016)" in why


@pytest.mark.parametrize(
    ("pulse", "sham", "reason"),
    [
        (4.0, 4.0, "CPU work alone also slows"),
        (0.2, 1.0, "does not prove separate disks"),
        (1.3, 1.0, "does not prove separate disks"),
        (1.0, 8.0, "does not prove separate disks"),
        (1.0, 1.0, "does not prove separate disks"),
    ],
)
def test_what_else_was_seen_on_machines_is_unknown(pulse: float, sham: float, why: str) -> None:
    """Observed on real machines: CPU work slows fsyncs on any disk, and writes can make the median faster."""
    word, found = isolation(rounds(pulse=pulse, sham=sham))
    assert word == "unknown"
    assert why in found


def test_disks_apart_by_the_storages_own_word_pass() -> None:
    assert isolation(rounds(), APART) == ("disjoint", APART)
    assert isolation(rounds(pulse=4.0, sham=4.0), APART) == ("disjoint", APART)


def test_pulses_that_were_not_there_confirm_nothing() -> None:
    assert isolation([], APART)[0] == "unknown"
    assert isolation(rounds(4), APART)[1].startswith("only 4 complete rounds")


def test_the_worse_word_counts() -> None:
    assert isolation(rounds(pulse=8.0), APART)[0] == "shared"
    word, why = isolation(rounds(1, beyond_count=6), APART)
    assert word == "unknown"
    assert why == "6 etcd fsyncs exceeded the limit during a pulse"


@settings(max_examples=50)
@given(st.floats(0.05, 20.0), st.floats(0.05, 20.0), st.integers(0, 8))
def test_pulses_alone_never_acquit(pulse: float, sham: float, count: int) -> None:
    assert isolation(rounds(count, pulse=pulse, sham=sham))[0] != Isolation.DISJOINT


def test_rounds_with_an_arm_that_does_not_count_are_not_counted() -> None:
    found = rounds(pulse=8.0)
    found[0] = {**found[0], Arm.SHAM: None}
    assert isolation(found)[0] == "shared"
    found[1] = {arm: window for arm, window in found[1].items() if arm is not Arm.REST}
    found[2] = {**found[2], Arm.PULSE: None}
    assert isolation(found) == ("unknown", "only 4 complete rounds of pulses (minimum 5)")
