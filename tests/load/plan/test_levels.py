"""Relative levels and ramps: their keys, and their resolution for nodes of any size."""

from itertools import pairwise

import pytest

from stressor.access.kube.capacity import FreeResources
from stressor.base.errors import ConfigError
from stressor.base.model.plans import Objective
from stressor.load.plan.level_summary import render_level_rows
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.load.plan.verdict_warnings import list_verdict_warnings
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base.scaling import UsableResources
from tests.load.plan.test_overview import INVENTORY
from tests.support.inventories import load_inventory

GIB = 2**30
HOSTS = ("cp1", "cp2", "cp3", "w1", "w2")
ON_WORKERS = "name: p, placement: {role: worker}, hold: 10s, deadline: 120s"
TWO_STEPS = "from: cpu, steps: [{cpu: 1}, {cpu: 2}]"


def size_nodes(cores=4.0, host_cores=None, memory_bytes=8 * GIB, pods=100):
    free = FreeResources(cores, memory_bytes, pods)
    return dict.fromkeys(HOSTS, UsableResources(cores, host_cores or cores, memory_bytes, free))


@pytest.fixture
def plan_phase(tmp_path):
    """Return the phases and the plan of a suite with one entry."""
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    inventory = load_inventory(tmp_path / "inventory.yaml")

    def plan(entry, usable=None, header="baseline: 10s"):
        (tmp_path / "s.yaml").write_text(f"suite: s\n{header}\nphases:\n  - {{{entry}}}\n")
        suite = load_suite(tmp_path / "s.yaml", inventory=inventory)
        usable = size_nodes() if usable is None else usable
        return suite.phases, make_plan(suite, inventory, run="r", image="i", election_timeout_s=1.0, usable=usable)

    return plan


def build_command(step):
    return " ".join(get_workload(step.kind).build_command(step.params, step.hold_s))


@pytest.mark.parametrize(
    ("entry", "options"),
    [
        ("kind: cpu, params: {cpu: 50%}", "stress-ng --cpu 2 --cpu-method"),
        ("kind: cpu, steps: [{cpu: 500m}]", "pace_cpu 1 50 "),
        ("kind: cpu, params: {load: 20%}, steps: [{cpu: 1.5}]", "pace_cpu 2 150 "),
        ("kind: cpu, params: {workers: 3, load: 20%}", "pace_cpu 3 60 "),
        ("kind: memory, params: {bytes: 25%}", f"--vm-bytes {2 * GIB}b"),
        ("kind: soak, params: {cpu: 10%, bytes: 50%}", "pace_cpu 1 40 "),
        ("kind: soak, params: {cpu: 10%, bytes: 50%}", f"--vm-bytes {4 * GIB}b"),
    ],
)
def test_a_level_becomes_the_tools_options(plan_phase, entry, options):
    assert options in build_command(plan_phase(f"{ON_WORKERS}, {entry}")[1].steps[0])


@pytest.mark.parametrize(("cores", "host_cores", "workers"), [(1.5, 1.5, 2), (3.0, 4.0, 4), (0.5, 0.5, 1)])
def test_full_cpu_keeps_every_core_of_the_host_busy(plan_phase, cores, host_cores, workers):
    _, plan = plan_phase("from: cpu", size_nodes(cores, host_cores))
    assert build_command(plan.steps[0]).startswith(f"stress-ng --cpu {workers} ")
    assert (plan.ramps["cpu-ramp"].levels[-1].value, plan.ramps["cpu-ramp"].available) == (cores, cores)


def test_pods_are_a_share_of_the_slots_that_their_requests_leave(plan_phase):
    _, plan = plan_phase(f"{ON_WORKERS}, kind: density, params: {{pods: 50%, cpu_request: 200m}}")
    assert plan.steps[0].params["pods"] == 10


def test_turns_divide_a_relative_load_equally(plan_phase):
    entry = "name: p, kind: cpu, placement: {role: control_plane, turns: 6}, hold: 5s, deadline: 60s"
    _, plan = plan_phase(f"{entry}, params: {{cpu: 60%}}")
    loads = {(len(step.nodes), step.params["workers"], step.params["load"]) for step in plan.steps}
    assert loads == {(1, 3, "80%"), (3, 1, "80%")}


def test_the_smallest_node_sets_the_level_and_is_named(plan_phase):
    usable = {**size_nodes(8.0), "w2": size_nodes(2.0)["w2"]}
    phases, plan = plan_phase(f"{ON_WORKERS}, kind: cpu, params: {{cpu: 50%}}", usable)
    assert build_command(plan.steps[0]).startswith("stress-ng --cpu 1 ")
    assert "2 cores, the usable CPU of w2, the smallest of 2" in " ".join(render_level_rows(phases, usable))


def test_i4_one_node_of_unknown_size_leaves_the_level_unresolved(plan_phase):
    usable = {**size_nodes(), "w2": UsableResources()}
    phases, plan = plan_phase(f"{ON_WORKERS}, kind: memory, params: {{bytes: 50%}}", usable)
    assert plan.steps[0].params["bytes"] == "50%"
    assert "not resolved for p" in " ".join(render_level_rows(phases, usable))


@pytest.mark.parametrize("size", [(1.0, None, GIB, 12), (3.9, 4.0, 12 * GIB, 100), (63.5, 64.0, 400 * GIB, 240)])
@pytest.mark.parametrize("suite", ["cpu", "memory"])
def test_built_in_ramps_fit_any_node_and_rise_in_bounded_steps(plan_phase, suite, size):
    _, plan = plan_phase(f"from: {suite}", size_nodes(*size))
    (ramp,) = plan.ramps.values()
    values, limit = [level.value for level in ramp.levels], ramp.available
    assert values == sorted(set(values))
    assert limit / 2 < values[-1] <= limit
    assert max(high - low for low, high in pairwise([0, *values[ramp.stride - 1 :: ramp.stride]])) <= 0.3 * limit
    assert not any(get_workload(plan.steps[0].kind).validate_params(level.params) for level in ramp.levels)


def test_a_large_node_gets_the_time_to_fill_its_memory(plan_phase):
    step = plan_phase("from: memory", size_nodes(memory_bytes=400 * GIB))[1].steps[0]
    assert (step.warm_up_s, step.deadline_s) == (150, 328)


def test_a_memory_level_waits_only_for_its_own_fill(plan_phase):
    ramp = plan_phase("from: memory", size_nodes(memory_bytes=400 * GIB))[1].ramps["memory"]
    warm_ups_s = {round(level.value / GIB): level.warm_up_s for level in ramp.levels}
    assert (warm_ups_s[63], warm_ups_s[192], warm_ups_s[300]) == (64, 96, None)
    assert ramp.fills_memory


def test_a_memory_level_keeps_the_written_warm_up(plan_phase):
    ramp = plan_phase("from: memory, warm_up: 90s, deadline: 5m", size_nodes(memory_bytes=400 * GIB))[1].ramps["memory"]
    assert ramp.levels[0].warm_up_s == 90


def test_an_absolute_ceiling_is_lowered_to_what_the_node_can_spare(plan_phase):
    _, plan = plan_phase(f"{ON_WORKERS}, kind: memory, ramp: {{to: 64GiB}}")
    assert [round(level.value / GIB, 1) for level in plan.ramps["p"].levels[-3:]] == [5.1, 6.4, 8]


@pytest.mark.parametrize(
    ("keys", "nodes"),
    [
        ("placement: {role: any}", ("cp1", "w1", "w2")),
        ("placement: {role: control_plane}, ramp: {all_etcd_hosts: true}", ("cp1", "cp2", "cp3")),
    ],
)
def test_a_ramp_loads_one_etcd_host_unless_all_are_allowed(plan_phase, keys, nodes):
    assert plan_phase(f"from: cpu, {keys}")[1].steps[0].nodes == nodes


@pytest.mark.parametrize(
    ("entry", "options"),
    [
        ("from: cpu, steps: [{workers: 2}]", "pace_cpu 2 40 "),
        ("from: cpu, params: {workers: 2}", "stress-ng --cpu 2 --timeout"),
        ("from: memory, params: {bytes: 1GiB}", f"--vm-bytes {GIB}b"),
    ],
)
def test_an_include_with_its_own_levels_does_not_search(plan_phase, entry, options):
    _, plan = plan_phase(entry)
    assert (len(plan.steps), plan.ramps) == (1, {})
    assert options in build_command(plan.steps[0])


@pytest.mark.parametrize("ramp", ["true", "{to: 50%}"])
def test_a_ramp_without_an_objective_searches_with_the_default_one(plan_phase, ramp):
    _, plan = plan_phase(f"{ON_WORKERS}, kind: cpu, ramp: {ramp}")
    assert (plan.ramps["p"].rules.growth, plan.objectives) == (0.25, {"p": Objective(1.0, 0.99)})


def test_an_include_can_replace_steps_with_a_ramp(plan_phase):
    assert list(plan_phase("from: control-plane, phases: [api-requests], ramp: true")[1].ramps) == ["api-requests"]


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ("kind: cpu, params: {cpu: 120%}", "`cpu` must be 1% to 100%"),
        ("kind: cpu, params: {cpu: lots}", "`cpu` is not an amount of CPU"),
        ("kind: cpu, params: {cpu: 1}, steps: [{workers: 2}]", "`workers` cannot be used with `cpu`"),
        ("kind: cpu, ramp: {form: 5%}", "unknown key `form` (did you mean `from`?)"),
        ("kind: cpu, ramp: null", "`ramp`: is empty"),
        ("kind: cpu, ramp: {to: [1]}", "`to` is not an amount of CPU"),
        ("kind: cpu, ramp: {from: 60%, to: 50%}", "must not be above `to`"),
        ("kind: cpu, ramp: {to: 50%, step: 25%}", "`step` was removed in release 0.5.0; a `ramp` now searches for the"),
        ("kind: cpu, ramp: {resolution: 5%}, objective: {within: 1s}", "list the levels under `steps`"),
        ("kind: cpu, ramp: {growth: 25%, step: null}", "`step` was removed"),
        ("kind: cpu, ramp: true, steps: [{}]", "`steps` cannot be used with `ramp`"),
        ("kind: memory, ramp: true, params: {bytes: 1GiB}", "`bytes` cannot be used with `ramp`"),
        ("kind: api, ramp: {to: 500}", "`to` must be 1 requests/s to 100 requests/s"),
        ("kind: api, ramp: {to: 50%}", "`to` is not a whole number"),
        ("kind: soak, ramp: true", "has no capacity search"),
        ("kind: density, ramp: {to: 50%}", "has no capacity search"),
        ("kind: cpu, extend: {hold: 20s}", "`extend` was removed in release 0.5.0; delete it, and write the full"),
        ("kind: cpu, extend: off", "`extend` was removed"),
    ],
)
def test_an_invalid_key_is_reported_with_its_line(plan_phase, keys, error):
    with pytest.raises(ConfigError) as raised:
        plan_phase(f"{ON_WORKERS}, {keys}")
    (problem,) = raised.value.problems
    assert "s.yaml:4: " in problem
    assert error in problem


def test_a_ramp_that_names_two_etcd_hosts_is_refused(plan_phase):
    with pytest.raises(ConfigError, match=r"2 etcd hosts at once \(cp1, cp2\).*all_etcd_hosts"):
        plan_phase("from: cpu, placement: {nodes: [cp1, cp2]}")


@pytest.mark.parametrize(
    ("entry", "header", "warning"),
    [
        ("from: cpu, hold: 1s", "baseline: 10s", "may report too high a capacity: a `hold` of 1 s"),
        ("from: cpu", "baseline: 0s", None),
        (f"{TWO_STEPS}, hold: 1s", "baseline: 10s", "a `hold` of 1s has too few probe requests"),
        (TWO_STEPS, "baseline: 0s", "a `baseline` of 0s has too few probe requests"),
        (f"{TWO_STEPS}, hold: 4s", "baseline: 10s", None),
        ("from: cpu, hold: 1s, steps: [{cpu: 1}]", "baseline: 0s", None),
        ("from: cpu, placement: {role: worker, turns: 3}, params: {cpu: 1}", "baseline: 5s", "too few blocks"),
        ("from: network, steps: [{path: host}, {path: pod}]", "baseline: 5s", "too few pairs"),
        ("from: isolation, steps: [{arm: pulse}]", "baseline: 5s", "too few rounds"),
        (f"{ON_WORKERS}, kind: soak", "probe: off", "use 54s or more"),
        (TWO_STEPS, "probe: off", "cannot reach a verdict: it compares latencies, but the latency probe is off"),
        ("from: soak", "probe: off", "soak cannot judge its objective"),
        ("from: soak, hold: 4s", "baseline: 5s", None),
    ],
)
def test_plan_warns_of_a_phase_that_cannot_decide(plan_phase, entry, header, warning):
    phases, plan = plan_phase(entry, header=header)
    text = "\n".join(list_verdict_warnings(phases, {}, plan))
    assert warning in text if warning else not text
