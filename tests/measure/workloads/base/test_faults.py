"""Faults that a kind's own analysis takes only for an invalid step."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import LoadResult, Termination, Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import StepFact
from stressor.measure.workloads.base.readiness import STARTS_AFTER_TOPIC, STARTS_BEFORE_TOPIC, evaluate_readiness
from tests.support.phase_evidence import build_phase, build_series, build_step

STEP = build_step(0, ("n1",))


def list_codes(step=STEP, signals=()):
    result = evaluate_phase(build_phase("other", [step], signals))
    return [finding.code for finding in result.findings]


def build_ready_series(*unready_s):
    return build_series("apiserver_ready", "cp", {float(at_s): float(at_s not in unready_s) for at_s in range(90)})


def test_healthy_phase_has_no_fault():
    assert list_codes(signals=[build_ready_series()]) == []


def test_api_server_is_not_ready_only_after_three_polls():
    assert list_codes(signals=[build_ready_series(40, 41, 42)]) == ["apiserver-not-ready"]
    (finding,) = evaluate_readiness(build_phase("other", [STEP], [build_ready_series(40, 41)])).findings
    assert (finding.code, finding.severity) == ("apiserver-briefly-not-ready", Verdict.PASS)


def test_api_server_restart_is_a_fault():
    facts = (StepFact(30.0, STARTS_BEFORE_TOPIC, {"cp": "7 100"}), StepFact(50.0, STARTS_AFTER_TOPIC, {"cp": "9 900"}))
    assert list_codes(replace(STEP, facts=facts)) == ["apiserver-restarted"]


@pytest.mark.parametrize(
    ("termination", "code"),
    [
        (Termination.MEMORY_EVICTION, "node-out-of-memory"),
        (Termination.OOM_KILL, "load-oom-killed"),
        (Termination.OTHER_EVICTION, "load-evicted"),
    ],
)
def test_load_that_its_node_ended_is_reported(termination, code):
    assert list_codes(replace(STEP, results=(LoadResult("n1", Verdict.UNKNOWN, termination=termination),))) == [code]
