"""A fill that counts work, on a simulated node whose kubelet has planted costs."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.process_costs import ReadingPoint
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.work_counts import ALLOCATED_BYTES, SENT_REQUESTS, WORK_TOPIC, Window, WorkReading
from tests.measure.workloads.pod_rate.test_fill import MIB, FillRun, list_texts, map_values
from tests.support.paced_cluster import NODES, ClusterModel, PacedRun, plan_paced_phase

COUNTS = ("kubelet_allocated_per_start_bytes", "kubelet_api_requests_per_start_count")
START_TIME = "process_start_time_seconds"
PER_START, PER_IDLE_S = {ALLOCATED_BYTES: 3 * MIB, SENT_REQUESTS: 7.0}, {ALLOCATED_BYTES: MIB, SENT_REQUESTS: 0.25}


class CountingRun(PacedRun):
    """`readings` are those that a run would take: two of the idle kubelet, and two around the fill."""

    add_fact = FillRun.add_fact

    def __init__(self, params=None, **model):
        params = {"fill_pods": 60, "starts_per_s": 1, "count_work": True, **(params or {})}
        plan = plan_paced_phase("pod_rate", nodes=("n1",), hold_s=2.0, params=params)
        self._start_plan(plan, ClusterModel(start_s=0.25, **model), NODES)
        self.run_to_end()
        ledger = self.steps[0].ledger
        self.window_s = ledger.filled_s - ledger.began_s
        times_s = {Window.IDLE: (-20.0, 0.0), Window.LOAD: (ledger.began_s, ledger.filled_s)}
        self.readings = [
            self.read_kubelet(window, point, at_s)
            for window, pair in times_s.items()
            for point, at_s in zip(ReadingPoint, pair, strict=True)
        ]

    def read_kubelet(self, window, point, at_s):
        starts = sum(start_s <= at_s for start_s in self.api.starts_s)
        totals = {name: PER_START[name] * starts + PER_IDLE_S[name] * (at_s + 100) for name in PER_START}
        return WorkReading(Program.KUBELET, "n1", window, point, at_s, {**totals, START_TIME: 1.0})

    def evaluate_readings(self):
        for reading in self.readings:
            self.add_fact(WORK_TOPIC, reading)
        return self.evaluate()


def list_counts(result):
    return [(entry.value, entry.expected) for entry in result.measurements if entry.name in COUNTS]


@pytest.mark.slow
@pytest.mark.parametrize(("setups_per_s", "pods", "window_s"), [(10.0, 60, 65.0), (0.3, 21, 71.0)])
def test_a_slow_node_gets_fewer_pods_and_the_same_counts(setups_per_s, pods, window_s):
    run = CountingRun(setups_per_s=setups_per_s)
    result = run.evaluate_readings()
    assert (result.verdict, result.findings) == (Verdict.PASS, ())
    assert run.window_s == pytest.approx(window_s, abs=2.0)
    expected = {COUNTS[0]: 4 * MIB, COUNTS[1]: 7.25, "pods_ready_count": pods}
    assert map_values(result) == pytest.approx(expected)


@pytest.mark.slow
@pytest.mark.parametrize(("params", "drain_s"), [({}, 59.0), ({"stops_per_s": 3}, 25.0)])
def test_the_drain_keeps_the_pace_unless_it_has_its_own(params, drain_s):
    ends_s = CountingRun(params).api.ends_s
    assert ends_s[-1] - ends_s[0] == pytest.approx(drain_s, abs=5.0)


@pytest.mark.slow
def test_a_count_that_was_never_possible_is_named_and_blocks_nothing():
    run = CountingRun()
    denial = {"totals": {}, "problem": "not allowed", "remedy": "apply the role", "is_unavailable": True}
    run.readings = [replace(reading, **denial) for reading in run.readings]
    result = run.evaluate_readings()
    assert (result.verdict, list_counts(result)) == (Verdict.PASS, [(None, 0)] * 2)
    (finding,) = result.findings
    assert (finding.code, finding.advice) == ("count-not-planned", "apply the role")
    assert all(name in finding.text for name in COUNTS)


@pytest.mark.parametrize(
    ("index", "changes", "reason"),
    [
        (3, {"totals": {}, "problem": "timed out"}, "timed out"),
        (0, {"totals": {}, "problem": "timed out"}, "timed out"),
        (3, {"totals": {}, "problem": "not allowed", "is_unavailable": True}, "not allowed"),
        (3, {"totals": {ALLOCATED_BYTES: 1e12, SENT_REQUESTS: 1e6, START_TIME: 2.0}}, "restarted"),
        (3, {"totals": {ALLOCATED_BYTES: 1e12, SENT_REQUESTS: 1.0, START_TIME: 1.0}}, "reset"),
        (1, {"totals": {ALLOCATED_BYTES: 1e12, SENT_REQUESTS: 1e6, START_TIME: 1.0}}, "more work before"),
        (3, {"program": Program.ETCD}, "did not arrive"),
    ],
)
def test_i4_a_count_that_was_lost_or_reset_does_not_pass(index, changes, reason):
    run = CountingRun()
    run.readings[index] = replace(run.readings[index], **changes)
    result = run.evaluate_readings()
    assert (result.verdict, list_counts(result)) == (Verdict.UNKNOWN, [(None, None)] * 2)
    assert reason in list_texts(result, "count-lost")[0]


def test_i4_a_run_without_readings_does_not_pass():
    assert CountingRun().evaluate().verdict is Verdict.UNKNOWN


@pytest.mark.slow
def test_a_fill_without_count_work_has_no_counts():
    assert list_counts(FillRun().finish_with_counters()) == []
