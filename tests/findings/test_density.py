"""Evaluating a burst of pods. Timestamps are whole seconds, as in the API."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import pytest

from stressor.core.evidence import Fact, PhaseEvidence, Series, StepEvidence
from stressor.core.findings import Figure, PhaseResult
from stressor.findings import judge
from stressor.model import LoadResult, Verdict
from tests.findings.phases import phase, series, step

NODES = ("n1", "n2", "n3")
EACH = 20
RATE_PER_S = 0.36
BORN_S = 1_790_000_000.0


def pod(index: int, *, ahead_s: float = 0.0, rate_per_s: float = RATE_PER_S) -> dict[str, float]:
    """Build the timestamps of a pod that is scheduled within 2 s and started in turn. `ahead_s` is the node's clock
    offset."""
    started_s = BORN_S + 2.0 + index / rate_per_s
    return {
        "created_unix_s": BORN_S,
        "scheduled_unix_s": BORN_S + index % 3,
        "started_unix_s": float(int(started_s + ahead_s)),
        "created_seen_unix_s": BORN_S + 0.8,
        "started_seen_unix_s": started_s + 1.2,
    }


def burst(pods: Mapping[str, Sequence[Mapping[str, float]]], **params: object) -> StepEvidence:
    facts = [
        Fact(31.0, "pods", {"node": node, "expected": EACH, "pods": dict(enumerate(said))})
        for node, said in pods.items()
    ]
    room = [Fact(30.5, "ceiling", {"node": node, "pods": 27, "binds": "CPU requests", "unknown": []}) for node in NODES]
    return replace(step(0, NODES, params), facts=(*room, *facts))


def slow(**params: object) -> StepEvidence:
    """Build a burst of 60 pods: scheduler p50 1 s, kubelet p50 30 s, 0.36 pods/s per node."""
    return burst({node: [pod(index) for index in range(EACH)] for node in NODES}, **params)


def ready(unready: range = range(0)) -> Series:
    """Build a server that is ready except in those seconds."""
    values = {float(at): float(at not in unready) for at in range(400)}
    return series("apiserver_ready", "n1", values)


def judged(*steps: StepEvidence, unready: range = range(0)) -> PhaseResult:
    return judge(phase("density", steps, [ready(unready)]))


def figure(result: PhaseResult, name: str) -> Figure:
    (found,) = (one for one in result.figures if one.name == name)
    return found


def test_a_slow_kubelet_is_not_called_a_slow_scheduler() -> None:
    result = judged(slow())
    assert result.verdict is Verdict.FAIL
    assert figure(result, "scheduler_p50_s").value == 1.0
    assert figure(result, "kubelet_p50_s").value == pytest.approx(30.0, abs=3.0)
    assert figure(result, "node_pods_per_s").value == pytest.approx(RATE_PER_S, rel=0.03)
    (found,) = (one for one in result.findings if one.severity is Verdict.FAIL)
    assert found.code == "kubelet-startup-slow"
    assert "the scheduler: 1 s, not slow" in found.text
    assert result.binds == "CPU requests, at 81 pods"
    assert result.reasons == ()


def test_an_api_server_that_flaps_under_the_burst_fails_it() -> None:
    fine = slow(startup_limit_s=60)
    result = judged(fine, unready=range(33, 39))
    assert (judged(fine).verdict, result.verdict) == (Verdict.PASS, Verdict.FAIL)
    assert "not ready: n1 for 6 s" in result.findings[0].text
    assert judge(phase("density", [fine])).verdict is Verdict.UNKNOWN, "readiness was not polled"


def test_each_figure_says_how_many_pods_and_how_exact() -> None:
    result = judged(slow())
    ninth = figure(result, "scheduler_p90_s")
    assert (ninth.value, ninth.n, ninth.expected, ninth.low, ninth.high) == (2.0, 60, 60, 1.0, 3.0)


def test_a_slow_scheduler_is_named() -> None:
    late = {"created_unix_s": BORN_S - 20.0, "created_seen_unix_s": BORN_S - 19.2}
    fast = [pod(index, rate_per_s=10.0) | late for index in range(EACH)]
    result = judged(burst(dict.fromkeys(NODES, fast)))
    (found,) = (one for one in result.findings if one.severity is Verdict.FAIL)
    assert found.code == "scheduler-startup-slow"
    assert "p50 21 s" in found.text


def test_a_phase_may_have_a_limit_of_its_own() -> None:
    result = judged(slow(startup_limit_s=40))
    assert (result.verdict, result.limit) == (Verdict.PASS, "p50 under 40 s per stage, API ready")


def test_what_stamps_cannot_tell_from_the_limit_is_no_pass_and_no_fail() -> None:
    """Across two clocks the error is 3 s, so a measured 4 s may exceed 5 s."""
    pods = [pod(index, rate_per_s=4.0) | {"scheduled_unix_s": BORN_S} for index in range(EACH)]
    result = judged(burst(dict.fromkeys(NODES, pods)))
    assert figure(result, "kubelet_p50_s").value == pytest.approx(4.0, abs=0.5)
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == (
        "p50 for kubelet, runtime and network is 4 s, give or take 3 s: too close to the limit of 5 s to decide",
    )


def test_stamps_of_a_second_never_make_a_leg_of_no_time() -> None:
    pods = [pod(index) | {"scheduled_unix_s": BORN_S} for index in range(EACH)]
    assert judged(burst(dict.fromkeys(NODES, pods))).measured.startswith("scheduler p50 under 1 s")


def test_half_of_the_pods_missing_is_inconclusive() -> None:
    half = [pod(index, rate_per_s=10.0) for index in range(EACH // 2)]
    result = judged(burst(dict.fromkeys(NODES, half)))
    assert result.verdict is Verdict.UNKNOWN
    assert "30 of 60 pods got past the scheduler" in result.reasons


def test_a_node_that_showed_no_pod_counts_as_asked_for() -> None:
    fast = [pod(index, rate_per_s=10.0) for index in range(EACH)]
    assert judged(burst({"n1": fast})).verdict is Verdict.UNKNOWN
    assert judged(burst({"n1": fast, "n2": fast})).verdict is Verdict.PASS


def test_missing_pods_were_slower_than_all_others() -> None:
    most = [pod(index, rate_per_s=10.0) for index in range(EACH * 3 // 4)]
    result = judged(burst(dict.fromkeys(NODES, most)))
    assert figure(result, "kubelet_p50_s").value is not None
    assert figure(result, "kubelet_p90_s").value is None


@pytest.mark.parametrize("ahead_s", [5.0, -5.0])
def test_a_clock_that_is_off_voids_what_was_measured_across_clocks(ahead_s: float) -> None:
    pods = {node: [pod(index) for index in range(EACH)] for node in NODES}
    pods["n2"] = [pod(index, ahead_s=ahead_s) for index in range(EACH)]
    result = judged(burst(pods))
    assert result.verdict is Verdict.UNKNOWN
    (why,) = result.reasons
    assert "n2" in why
    assert "n1" not in why
    # These each come from a single clock.
    assert figure(result, "node_pods_per_s").value == pytest.approx(RATE_PER_S, rel=0.03)
    assert figure(result, "scheduler_p50_s").value == 1.0


@pytest.mark.parametrize(("limit_s", "verdict"), [(5, "fail"), (33, "unknown"), (60, "pass")])
def test_a_kubelet_that_is_too_slow_to_report_is_still_measured(limit_s: int, verdict: str) -> None:
    pods = [pod(index) for index in range(EACH)]
    late = [{**one, "started_seen_unix_s": one["started_seen_unix_s"] + 10} for one in pods]
    result = judged(burst(dict.fromkeys(NODES, late), startup_limit_s=limit_s))
    half = figure(result, "kubelet_p50_s")
    assert (str(result.verdict), half.low) == (verdict, 24.0)
    assert half.high == pytest.approx(38.4)
    assert any("report late" in one.text and "n2 by 8 s" in one.text for one in result.findings)


def test_the_sandbox_is_told_apart_only_where_the_kubelet_does() -> None:
    def networked(after_s: float) -> PhaseResult:
        pods = [pod(index) for index in range(EACH)]
        for one in pods:
            one["networked_unix_s"] = one["started_unix_s"] + after_s
        return judged(burst(dict.fromkeys(NODES, pods)))

    assert figure(networked(-1.0), "container_p50_s").value == 1.0
    late = [one.name for one in networked(1.0).figures]
    assert "kubelet_p50_s" in late
    assert not [name for name in late if name.startswith(("sandbox", "container"))]


def test_what_was_stopped_keeps_its_figures_and_has_no_verdict() -> None:
    result = judged(replace(slow(), stopped=True))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 0: the run was stopped during this step",)
    assert figure(result, "scheduler_p50_s").value == 1.0


def test_a_leader_that_moves_in_the_burst_voids_it() -> None:
    moves = series("etcd_leader_changes_count", "n1", {31.0: 1.0})
    evidence: PhaseEvidence = phase("density", [slow()], [moves, ready()])
    assert judge(evidence).reasons == ("step 0: etcd's leader changed",)


def test_pods_that_ended_badly_have_come_up_all_the_same() -> None:
    bad = LoadResult("n1", Verdict.FAIL, {}, ("2 of 20 pods: came up too late to start",))
    assert judged(replace(slow(), results=(bad,))).verdict is Verdict.FAIL


def test_nothing_seen_is_no_pass() -> None:
    result = judged(step(0, NODES))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[0] == "step 0: the API showed none of its pods"
    assert judged().verdict is Verdict.UNKNOWN


def test_the_largest_burst_that_counts_is_told() -> None:
    small = replace(slow(), index=1)
    few = tuple(
        replace(fact, data={**fact.data, "expected": 5}) if fact.topic == "pods" else fact for fact in small.facts
    )
    result = judged(replace(slow(), stopped=True), replace(small, facts=few))
    assert figure(result, "scheduler_p50_s").expected == 15


def told(*images: Mapping[str, str]) -> PhaseResult:
    """Evaluate the slow burst with these image facts."""
    facts = [Fact(30.1, "image", {"nodes": nodes}) for nodes in images]
    return judged(replace(slow(), facts=(*slow().facts, *facts)))


UNKNOWN, THERE = dict.fromkeys(NODES, "unknown"), dict.fromkeys(NODES, "there")


def test_a_pull_is_not_called_a_slow_kubelet() -> None:
    result = told(UNKNOWN, THERE, {"n2": "pulled"}, THERE)
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("the image was pulled on n2, which inflates kubelet latency: run `stressor pull` first",)
    assert {one.name for one in result.figures if one.value and "apiserver" not in one.name} == {
        f"scheduler_{share}_s" for share in ("p50", "p90", "p99")
    }


def test_i4_an_image_that_nobody_saw_may_have_been_pulled() -> None:
    result = told(UNKNOWN, {"n1": "there", "n2": "there"})
    assert result.verdict is Verdict.UNKNOWN
    assert "pulled on n3 is unknown" in result.reasons[0]
    assert told(UNKNOWN, THERE) == judged(slow())


def test_pods_that_landed_on_the_wrong_node_do_not_count() -> None:
    result = judged(replace(slow(), seen={"n1": 40, "n3": 20}))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 0: n2: no guard saw the load",)
