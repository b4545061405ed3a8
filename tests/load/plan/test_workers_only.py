"""Planning for a cluster in workers-only mode."""

import json
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import Host, Role
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.engine.controller.schedule import validate_plan
from stressor.load.plan import cli
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import load_plan_source
from stressor.measure.registry import TRAITS_BY_KIND
from tests.support.workers_only import MANAGED, WITH_BYSTANDER, WORKERS, load_built_in_suite, plan_suite

SELF_HOSTED = replace(MANAGED, hosts=(Host("cp", (), frozenset({Role.CONTROL_PLANE})), *WORKERS), workers_only=False)
INVENTORY = """\
all:
  vars: {stressor_cluster: managed, stressor_workers_only: true, stressor_load_image: "load:1",
         stressor_bystanders_none: none, stressor_known_hosts: known_hosts}
workers: {hosts: {w1: {ansible_host: 192.0.2.21}, w2: {ansible_host: 192.0.2.22}}}
"""


def load_phase(tmp_path, keys, inventory=MANAGED, top=""):
    path = tmp_path / "suite.yaml"
    path.write_text(f"suite: s\n{top}phases:\n  - {{name: p, kind: cpu, hold: 5s, deadline: 60s, {keys}}}\n")
    return load_suite(path, inventory=inventory)


def run_plan(tmp_path, *args):
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    argv = (*args, "--inventory", str(tmp_path / "inventory.yaml"))
    return CliRunner().invoke(cli.plan, argv, env={"STRESSOR_STATE": str(tmp_path / "state")})


@pytest.mark.parametrize("name", ["cpu", "memory", "network", "density", "soak", "smoke"])
def test_built_in_suite_runs_on_the_workers_with_a_gate_on_the_endpoint(name):
    plan = plan_suite(load_built_in_suite(name))
    assert validate_plan(plan, TRAITS_BY_KIND) == ()
    assert {step.nodes for step in plan.steps} == {plan.guarded}
    assert plan.guarded == (("w1",) if plan.ramps else ("w1", "w2"))
    assert plan.sources["apiserver_ready"] == plan.sources["apiserver_readyz_s"] == (API_ENDPOINT_SOURCE,)
    signals = {gate.signal for step in plan.steps for gate in step.gates}
    assert signals == {"apiserver_ready", "psi_io_full_ratio", "psi_memory_full_ratio"}
    assert "etcd_has_leader" in plan.omitted_gates


def test_bystander_keeps_its_guard_and_etcd_gates():
    plan = plan_suite(load_built_in_suite("cpu", WITH_BYSTANDER), WITH_BYSTANDER)
    assert ("b1" in plan.guarded, plan.sources["etcd_has_leader"], plan.omitted_gates) == (True, ("b1",), ())
    assert "etcd_wal_fsync_slow_count" in {gate.signal for gate in plan.steps[0].gates}


def test_i11_other_clusters_never_lose_a_gate_that_has_no_source():
    plan = plan_suite(load_built_in_suite("cpu", SELF_HOSTED), SELF_HOSTED)
    assert (plan.steps[0].nodes, plan.omitted_gates, plan.sources["apiserver_ready"]) == (("cp",), (), ())
    assert any("etcd_has_leader has no source" in error for error in validate_plan(plan, TRAITS_BY_KIND))


def test_users_own_etcd_gate_is_refused_rather_than_dropped(tmp_path):
    suite = load_phase(tmp_path, "placement: {role: worker}, gates: [{signal: etcd_has_leader, below: 1}]")
    (error,) = validate_plan(plan_suite(suite), TRAITS_BY_KIND)
    assert "etcd_has_leader has no source; remove the gate" in error


def test_only_the_selection_that_applies_is_compared_with_the_inventory(tmp_path):
    placement = "placement: {nodes: [cp], workers_only: {nodes: [w2]}}"
    assert load_phase(tmp_path, placement).phases[0].nodes == ("w2",)
    assert load_phase(tmp_path, placement.replace("w2", "gone"), SELF_HOSTED).phases[0].nodes == ("cp",)


@pytest.mark.parametrize(
    ("placement", "message"),
    [
        ("role: control_plane", "a workers-only cluster has no such nodes: use `role: worker`"),
        ("role: worker, workers_only: {role: control_plane}", "a workers-only cluster has no such nodes"),
        ("role: worker, workers_only: {}", "`workers_only` needs either `nodes` or `role`"),
        ("role: worker, workers_only: {nodes: [w3]}", "unknown node `w3`"),
        ("role: worker, workers_only: {role: worker, count: 3}", "needs 3 of role `worker`"),
        ("role: worker, workers_only: {role: worker, cont: 1}", "did you mean `count`"),
        ("role: worker, workers_only: worker", "`workers_only` must be a mapping"),
    ],
)
def test_invalid_placement_has_one_error(tmp_path, placement, message):
    with pytest.raises(ConfigError) as raised:
        load_phase(tmp_path, f"placement: {{{placement}}}")
    (problem,) = raised.value.problems
    assert message in problem


@pytest.mark.parametrize("name", ["cpu-placement", "control-plane", "isolation"])
def test_suite_that_needs_etcd_is_refused(name):
    with pytest.raises(ConfigError, match="the provider runs this cluster's etcd"):
        load_built_in_suite(name)


def test_api_phase_of_the_control_plane_suite_can_be_planned(tmp_path):
    assert "--phases api-requests" in str(run_plan(tmp_path, "control-plane").exception)
    result = run_plan(tmp_path, "control-plane", "--phases", "api-requests")
    assert result.exit_code == 0
    assert "go to the kubeconfig's endpoint" in " ".join(result.output.split())


def test_automatic_recovery_is_refused_even_where_the_inventory_allows_it(tmp_path):
    with pytest.raises(ConfigError, match="the provider runs and recovers"):
        load_phase(tmp_path, "placement: {role: worker}", replace(MANAGED, disposable=True), "recover: {auto: 5m}\n")


def test_plan_says_that_etcd_is_not_watched_and_what_needs_a_reason(tmp_path):
    text = " ".join(run_plan(tmp_path, "disk").output.split())
    assert "etcd is not watched" in text
    assert "Gates left out: etcd_wal_fsync_slow_count" in text
    assert "--accept 'unwatched-etcd=REASON'" in text
    assert json.loads(run_plan(tmp_path, "cpu", "-o", "json").stdout)["plan"]["workers_only"] is True


def test_saved_plan_is_out_of_date_once_the_mode_changes(tmp_path):
    saved, inventory = tmp_path / "plan.json", tmp_path / "inventory.yaml"
    assert run_plan(tmp_path, "cpu", "--out", str(saved)).exit_code == 0
    source = load_plan_source(saved, RunOptions(), {})
    assert (source.plan.workers_only, source.notes) == (True, ())
    control_plane = "control_plane: {hosts: {cp: {ansible_host: 192.0.2.11}}}\n"
    inventory.write_text(INVENTORY.replace("only: true", "only: false") + control_plane)
    with pytest.raises(Refused, match="inventory workers_only true -> false"):
        load_plan_source(saved, RunOptions(), {})
