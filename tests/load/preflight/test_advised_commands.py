"""Plan and preflight advise a change to a built-in suite with a whole command, and that command plans."""

import shlex
from dataclasses import replace
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from stressor.access.kube.scheduling import check_step_scheduling, check_worker_scheduling
from stressor.base.common.checks import Check
from stressor.base.common.run_options import RunOptions, parse_arguments
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import Taint
from stressor.load.plan import preview
from stressor.load.plan.level_checks import list_placement_changes
from stressor.load.plan.level_service import refuse_unresolved_levels
from stressor.load.plan.service import load_plan_source, refuse_unmet_requirements
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.preflight import etcd_access
from stressor.load.preflight.checks import capacity, storage
from stressor.load.preflight.next_step import Invocation, suggest_next_step
from stressor.load.preflight.render import PreflightResult, render_preflight_text
from stressor.load.preflight.summary import group_problems
from stressor.load.run import service as run_service
from stressor.main import stressor
from stressor.measure.workloads.base.scaling import UsableResources
from tests.measure.report.test_advice import INVENTORY


def load_source(suite, *overrides):
    options = RunOptions(inventory=INVENTORY, image="load:1", overrides=overrides)
    return load_plan_source(resolve_phase_file(suite), options, {})


def run_plan(command):
    args = ["plan", *shlex.split(command)[2:], "--inventory", INVENTORY, "--image", "load:1"]
    result = CliRunner().invoke(stressor, args)
    assert result.exit_code == 0, result.exception
    return result.output


def find_advised_command(output):
    lines = output.partition("\nCHANGE ")[2].splitlines()
    return next(line.strip() for line in lines if line.strip().startswith("stressor "))


def suggest_command(suite, findings, *options):
    return suggest_next_step(
        group_problems(findings, {}), Invocation(parse_arguments("preflight", (suite, *options)), is_builtin_suite=True)
    ).command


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


def test_command_adds_isolation_rounds():
    output = run_plan("stressor plan isolation --set 'pulses.steps=[{arm: pulse}]'")
    assert "too few rounds" in output
    assert "too few rounds" not in run_plan(find_advised_command(output))


def test_command_places_network_load_on_two_nodes():
    with pytest.raises(ConfigError) as raised:
        load_source("network", "network.placement.count=1")
    command = raised.value.problems[-1].partition("then run: ")[2]
    run_plan(command.replace("A, B", ", ".join(load_source("network").plan.steps[0].nodes)))


def test_setting_leaves_out_a_node_that_is_too_small():
    phases = load_source("memory", "memory.placement={role: worker}").planned_phases
    small, *others = phases[0].nodes
    (change,) = list_placement_changes(phases, {small: UsableResources(4.0, 4.0, 1)})
    setting = f"{change.phase}.{change.settings[0]}"
    assert list(load_source("memory", setting).plan.steps[0].nodes) == others


@pytest.mark.parametrize(
    "args",
    [
        "cpu --set cpu-ramp.hold=1s --set 'cpu-ramp.steps=[{cpu: 1}, {cpu: 2}]'",
        "disk --set fsync.hold=1s --set fsync.params.rate_iops=5",
        "cpu-placement --set cpu-placement.placement.turns=1",
    ],
)
def test_command_lets_a_phase_reach_a_verdict(args):
    output = run_plan(f"stressor plan {args}")
    assert "cannot reach a verdict" in output
    assert "CHANGE" not in run_plan(find_advised_command(output))


def test_command_lets_a_soak_reach_a_verdict_without_the_probe(monkeypatch):
    monkeypatch.setattr("stressor.load.plan.service.add_probe", lambda plan, *_: replace(plan, probe_rate_per_s=0.0))
    output = run_plan("stressor plan soak --for 10s")
    assert "cannot reach a verdict" in output
    assert "cannot reach a verdict" not in run_plan(find_advised_command(output))


def test_command_gives_a_soaks_network_traffic_a_second_node():
    output = run_plan("stressor plan soak-full --set soak.placement.count=1")
    second_node = load_source("soak-full").plan.steps[0].nodes[1]
    assert "left out" not in run_plan(find_advised_command(output).replace("NAME", second_node))


def test_refused_plan_prints_a_deadline_that_leaves_time_for_the_parts():
    args = ["plan", "soak-full", "--set", "soak.deadline=310s", "--inventory", INVENTORY, "--image", "load:1"]
    refused = CliRunner().invoke(stressor, args)
    assert refused.exit_code == 3
    run_plan(refused.output.splitlines()[-1])


def test_node_that_is_smaller_than_the_load_names_the_phase():
    source = load_source("soak")
    node = SimpleNamespace(name="n", hostname="n", unschedulable=False, taints=(), cpu_cores=None, memory_bytes=1)
    (finding,) = preview._check_placement(source.inventory.hosts[-1], node, source.plan.steps)
    assert finding.settings == ("soak.params.KEY=VALUE",)


def test_quota_command_names_only_the_phase_that_exceeds_it():
    first, *_ = capacity.list_step_demands(load_source("soak").plan)
    quota = SimpleNamespace(name="q", namespace="", hard={"pods": 10.0}, used={"pods": 0.0}, scopes=())
    demands = [first, replace(first, index=1, phase="large", pods=20)]
    (finding,) = capacity.check_quotas(demands, [quota], [], run_namespace="run")
    assert finding.settings == ("large.params.KEY=VALUE",)


def render_preflight(findings, invocation):
    return render_preflight_text(PreflightResult("c", (), tuple(findings), 0.0, invocation=invocation), show_all=True)


def test_warning_without_a_suite_has_a_command():
    taint = Taint(key="gpu", value="true", effect="NoSchedule")
    node = SimpleNamespace(name="n", hostname="n", unschedulable=False, taints=(taint,))
    findings = check_worker_scheduling(load_source("soak").inventory.hosts[-1], node)
    command = find_advised_command(render_preflight(findings, Invocation()))
    run_plan(command.replace("SUITE", "soak").replace("PHASE", "soak"))


def test_failure_has_its_command_while_another_needs_a_manual_fix():
    plan = load_source("control-plane").plan
    host = plan.steps[-1].nodes[0]
    problem = etcd_access.EtcdAccessProblem(host, "no etcdctl", "install it", can_use_gateway=True)
    findings = [etcd_access._make_finding(host, problem, plan), Check("clock").fail("off", "set it", code="clock")]
    output = render_preflight(findings, Invocation(RunOptions(phasefile="control-plane"), is_builtin_suite=True))
    assert find_advised_command(output) == "stressor preflight control-plane --set etcd-writes.params.client=gateway"


def refuse_etcd_access():
    plan = load_source("control-plane").plan
    problem = etcd_access.EtcdAccessProblem(plan.steps[-1].nodes[0], "no etcdctl", "install it", can_use_gateway=True)
    etcd_access._refuse_if_any([problem], plan)


def refuse_short_deadline():
    source = load_source("soak-full", "soak.deadline=310s")
    refuse_unmet_requirements(source.plan, source.inventory)


def refuse_small_node():
    source = load_source("memory", "memory.placement={role: worker}")
    usable = {source.planned_phases[0].nodes[0]: UsableResources(4.0, 4.0, 1)}
    refuse_unresolved_levels(replace(source, inputs=replace(source.inputs, usable=usable)), ["too small"])


@pytest.mark.parametrize(
    ("suite", "refuse", "expected", "code"),
    [
        ("control-plane", refuse_etcd_access, "etcd-writes.params.client=gateway", "etcd-access-missing"),
        ("soak-full", refuse_short_deadline, "soak.deadline=6m30s", "workload-requirement-not-met"),
        ("memory", refuse_small_node, "memory.placement={nodes: [", "level-unresolved"),
    ],
)
def test_refused_run_prints_a_command(suite, refuse, expected, code, monkeypatch):
    monkeypatch.setattr(run_service, "_run_once", lambda *_: refuse())
    refusal = CliRunner().invoke(stressor, ["run", suite, "--inventory", INVENTORY]).exception
    assert isinstance(refusal, Refused)
    assert refusal.code == code
    command = find_advised_command(str(refusal))
    assert command.startswith(f"stressor run {suite} --set ")
    assert expected in command
    run_plan(command)
