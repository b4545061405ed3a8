"""Evaluating API load from server metrics and client responses."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Ramp, RampLevel
from stressor.engine.journal.writer import encode_value
from stressor.measure.workloads.api.analysis import evaluate_api_phase
from stressor.measure.workloads.base.analysis import SignalSeries, StepEvidence, StepFact
from stressor.measure.workloads.base.api_metrics import PriorityLevelStats, RequestLatencies, ServedRequests
from tests.support.phase_evidence import build_phase, build_series, build_step
from tests.support.probe_windows import add_probe

NODES = ("cp1", "cp2")
FAST = RequestLatencies(60, 0.004, 0.025, 0.01)
SLOW = RequestLatencies(60, 0.9, 2.0, 1.0)
ALL = {"requests_made_count": 200.0, "requests_asked_count": 200.0, "client_create_count": 60.0}
HEALTHY = ServedRequests({"list": FAST, "create": FAST, "delete": FAST}, 0, (PriorityLevelStats("low", FAST, 0),))
READY = [build_series("apiserver_ready", host, {float(t): 1.0 for t in range(200)}) for host in NODES]


def build_fact(server: str, served: ServedRequests | None, **more: object) -> StepFact:
    """Build a fact as the journal stores it."""
    data = {"server": server, "why": "" if served else "answered 403", "served": encode_value(served)}
    return StepFact(50.0, "api_served", {**data, "answers": {}, "inqueue": {}, "looks": 2, **more})


def build_api_step(
    index: int = 0,
    served: ServedRequests | None = HEALTHY,
    metrics: Mapping[str, float] | None = None,
    rate: int = 10,
    **more: object,
) -> StepEvidence:
    """Build a step on two servers. The second is always healthy."""
    base = build_step(index, NODES, {"requests_per_s": rate}, {**ALL, "client_create_p99_s": 0.03})
    first = LoadResult("cp1", Verdict.PASS, {**base.results[0].metrics, **(metrics or {})})
    facts = (build_fact("cp1", served, **more), build_fact("cp2", HEALTHY))
    return replace(base, results=(first, base.results[1]), facts=facts, seen={})


def evaluate_steps(*steps: StepEvidence, signals: list[SignalSeries] | None = None) -> PhaseResult:
    return evaluate_api_phase(build_phase("api", steps, READY if signals is None else signals))


def test_load_on_one_server_names_it() -> None:
    step = build_step(0, NODES[:1], {"requests_per_s": 30}, {**ALL, "client_create_p99_s": 0.03})
    result = evaluate_steps(replace(step, facts=(build_fact("cp1", HEALTHY),), seen={}))
    assert result.measured == "30 requests/s to the API server on cp1, write p99 30 ms"


def test_sustained_load_passes_with_sourced_measurements() -> None:
    result = evaluate_steps(build_api_step(), build_api_step(1, rate=30))
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert result.measured == "30 requests/s to each API server, write p99 30 ms"
    measurements = {entry.name: entry for entry in result.measurements if entry.source.endswith("step 0")}
    create = measurements["api_create_p99_s"]
    assert (create.value, create.n, create.expected) == (0.025, 60, 60)
    assert "apiserver_request_duration_seconds of cp" in create.source
    assert (measurements["requests_made_count"].n, measurements["requests_made_count"].expected) == (400, 400)
    assert "clients of cp1" in measurements["client_create_p99_s"].source
    assert measurements["api_429_count"].value == 0.0
    inqueue = measurements["queue_inqueue_count"]
    assert (inqueue.value, inqueue.n, inqueue.expected) == (0.0, 4, 4)
    assert "priority level low" in inqueue.source


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"metrics": {"requests_refused_count": 7.0}}, "cp1 rejected 7 of 200 requests (429)"),
        (
            {"metrics": {"requests_failed_count": 2.0}, "answers": {"200": 198, "503": 2}},
            "2 of 200 requests to cp1 failed (2 x 503)",
        ),
        ({"served": replace(HEALTHY, verbs={"create": SLOW})}, "cp1 took 2 s to create an object"),
    ],
)
def test_rejected_failed_or_slow_requests_fail(changes: Mapping[str, object], text: str) -> None:
    result = evaluate_steps(build_api_step(**changes), build_api_step(1))  # type: ignore[arg-type]
    assert result.verdict is Verdict.FAIL
    assert text in result.findings[0].text
    assert result.findings[0].code == "api-rate-not-sustained"


@pytest.mark.parametrize(
    ("metrics", "verdict", "text"),
    [
        ({"client_create_p99_s": 0.03}, Verdict.PASS, "10 requests/s to the API endpoint, write p99 30 ms"),
        ({"client_create_p99_s": 2.0}, Verdict.FAIL, "writes took 2 s at the client"),
        ({"requests_refused_count": 7.0}, Verdict.FAIL, "api-endpoint rejected 7 of 200"),
    ],
)
def test_workers_only_verdict_comes_from_the_clients(metrics: Mapping[str, float], verdict: Verdict, text: str) -> None:
    step = build_step(0, ("w1",), {"requests_per_s": 10}, {**ALL, **metrics})
    step = replace(step, facts=(build_fact("w1", None),))
    result = evaluate_api_phase(replace(build_phase("api", (step,), READY), workers_only=True))
    assert result.verdict is verdict
    assert text in " ".join((result.measured, *(finding.text for finding in result.findings)))


def test_a_slow_list_is_not_held_to_the_limit_of_writes() -> None:
    slow = replace(HEALTHY, verbs={**HEALTHY.verbs, "list": SLOW})
    assert evaluate_steps(build_api_step(served=slow)).verdict is Verdict.PASS


def test_i4_a_server_that_does_not_time_its_writes_is_unknown() -> None:
    result = evaluate_steps(build_api_step(served=replace(HEALTHY, verbs={"list": FAST, "delete": FAST})))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 0: cp1 reports no latency for create requests",)


def build_client_limited_step(metrics: Mapping[str, float]) -> StepEvidence:
    """Build a step whose clients sent too few requests to cp1."""
    base = build_api_step(1, metrics=metrics)
    problems = ("the client was the limit: 90 of 200 requests made; this machine was too slow",)
    first = replace(base.results[0], verdict=Verdict.UNKNOWN, problems=problems)
    return replace(base, results=(first, base.results[1]))


def test_fewer_requests_than_planned_are_unknown() -> None:
    result = evaluate_steps(build_api_step(), build_client_limited_step({"requests_made_count": 90.0}))
    assert (result.verdict, result.confidence) == (Verdict.UNKNOWN, "1 of 2 steps valid")
    assert "the client was the limit: 90 of 200 requests made" in result.reasons[0]


def test_failed_requests_fail_even_in_client_limited_step() -> None:
    failed = {"requests_made_count": 90.0, "requests_failed_count": 40.0}
    result = evaluate_steps(build_api_step(), build_client_limited_step(failed))
    assert result.verdict is Verdict.FAIL
    assert "40 of 90 requests to cp1 failed" in result.findings[0].text


def test_i4_missing_server_metrics_are_unknown_not_zero() -> None:
    result = evaluate_steps(build_api_step(served=None, inqueue=None, looks=0))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons == ("step 0: no request metrics from cp1: answered 403",)
    measurements = {entry.name: entry for entry in result.measurements}
    assert (measurements["api_429_count"].value, measurements["api_429_count"].n) == (None, 1)
    assert measurements["queue_rejected_count"].value is None


def test_i4_a_fact_that_was_never_written_is_unknown() -> None:
    result = evaluate_steps(replace(build_api_step(), facts=()))
    assert result.verdict is Verdict.UNKNOWN
    measurements = {entry.name: entry.value for entry in result.measurements}
    assert measurements["api_create_p99_s"] is None
    assert measurements["queue_wait_p99_s"] is None


def test_flow_control_queues_are_reported_and_pass() -> None:
    levels = (PriorityLevelStats("low", RequestLatencies(80, 0.01, 0.2, 0.1), 0), PriorityLevelStats("tiny", None, 5))
    result = evaluate_steps(build_api_step(served=replace(HEALTHY, levels=levels)))
    assert (result.verdict, result.bottleneck) == (Verdict.PASS, "flow control")
    texts = [entry.text for entry in result.findings]
    assert any("on cp1 requests at priority level low waited up to 200 ms" in entry for entry in texts)
    assert any("cp1 rejected 5 requests at priority level tiny" in entry for entry in texts)


def test_flow_control_exemption_is_reported_once() -> None:
    """Flow control timed 60 requests, fewer than this run alone completed."""
    served = replace(HEALTHY, levels=(PriorityLevelStats("low", RequestLatencies(60, 0.001, 0.005, 0.0), 0),))
    answers = {"200": 190, "429": 5, "no answer": 5}
    steps = [build_api_step(index, served, answers=answers) for index in (0, 1)]
    (finding,) = [entry for entry in evaluate_steps(*steps).findings if "cp1" in entry.text]
    assert finding.severity is Verdict.PASS
    assert finding.code == "api-flow-control-exempt"
    few = evaluate_steps(build_api_step(0, served, answers={"200": 60, "no answer": 140})).findings
    assert not any(entry.code == "api-flow-control-exempt" for entry in few)


def test_a_server_that_was_out_of_service_fails() -> None:
    out = {float(t): float(not 40 <= t < 45) for t in range(200)}
    ready = [build_series("apiserver_ready", "cp1", out), READY[1]]
    assert evaluate_steps(build_api_step(), signals=ready).verdict is Verdict.FAIL


def test_stopped_step_is_unknown() -> None:
    assert evaluate_steps(replace(build_api_step(), stopped=True)).verdict is Verdict.UNKNOWN


def test_load_through_the_endpoint_is_reported_and_not_expected_on_a_particular_server() -> None:
    result = evaluate_steps(build_api_step(served=ServedRequests({}, 0, ()), through_endpoint=True))
    assert (result.verdict, result.measured) == (Verdict.PASS, "20 requests/s to the API endpoint, write p99 30 ms")
    (finding,) = (finding for finding in result.findings if finding.code == "api-load-through-endpoint")
    assert "cp1 went through the kubeconfig's endpoint" in finding.text


RAMP = Ramp("requests/s", (RampLevel(100, {"requests_per_s": 100}),), 1, 5, None, {"requests_failed_ratio": 0.01})
REJECTED = {"requests_refused_count": 20.0}
SLOW_SERVER = {"requests_made_count": 100.0, "waiting_for_server_ratio": 0.9}


def evaluate_search(*steps: StepEvidence, slow_from_per_s: int = 1000) -> PhaseResult:
    phase = replace(build_phase("api", steps, READY), ramp=RAMP)
    slow = [step for step in steps if int(str(step.params["requests_per_s"])) >= slow_from_per_s]
    return evaluate_api_phase(add_probe(phase, lambda _, step: 3.0 if step in slow else 1.0))


def get_bounds(result: PhaseResult) -> tuple[Verdict, float | None, float | None]:
    assert result.capacity is not None
    return result.verdict, result.capacity.carried, result.capacity.exceeded


@pytest.mark.parametrize("metrics", [REJECTED, {"requests_failed_count": 20.0}, SLOW_SERVER])
def test_rate_that_a_search_cannot_sustain_bounds_the_capacity(metrics: Mapping[str, float]) -> None:
    steps = (build_api_step(rate=20), build_api_step(1, metrics=metrics, rate=40), build_api_step(2, rate=30))
    result = evaluate_search(*steps)
    assert get_bounds(result) == (Verdict.PASS, 30, 40)
    assert result.measured == "the limit is between 30 and 40 requests/s per API server"
    assert not any("step" in entry.source for entry in result.measurements)


def test_search_tolerates_errors_up_to_its_limit() -> None:
    assert get_bounds(evaluate_search(build_api_step(metrics={"requests_refused_count": 1.0})))[:2] == (
        Verdict.PASS,
        10,
    )


def test_search_that_sustains_no_rate_fails() -> None:
    assert get_bounds(evaluate_search(build_api_step(metrics=REJECTED))) == (Verdict.FAIL, None, 10)


def test_slow_probe_bounds_the_capacity() -> None:
    result = evaluate_search(build_api_step(rate=20), build_api_step(1, rate=40), slow_from_per_s=40)
    assert get_bounds(result) == (Verdict.PASS, 20, 40)
    assert {point.load for point in result.curve} == {0, 20, 40}


def test_written_rate_that_a_slow_server_prevents_is_a_result() -> None:
    result = evaluate_steps(build_api_step(rate=50), build_api_step(1, metrics=SLOW_SERVER, rate=100))
    assert get_bounds(result) == (Verdict.PASS, 50, 100)
    assert result.measured.startswith("50 requests/s")


def test_rate_that_this_machine_cannot_send_counts_as_the_rate_that_it_sent() -> None:
    result = evaluate_steps(
        build_api_step(rate=50), build_api_step(1, metrics={"requests_made_count": 140.0}, rate=100)
    )
    assert get_bounds(result) == (Verdict.PASS, 70, None)
    assert result.findings[0].code == "api-load-generator-limit"
    assert not any(entry.source.endswith("step 1") for entry in result.measurements)


def test_client_latency_stands_in_for_missing_server_metrics() -> None:
    assert evaluate_search(build_api_step(served=None)).verdict is Verdict.PASS
    assert evaluate_search(build_api_step(served=None, metrics={"client_create_p99_s": 2.0})).verdict is Verdict.UNKNOWN
