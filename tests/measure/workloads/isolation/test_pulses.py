"""Write pulses can prove a shared disk, but never a separate one."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.measure.workloads.isolation.analysis import (
    FsyncTail,
    PulseArm,
    PulseRound,
    evaluate_pulse_rounds,
)
from stressor.safety.storage.isolation import Isolation
from tests.support.pulses import PULSE_ROUNDS, plan_pulse_rounds

FSYNC_S = 0.005
CEPH_PROOF = "by Ceph's CRUSH rules"


def build_rounds(
    count: int = PULSE_ROUNDS, *, pulse: float = 1.0, sham: float = 1.0, beyond_count: int = 0
) -> list[PulseRound]:
    """Build rounds in which each arm's tail is the given multiple of an idle disk's."""
    rng, slower = random.Random(count), {PulseArm.PULSE: pulse, PulseArm.SHAM: sham, PulseArm.REST: 1.0}
    return [
        {arm: FsyncTail(FSYNC_S * slower[arm] * rng.lognormvariate(0, 0.2), beyond_count) for arm in PulseArm}
        for _ in range(count)
    ]


def evaluate_rounds(rounds: list[PulseRound], proof: str = "") -> tuple[str, str]:
    result = evaluate_pulse_rounds(rounds, proof)
    return result.isolation, result.reason


@given(st.integers())
def test_each_round_has_each_arm_once(seed: int) -> None:
    rounds = plan_pulse_rounds(seed)
    assert len(rounds) == PULSE_ROUNDS
    assert all(sorted(each) == sorted(PulseArm) for each in rounds)
    assert rounds == plan_pulse_rounds(seed)


def test_pulse_that_slows_etcd_proves_shared() -> None:
    verdict, reason = evaluate_rounds(build_rounds(pulse=8.0))
    assert verdict == "shared"
    assert "times slower than CPU work alone (p = 0.016)" in reason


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
def test_pulse_without_distinct_effect_is_unknown(pulse: float, sham: float, reason: str) -> None:
    """Observed on real machines: CPU work slows fsyncs on any disk, and writes can make the median faster."""
    verdict, actual_reason = evaluate_rounds(build_rounds(pulse=pulse, sham=sham))
    assert verdict == "unknown"
    assert reason in actual_reason


def test_storage_proof_without_pulse_effect_is_disjoint() -> None:
    assert evaluate_rounds(build_rounds(), CEPH_PROOF) == ("disjoint", CEPH_PROOF)
    assert evaluate_rounds(build_rounds(pulse=4.0, sham=4.0), CEPH_PROOF) == ("disjoint", CEPH_PROOF)


def test_storage_proof_with_too_few_rounds_is_unknown() -> None:
    assert evaluate_rounds([], CEPH_PROOF)[0] == "unknown"
    assert evaluate_rounds(build_rounds(4), CEPH_PROOF)[1].startswith("only 4 complete rounds")


def test_pulse_effect_overrides_storage_proof() -> None:
    assert evaluate_rounds(build_rounds(pulse=8.0), CEPH_PROOF)[0] == "shared"
    verdict, reason = evaluate_rounds(build_rounds(1, beyond_count=6), CEPH_PROOF)
    assert verdict == "unknown"
    assert reason == "6 etcd fsyncs exceeded the limit during a pulse"


@settings(max_examples=50)
@given(st.floats(0.05, 20.0), st.floats(0.05, 20.0), st.integers(0, 8))
def test_pulses_alone_never_prove_disjoint(pulse: float, sham: float, count: int) -> None:
    assert evaluate_rounds(build_rounds(count, pulse=pulse, sham=sham))[0] != Isolation.DISJOINT


def test_rounds_with_invalid_arm_are_excluded() -> None:
    rounds = build_rounds(pulse=8.0)
    rounds[0] = {**rounds[0], PulseArm.SHAM: None}
    assert evaluate_rounds(rounds)[0] == "shared"
    rounds[1] = {arm: window for arm, window in rounds[1].items() if arm is not PulseArm.REST}
    rounds[2] = {**rounds[2], PulseArm.PULSE: None}
    assert evaluate_rounds(rounds) == ("unknown", "only 4 complete rounds of pulses (minimum 5)")
