"""Evaluating API load from server metrics and client responses."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from stressor.core.api_answers import Latencies, Level, Served
from stressor.core.evidence import Fact, Series, StepEvidence
from stressor.core.findings import PhaseResult
from stressor.findings.api import judge
from stressor.journal import encode
from stressor.model import LoadResult, Verdict

from .phases import phase, series, step

NODES = ("cp1", "cp2")
QUICK = Latencies(60, 0.004, 0.025, 0.01)
SLOW = Latencies(60, 0.9, 2.0, 1.0)
ALL = {"requests_made_count": 200.0, "requests_asked_count": 200.0, "client_create_count": 60.0}
WELL = Served({"list": QUICK, "create": QUICK, "delete": QUICK}, 0, (Level("low", QUICK, 0),))
READY = [series("apiserver_ready", host, {float(t): 1.0 for t in range(200)}) for host in NODES]


def told(server: str, served: Served | None, **more: object) -> Fact:
    """Build a fact as the journal stores it."""
    known = {"server": server, "why": "" if served else "answered 403", "served": encode(served)}
    return Fact(50.0, "api_served", {**known, "answers": {}, "inqueue": {}, "looks": 2, **more})


def tried(
    index: int = 0,
    served: Served | None = WELL,
    metrics: Mapping[str, float] | None = None,
    rate: int = 10,
    **more: object,
) -> StepEvidence:
    """Build a step on two servers. The second is always healthy."""
    found = step(index, NODES, {"requests_per_s": rate}, {**ALL, "client_create_p99_s": 0.03})
    first = LoadResult("cp1", Verdict.PASS, {**found.results[0].metrics, **(metrics or {})})
    facts = (told("cp1", served, **more), told("cp2", WELL))
    return replace(found, results=(first, found.results[1]), facts=facts, seen={})


def judged(*steps: StepEvidence, found: list[Series] | None = None) -> PhaseResult:
    return judge(phase("api", steps, READY if found is None else found))


def test_load_that_was_carried_passes_and_each_figure_says_who_said_so() -> None:
    found = judged(tried(), tried(1, rate=30))
    assert (found.verdict, found.reasons) == (Verdict.PASS, ())
    assert found.measured == "30 requests/s to each API server, write p99 25 ms"
    figures = {one.name: one for one in found.figures if one.source.endswith("step 0")}
    create = figures["api_create_p99_s"]
    assert (create.value, create.n, create.expected) == (0.025, 60, 60)
    assert "apiserver_request_duration_seconds of cp" in create.source
    assert (figures["requests_made_count"].n, figures["requests_made_count"].expected) == (400, 400)
    assert "clients of cp1" in figures["client_create_p99_s"].source
    assert figures["api_429_count"].value == 0.0
    inqueue = figures["queue_inqueue_count"]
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
        ({"served": replace(WELL, verbs={"create": SLOW})}, "cp1 took 2 s to create an object"),
    ],
)
def test_what_is_not_carried_fails(changes: Mapping[str, object], text: str) -> None:
    found = judged(tried(**changes), tried(1))  # type: ignore[arg-type]
    assert found.verdict is Verdict.FAIL
    assert text in found.findings[0].text
    assert found.findings[0].code == "api-rate-not-sustained"


def test_a_slow_list_is_not_held_to_the_limit_of_writes() -> None:
    slow = replace(WELL, verbs={**WELL.verbs, "list": SLOW})
    assert judged(tried(served=slow)).verdict is Verdict.PASS


def test_i4_a_server_that_does_not_time_its_writes_is_unknown() -> None:
    found = judged(tried(served=replace(WELL, verbs={"list": QUICK, "delete": QUICK})))
    assert found.verdict is Verdict.UNKNOWN
    assert found.reasons == ("step 0: cp1 reports no latency for create requests",)


def limited(metrics: Mapping[str, float]) -> StepEvidence:
    """Build a step whose clients sent too few requests to cp1."""
    found = tried(1, metrics=metrics)
    why = ("the client was the limit: 90 of 200 requests made; this machine was too slow",)
    first = replace(found.results[0], verdict=Verdict.UNKNOWN, problems=why)
    return replace(found, results=(first, found.results[1]))


def test_fewer_requests_than_asked_for_are_no_pass() -> None:
    found = judged(tried(), limited({"requests_made_count": 90.0}))
    assert (found.verdict, found.confidence) == (Verdict.UNKNOWN, "1 of 2 steps valid")
    assert "the client was the limit: 90 of 200 requests made" in found.reasons[0]


def test_clients_that_wait_in_vain_do_not_hide_that_requests_failed() -> None:
    failed = {"requests_made_count": 90.0, "requests_failed_count": 40.0}
    found = judged(tried(), limited(failed))
    assert found.verdict is Verdict.FAIL
    assert "40 of 90 requests to cp1 failed" in found.findings[0].text


def test_i4_a_server_that_says_nothing_of_itself_is_unknown_never_zero() -> None:
    found = judged(tried(served=None, inqueue=None, looks=0))
    assert found.verdict is Verdict.UNKNOWN
    assert found.reasons == ("step 0: no request metrics from cp1: answered 403",)
    figures = {one.name: one for one in found.figures}
    assert (figures["api_429_count"].value, figures["api_429_count"].n) == (None, 1)
    assert figures["queue_rejected_count"].value is None


def test_i4_a_fact_that_was_never_written_is_unknown() -> None:
    found = judged(replace(tried(), facts=()))
    assert found.verdict is Verdict.UNKNOWN
    figures = {one.name: one.value for one in found.figures}
    assert figures["api_create_p99_s"] is None
    assert figures["queue_wait_p99_s"] is None


def test_queues_are_told_and_are_no_fault() -> None:
    levels = (Level("low", Latencies(80, 0.01, 0.2, 0.1), 0), Level("tiny", None, 5))
    found = judged(tried(served=replace(WELL, levels=levels)))
    assert (found.verdict, found.binds) == (Verdict.PASS, "flow control")
    texts = [one.text for one in found.findings]
    assert any("on cp1 requests at priority level low waited up to 200 ms" in one for one in texts)
    assert any("cp1 rejected 5 requests at priority level tiny" in one for one in texts)


def test_a_login_that_flow_control_lets_pass_is_told_once() -> None:
    """Flow control timed 60 requests, fewer than this run alone completed."""
    well = replace(WELL, levels=(Level("low", Latencies(60, 0.001, 0.005, 0.0), 0),))
    answers = {"200": 190, "429": 5, "no answer": 5}
    steps = [tried(index, well, answers=answers) for index in (0, 1)]
    (finding,) = [one for one in judged(*steps).findings if "cp1" in one.text]
    assert finding.severity is Verdict.UNKNOWN
    assert finding.code == "api-flow-control-exempt"
    few = judged(tried(0, well, answers={"200": 60, "no answer": 140})).findings
    assert not any(one.code == "api-flow-control-exempt" for one in few)


def test_a_server_that_was_out_of_service_fails() -> None:
    out = {float(t): float(not 40 <= t < 45) for t in range(200)}
    ready = [series("apiserver_ready", "cp1", out), READY[1]]
    assert judged(tried(), found=ready).verdict is Verdict.FAIL


def test_a_stopped_step_is_no_pass() -> None:
    assert judged(replace(tried(), stopped=True)).verdict is Verdict.UNKNOWN
