"""Built-in suites are found by name, fit clusters other than the lab, and can reach a verdict."""

import json
from dataclasses import replace

import pytest
import yaml
from click.testing import CliRunner

from stressor.base import shipped
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.load.plan.suites import list_builtin_suites, resolve_phase_file
from stressor.load.plan.verdict_warnings import list_verdict_warnings
from stressor.main import stressor
from tests.support.inventories import load_inventory

LAB_SUITES = {"demo", "demo-cpu", "demo-disk", "storage-bound"}
PORTABLE = sorted(set(list_builtin_suites()) - LAB_SUITES)
CONTROL_PLANE = ("master-0", "master-1", "master-2")
WORKERS = ("pool-7f", "pool-9c")
OWN_SUITE = """\
suite: own
phases:
  - {name: own, kind: cpu, placement: {role: worker}, hold: 5s, deadline: 30s}
"""


@pytest.fixture
def inventory_path(tmp_path, monkeypatch):
    """An empty working directory, and a cluster whose etcd hosts are also the first workers."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path / "state"))
    members = {
        name: {
            "ansible_host": f"192.0.2.{11 + index}",
            "apiserver_url": f"https://192.0.2.{11 + index}:6443",
            "etcd_metrics_url": "http://127.0.0.1:2381/metrics",
        }
        for index, name in enumerate(CONTROL_PLANE)
    }
    workers = {name: {"ansible_host": f"192.0.2.{21 + i}"} for i, name in enumerate(WORKERS)}
    variables = {
        "stressor_cluster": "other",
        "stressor_load_image": "load:1",
        "stressor_bystanders_none": "a cluster on paper",
    }
    groups = {
        "all": {"vars": variables},
        "control_plane": {"hosts": members},
        "workers": {"hosts": {**dict.fromkeys(CONTROL_PLANE), **workers}},
    }
    path = tmp_path / "inventory.yaml"
    path.write_text(yaml.safe_dump(groups, sort_keys=False))
    return path


def run_plan(name, inventory_path):
    argv = ["plan", name, "--inventory", str(inventory_path), "-o", "json"]
    return CliRunner().invoke(stressor, argv)


def load_phases(name, inventory_path):
    return load_suite(resolve_phase_file(name), inventory=load_inventory(inventory_path)).phases


@pytest.mark.parametrize("name", ["cpu", "memory", "api"])
def test_suite_of_one_resource_runs_its_search_from_the_suite_capacity(name: str) -> None:
    (phase,) = load_suite(resolve_phase_file(name), inventory=None).phases
    searches = {other.name: other for other in load_suite(resolve_phase_file("capacity"), inventory=None).phases}
    search = searches[name]
    assert (phase.kind, phase.ramp_range, phase.hold_s) == (search.kind, search.ramp_range, search.hold_s)


def test_the_documented_suites_are_built_in():
    assert {"smoke", "regression", "staging-full", "cpu", "disk", "soak"} <= set(PORTABLE)


@pytest.mark.parametrize("name", PORTABLE)
def test_suite_is_planned_by_name_for_a_cluster_with_other_node_names(name, inventory_path):
    result = run_plan(name, inventory_path)
    assert result.exit_code == 0, result.output
    assert json.loads(result.stdout)["plan"]["suite"] == name


@pytest.mark.parametrize("name", PORTABLE)
def test_only_cpu_and_control_plane_phases_load_etcd_hosts(name, inventory_path):
    for phase in load_phases(name, inventory_path):
        allowed = CONTROL_PLANE if phase.kind in ("cpu", "api", "control_plane") else WORKERS
        assert phase.nodes
        assert set(phase.nodes) <= set(allowed), phase.name


def rewrite_groups(inventory_path, control_plane_count, worker_count):
    groups = yaml.safe_load(inventory_path.read_text())
    member = groups["control_plane"]["hosts"][CONTROL_PLANE[0]]
    groups["control_plane"]["hosts"] = {
        f"m{i}": {**member, "ansible_host": f"192.0.2.{11 + i}"} for i in range(control_plane_count)
    }
    groups["workers"]["hosts"] = {f"w{i}": {"ansible_host": f"192.0.2.{21 + i}"} for i in range(worker_count)}
    inventory_path.write_text(yaml.safe_dump(groups))


@pytest.mark.parametrize(
    ("control_plane_count", "worker_count", "pair", "tolerating"),
    [(1, 1, ("w0", "m0"), ("m0",)), (3, 0, ("m0", "m1"), ("m0", "m1")), (5, 9, ("w0", "w1"), ())],
)
def test_smoke_fits_small_and_large_clusters(control_plane_count, worker_count, pair, tolerating, inventory_path):
    rewrite_groups(inventory_path, control_plane_count, worker_count)
    assert run_plan("smoke", inventory_path).exit_code == 0
    (phase,) = (phase for phase in load_phases("smoke", inventory_path) if phase.kind == "network")
    assert (phase.nodes, phase.control_plane_nodes) == (pair, tolerating)


@pytest.mark.parametrize(("worker_count", "has_caution"), [(0, False), (1, True), (2, False)])
def test_smoke_names_the_etcd_host_that_stands_in_for_a_worker(worker_count, has_caution, inventory_path):
    rewrite_groups(inventory_path, 3, worker_count)
    result = CliRunner().invoke(stressor, ["plan", "smoke", "--inventory", str(inventory_path)])
    assert result.exit_code == 0
    assert ("CAUTION   network loads etcd hosts as well as workers: m0." in result.stdout) is has_caution


def test_cpu_placement_loads_each_of_five_members_because_any_may_be_the_leader(inventory_path):
    rewrite_groups(inventory_path, 5, 2)
    assert len(load_phases("cpu-placement", inventory_path)[0].nodes) == 5


@pytest.mark.parametrize("probe_rate_per_s", [10.0, 0.0])
@pytest.mark.parametrize("name", PORTABLE)
def test_every_phase_measures_enough_to_reach_a_verdict(name, probe_rate_per_s, inventory_path):
    inventory = load_inventory(inventory_path)
    suite = replace(load_suite(resolve_phase_file(name), inventory=inventory), probe_rate_per_s=probe_rate_per_s)
    suite = replace(suite, phases=tuple(replace(phase, needs=(), depends_on=()) for phase in suite.phases))
    plan = make_plan(suite, inventory, run="r", image="i", election_timeout_s=1.0)
    judged = [phase.name for phase in suite.phases if phase.name == "soak" or phase.objective]
    warnings = [text.partition(":")[0] for text in list_verdict_warnings(suite.phases, {}, plan)]
    without_probe = [f"{phase.name} cannot reach a verdict" for phase in suite.phases if phase.name == "cpu-placement"]
    without_probe += [f"{name} cannot judge its objective" for name in judged]
    assert warnings == ([] if probe_rate_per_s else without_probe)


@pytest.mark.parametrize("file_name", ["smoke", "smoke.yaml"])
def test_a_local_file_wins_over_the_built_in_suite(file_name, inventory_path, tmp_path):
    (tmp_path / file_name).write_text(OWN_SUITE)
    assert json.loads(run_plan("smoke", inventory_path).stdout)["plan"]["suite"] == "own"


def test_a_local_directory_does_not_hide_the_built_in_suite(inventory_path, tmp_path):
    (tmp_path / "smoke").mkdir()
    assert json.loads(run_plan("smoke", inventory_path).stdout)["plan"]["suite"] == "smoke"


def test_a_local_file_does_not_change_what_a_built_in_suite_includes(inventory_path, tmp_path):
    (tmp_path / "cpu.yaml").write_text(OWN_SUITE)
    assert load_phases("smoke", inventory_path)[0].name == "cpu-ramp"


@pytest.mark.parametrize("command", ["run", "plan", "preflight"])
@pytest.mark.parametrize("name", ["smok", "smoke.yaml", "phases/smoke.yaml"])
def test_a_missing_file_is_a_usage_error_that_suggests_a_suite(command, name, inventory_path):
    result = CliRunner().invoke(stressor, [command, name, "--inventory", str(inventory_path)])
    assert result.exit_code == 2
    assert "did you mean `smoke`?" in result.stderr


def test_a_suite_includes_a_built_in_one_by_name(inventory_path, tmp_path):
    (tmp_path / "own.yaml").write_text("suite: own\nphases: [{from: density}]\n")
    assert [phase.name for phase in load_phases("own.yaml", inventory_path)] == ["density"]


def test_a_systemd_service_gets_the_path_of_the_built_in_suite(inventory_path):
    options = ["--inventory", str(inventory_path), "--max-duration", "2h"]
    result = CliRunner().invoke(stressor, ["manifests", "systemd", "service", "smoke", *options])
    assert f" nightly {shipped.get_data_dir('phases')}/smoke.yaml " in result.stdout


def test_regression_keeps_fixed_levels_and_fits_the_documented_time_limit(inventory_path):
    assert [phase.name for phase in load_phases("regression", inventory_path) if phase.ramp] == []
    assert json.loads(run_plan("regression", inventory_path).stdout)["plan"]["deadline_s"] < 2 * 3600
