"""The capacity search of a node's CPU."""

from dataclasses import replace

import pytest

from stressor.access.kube.capacity import FreeResources
from stressor.base.model.plans import RampStop, RampStopReason
from stressor.measure.registry import evaluate_phase, get_workload
from stressor.measure.workloads.base import cpu_stress
from stressor.measure.workloads.base.scaling import UsableResources
from stressor.measure.workloads.cpu import search
from tests.load.plan.test_levels import plan_phase  # noqa: F401
from tests.measure.workloads.cpu.test_spec import read_fixture
from tests.support.inventories import load_inventory
from tests.support.param_errors import list_messages
from tests.support.search_evidence import add_series, build_search

PHASE = "name: p, kind: cpu, hold: 120s, deadline: 180s, ramp: {growth: 25%}"
SEARCH = build_search()
IS_LEADER = "etcd_is_leader"


def test_result_has_the_cores_that_the_load_got():
    metrics = get_workload("cpu").parse_result(read_fixture("debian13/cpu"), 0, 1.0, "n1").metrics
    assert metrics[search.SEARCH.achieved_metric] == metrics["cpu_time_s"] / metrics["wall_s"]


@pytest.mark.parametrize(
    ("phase", "location"),
    [
        (add_series(SEARCH, IS_LEADER, "cp-a", 1.0), "leader cp-a"),
        (add_series(SEARCH, IS_LEADER, "cp-a", 0.0), "follower cp-a"),
        (add_series(SEARCH, IS_LEADER, "cp-a", 1.0, limit=0.0), "cp-a (etcd's leader for part of the search)"),
        (add_series(SEARCH, IS_LEADER, "cp-a", None, limit=1.0), "cp-a (etcd role unknown)"),
        (add_series(SEARCH, "apiserver_readyz_s", "cp-a", 0.01), "cp-a (no etcd)"),
        (build_search(node="w1"), "w1 (worker)"),
    ],
)
def test_scope_names_the_role_that_the_node_had(phase, location):
    assert evaluate_phase(phase).capacity.scope == f"on {location}, with a request of 50m"


@pytest.mark.parametrize(("idle", "confirmed", "carried"), [(1.0, 1.0, 200), (0.0, 0.0, 200), (1.0, 0.0, None)])
def test_i12_answer_for_the_leader_is_not_confirmed_on_a_follower(idle, confirmed, carried):
    result = evaluate_phase(add_series(SEARCH, IS_LEADER, "cp-a", idle, confirmed=confirmed))
    assert result.capacity.carried == carried
    settings = [finding.settings for finding in result.findings if finding.code == "cpu-leader-moved"]
    assert settings == ([] if carried else [("ramp.to=200",)])


def test_scope_names_a_larger_request():
    params = {"workers": 2, "load": "75%", "request_level": True, "max_request": "1800m"}
    assert evaluate_phase(build_search(params=params)).capacity.scope.endswith("a request of 1500m")


@pytest.mark.parametrize(
    ("phase", "is_advised"),
    [
        (SEARCH, True),
        (replace(SEARCH, has_probe_writes=False), False),
        (replace(SEARCH, ramp_stop=RampStop(RampStopReason.CEILING, "", 1)), False),
        (replace(SEARCH, ramp_stop=None), False),
    ],
)
def test_caps_are_advised_only_after_writes_missed(phase, is_advised):
    assert any("CPU limits" in finding.advice for finding in evaluate_phase(phase).findings) is is_advised


@pytest.mark.parametrize(
    ("params", "free_cores", "first", "last"),
    [
        ("{}", 3.0, 0.05, 0.05),
        ("{request_level: true}", 3.0, 1.56, 2.7),
        ("{request_level: true, max_request: 2}", 3.0, 1.56, 2.0),
        ("{request_level: true}", None, 0.05, 0.05),
    ],
)
def test_request_follows_the_level_as_far_as_it_fits(plan_phase, params, free_cores, first, last):  # noqa: F811
    usable = {"cp1": UsableResources(4.0, 4.0, 2**33, FreeResources(free_cores, 2**33, 100))}
    _, plan = plan_phase(f"{PHASE}, placement: {{nodes: [cp1]}}, params: {params}", usable)
    ramp, planned = plan.ramps["p"], plan.steps[0].params
    levels = (ramp.levels[ramp.rules.first_level], ramp.levels[-1])
    assert [cpu_stress.get_requirements({**planned, **level.params}).cpu_request_cores for level in levels] == [
        first,
        last,
    ]


@pytest.mark.parametrize(("node", "watched", "is_refused"), [("cp1", 3, False), ("cp1", 2, True), ("w1", 1, False)])
def test_request_on_a_member_needs_three_watched_members(plan_phase, tmp_path, node, watched, is_refused):  # noqa: F811
    _, plan = plan_phase(f"{PHASE}, placement: {{nodes: [{node}]}}, params: {{request_level: true}}")
    plan = replace(plan, sources={"etcd_has_leader": ("cp1", "cp2", "cp3")[:watched]})
    assert bool(list(search.validate_plan(plan, load_inventory(tmp_path / "inventory.yaml")))) is is_refused


def test_max_request_alone_is_refused():
    assert list_messages(cpu_stress.validate_params({"max_request": 2})) == (
        "`max_request` requires request_level: true",
    )
