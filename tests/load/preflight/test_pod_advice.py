"""When a built-in suite's pods do not fit, preflight prints a command that the suite accepts."""

from dataclasses import replace

from stressor.base.common.run_options import RunOptions
from stressor.load.plan.service import load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.preflight.checks.capacity import check_node_capacity, list_step_demands
from stressor.load.preflight.next_step import Invocation, suggest_next_step
from stressor.load.preflight.summary import group_problems
from tests.load.plan.test_cli import make_inventory_without_bystanders
from tests.load.preflight.checks.test_quotas import FREE, GIB, FreeResources


def find_problems(folder, suite, override):
    """Check the suite against two nodes, with room for 20 and for 10 pods."""
    inventory = folder / "inventory.yaml"
    inventory.write_text(make_inventory_without_bystanders())
    options = RunOptions(inventory=str(inventory), overrides=(override,))
    plan = load_plan_source(resolve_phase_file(suite), options, {}).plan
    demands = [replace(demand, nodes=("a", "b")) for demand in list_step_demands(plan)]
    nodes = [
        replace(FREE, host=host, free=FreeResources(3.0, 7.0 * GIB, pods)) for host, pods in (("a", 20), ("b", 10))
    ]
    return group_problems(check_node_capacity(demands, nodes), {})


def test_command_lowers_a_soaks_idle_pods_to_what_every_node_fits(tmp_path):
    given, advised = "soak.params.idle_pods=50", "soak.params.idle_pods=6"
    problems = find_problems(tmp_path, "soak-full", given)
    command = suggest_next_step(
        problems, Invocation(RunOptions(phasefile="soak-full", overrides=(given,)), is_builtin_suite=True)
    ).command
    assert command == f"stressor preflight soak-full --set {advised}"
    assert not find_problems(tmp_path, "soak-full", advised)
    of_saved_plan = Invocation(RunOptions(phasefile="plan.json"))
    assert suggest_next_step(problems, of_saved_plan).command == "stressor preflight plan.json"
