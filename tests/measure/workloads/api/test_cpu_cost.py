"""The CPU time per request of an API phase with `measure_cpu`, and its objective."""

from dataclasses import replace

import pytest

from stressor.base import wire
from stressor.base.model.outcomes import Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.results.headline_requests import describe_objectives
from stressor.measure.workloads.base.analysis import StepFact
from stressor.measure.workloads.base.process_costs import COUNTERS_TOPIC, CounterReading, ReadingPoint
from stressor.measure.workloads.base.process_counters import HostCounters, ProcessCounters
from tests.measure.workloads.api.test_analysis import HEALTHY, READY, SLOW, build_api_step
from tests.support.phase_evidence import build_phase
from tests.support.probe_windows import add_probe


def build_readings(host, etcd_pid=2):
    """In 40 s, the API server uses 4 s of CPU time and etcd 2 s."""
    before = (ProcessCounters("kube-apiserver", 1, 1, 10.0, 1), ProcessCounters("etcd", 2, 1, 10.0, 1))
    after = (replace(before[0], cpu_s=14.0), replace(before[1], pid=etcd_pid, cpu_s=12.0))
    for point, uptime_s, processes in ((ReadingPoint.BEFORE, 100.0, before), (ReadingPoint.AFTER, 140.0, after)):
        yield StepFact(
            50.0, COUNTERS_TOPIC, wire.to_dict(CounterReading(host, point, HostCounters(uptime_s, processes)))
        )


def evaluate(*, etcd_pid=2, measure_cpu=True, slowdown=1.0, **step_options):
    step = build_api_step(**step_options)
    results = [replace(result, metrics={**result.metrics, "requests_offered_per_s": 10.0}) for result in step.results]
    facts = (*step.facts, *build_readings("cp1"), *build_readings("cp2", etcd_pid))
    step = replace(step, params={**step.params, "measure_cpu": measure_cpu}, results=tuple(results), facts=facts)
    phase = add_probe(build_phase("api", (step,), READY), lambda _server, _step: slowdown)
    result = evaluate_phase(replace(phase, is_objective_written=True, objective=replace(phase.objective, within_s=0.5)))
    return result, {measurement.name: measurement.value for measurement in result.measurements}


def test_the_cpu_time_of_all_servers_is_divided_by_all_requests():
    result, values = evaluate()
    assert (values["apiserver_cpu_per_request_s"], values["etcd_cpu_per_request_s"]) == pytest.approx((0.01, 0.005))
    assert (result.verdict, result.capacity) == (Verdict.PASS, None)


def test_i4_one_restarted_member_leaves_etcd_unknown():
    result, values = evaluate(etcd_pid=3)
    assert (values["apiserver_cpu_per_request_s"], values["etcd_cpu_per_request_s"]) == (pytest.approx(0.01), None)
    assert result.verdict is Verdict.UNKNOWN


def test_a_missed_objective_fails_the_phase_and_is_shown():
    result, _ = evaluate(slowdown=10.0)
    assert (result.verdict, result.findings[0].code) == (Verdict.FAIL, "phase-objective-missed")
    assert describe_objectives([result]).startswith("99% of writes")


@pytest.mark.parametrize(("failed", "verdict"), [(1.0, Verdict.PASS), (3.0, Verdict.FAIL)])
def test_a_few_slow_or_failed_requests_of_the_load_decide_nothing(failed, verdict):
    served = replace(HEALTHY, verbs={**HEALTHY.verbs, "delete": SLOW})
    result, _ = evaluate(served=served, metrics={"requests_failed_count": failed})
    assert result.verdict is verdict


def test_i12_an_objective_that_was_not_judged_is_not_shown():
    result, values = evaluate(measure_cpu=False, slowdown=10.0)
    assert (result.verdict, describe_objectives([result])) == (Verdict.PASS, "")
    assert "etcd_cpu_per_request_s" not in values
