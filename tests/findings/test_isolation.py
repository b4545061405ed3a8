"""Evaluating an isolation phase."""

from dataclasses import replace

import pytest

from stressor.core.evidence import PhaseEvidence, Series, StepEvidence
from stressor.core.pulses import Arm, plan
from stressor.findings import judge
from stressor.model import Verdict
from tests.findings.phases import phase, series, step

ARMS = [arm for arms in plan(7) for arm in arms]
STEPS = [step(index, ["n1"], {"arm": str(arm)}) for index, arm in enumerate(ARMS)]


def tails(host: str, steps: list[StepEvidence], **slowest_s: float) -> Series:
    """Build the slowest fsync of each second by the running arm, and 4 ms between steps."""
    readings = {float(at): 0.004 for at in range(700)}
    for one in steps:
        assert one.held is not None
        for at in range(int(one.held.from_s), int(one.held.to_s) + 1):
            readings[float(at)] = slowest_s.get(str(one.params["arm"]), 0.004)
    return series("etcd_wal_fsync_p99_s", host, readings)


def pulses(*found: Series, steps: list[StepEvidence] = STEPS) -> PhaseEvidence:
    return phase("isolation", steps, found)


def test_an_etcd_that_feels_the_pulses_shares_the_disk() -> None:
    felt, calm = tails("far1", STEPS, pulse=0.032), tails("n2", STEPS)
    result = judge(pulses(felt, calm))
    assert result.verdict is Verdict.FAIL
    assert result.measured == "shared with etcd on far1"
    (finding,) = result.findings
    assert finding.code == "disk-shared-with-etcd"
    assert "load on n1 and etcd on far1: pulses made etcd's fsyncs 8.0 times" in finding.text
    assert any("n2: pulses did not slow etcd" in reason for reason in result.reasons)


@pytest.mark.parametrize(
    ("slowest_s", "reason"),
    [
        ({}, "does not prove separate disks"),
        ({"pulse": 0.032, "sham": 0.032}, "CPU work alone"),
    ],
)
def test_what_was_not_felt_clears_nothing(slowest_s: dict[str, float], why: str) -> None:
    result = judge(pulses(tails("far1", STEPS, **slowest_s)))
    assert (result.verdict, result.measured) == (Verdict.UNKNOWN, "unknown")
    assert why in result.reasons[0]


def test_only_an_etcd_that_storage_proved_apart_passes_and_no_pulse_may_say_otherwise() -> None:
    calm, felt = tails("far1", STEPS), tails("far1", STEPS, pulse=0.032)
    proof = {"far1": "by Ceph's CRUSH rules", "far2": "by Ceph's CRUSH rules"}
    result = judge(replace(pulses(calm), apart=proof))
    assert (result.verdict, result.measured) == (Verdict.PASS, "isolated from etcd on far1")
    assert result.reasons == ()
    assert result.findings[0].code == "disk-isolated-from-etcd"
    assert "disjoint by Ceph's CRUSH" in result.findings[0].text
    assert judge(replace(pulses(felt), apart=proof)).verdict is Verdict.FAIL
    both = pulses(calm, tails("n3", STEPS))
    assert judge(replace(both, apart=proof)).verdict is Verdict.UNKNOWN


def test_an_etcd_on_the_loads_own_host_is_no_witness() -> None:
    result = judge(pulses(tails("n1", STEPS, pulse=0.032)))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("no etcd is monitored on a host without load",)


def test_arms_whose_load_was_not_there_are_not_counted() -> None:
    steps = [replace(one, seen={}) if one.index < 6 else one for one in STEPS]
    result = judge(pulses(tails("far1", STEPS, pulse=0.032), steps=steps))
    assert result.verdict is Verdict.UNKNOWN
    assert "only 4 complete rounds of pulses (minimum 5)" in result.reasons[0]


def test_a_pulse_that_a_gate_stopped_is_told() -> None:
    first = ARMS.index(Arm.PULSE)
    steps = [*STEPS[:first], replace(STEPS[first], stopped=True)]
    held = steps[first].held
    assert held is not None
    slow = series("etcd_wal_fsync_slow_count", "far1", {held.from_s + 1: 2.0})
    result = judge(pulses(tails("far1", steps, pulse=1.0), slow, steps=steps))
    assert result.verdict is Verdict.UNKNOWN
    assert "2 etcd fsyncs exceeded the limit during a pulse" in result.reasons[0]
