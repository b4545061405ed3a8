"""API latency recovery after phases whose verdict does not depend on it."""

from dataclasses import replace

import pytest

from stressor.base.common.results import Finding
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import ProbeVerb
from stressor.measure.registry import evaluate_phase, get_workload
from stressor.measure.workloads.base.analysis import PhaseEvidence, TimeWindow
from tests.measure.workloads.cpu.test_analysis import build_latency_series, build_ramp
from tests.support.phase_evidence import BASELINE_S, build_phase, build_step
from tests.support.probe_windows import add_probe

KINDS = ("api", "control_plane", "cpu", "density", "disk", "isolation", "network")
RECOVERY_TIME = "back_to_quiet_within_s"


def build_ended_phase(kind: str, after_s: float, watched_s: float = 30.0) -> PhaseEvidence:
    client = build_latency_series("apiserver_readyz_s", "n1", (0.4,), after_s)
    evidence = build_phase(kind, [build_step(0, ("n1", "n2"))], [client])
    return replace(evidence, after=TimeWindow(60.0, 60.0 + watched_s))


def get_added_findings(evidence: PhaseEvidence) -> list[Finding]:
    """Return the findings added to the kind's analysis, and assert that nothing else changed."""
    base, result = get_workload(evidence.kind).analysis.evaluate(evidence), evaluate_phase(evidence)
    assert replace(result, measurements=base.measurements, findings=base.findings) == base
    return [finding for finding in result.findings if finding not in base.findings]


@pytest.mark.parametrize("kind", KINDS)
def test_recovered_api_adds_measurement_only(kind: str) -> None:
    assert get_added_findings(build_ended_phase(kind, 0.1)) == []
    assert [
        measurement.value
        for measurement in evaluate_phase(build_ended_phase(kind, 0.1)).measurements
        if measurement.name == RECOVERY_TIME
    ] == [4.0]


@pytest.mark.parametrize("kind", KINDS)
def test_unrecovered_api_adds_finding(kind: str) -> None:
    (finding,) = get_added_findings(build_ended_phase(kind, 0.3))
    assert finding.severity is Verdict.UNKNOWN
    assert finding.code == "api-latency-not-recovered"
    assert finding.text.startswith("n1 still took 3.0 times")
    assert "stressor diagnose" in finding.advice
    assert RECOVERY_TIME not in [
        measurement.name for measurement in evaluate_phase(build_ended_phase(kind, 0.3)).measurements
    ]


def test_short_cool_down_adds_a_note_only_if_it_shows_a_slowdown() -> None:
    (finding,) = get_added_findings(build_ended_phase("disk", 0.3, 6.0))
    assert (finding.severity, "still high when the 6 s cool-down ended" in finding.text) == (Verdict.PASS, True)
    assert get_added_findings(build_ended_phase("disk", 0.3, 2.0)) == []


def test_stopped_phase_gets_no_recovery_finding() -> None:
    evidence = build_ended_phase("disk", 0.3)
    assert get_added_findings(replace(evidence, steps=(replace(evidence.steps[0], stopped=True),))) == []


@pytest.mark.parametrize(
    "evidence",
    [
        build_ramp(0.1, 0.1),
        add_probe(build_ended_phase("memory", 0.1), lambda *_: 1.0),
        build_ended_phase("soak_disk", 0.1),
    ],
)
def test_latency_based_phases_get_no_duplicate_recovery_result(evidence: PhaseEvidence) -> None:
    result, own = evaluate_phase(evidence), get_workload(evidence.kind).analysis.evaluate(evidence)
    assert (result.measurements, result.findings) == (own.measurements, own.findings)


def test_recovery_time_from_the_probe_is_a_series_of_its_own() -> None:
    phase = add_probe(build_phase("future_kind", [build_step(0, ["cp-a"])]), lambda *_: 3.0)
    (measurement,) = evaluate_phase(phase).measurements
    assert (measurement.name, measurement.value, measurement.source) == (RECOVERY_TIME, 3.0, "the latency probe")


def test_reads_are_compared_if_the_probe_did_not_write_during_the_load() -> None:
    phase = build_phase("future_kind", [build_step(0, ["cp-a"])])
    writes = [window for window in add_probe(phase, lambda *_: 1.0).probe if window.to_s <= BASELINE_S]
    reads = add_probe(phase, lambda *_: 1.0, after_ratio=3.0, verb=ProbeVerb.GET).probe
    result = evaluate_phase(replace(phase, probe=[*writes, *reads]))
    assert {finding.code for finding in result.findings} == {"api-latency-not-recovered"}
