"""Plan and preflight advise a change to a built-in suite with a whole command, and that command plans."""

import shlex
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from stressor.errors import ConfigError
from stressor.kube.scheduling import check_step_scheduling
from stressor.main import stressor
from stressor.model import Taint
from stressor.plan.level_checks import list_placement_settings
from stressor.plan.service import PlanOptions, load_plan_source
from stressor.plan.suites import resolve_phase_file
from stressor.preflight import etcd_access
from stressor.preflight.checks import capacity, storage
from stressor.preflight.next_step import Invocation, suggest_next_step
from stressor.preflight.summary import group_problems
from stressor.workloads.base.scaling import UsableResources
from tests.preflight.test_pod_advice import find_problems
from tests.report.test_advice import INVENTORY


def load_source(suite, *overrides):
    options = PlanOptions(inventory=INVENTORY, image="load:1", overrides=overrides)
    return load_plan_source(resolve_phase_file(suite), options, {})


def run_plan(command):
    args = ["plan", *shlex.split(command)[2:], "--inventory", INVENTORY, "--image", "load:1"]
    result = CliRunner().invoke(stressor, args)
    assert result.exit_code == 0, result.exception
    return result.output


def suggest_command(suite, findings, *options):
    return suggest_next_step(group_problems(findings, {}), Invocation(suite, options, accepts_overrides=True)).command


def test_command_tolerates_the_taints_of_all_nodes():
    source, findings = load_source("soak"), []
    for key in ("gpu", "db"):
        taint = Taint(key=key, value="true", effect="NoSchedule")
        node = SimpleNamespace(name=key, hostname=key, unschedulable=False, taints=(taint,))
        findings += check_step_scheduling(source.inventory.hosts[-1], node, source.plan.steps)
    setting = shlex.split(suggest_command("soak", findings))[-1]
    assert {toleration.key for toleration in load_source("soak", setting).plan.steps[0].tolerations} == {"gpu", "db"}


def test_command_uses_the_only_storage_class():
    no_path = "fsync.params.host_path=null"
    plan = load_source("disk", no_path, "fsync.params.storage_class=gone").plan
    classes = [SimpleNamespace(name="fast", default=False)]
    (finding,) = storage.check_storage_classes(("gone",), classes)
    command = suggest_command("disk", [storage.advise_storage_class(finding, plan, classes)], "--set", no_path)
    assert command.endswith("--set fsync.params.storage_class=fast")
    run_plan(command)


def test_quota_command_names_the_phase():
    quota = SimpleNamespace(name="q", namespace="", hard={"memory": 1.0}, used={"memory": 0.0}, scopes=())
    demands = capacity.list_step_demands(load_source("soak").plan)
    command = suggest_command("soak", capacity.check_quotas(demands, [quota], [], run_namespace="run"))
    assert command.endswith("--set soak.params.KEY=VALUE")
    run_plan(command.replace("KEY=VALUE", "bytes=64MiB"))


def test_command_uses_the_etcd_gateway():
    plan = load_source("control-plane").plan
    host = plan.steps[-1].nodes[0]
    problem = etcd_access.EtcdAccessProblem(host, "no etcdctl", "install it", can_use_gateway=True)
    command = suggest_command("control-plane", [etcd_access._make_finding(host, problem, plan)])
    assert "--set etcd-writes.params.client=gateway" in command
    run_plan(command)


def test_command_lowers_a_ramp_until_it_fits(tmp_path):
    problems = find_problems(tmp_path, "density", "density.ramp={to: 50, step: 10}")
    command = suggest_next_step(problems, Invocation("density", accepts_overrides=True)).command
    assert not find_problems(tmp_path, "density", shlex.split(command)[-1])


def test_command_adds_isolation_rounds():
    output = run_plan("stressor plan isolation --set 'pulses.steps=[{arm: pulse}]'")
    assert "too few rounds" in output
    assert "too few rounds" not in run_plan(output.splitlines()[-1])


def test_command_places_network_load_on_two_nodes():
    with pytest.raises(ConfigError) as raised:
        load_source("network", "network.placement.count=1")
    command = raised.value.problems[-1].partition("then run: ")[2]
    run_plan(command.replace("A, B", ", ".join(load_source("network").plan.steps[0].nodes)))


def test_setting_leaves_out_a_node_that_is_too_small():
    phases = load_source("memory", "memory.placement={role: worker}").planned_phases
    small, *others = phases[0].nodes
    (setting,) = list_placement_settings(phases, {small: UsableResources(4.0, 4.0, 1)})
    assert list(load_source("memory", setting).plan.steps[0].nodes) == others
