"""Evaluating an isolation phase."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence
from stressor.measure.workloads.isolation.analysis import PulseArm
from tests.support.phase_evidence import build_phase, build_series, build_step
from tests.support.pulses import plan_pulse_rounds

ARMS = [arm for arms in plan_pulse_rounds(7) for arm in arms]
STEPS = [build_step(index, ["n1"], {"arm": str(arm)}) for index, arm in enumerate(ARMS)]


def build_tail_series(host: str, steps: list[StepEvidence], **slowest_s: float) -> SignalSeries:
    """Build the slowest fsync of each second by the running arm, and 4 ms between steps."""
    readings = {float(at): 0.004 for at in range(700)}
    for arm_step in steps:
        assert arm_step.held is not None
        for at in range(int(arm_step.held.from_s), int(arm_step.held.to_s) + 1):
            readings[float(at)] = slowest_s.get(str(arm_step.params["arm"]), 0.004)
    return build_series("etcd_wal_fsync_p99_s", host, readings)


def build_pulse_phase(*signals: SignalSeries, steps: list[StepEvidence] = STEPS) -> PhaseEvidence:
    return build_phase("isolation", steps, signals)


def test_etcd_slowed_by_pulses_fails_as_shared() -> None:
    slowed, unaffected = build_tail_series("far1", STEPS, pulse=0.032), build_tail_series("n2", STEPS)
    result = evaluate_phase(build_pulse_phase(slowed, unaffected))
    assert result.verdict is Verdict.FAIL
    assert result.measured == "shared with etcd on far1"
    (finding,) = result.findings
    assert finding.code == "disk-shared-with-etcd"
    assert "load on n1 and etcd on far1: pulses made etcd's fsyncs 8.0 times" in finding.text
    assert any("n2: pulses did not slow etcd" in reason for reason in result.reasons)


@pytest.mark.parametrize(
    ("slowest_s", "reason"),
    [({}, "does not prove separate disks"), ({"pulse": 0.032, "sham": 0.032}, "CPU work alone")],
)
def test_no_distinct_pulse_effect_is_unknown(slowest_s: dict[str, float], reason: str) -> None:
    result = evaluate_phase(build_pulse_phase(build_tail_series("far1", STEPS, **slowest_s)))
    assert (result.verdict, result.measured) == (Verdict.UNKNOWN, "unknown")
    assert reason in result.reasons[0]


def test_pass_needs_storage_proof_and_no_pulse_effect() -> None:
    unaffected, slowed = build_tail_series("far1", STEPS), build_tail_series("far1", STEPS, pulse=0.032)
    proof = {"far1": "by Ceph's CRUSH rules", "far2": "by Ceph's CRUSH rules"}
    result = evaluate_phase(replace(build_pulse_phase(unaffected), isolation_proofs=proof))
    assert (result.verdict, result.measured) == (Verdict.PASS, "isolated from etcd on far1")
    assert result.reasons == ()
    assert result.findings[0].code == "disk-isolated-from-etcd"
    assert "disjoint by Ceph's CRUSH" in result.findings[0].text
    assert evaluate_phase(replace(build_pulse_phase(slowed), isolation_proofs=proof)).verdict is Verdict.FAIL
    both = build_pulse_phase(unaffected, build_tail_series("n3", STEPS))
    assert evaluate_phase(replace(both, isolation_proofs=proof)).verdict is Verdict.UNKNOWN


def test_etcd_on_loaded_host_is_ignored() -> None:
    result = evaluate_phase(build_pulse_phase(build_tail_series("n1", STEPS, pulse=0.032)))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("no etcd is monitored on a host without load",)


def test_arms_whose_load_was_not_there_are_not_counted() -> None:
    steps = [replace(arm_step, seen={}) if arm_step.index < 6 else arm_step for arm_step in STEPS]
    result = evaluate_phase(build_pulse_phase(build_tail_series("far1", STEPS, pulse=0.032), steps=steps))
    assert result.verdict is Verdict.UNKNOWN
    assert "only 4 complete rounds of pulses (minimum 5)" in result.reasons[0]


def test_pulse_stopped_by_gate_is_reported() -> None:
    first = ARMS.index(PulseArm.PULSE)
    steps = [*STEPS[:first], replace(STEPS[first], stopped=True)]
    held = steps[first].held
    assert held is not None
    slow = build_series("etcd_wal_fsync_slow_count", "far1", {held.from_s + 1: 2.0})
    result = evaluate_phase(build_pulse_phase(build_tail_series("far1", steps, pulse=1.0), slow, steps=steps))
    assert result.verdict is Verdict.UNKNOWN
    assert "2 etcd fsyncs exceeded the limit during a pulse" in result.reasons[0]
