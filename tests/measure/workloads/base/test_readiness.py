"""API server readiness under load: flaps, restarts, timeouts and latencies."""

from dataclasses import replace

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepFact
from stressor.measure.workloads.base.readiness import (
    STARTS_AFTER_TOPIC,
    STARTS_BEFORE_TOPIC,
    evaluate_readiness,
    find_restarted_servers,
)
from tests.support.phase_evidence import build_phase, build_series, build_step

SECONDS = [float(second) for second in range(90)]
GOOD = build_step(0, ["n1"])
"""Its load runs from 30 s to 50 s."""


def build_ready_series(name: str, *bad_s: float, value: float | None = 0.0) -> SignalSeries:
    return build_series("apiserver_ready", name, {at: value if at in bad_s else 1.0 for at in SECONDS})


def build_loaded_phase(*signals: SignalSeries, facts: tuple[StepFact, ...] = ()) -> PhaseEvidence:
    return build_phase("control_plane", [replace(GOOD, facts=facts)], signals)


def test_six_second_outage_fails_and_names_each_server() -> None:
    gone_s = (40.0, 41.0, 42.0, 43.0, 44.0, 45.0)
    process = {"n1": "7 100", "n2": "8 100", "n3": "9 100"}
    facts = (StepFact(30.0, STARTS_BEFORE_TOPIC, process), StepFact(50.0, STARTS_AFTER_TOPIC, process))
    result = evaluate_readiness(
        build_loaded_phase(*(build_ready_series(name, *gone_s) for name in process), facts=facts)
    )
    assert result.verdict is Verdict.FAIL
    (finding,) = result.findings
    assert finding.severity is Verdict.FAIL
    assert finding.code == "apiserver-not-ready"
    assert all(f"{name} for 6 s, starting at 40 s" in finding.text for name in process)
    assert finding.text.endswith("none was restarted")
    values = {entry.name: entry.value for entry in result.measurements}
    assert values == {"apiserver_flap_count": 3.0, "apiserver_longest_flap_s": 6.0}


def test_single_failed_poll_is_not_an_outage() -> None:
    result = evaluate_readiness(build_loaded_phase(build_ready_series("n1", 40.0)))
    assert result.verdict is Verdict.PASS
    assert [entry.severity for entry in result.findings] == [Verdict.PASS]


def test_i4_a_flap_that_has_not_ended_has_no_length() -> None:
    result = evaluate_readiness(
        build_loaded_phase(build_ready_series("n1", 35.0), build_ready_series("n2", *SECONDS[45:]))
    )
    assert {entry.name: entry.value for entry in result.measurements} == {
        "apiserver_flap_count": 2.0,
        "apiserver_longest_flap_s": None,
    }
    assert "n2 until the end, starting at 45 s" in result.findings[0].text


def test_flap_before_load_is_not_attributed_to_load() -> None:
    assert evaluate_readiness(build_loaded_phase(build_ready_series("n1", 10.0, 11.0, 12.0))).findings == ()
    (finding,) = evaluate_readiness(build_loaded_phase(build_ready_series("n1", 10.0, 40.0))).findings
    assert finding.text.endswith("; also not ready before the load: n1")


def test_server_not_ready_before_load_is_unknown() -> None:
    result = evaluate_readiness(build_loaded_phase(build_ready_series("n1", *SECONDS[20:70])))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("n1 was already not ready when the load started",)


def test_i4_timeouts_are_neither_ready_nor_a_flap() -> None:
    result = evaluate_readiness(build_loaded_phase(build_ready_series("n1", 40.0, 41.0, 42.0, value=None)))
    assert [entry.severity for entry in result.findings] == [Verdict.UNKNOWN]
    assert result.verdict is Verdict.PASS, "most polls were answered"
    result = evaluate_readiness(build_loaded_phase(build_ready_series("n1", *SECONDS[30:52], value=None)))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("apiserver_ready of n1: 0 of 20 readings",)


def test_i4_missing_readiness_signal_is_unknown() -> None:
    result = evaluate_readiness(build_loaded_phase())
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons
    assert {entry.value for entry in result.measurements} == {None}


def test_changed_process_counts_as_restart() -> None:
    before = StepFact(30.0, STARTS_BEFORE_TOPIC, {"n1": "7 100", "n2": "8 100"})
    after = StepFact(50.0, STARTS_AFTER_TOPIC, {"n1": "7 100", "n2": "9 4200"})
    assert find_restarted_servers(build_loaded_phase(facts=(before, after))) == frozenset({"n2"})
    assert find_restarted_servers(build_loaded_phase(facts=(before,))) is None


def test_slowest_server_latency_is_measured_with_baseline() -> None:
    name = "apiserver_write_p50_s"
    slow = build_series(name, "n1", {at: 0.2 if 30 <= at <= 50 else 0.02 for at in SECONDS})
    quick = build_series(name, "n2", {at: 0.05 if 30 <= at <= 50 else 0.01 for at in SECONDS})
    result = {
        entry.name: entry
        for entry in evaluate_readiness(build_loaded_phase(build_ready_series("n1"), slow, quick)).measurements
    }
    assert result[name].value == 0.2
    assert result[f"quiet_{name}"].value == 0.02
    assert "apiserver_read_p50_s" not in result


def test_read_and_write_latency_are_reported() -> None:
    both = [
        build_series(f"apiserver_{verb}_p50_s", "n1", {at: p50_s if at >= 30 else 0.02 for at in SECONDS})
        for verb, p50_s in (("read", 0.025), ("write", 0.1))
    ]
    (finding,) = evaluate_readiness(build_loaded_phase(build_ready_series("n1"), *both)).findings
    assert finding.severity is Verdict.PASS
    assert finding.text == ("slowest API server: read p50 25 ms (baseline 20 ms), write p50 100 ms (baseline 20 ms)")


def test_throttled_requests_are_summed_over_servers() -> None:
    name = "apiserver_throttled_count"
    refused = {40.0: 5.0, 41.0: None, 45.0: 2.0, 80.0: 9.0}
    result = evaluate_readiness(
        build_loaded_phase(
            build_ready_series("n1"), build_series(name, "n1", refused), build_series(name, "n2", refused)
        )
    )
    (measurement,) = (entry for entry in result.measurements if entry.name == name)
    assert (measurement.value, measurement.n, measurement.expected) == (14.0, 4, 6)
    (finding,) = result.findings
    assert (finding.severity, result.verdict) == (Verdict.PASS, Verdict.PASS)
    assert finding.code == "apiserver-throttled"
    assert "14 requests" in finding.text
