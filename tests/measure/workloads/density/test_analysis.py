"""Evaluating a burst of pods. Timestamps are whole seconds, as in the API."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import pytest

from stressor.base.common.results import Measurement, PhaseResult
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence, StepFact
from tests.support.phase_evidence import build_phase, build_series, build_step

NODES = ("n1", "n2", "n3")
EACH = 20
RATE_PER_S = 0.36
CREATED_S = 1_790_000_000.0


def build_pod(index: int, *, ahead_s: float = 0.0, rate_per_s: float = RATE_PER_S) -> dict[str, float]:
    """Build the timestamps of a pod that is scheduled within 2 s and started in turn. `ahead_s` is the node's clock
    offset."""
    started_s = CREATED_S + 2.0 + index / rate_per_s
    return {
        "created_unix_s": CREATED_S,
        "scheduled_unix_s": CREATED_S + index % 3,
        "started_unix_s": float(int(started_s + ahead_s)),
        "created_seen_unix_s": CREATED_S + 0.8,
        "started_seen_unix_s": started_s + 1.2,
    }


def build_burst(pods: Mapping[str, Sequence[Mapping[str, float]]], **params: object) -> StepEvidence:
    facts = [
        StepFact(31.0, "pods", {"node": node, "expected": EACH, "pods": dict(enumerate(node_pods))})
        for node, node_pods in pods.items()
    ]
    capacities = [
        StepFact(30.5, "ceiling", {"node": node, "pods": 27, "binds": "CPU requests", "unknown": []}) for node in NODES
    ]
    return replace(build_step(0, NODES, params), facts=(*capacities, *facts))


def build_slow_burst(**params: object) -> StepEvidence:
    """Build a burst of 60 pods: scheduler p50 1 s, kubelet p50 30 s, 0.36 pods/s per node."""
    return build_burst({node: [build_pod(index) for index in range(EACH)] for node in NODES}, **params)


def build_ready_series(unready: range = range(0)) -> SignalSeries:
    """Build a server that is ready except in those seconds."""
    values = {float(at): float(at not in unready) for at in range(400)}
    return build_series("apiserver_ready", "n1", values)


def evaluate_steps(*steps: StepEvidence, unready: range = range(0)) -> PhaseResult:
    return evaluate_phase(build_phase("density", steps, [build_ready_series(unready)]))


def get_measurement(result: PhaseResult, name: str) -> Measurement:
    (measurement,) = (entry for entry in result.measurements if entry.name == name)
    return measurement


def test_a_slow_kubelet_is_not_called_a_slow_scheduler() -> None:
    result = evaluate_steps(build_slow_burst())
    assert result.verdict is Verdict.FAIL
    assert get_measurement(result, "scheduler_p50_s").value == 1.0
    assert get_measurement(result, "kubelet_p50_s").value == pytest.approx(30.0, abs=3.0)
    assert get_measurement(result, "node_pods_per_s").value == pytest.approx(RATE_PER_S, rel=0.03)
    (finding,) = (entry for entry in result.findings if entry.severity is Verdict.FAIL)
    assert finding.code == "kubelet-startup-slow"
    assert "the scheduler: 1 s, not slow" in finding.text
    assert result.bottleneck == "kubelet, runtime and network"
    assert result.reasons == ()


def test_an_api_server_that_flaps_under_the_burst_fails_it() -> None:
    fine = build_slow_burst(startup_limit_s=60)
    result = evaluate_steps(fine, unready=range(33, 39))
    assert (evaluate_steps(fine).verdict, result.verdict) == (Verdict.PASS, Verdict.FAIL)
    assert "not ready: n1 for 6 s" in result.findings[0].text
    assert evaluate_phase(build_phase("density", [fine])).verdict is Verdict.UNKNOWN, "readiness was not polled"


def test_measurement_has_pod_count_and_interval() -> None:
    result = evaluate_steps(build_slow_burst())
    p90 = get_measurement(result, "scheduler_p90_s")
    assert (p90.value, p90.n, p90.expected, p90.low, p90.high) == (2.0, 60, 60, 1.0, 3.0)


def test_a_slow_scheduler_is_named() -> None:
    late = {"created_unix_s": CREATED_S - 20.0, "created_seen_unix_s": CREATED_S - 19.2}
    fast = [build_pod(index, rate_per_s=10.0) | late for index in range(EACH)]
    result = evaluate_steps(build_burst(dict.fromkeys(NODES, fast)))
    (finding,) = (entry for entry in result.findings if entry.severity is Verdict.FAIL)
    assert finding.code == "scheduler-startup-slow"
    assert "p50 21 s" in finding.text


def test_startup_limit_can_be_overridden() -> None:
    result = evaluate_steps(build_slow_burst(startup_limit_s=40))
    assert (result.verdict, result.limit) == (Verdict.PASS, "p50 under 40 s per stage, API ready")


def test_latency_within_error_of_limit_is_unknown() -> None:
    """Across two clocks the error is 3 s, so a measured 4 s may exceed 5 s."""
    pods = [build_pod(index, rate_per_s=4.0) | {"scheduled_unix_s": CREATED_S} for index in range(EACH)]
    result = evaluate_steps(build_burst(dict.fromkeys(NODES, pods)))
    assert get_measurement(result, "kubelet_p50_s").value == pytest.approx(4.0, abs=0.5)
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == (
        "p50 for kubelet, runtime and network is 4 s, give or take 3 s: too close to the limit of 5 s to decide",
    )


def test_zero_duration_is_shown_as_under_one_second() -> None:
    pods = [build_pod(index) | {"scheduled_unix_s": CREATED_S} for index in range(EACH)]
    assert evaluate_steps(build_burst(dict.fromkeys(NODES, pods))).measured.startswith("scheduler p50 under 1 s")


def test_half_of_the_pods_missing_is_inconclusive() -> None:
    half = [build_pod(index, rate_per_s=10.0) for index in range(EACH // 2)]
    result = evaluate_steps(build_burst(dict.fromkeys(NODES, half)))
    assert result.verdict is Verdict.UNKNOWN
    assert "30 of 60 pods got past the scheduler" in result.reasons


def test_node_without_pods_counts_toward_expected() -> None:
    fast = [build_pod(index, rate_per_s=10.0) for index in range(EACH)]
    assert evaluate_steps(build_burst({"n1": fast})).verdict is Verdict.UNKNOWN
    assert evaluate_steps(build_burst({"n1": fast, "n2": fast})).verdict is Verdict.PASS


def test_missing_pods_were_slower_than_all_others() -> None:
    most = [build_pod(index, rate_per_s=10.0) for index in range(EACH * 3 // 4)]
    result = evaluate_steps(build_burst(dict.fromkeys(NODES, most)))
    assert get_measurement(result, "kubelet_p50_s").value is not None
    assert get_measurement(result, "kubelet_p90_s").value is None


@pytest.mark.parametrize("ahead_s", [5.0, -5.0])
def test_clock_offset_invalidates_only_cross_clock_stages(ahead_s: float) -> None:
    pods = {node: [build_pod(index) for index in range(EACH)] for node in NODES}
    pods["n2"] = [build_pod(index, ahead_s=ahead_s) for index in range(EACH)]
    result = evaluate_steps(build_burst(pods))
    assert result.verdict is Verdict.UNKNOWN
    (reason,) = result.reasons
    assert "n2" in reason
    assert "n1" not in reason
    # These each come from a single clock.
    assert get_measurement(result, "node_pods_per_s").value == pytest.approx(RATE_PER_S, rel=0.03)
    assert get_measurement(result, "scheduler_p50_s").value == 1.0


@pytest.mark.parametrize(("limit_s", "verdict"), [(5, "fail"), (33, "unknown"), (60, "pass")])
def test_a_kubelet_that_is_too_slow_to_report_is_still_measured(limit_s: int, verdict: str) -> None:
    pods = [build_pod(index) for index in range(EACH)]
    late = [{**entry, "started_seen_unix_s": entry["started_seen_unix_s"] + 10} for entry in pods]
    result = evaluate_steps(build_burst(dict.fromkeys(NODES, late), startup_limit_s=limit_s))
    half = get_measurement(result, "kubelet_p50_s")
    assert (str(result.verdict), half.low) == (verdict, 24.0)
    assert half.high == pytest.approx(38.4)
    assert any("report late" in entry.text and "n2 by 8 s" in entry.text for entry in result.findings)


def test_sandbox_stage_needs_ordered_timestamps() -> None:
    def evaluate_with_offset(after_s: float) -> PhaseResult:
        pods = [build_pod(index) for index in range(EACH)]
        for entry in pods:
            entry["networked_unix_s"] = entry["started_unix_s"] + after_s
        return evaluate_steps(build_burst(dict.fromkeys(NODES, pods)))

    assert get_measurement(evaluate_with_offset(-1.0), "container_p50_s").value == 1.0
    late = [entry.name for entry in evaluate_with_offset(1.0).measurements]
    assert "kubelet_p50_s" in late
    assert not [name for name in late if name.startswith(("sandbox", "container"))]


def test_stopped_burst_keeps_measurements_and_is_unknown() -> None:
    result = evaluate_steps(replace(build_slow_burst(), stopped=True))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 0: the run was stopped during this step",)
    assert get_measurement(result, "scheduler_p50_s").value == 1.0


def test_leader_change_invalidates_burst() -> None:
    moves = build_series("etcd_leader_changes_count", "n1", {31.0: 1.0})
    evidence: PhaseEvidence = build_phase("density", [build_slow_burst()], [moves, build_ready_series()])
    assert evaluate_phase(evidence).reasons == ("step 0: etcd's leader changed",)


def test_failed_pods_still_count_for_startup_latency() -> None:
    bad = LoadResult("n1", Verdict.FAIL, {}, ("2 of 20 pods: came up too late to start",))
    assert evaluate_steps(replace(build_slow_burst(), results=(bad,))).verdict is Verdict.FAIL


def test_burst_without_pods_is_unknown() -> None:
    result = evaluate_steps(build_step(0, NODES))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[0] == "step 0: the API showed none of its pods"
    assert evaluate_steps().verdict is Verdict.UNKNOWN


def test_largest_valid_burst_is_evaluated() -> None:
    small = replace(build_slow_burst(), index=1)
    few = tuple(
        replace(fact, data={**fact.data, "expected": 5}) if fact.topic == "pods" else fact for fact in small.facts
    )
    result = evaluate_steps(replace(build_slow_burst(), stopped=True), replace(small, facts=few))
    assert get_measurement(result, "scheduler_p50_s").expected == 15


def evaluate_with_images(*images: Mapping[str, str]) -> PhaseResult:
    """Evaluate the slow burst with these image facts."""
    facts = [StepFact(30.1, "image", {"nodes": nodes}) for nodes in images]
    return evaluate_steps(replace(build_slow_burst(), facts=(*build_slow_burst().facts, *facts)))


UNKNOWN, PRESENT = dict.fromkeys(NODES, "unknown"), dict.fromkeys(NODES, "there")


def test_a_pull_is_not_called_a_slow_kubelet() -> None:
    result = evaluate_with_images(UNKNOWN, PRESENT, {"n2": "pulled"}, PRESENT)
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("the image was pulled on n2, which inflates kubelet latency: run `stressor pull` first",)
    assert {entry.name for entry in result.measurements if entry.value and "apiserver" not in entry.name} == {
        f"scheduler_{share}_s" for share in ("p50", "p90", "p99")
    }


def test_i4_unknown_image_state_gives_unknown() -> None:
    result = evaluate_with_images(UNKNOWN, {"n1": "there", "n2": "there"})
    assert result.verdict is Verdict.UNKNOWN
    assert "pulled on n3 is unknown" in result.reasons[0]
    assert evaluate_with_images(UNKNOWN, PRESENT) == evaluate_steps(build_slow_burst())


def test_pods_that_landed_on_the_wrong_node_do_not_count() -> None:
    result = evaluate_steps(replace(build_slow_burst(), seen={"n1": 40, "n3": 20}))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 0: n2: no guard saw the load",)
