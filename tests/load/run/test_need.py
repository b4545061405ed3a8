"""The pods of a need under the real controller, launcher and pacer, in virtual time, and their report."""

from dataclasses import replace

import pytest

from stressor.base.common.need import NeedLoad, RequiredPods
from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.engine.controller import events as ev
from stressor.engine.controller.schedule import compute_run_deadline_s
from stressor.engine.controller.state import Stage
from stressor.load.plan.stages import allow_stage_time
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.report.results.phases import evaluate_phases
from stressor.measure.soak.parts import plan_parts
from stressor.measure.workloads.base import need_params
from tests.load.run.test_stages import StagedRun
from tests.measure.soak.test_parts import INVENTORY
from tests.support.journals import build_journal
from tests.support.paced_cluster import NODES, ClusterModel, plan_paced_phase

LARGE, SMALL = RequiredPods(2, 700, 2**30), RequiredPods(9, 50, 0)


class NeedRun(StagedRun):
    def __init__(self, layout, model=None):
        params = {
            "need": True,
            "churn_per_s": 0.2,
            need_params.POD_LAYOUT: need_params.format_layout(layout),
            need_params.NEEDED_PODS: sum(map(need_params.count_pods, layout.values())),
            need_params.NO_REQUESTS: True,
        }
        plan = plan_paced_phase("soak", hold_s=80.0, deadline_s=200.0)
        step = replace(plan.steps[0], params=params)
        steps = allow_stage_time((replace(step, parts=plan_parts(step, INVENTORY)),))
        plan = replace(plan, steps=steps, deadline_s=compute_run_deadline_s(plan.baseline_s, steps, {}))
        self._start_plan(plan, model or ClusterModel(), NODES)
        self.launcher.halted.wait = self._wait_for_kubelets

    def list_requests(self, node):
        containers = [pod.job["spec"]["template"]["spec"]["containers"][0] for pod in self.api.list_running(node)]
        return sorted(container["resources"]["requests"]["cpu"] for container in containers)

    def evaluate(self):
        (result,) = evaluate_phases(build_journal(self.run_to_end().items))
        failures = {finding.code for finding in result.findings if finding.severity is Verdict.FAIL}
        return result.soak.segments[0].load.need, failures


@pytest.fixture(autouse=True)
def pass_stress_ng(monkeypatch):
    workload = replace(WORKLOADS_BY_KIND["soak"], parse_result=lambda *args: LoadResult(args[-1], Verdict.PASS))
    monkeypatch.setitem(WORKLOADS_BY_KIND, "soak", workload)


def test_each_node_holds_its_pods_with_their_real_requests():
    run = NeedRun({"n1": (LARGE, SMALL), "n2": (LARGE,)}).run_to_stage(0, Stage.LOADING)
    assert (run.list_requests("n1"), run.list_requests("n2")) == (
        ["0m", *["50m"] * 9, "700m", "700m"],
        ["0m", "700m", "700m"],
    )
    hold, failures = run.evaluate()
    pods, starts = hold.get_delivery(NeedLoad.PODS), hold.get_delivery(NeedLoad.POD_STARTS)
    assert (pods.planned, pods.delivered, starts.delivered, hold.starts.late, failures) == (13, 13, 0.2, 0, set())


@pytest.mark.parametrize("addresses", [4, 10])
def test_one_pod_without_an_address_is_the_clusters_limit(addresses):
    hold, failures = NeedRun({"n1": (LARGE, SMALL), "n2": (LARGE,)}, ClusterModel(addresses=addresses)).evaluate()
    pods = hold.get_delivery(NeedLoad.PODS)
    assert (pods.delivered, pods.is_cluster_limit, failures) == (addresses + 2, True, {"need-pod-addresses"})


def test_slow_starts_are_counted_against_the_slo():
    run = NeedRun({"n1": (LARGE,)}).run_to_stage(0, Stage.LOADING)
    run.api.model.start_s = 6.0
    hold, _ = run.evaluate()
    assert hold.starts.late == hold.starts.count == 10


@pytest.mark.parametrize("after_s", [0.0, 3.0])
def test_i5_a_stop_in_the_fill_is_proven_on_a_worker_that_gets_no_pod(after_s):
    run = NeedRun({"n2": (SMALL,)}).run_to_stage(0, Stage.FILLING).run_for(after_s)
    run.events.put(ev.StopRequested(run.clock.now_s(), StopReason.OPERATOR, "^C"))
    assert (run.run_to_end().finish.exit_code, run.count_running()) == (130, [0, 0])
