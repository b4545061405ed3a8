"""The suite regression fits itself to a cluster: the size of its fill, and its pace where writes are not allowed."""

import pytest
from click.testing import CliRunner

from stressor.load.plan.workers_only import list_phases_needing_reason
from stressor.main import stressor
from stressor.measure.registry import get_workload, list_unmet_requirements
from tests.load.plan.test_overview import INVENTORY
from tests.support.fitting_cluster import MANAGED_INVENTORY, FittingCluster


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path).install(monkeypatch)


def add_pods(cluster, count):
    for number in range(count):
        pod = {"kind": "Pod", "metadata": {"name": f"p{number}"}, "status": {"phase": "Running"}}
        cluster.kube.api.add_object(
            "/api/v1/namespaces/default/pods", {**pod, "spec": {"nodeName": "w1", "containers": []}}
        )


def get_fill(fitted):
    return next(step for step in fitted.source.plan.steps if step.phase == "pod-fill")


def test_a_suitable_cluster_runs_all_phases_without_disk_load(cluster):
    fitted = cluster.fit(suite="regression")
    steps = fitted.source.plan.steps
    assert [(step.phase, *step.nodes) for step in steps] == [("pod-fill", "w1"), ("api", "cp1"), ("pod-work", "w1")]
    assert not any(get_workload(step.kind).touches_storage for step in steps)
    assert (fitted.notes, fitted.failures, fitted.problems, get_fill(fitted).params["starts_per_s"]) == ((), (), (), 3)


@pytest.mark.parametrize(("max_pods", "existing", "added"), [(110, 0, 88), (110, 7, 81), (17, 4, 9), (150, 20, 100)])
def test_the_fill_reaches_80_percent_of_max_pods_with_the_existing_pods(cluster, max_pods, existing, added):
    cluster.get_node("w1")["status"]["allocatable"]["pods"] = str(max_pods)
    add_pods(cluster, existing)
    params = get_fill(cluster.fit(suite="regression")).params
    assert (params["fill_pods"], params["max_pods"], params.get("fill_limit")) == (added, max_pods, None)


@pytest.mark.parametrize(("max_pods", "existing", "added"), [(110, 0, 54), (250, 20, 54), (110, 70, 18)])
def test_work_is_counted_for_at_most_90_s_and_within_the_share(cluster, max_pods, existing, added):
    cluster.get_node("w1")["status"]["allocatable"]["pods"] = str(max_pods)
    add_pods(cluster, existing)
    params = cluster.fit(suite="regression").source.plan.steps[-1].params
    assert (params["fill_pods"], params.get("fill_limit")) == (added, None)


def test_few_addresses_make_the_fill_smaller_and_are_named(cluster):
    cluster.get_node("w1")["spec"]["podCIDR"] = "10.1.0.0/26"
    params = get_fill(cluster.fit(suite="regression")).params
    assert (params["fill_pods"], params["fill_limit"]) == (48, "the node's pod addresses")


def test_little_memory_makes_the_fill_smaller_and_is_named(cluster):
    cluster.available_mib = 1500
    params = get_fill(cluster.fit(suite="regression")).params
    assert 10 < params["fill_pods"] < 0.8 * 1500 / 16
    assert params["fill_limit"] == "the node's free memory"


@pytest.mark.parametrize(("existing", "node"), [(80, "w1"), (81, "w2")])
def test_the_first_worker_is_used_while_it_has_room(cluster, existing, node):
    add_pods(cluster, existing)
    fitted = cluster.fit(suite="regression")
    assert (get_fill(fitted).nodes, fitted.problems) == ((node,), ())


def test_a_named_node_that_is_already_full_is_refused(cluster):
    add_pods(cluster, 85)
    (problem,) = cluster.fit("pod-fill.placement={nodes: [w1]}", suite="regression").problems
    assert "only 3 pods more fit on w1 within `fill` (minimum 8)" in problem


def test_the_deadline_covers_a_slow_fill_and_the_expiry_of_its_pods(cluster):
    step = get_fill(cluster.fit(suite="regression"))
    assert step.warm_up_s >= 88 / 0.25
    assert step.deadline_s >= step.warm_up_s + step.hold_s + 88 / 0.5


@pytest.mark.parametrize(
    ("inventory", "accepted", "reason"),
    [
        (INVENTORY.replace(" stressor_bystanders_none: a test,", ""), {}, "no bystanders are declared"),
        (MANAGED_INVENTORY, {}, "etcd is not watched"),
        (INVENTORY, {"etcd-room": "known"}, "a database near its quota"),
    ],
)
def test_i11_where_writes_are_not_allowed_the_fill_is_slow_and_api_is_left_out(cluster, inventory, accepted, reason):
    cluster.write_inventory(inventory)
    fitted = cluster.fit(suite="regression", accept=tuple(map("=".join, accepted.items())))
    plan = fitted.source.plan
    assert (get_fill(fitted).params["starts_per_s"], [phase.name for phase in plan.unmeasured]) == (1, ["api"])
    assert reason in fitted.notes[0]
    assert "stops_per_s" not in plan.steps[-1].params
    assert not list_unmet_requirements(plan, fitted.source.inventory)
    assert not list_phases_needing_reason(plan.steps)


def test_i11_an_etcd_with_little_space_gets_the_slow_fill_and_no_api_load(cluster):
    cluster.quota_mib, cluster.db_mib["cp2"] = 128, 100
    fitted = cluster.fit(suite="regression")
    assert (get_fill(fitted).params["starts_per_s"], len(fitted.source.plan.steps)) == (1, 2)
    assert "the etcd on cp2 has too little space" in fitted.notes[0]


def test_i11_an_unreadable_etcd_gets_the_slow_fill_and_no_advice_to_defragment(cluster):
    del cluster.db_mib["cp2"]
    fitted = cluster.fit(suite="regression")
    (api,) = fitted.source.plan.unmeasured
    assert (get_fill(fitted).params["starts_per_s"], "defrag" in api.command) == (1, False)


def test_an_accepted_unwatched_etcd_gets_the_fast_fill(cluster):
    cluster.write_inventory(MANAGED_INVENTORY)
    fitted = cluster.fit(suite="regression", accept=("unwatched-etcd=staging",))
    assert (get_fill(fitted).params["starts_per_s"], fitted.source.plan.unmeasured) == (3, ())


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("pod-fill.placement.max_count=2", "a fill needs one node, but has 2"),
        ("pod-fill.steps=[{}, {}]", "a fill is one step"),
        ("api.steps=[{}, {}]", "`measure_cpu` needs one step"),
    ],
)
def test_a_phase_that_cannot_be_measured_as_one_step_is_refused(cluster, setting, message):
    result = CliRunner().invoke(stressor, ("plan", "regression", "--set", setting, "--set", "api.optional=false"))
    assert result.exit_code == 3
    assert message in " ".join(result.output.split())


def test_a_saved_plan_keeps_its_fill(cluster):
    saved = CliRunner().invoke(stressor, ("plan", "regression", "--dry-run=server", "--out", "plan.json"))
    assert saved.exit_code == 0, saved.output
    add_pods(cluster, 2)
    assert get_fill(cluster.fit(suite="plan.json")).params["fill_pods"] == 88


@pytest.mark.parametrize(
    ("phases", "pauses_s"), [("pod-fill,api,pod-work", [5, 5, 5]), ("pod-fill,pod-work", [5, 25]), ("pod-work", [25])]
)
def test_the_node_has_no_load_for_25_s_before_its_work_is_counted(cluster, phases, pauses_s):
    args = ("plan", "regression", "--phases", phases, "--dry-run=server", "--out", "plan.json")
    saved = CliRunner().invoke(stressor, args)
    assert saved.exit_code == 0, saved.output
    plan = cluster.fit(suite="plan.json").source.plan
    assert [plan.baseline_s, *(step.cool_down_s for step in plan.steps[:-1])] == pauses_s
