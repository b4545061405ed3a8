"""How the requirements become one hold, and where its pods go."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.access.kube.capacity import FreeResources
from stressor.access.kube.packing import has_placement, place_pods, sum_requests
from stressor.base.common.need import NeedLoad, RequiredPods
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError
from stressor.base.model.plans import Phase
from stressor.engine.controller.parts import list_part_steps
from stressor.load.plan.part_rows import render_parts
from stressor.load.plan.plan_file import read_plan
from stressor.load.plan.pod_layout import Worker, add_pod_layout
from stressor.load.plan.preview import preview_plan
from stressor.load.plan.service import load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.preflight import fit_service
from stressor.load.preflight.checks.capacity import build_memory_check
from stressor.measure.registry import list_unmet_requirements, size_pod
from stressor.measure.soak.need import measure_need
from stressor.measure.workloads.base import need_params
from stressor.measure.workloads.base.analysis import StepEvidence
from tests.measure.soak.test_analysis import build_soak
from tests.support.fitting_cluster import MANAGED_INVENTORY, MIB, FittingCluster

EXACT_FIT = "pods: [{count: 4, cpu: 700m, memory: 1Gi}, {count: 4, cpu: 250m}]"


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """Each of its two workers has 1,900m and 110 slots."""
    cluster = FittingCluster(tmp_path).install(monkeypatch)
    for name in ("cp1", "cp2", "cp3"):
        cluster.get_node(name)["spec"]["taints"] = [
            {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}
        ]
    return cluster


def load_need(cluster, text="", suite="readiness", **options):
    (cluster.folder / "needs.yaml").write_text(text)
    options = RunOptions("inventory.yaml", requirements_file="needs.yaml" if text else None, **options)
    return load_plan_source(resolve_phase_file(suite), options, {}), options


def plan_need(cluster, text="", **options):
    return fit_service.fit_to_cluster(*load_need(cluster, text, **options), cluster.connect).source.plan


def map_deliveries(plan):
    step = plan.steps[0]
    hold = measure_need(build_soak(), StepEvidence(0, step.nodes, step.params, 0.0, None, parts=step.parts))
    return {delivery.load: delivery for delivery in hold.deliveries}


def count_pods_by_node(params):
    return {node: need_params.count_pods(pods) for node, pods in need_params.read_layout(params).items()}


def test_the_default_need_is_one_hold_of_every_load(cluster):
    plan = plan_need(cluster)
    (step,) = plan.steps
    deliveries = map_deliveries(plan)
    assert (step.hold_s, set(deliveries)) == (300, set(NeedLoad))
    assert all(delivery.planned == delivery.needed for delivery in deliveries.values())
    loads = (NeedLoad.PODS, NeedLoad.API, NeedLoad.POD_STARTS, NeedLoad.CPU)
    assert [deliveries[load].needed for load in loads] == [60, 20, 0.2, 0.95]
    assert not list_unmet_requirements(plan, load_need(cluster)[0].inventory)


def test_default_pods_are_lowered_to_the_free_slots(cluster):
    cluster.get_node("w2")["status"]["allocatable"]["pods"] = "20"
    plan = plan_need(cluster)
    assert count_pods_by_node(plan.steps[0].params) == {"w1": 30, "w2": 14}
    assert map_deliveries(plan)[NeedLoad.PODS].needed == 44


def test_pods_that_fit_exactly_are_all_held_and_the_other_pods_request_nothing(cluster):
    (step,) = plan_need(cluster, EXACT_FIT).steps
    on_each = (RequiredPods(2, 700, 1024 * MIB), RequiredPods(2, 250, 0))
    assert need_params.read_layout(step.params) == {"w1": on_each, "w2": on_each}
    others = [size_pod(load) for load in (step, *list_part_steps(step)[1:])]
    assert {(pod.cpu_request_cores, pod.memory_request_bytes) for pod in others} == {(0, 0)}


def test_other_pods_keep_their_requests_where_there_is_room(cluster):
    (step,) = plan_need(cluster, "pods: [{count: 2, cpu: 700m}]").steps
    assert size_pod(step).cpu_request_cores > 0


def test_requests_of_idle_pods_are_not_counted_as_memory_in_use(cluster):
    assert build_memory_check(plan_need(cluster, EXACT_FIT)).held_bytes["w1"] < 2048 * MIB


def test_a_need_that_cannot_fit_holds_what_fits(cluster):
    deliveries = map_deliveries(plan_need(cluster, "pods: [{count: 5, cpu: 700m}]\ncpu_in_use: 8\nmemory_in_use: 1Ti"))
    pods, cpu, memory = (deliveries[load] for load in (NeedLoad.PODS, NeedLoad.CPU, NeedLoad.MEMORY))
    assert (pods.needed, pods.planned, pods.is_sample) == (5, 4, False)
    assert (cpu.needed, cpu.planned, cpu.is_cluster_limit) == (8, 1.9, True)
    assert (memory.planned < cluster.available_mib * MIB, memory.is_cluster_limit) == (True, True)


def test_pods_run_without_the_largest_worker(cluster):
    cluster.get_node("w1")["status"]["allocatable"]["cpu"] = "8"
    (step,) = plan_need(cluster, "pods: [{count: 6, cpu: 250m, with_one_worker_lost: true}]").steps
    assert (count_pods_by_node(step.params), step.nodes) == ({"w2": 6}, ("w1", "w2"))


def test_rates_are_totals_and_the_api_rate_rises_in_the_warm_up(cluster):
    (step,) = plan_need(cluster, "api_requests_per_s: 400\npod_starts_per_s: 1").steps
    parts = {part.kind: part for part in step.parts}
    assert (parts["api_distributed"].params["requests_per_s"], step.warm_up_s) == (400, 30)
    assert (parts["pod_rate"].params["starts_per_s"], parts["pod_rate"].nodes) == (1, ("w1", "w2"))


def test_a_need_that_stressor_cannot_generate_is_held_as_far_as_it_can(cluster):
    starts = map_deliveries(plan_need(cluster, "pod_starts_per_s: 5"))[NeedLoad.POD_STARTS]
    assert (starts.needed, starts.planned, starts.is_generator_limit, starts.is_cluster_limit) == (5, 2, True, False)


def test_a_share_is_of_what_is_free_on_each_worker(cluster):
    cluster.get_node("w2")["status"]["allocatable"]["cpu"] = "200m"
    plan = plan_need(cluster)
    assert [step.params["load"] for step in need_params.split_by_node(plan.steps[0])] == ["95%", "10%"]
    assert map_deliveries(plan)[NeedLoad.CPU].needed == 0.1


def test_a_worker_without_slots_for_the_other_loads_is_refused(cluster):
    cluster.get_node("w2")["status"]["allocatable"]["pods"] = "3"
    fitted = fit_service.fit_to_cluster(*load_need(cluster), cluster.connect)
    assert [failure.code for failure in fitted.failures] == ["pods-do-not-fit"]


def test_a_role_that_cannot_create_roles_gets_its_requests_from_this_machine(cluster):
    cluster.kube.api.denied = {("create", "roles"), ("create", "rolebindings")}
    plan = plan_need(cluster)
    assert {part.kind for part in plan.steps[0].parts} & {"api", "api_distributed"} == {"api"}
    assert map_deliveries(plan)[NeedLoad.API].planned == 21


def test_i13_a_large_pod_is_not_guaranteed(cluster):
    pod = size_pod(plan_need(cluster).steps[0], (2.0, 2**30))
    assert pod.memory_limit_bytes > pod.memory_request_bytes == 2**30


def test_a_managed_cluster_gets_its_requests_from_this_machine(cluster):
    cluster.write_inventory(MANAGED_INVENTORY)
    api = map_deliveries(plan_need(cluster, "api_requests_per_s: 150", accept=("unwatched-etcd=test",)))[NeedLoad.API]
    assert (api.needed, api.planned, api.is_generator_limit) == (150, 100, True)


@pytest.mark.parametrize("options", [{"stages": "25%,50%"}, {"overrides": ("soak.params.cpu=1%",)}])
def test_no_option_replaces_a_level_of_the_need(cluster, options):
    with pytest.raises(ConfigError):
        load_need(cluster, **options)


def test_staging_full_holds_the_need_first_and_is_one_run(cluster):
    plan = load_need(cluster, suite="staging-full")[0].plan
    phases = list(dict.fromkeys(step.phase for step in plan.steps))
    assert (phases[0], phases[-1], plan.deferred, plan.ends_after_outage) == ("soak", "density", (), True)


def test_a_saved_plan_keeps_its_need(cluster):
    source, options = load_need(cluster, EXACT_FIT)
    path = cluster.folder / "need.plan"
    preview_plan(source, options, fit_to_cluster=None, out=path, force=False)
    assert read_plan(path).inputs.steps == source.plan.steps
    saved = load_plan_source(path, RunOptions(), {})
    assert (saved.requirements, saved.notes) == (source.requirements, ())
    fitted = fit_service.fit_to_cluster(saved, RunOptions(), cluster.connect).source
    assert count_pods_by_node(fitted.plan.steps[0].params) == {"w1": 4, "w2": 4}


def lay_out(workers, loaded, pods, slots=110):
    names = [f"w{number}" for number in range(workers)]
    params = {"churn_per_s": 0.2, need_params.REQUIRED_PODS: need_params.format_pods([RequiredPods(pods, 100, 0)])}
    phase = Phase("soak", "soak", tuple(names[:loaded]), 300.0, 420.0, params=params)
    free = FreeResources(16.0, 2**36, slots)
    return add_pod_layout(phase, [Worker(name, (16.0, 2**36), free) for name in names]).params


def test_i12_too_few_addresses_do_not_lower_the_default_pods():
    phase = Phase("soak", "soak", ("w0",), 300.0, 420.0, params={"churn_per_s": 0.2})
    params = add_pod_layout(phase, [Worker("w0", (16.0, 2**36), FreeResources(16.0, 2**36, 110, 12))]).params
    assert (params[need_params.NEEDED_PODS], count_pods_by_node(params)) == (30, {"w0": 30})


def test_beyond_500_pods_whole_workers_are_a_sample_at_the_same_density():
    params = lay_out(workers=100, loaded=100, pods=4000)
    assert (list(count_pods_by_node(params).values()), params[need_params.FEWER_PODS]) == ([40] * 12, "sample")


def test_fewer_pods_that_fit_only_with_workers_without_load_are_no_sample():
    params = lay_out(workers=20, loaded=2, pods=400)
    assert params[need_params.FEWER_PODS] == need_params.FewerPods.ELSEWHERE


def test_pods_that_need_every_slot_are_no_sample():
    params = lay_out(workers=2, loaded=2, pods=220)
    assert params[need_params.FEWER_PODS] == need_params.FewerPods.NO_SLOTS


SIZES = st.tuples(st.integers(1, 9), st.integers(0, 9), st.just(1))


@given(
    st.lists(st.tuples(SIZES, st.integers(1, 6)), min_size=1, max_size=4),
    st.lists(st.tuples(st.integers(0, 30), st.integers(0, 30), st.integers(0, 9)), min_size=1, max_size=5),
)
def test_every_pod_that_the_computed_fit_places_gets_a_node_with_room(required, free):
    placement = place_pods(required, free)
    for groups, room in zip(placement, free, strict=True):
        assert all(used <= available for used, available in zip(sum_requests(groups), room, strict=True))
    is_complete = sum(sum_requests(groups)[2] for groups in placement) == sum_requests(required)[2]
    assert is_complete == has_placement(required, sorted(free, reverse=True), ())


@pytest.mark.parametrize(("length", "is_checked"), [("5h", False), ("6h", True)])
def test_plan_says_which_length_checks_leaks(cluster, length, is_checked):
    source, _ = load_need(cluster, soak_for=length)
    rows = "".join(render_parts(source.plan, source.inventory))
    assert ("leaks not checked: that needs 6h" in rows) is not is_checked
