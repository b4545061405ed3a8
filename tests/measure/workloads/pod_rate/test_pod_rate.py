"""`pod_rate` at a fixed level, and its plan."""

from collections import Counter

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import events as ev
from stressor.load.preflight.checks.rbac import list_run_permissions
from stressor.measure.registry import POD_WATCH_KINDS
from stressor.measure.workloads.pod_rate import spec
from tests.support.paced_cluster import ClusterModel, PacedRun, plan_paced_phase
from tests.support.param_errors import list_messages
from tests.support.plan_inputs import INVENTORY


def test_pods_never_use_more_than_four_fifths_of_the_free_slots():
    run = PacedRun("pod_rate", ClusterModel(slots=5), params={"starts_per_s": 2}).run_to_end()
    result = run.evaluate()
    assert (run.api.most_on_a_node, result.verdict) == (4, Verdict.UNKNOWN)
    assert "80% of its free slots" in result.reasons[0]


@pytest.mark.parametrize(("start_s", "verdict"), [(4.75, Verdict.PASS), (5.25, Verdict.FAIL)])
def test_fixed_rate_fails_if_a_start_takes_over_five_seconds(start_s, verdict):
    run = PacedRun("pod_rate", ClusterModel(start_s=start_s)).run_to_end()
    assert run.evaluate().verdict is verdict


def test_pod_without_an_address_is_a_miss_after_five_seconds_and_no_stop():
    run = PacedRun("pod_rate", ClusterModel(addresses=0)).run_to_end()
    (miss,) = run.list_events(ev.LoadMissed)
    assert miss.at_s - run.api.created_jobs[0][0] == pytest.approx(5.25)
    assert (run.finish.exit_code, run.state.stop) == (ExitCode.FAILED, None)


def test_pod_that_is_created_late_is_a_miss():
    run = PacedRun("pod_rate", ClusterModel(creations_per_s=0.18)).run_for(12.0)
    assert "was not created within 5 s" in run.list_events(ev.LoadMissed)[0].detail


@pytest.mark.parametrize(("reason", "is_margin"), [("Evicted", True), ("OutOfpods", False)])
def test_eviction_of_a_starting_pod_bars_the_level(reason, is_margin):
    run = PacedRun("pod_rate", ClusterModel(addresses=0))
    run.run_until(lambda: run.list_objects("Pod"))
    run.list_objects("Pod")[0]["status"] = {"phase": "Failed", "reason": reason}
    (miss,) = run.run_to_end().list_events(ev.LoadMissed)
    assert (miss.detail.endswith(reason), miss.is_margin) == (True, is_margin)


def test_missing_image_is_no_miss():
    run = PacedRun("pod_rate", ClusterModel(addresses=0))
    run.run_until(lambda: run.list_objects("Pod"))
    run.list_objects("Pod")[0]["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] = "ErrImageNeverPull"
    result = run.run_to_end().evaluate()
    assert (result.verdict, run.list_events(ev.LoadMissed)) == (Verdict.UNKNOWN, [])
    assert "stressor image load" in result.reasons[0]


@pytest.mark.parametrize("rate", [0.1, 1.9, 2.5, 20])
def test_every_rate_loads_its_nodes_evenly(rate):
    schedule = spec.build_schedule(plan_paced_phase("pod_rate", params={"starts_per_s": rate}).steps[0])
    pods = Counter()
    for number in range(schedule.jobs):
        pods[schedule.get_node(number)] += schedule.count_job_pods(number)
    assert rate * 20 - 1e-6 <= pods.total() == schedule.count_pods()
    assert abs(pods["n1"] - pods["n2"]) <= 1


def test_plan_is_refused_if_a_step_cannot_reach_every_node(monkeypatch):
    monkeypatch.setattr("tests.support.paced_cluster.NODES", tuple(f"n{number}" for number in range(9)))
    crowded = plan_paced_phase("pod_rate", params={"starts_per_s": 0.4})
    assert "only 8 of its 9 nodes" in next(spec.validate_plan(crowded, INVENTORY))


@pytest.mark.parametrize("rate", [0.09, 21, True, "2/s", "50%", float("nan")])
def test_invalid_rate_names_its_parameter(rate):
    (error,) = list_messages(spec.validate_params({"starts_per_s": rate}))
    assert error.startswith("`starts_per_s` ")


def test_preflight_requires_the_permission_to_watch_pods():
    permissions = list_run_permissions("n", storage_class=False, cluster_quotas=False, needs_pod_watch=True)
    assert [query.is_optional for query in permissions if query.verb == "watch"] == [False]
    assert {"pod_rate"} == POD_WATCH_KINDS
