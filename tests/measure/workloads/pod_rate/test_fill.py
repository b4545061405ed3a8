"""The fill of `pod_rate` on simulated nodes with planted limits, and a healthy control."""

from dataclasses import replace

import pytest

from stressor.access.kube.parse import parse_pod
from stressor.base import wire
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.engine.controller import effects as fx
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base.process_costs import (
    COUNTERS_TOPIC,
    PROFILE_TOPIC,
    CounterReading,
    ProfileOutcome,
    ReadingPoint,
)
from stressor.measure.workloads.base.process_counters import HostCounters, ProcessCounters
from tests.support.paced_cluster import NO_ADDRESS, NODES, ClusterModel, PacedRun, plan_paced_phase

MIB = 2**20
KUBELET = ProcessCounters("kubelet", 700, 5000, 100.0, 40 * MIB)
RUNTIME = ProcessCounters("containerd", 600, 4000, 50.0, 30 * MIB)
FULL = (replace(KUBELET, cpu_s=103.2, memory_bytes=90 * MIB), replace(RUNTIME, cpu_s=52.0, memory_bytes=60 * MIB))


class FillRun(PacedRun):
    """A fill of n1 with an objective. `halves` has the time and the argument of each report of its middle."""

    def __init__(self, pods=40, params=None, **model):
        params = {"fill_pods": pods, **(params or {})}
        plan = plan_paced_phase("pod_rate", nodes=("n1",), hold_s=10.0, params=params, objective=Objective())
        self._start_plan(replace(plan, probe_rate_per_s=10.0, probe_write_phases=("p",)), ClusterModel(**model), NODES)
        self.halves = []
        self.pacer.context = replace(self.pacer.context, report_half_filled=self.record_half)

    def record_half(self, _step, took_s):
        self.halves.append((len(self.api.starts_s), took_s))

    def finish_with_counters(self, before=(KUBELET, RUNTIME), after=FULL):
        self.run_to_end()
        for point, uptime_s, processes in ((ReadingPoint.BEFORE, 900.0, before), (ReadingPoint.AFTER, 940.0, after)):
            counters = None if processes is None else HostCounters(uptime_s, processes)
            reading = CounterReading("n1", point, counters, "" if counters else "timed out")
            self.add_fact(COUNTERS_TOPIC, reading)
        return self.evaluate()

    def add_fact(self, topic, record):
        self.record_fact(0, topic, wire.to_dict(record))


def map_values(result):
    return {measurement.name: measurement.value for measurement in result.measurements}


def list_texts(result, code):
    return [finding.text for finding in result.findings if finding.code == code]


@pytest.mark.slow
@pytest.mark.parametrize("setups_per_s", [0.3, 1.0, 2.0])
def test_the_rate_is_that_of_the_planted_limit(setups_per_s):
    result = FillRun(setups_per_s=setups_per_s, start_s=0.25).finish_with_counters()
    assert result.verdict is Verdict.PASS, result.reasons
    assert map_values(result)["pod_starts_per_s"] == pytest.approx(setups_per_s, rel=0.05)
    assert "at least" not in result.measured


@pytest.mark.slow
@pytest.mark.parametrize("start_s", [2.0, 3.0])
def test_the_mean_start_time_is_the_planted_one_and_four_pods_start_at_a_time(start_s):
    run = FillRun(start_s=start_s)
    most_pending = 0

    def count_pending():
        nonlocal most_pending
        most_pending = max(most_pending, sum(not pod.is_running for pod in run.api.pods))

    run.run_until(count_pending)
    values = map_values(run.finish_with_counters())
    assert values["startup_mean_s"] == pytest.approx(start_s, abs=0.26)
    assert (most_pending, values["pods_ready_count"], values["fill_reached_ratio"]) == (4, 40, 1.0)


@pytest.mark.slow
def test_a_fast_node_gets_three_jobs_a_second_and_its_rate_is_a_lower_bound():
    run = FillRun(start_s=0.25)
    result = run.finish_with_counters()
    created_s = [at_s for at_s, _ in run.api.created_jobs]
    assert min(later - earlier for earlier, later in zip(created_s, created_s[3:], strict=False)) >= 1.0
    assert "at least 3 starts a second" in result.measured


@pytest.mark.slow
def test_a_slow_pace_reports_no_rate():
    run = FillRun(params={"starts_per_s": 1.0}, start_s=0.25)
    values = map_values(run.finish_with_counters())
    created_s = [at_s for at_s, _ in run.api.created_jobs]
    assert created_s[-1] - created_s[0] >= 39.0
    assert "pod_starts_per_s" not in values
    assert values["startup_mean_s"] > 0


@pytest.mark.slow
def test_the_middle_is_reported_once_with_the_time_of_the_first_half():
    run = FillRun(setups_per_s=1.0).run_to_end()
    ((started, took_s),) = run.halves
    assert (started, took_s) == (20, pytest.approx(21.0, abs=1.0))


@pytest.mark.slow
def test_the_pods_are_drained_and_never_killed():
    run = FillRun().run_to_end()
    assert run.finish.exit_code == 0
    assert not run.list_effects(fx.EndStep)
    assert run.api.ends_s[-1] - run.api.ends_s[0] >= 39 / 3


@pytest.mark.slow
def test_cpu_time_is_per_start_and_memory_is_that_of_the_full_node():
    values = map_values(FillRun().finish_with_counters())
    assert (values["kubelet_cpu_per_start_s"], values["runtime_cpu_per_start_s"]) == pytest.approx((0.08, 0.05))
    assert (values["kubelet_memory_bytes"], values["runtime_memory_bytes"]) == (90 * MIB, 60 * MIB)


@pytest.mark.parametrize("kubelets", [(replace(FULL[0], pid=701),), (replace(FULL[0], start_ticks=6000),), ()])
def test_i4_a_restarted_kubelet_has_no_figures_and_does_not_pass(kubelets):
    result = FillRun().finish_with_counters(after=(*kubelets, FULL[1]))
    values = map_values(result)
    assert (values["kubelet_cpu_per_start_s"], values["kubelet_memory_bytes"]) == (None, None)
    assert values["runtime_cpu_per_start_s"] == pytest.approx(0.05)
    assert result.verdict is Verdict.UNKNOWN
    assert "the kubelet on n1 restarted" in result.reasons[0]


def test_i4_unread_counters_do_not_pass():
    result = FillRun().finish_with_counters(after=None)
    assert (result.verdict, map_values(result)["kubelet_cpu_per_start_s"]) == (Verdict.UNKNOWN, None)
    assert len(result.reasons) == 1
    assert result.reasons[0].endswith("n1: timed out")


@pytest.mark.slow
def test_a_process_with_several_components_is_named():
    before, after = (replace(process, name="k3s-agent") for process in (KUBELET, FULL[0]))
    result = FillRun().finish_with_counters((before, RUNTIME), (after, FULL[1]))
    assert (result.verdict, map_values(result)["kubelet_cpu_per_start_s"]) == (Verdict.PASS, pytest.approx(0.08))
    assert "those of k3s-agent" in list_texts(result, "process-combined")[0]


@pytest.mark.slow
def test_a_node_without_more_addresses_is_measured_with_the_pods_that_it_got():
    result = FillRun(addresses=30).finish_with_counters()
    assert (result.verdict, map_values(result)["fill_reached_ratio"]) == (Verdict.PASS, 0.75)
    assert NO_ADDRESS in list_texts(result, "pod-addresses-exhausted")[0]


def test_i11_a_pod_that_is_stuck_for_no_known_reason_does_not_pass():
    run = FillRun(addresses=30)
    run.api.denied.add(("list", "events"))
    assert run.finish_with_counters().verdict is Verdict.UNKNOWN


def test_i12_a_runtime_that_fails_to_set_pods_up_does_not_pass(monkeypatch):
    message = "Failed to create pod sandbox: rpc error: code = DeadlineExceeded desc = context deadline exceeded"
    monkeypatch.setattr("tests.support.paced_cluster.NO_ADDRESS_EVENT", message)
    result = FillRun(addresses=12).finish_with_counters()
    assert result.verdict is Verdict.UNKNOWN
    assert "started only 12 of 40 pods: FailedCreatePodSandBox" in result.reasons[0]


@pytest.mark.slow
@pytest.mark.parametrize(("is_slow", "verdict"), [(True, Verdict.FAIL), (False, Verdict.PASS)])
def test_writes_that_miss_the_objective_before_the_hold_fail_the_phase(is_slow, verdict):
    run = FillRun(setups_per_s=1.0)
    run.run_until(lambda: len(run.api.starts_s) == 5)
    healthy_s = run.writes_s
    run.writes_s = [2.0 if is_slow else 0.9, *healthy_s[1:]]
    run.run_for(20.0).writes_s = healthy_s
    result = run.finish_with_counters()
    assert (result.verdict, result.is_objective_judged) == (verdict, True)


@pytest.mark.parametrize(
    ("outcome", "texts"),
    [
        (ProfileOutcome("n1"), []),
        (ProfileOutcome("n1", "forbidden"), ["the functions of the kubelet were not checked: forbidden"]),
        (None, ["the functions of the kubelet were not checked: no profile was stored"]),
    ],
)
def test_i12_a_pass_without_a_profile_says_so(outcome, texts):
    run = FillRun(params={"cpu_profile": True}).run_to_end()
    if outcome:
        run.add_fact(PROFILE_TOPIC, outcome)
    result = run.finish_with_counters()
    assert (result.verdict, list_texts(result, "functions-not-checked")) == (Verdict.PASS, texts)


@pytest.mark.slow
def test_a_list_that_is_older_than_the_watch_does_not_take_a_start_back():
    run = FillRun()
    run.run_until(lambda: run.api.pods and run.api.pods[0].api_object)
    first = run.api.pods[0]
    pending = parse_pod(first.api_object)
    run.run_until(lambda: first.is_running)
    others = [parse_pod(pod.api_object) for pod in run.api.pods[1:] if pod.api_object]
    run.steps[0].add_list(run.clock.now_s(), [pending, *others])
    assert run.finish_with_counters().verdict is Verdict.PASS


def test_a_pod_that_dies_during_the_fill_fails_the_phase():
    run = FillRun()
    run.run_until(lambda: len(run.api.starts_s) >= 10)
    run.api.end_pod(run.api.pods[0], 137, reason="OOMKilled")
    assert run.finish_with_counters().verdict is Verdict.FAIL


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"fill": 80}, "`fill` is not a percentage"),
        ({"fill": "100%"}, "`fill` must be 10% to 90%"),
        ({"fill_pods": 3}, "`fill_pods` must be 8 to 500"),
        ({"fill": "80%", "starts_per_s": 5}, "`starts_per_s` must be 0.25 to 3 in a fill"),
        ({"fill": "80%", "ready_within_s": 8}, "remove `ready_within_s`"),
        ({"fill": "80%", "max_pods": 110}, "unknown parameter `max_pods`"),
        ({"cpu_profile": True}, "`cpu_profile` needs `fill`"),
    ],
)
def test_bad_parameters_get_one_clear_error(params, message):
    (error,) = get_workload("pod_rate").validate_params(params)
    assert message in error.message


def test_i8_fill_whose_count_of_pods_is_damaged_is_inconclusive(monkeypatch):
    monkeypatch.setattr("stressor.measure.workloads.pod_rate.analysis.READY_METRIC", "left_out_as_damaged")
    result = FillRun(start_s=0.25).finish_with_counters()
    assert result.verdict is Verdict.UNKNOWN
    (finding,) = (finding for finding in result.findings if "pods" in finding.text)
    assert "count of pods" in finding.text
    assert "is unknown" in finding.text
