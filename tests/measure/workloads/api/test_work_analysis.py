"""What an API phase with `count_work` allocates for each request."""

from dataclasses import replace

import pytest

from stressor.base import wire
from stressor.base.model.outcomes import Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base import work_counts as counts
from stressor.measure.workloads.base.analysis import StepFact
from stressor.measure.workloads.base.process_costs import ReadingPoint
from stressor.measure.workloads.base.process_counters import Program
from tests.measure.workloads.api.test_analysis import READY, build_api_step
from tests.measure.workloads.api.test_cpu_cost import build_readings
from tests.support.phase_evidence import build_phase
from tests.support.probe_windows import add_probe

SERVER, ETCD = "apiserver_allocated_per_request_bytes", "etcd_allocated_per_request_bytes"
RISES = {
    (Program.API_SERVER, "cp1"): {counts.ALLOCATED_BYTES: 7e6, counts.SERVED_REQUESTS: 90},
    (Program.API_SERVER, "cp2"): {counts.ALLOCATED_BYTES: 1e6, counts.SERVED_REQUESTS: 10},
    (Program.ETCD, "cp1"): {counts.ALLOCATED_BYTES: 1e6, counts.FSYNC_TIME_S: 0.1, counts.FSYNCS: 50},
    (Program.ETCD, "cp2"): {counts.ALLOCATED_BYTES: 2e6, counts.FSYNC_TIME_S: 0.3, counts.FSYNCS: 50},
}


def evaluate(broken=None, is_unavailable=False, workers_only=False, **step_options):
    facts = [*build_readings("cp1"), *build_readings("cp2")]
    for target, rises in RISES.items():
        for turn, point in enumerate(ReadingPoint, 1):
            totals = {"process_start_time_seconds": 1.0, **{name: turn * rise for name, rise in rises.items()}}
            reading = counts.WorkReading(*target, counts.Window.LOAD, point, 40.0 * turn, totals)
            if target == broken:
                reading = replace(reading, totals={}, problem="no answer", is_unavailable=is_unavailable)
            facts.append(StepFact(50.0, counts.WORK_TOPIC, wire.to_dict(reading)))
    step = build_api_step(**step_options)
    step = replace(step, params={**step.params, "measure_cpu": True, "count_work": True}, facts=(*step.facts, *facts))
    phase = add_probe(build_phase("api", (step,), READY), lambda _server, _step: 1.0)
    result = evaluate_phase(replace(phase, workers_only=workers_only))
    return result, {entry.name: (entry.value, entry.expected) for entry in result.measurements}


def test_the_bytes_of_all_hosts_are_divided_by_the_requests_of_all_clients():
    result, values = evaluate()
    names = (SERVER, ETCD, "etcd_fsync_mean_s", "apiserver_memory_bytes")
    assert [values[name][0] for name in names] == pytest.approx([80_000, 30_000, 0.004, 2])
    assert result.verdict is Verdict.PASS


@pytest.mark.parametrize(("is_unavailable", "verdict", "expected"), [(False, "unknown", None), (True, "pass", 0)])
def test_i4_one_member_without_counters_leaves_only_etcd_without_a_count(is_unavailable, verdict, expected):
    result, values = evaluate((Program.ETCD, "cp2"), is_unavailable)
    assert (result.verdict, values[SERVER][0], values[ETCD]) == (verdict, pytest.approx(80_000), (None, expected))


def test_i4_without_the_requests_of_one_server_there_is_no_count():
    result, values = evaluate((Program.API_SERVER, "cp2"))
    assert (result.verdict, values[SERVER], values[ETCD]) == (Verdict.UNKNOWN, (None, None), (None, None))


def test_a_load_below_its_rate_has_no_count():
    _, values = evaluate(metrics={"requests_made_count": 10.0})
    assert values[SERVER] == (None, None)


def test_a_managed_cluster_has_no_counts_planned():
    result, values = evaluate(workers_only=True)
    assert (result.verdict, values[SERVER], values[ETCD]) == (Verdict.PASS, (None, 0), (None, 0))
    assert "count-not-planned" in [finding.code for finding in result.findings]
