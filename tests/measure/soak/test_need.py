"""What the hold of a need delivered, from imitated results."""

import json
from dataclasses import replace

import pytest

from stressor.base.common.need import NeedLoad, PodStarts
from stressor.base.common.request_results import ServerRequests
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE, RampStop, RampStopReason, StepPart
from stressor.measure.registry import evaluate_phase
from stressor.measure.soak.need import measure_need
from stressor.measure.workloads.base import need_params
from stressor.measure.workloads.base.analysis import StepFact
from stressor.measure.workloads.base.requests import evaluate_soak_window
from stressor.measure.workloads.base.stress_ng import compute_busy_cores
from tests.measure.soak.test_analysis import NODES, build_soak, replace_step

PARAMS = {
    "need": True,
    "workers": 1,
    "load": "50%",
    "bytes": "100MiB",
    need_params.NEEDED_CORES: 0.5,
    need_params.NEEDED_BYTES: 100 * 2**20,
    need_params.NEEDED_API: 400,
}
GENERATOR = StepPart("api_distributed", NODES[:1], {"requests_per_s": 400, "max_in_flight": 160, "rises": True}, 210.0)


def build_hold(cores=(0.5, 0.5), **api_metrics):
    results = []
    for node, amount in zip(NODES, cores, strict=True):
        metrics = {"cpu_time_s": 180 * amount, "wall_s": 180.0, "written_bytes": 2.0**30}
        assert compute_busy_cores(metrics) == pytest.approx(amount)
        results.append(LoadResult(node, Verdict.PASS, metrics))
    metrics = {"requests_offered_per_s": 400.0, "requests_mean_latency_s": 0.01, **api_metrics}
    results.append(LoadResult(f"{NODES[0]}/api_distributed", Verdict.PASS, metrics))
    return replace_step(build_soak(), params=PARAMS, parts=(GENERATOR,), results=tuple(results))


def get_delivery(phase, load):
    delivery = measure_need(phase, phase.steps[0]).get_delivery(load)
    return delivery.delivered, delivery.is_cluster_limit


def list_failures(phase):
    return [finding.code for finding in evaluate_phase(phase).findings if finding.severity is Verdict.FAIL]


@pytest.mark.parametrize(("cores", "expected"), [((0.5, 0.46), (0.46, False)), ((0.6, 0.44), (0.44, True))])
def test_the_lowest_worker_decides_the_cpu(cores, expected):
    assert get_delivery(build_hold(cores), NeedLoad.CPU) == expected


@pytest.mark.parametrize(("cores", "expected"), [(2.0, (0.5, False)), (1.0, (0.25, True))])
def test_a_larger_worker_must_deliver_its_own_share(cores, expected):
    params = {**PARAMS, need_params.NODE_LEVELS: json.dumps({NODES[1]: {"workers": 2, "load": "100%"}})}
    assert get_delivery(replace_step(build_hold((0.5, cores)), params=params), NeedLoad.CPU) == expected


def test_i4_a_worker_without_a_result_leaves_its_loads_unknown():
    phase = build_hold()
    assert get_delivery(phase, NeedLoad.MEMORY) == (100 * 2**20, False)
    phase = replace_step(phase, results=phase.steps[0].results[1:])
    assert get_delivery(phase, NeedLoad.CPU) == get_delivery(phase, NeedLoad.MEMORY) == (None, False)


@pytest.mark.parametrize(
    ("metrics", "expected"),
    [
        ({}, (400, False)),
        ({"requests_offered_per_s": 380.0}, (380, False)),
        ({"requests_offered_per_s": 380.0, "requests_mean_latency_s": 0.42}, (380, True)),
        ({"writes_error_ratio": 0.02, "requests_error_ratio": 0.006}, (392, True)),
    ],
)
def test_a_low_api_rate_is_the_clusters_only_if_requests_waited_or_failed(metrics, expected):
    assert get_delivery(build_hold(**metrics), NeedLoad.API) == expected


@pytest.mark.parametrize(
    ("metrics", "codes"),
    [({"reads_p99_s": 0.9}, []), ({"reads_p99_s": 1.2}, ["need-slow-reads"]), ({"writes_p99_s": 1.2}, ["slow-writes"])],
)
def test_the_requests_of_pods_must_meet_the_slo_too(metrics, codes):
    assert list_failures(build_hold(**metrics)) == codes


def test_a_margin_fails_the_hold_and_says_how_far_the_rate_had_risen():
    phase = replace(build_hold(), ramp_stop=RampStop(RampStopReason.NEAR_GATE, "planted"))
    phase = replace_step(phase, held=None, is_cut_short=True, load_added_s=30.0, cut_short_s=47.0, results=())
    assert list_failures(phase) == ["need-margin"]
    assert "100 of 400" in measure_need(phase, phase.steps[0]).margin


@pytest.mark.parametrize(
    ("missed", "verdict"),
    [((0, 0, 0), Verdict.PASS), ((8, 3, 2), Verdict.PASS), ((6, 6, 6), Verdict.FAIL), ((13, 0, 0), Verdict.FAIL)],
)
def test_servers_are_judged_together_and_one_alone_only_beyond_chance(missed, verdict):
    servers = [ServerRequests(f"cp{number}", 550, 0, slow, 0, None, None) for number, slow in enumerate(missed)]
    found, deciding = evaluate_soak_window(build_hold(), servers, (0.0, 300.0), DEFAULT_OBJECTIVE)
    assert (found, bool(deciding)) == (verdict, True)


def test_only_pods_that_were_created_during_the_hold_are_timed():
    phase = build_hold()
    from_s = phase.steps[0].held.from_s
    starts = [[from_s + 1, 6.0], [from_s + 7, 6.0], [from_s + 9, 2.0]]
    phase = replace_step(phase, facts=(StepFact(from_s, "churn", {"node": NODES[0], "starts": starts, "failed": 1}),))
    assert measure_need(phase, phase.steps[0]).starts == PodStarts(count=3, late=2, median_s=4.0)
