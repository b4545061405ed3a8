"""Runs and aborts on a node with 2,000 more processes and 1,000 more mounts."""

import json
import signal
from dataclasses import replace

import pytest

from stressor.base.model.outcomes import PROVEN
from tests.e2e.access import start_profile
from tests.e2e.conftest import render_cpu_phases
from tests.e2e.harness import LabHarness
from tests.e2e.test_abort import disable_guards
from tests.e2e.test_access import ALL_NODES

CROWD = ("--processes", "2000", "--mounts", "1000")
LOADED_NODE = "cp-a"
"""The node that the suite `cpu` picks on the stock lab."""


def succeed(lab, *args):
    result = lab.stressor(*args, timeout_s=600)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def leave_load_unguarded(lab, run, node):
    """End the run and the node's guard, which would otherwise kill the load before `abort` does."""
    only_node = replace(lab.inventory, hosts=(lab.inventory.get_host(node),))
    run.signal(signal.SIGSTOP)
    disable_guards(replace(lab, inventory=only_node), run.name)
    run.signal(signal.SIGKILL)


def read_abort_states(lab):
    result = json.loads(succeed(lab, "abort", "-o", "json"))
    return {host["host"]: host["state"] for host in result["hosts"]}


@pytest.mark.lab
@pytest.mark.timeout(400, func_only=True)
def test_abort_alone_kills_and_verifies_on_a_crowded_node(bed, launch):
    succeed(bed, "lab", "break", "crowd", "node2", *CROWD)
    # The crowded node's etcd, scans and load share one core. On a slow machine, the probe's writes on top of that
    # delay an fsync, and the guard would kill the load that `abort` is meant to find.
    run = launch("cpu", own_limits=False, more="probe: off\n")
    run.wait_loading()
    leave_load_unguarded(bed, run, "node2")
    assert bed.list_marked_processes("node2", run.name)
    assert read_abort_states(bed)["node2"] == "STOPPED"
    assert not bed.list_marked_processes("node2", run.name)
    assert bed.ssh("node2", "pgrep", "-cxf", "sleep 3600") == "2000\n"


@pytest.fixture
def crowded_stock_lab():
    start_profile("stock")
    lab = LabHarness.from_lab()
    try:
        succeed(lab, "lab", "break", "crowd", LOADED_NODE, *CROWD)
        yield lab
    finally:
        lab.heal()


@pytest.mark.lab(profile="stock")
@pytest.mark.timeout(1800, func_only=True)
def test_crowded_node_is_prepared_loaded_and_aborted_from_an_empty_state_directory(crowded_stock_lab, tmp_path):
    lab = crowded_stock_lab
    # A new state directory has no drill, so --prepare must drill the crowded node.
    operator = replace(lab, state=tmp_path / "operator")
    succeed(operator, "preflight", "--prepare")

    first = operator.stressor("run", "cpu", "--set", f"cpu-ramp.placement={{nodes: [{LOADED_NODE}]}}", timeout_s=1200)
    # On shared cores, the search may be inconclusive or end at a gate.
    assert first.returncode in (0, 6, 99), first.stdout + first.stderr
    report = json.loads(succeed(operator, "report", "-o", "json"))
    assert {result["node"] for step in report["steps"] for result in step["results"]} == {LOADED_NODE}
    states = {proof["host"]: proof["state"] for proof in report["proofs"]}
    assert LOADED_NODE in states
    assert set(states.values()) <= PROVEN, states

    # A step of `cpu` would end by itself within seconds.
    suite = tmp_path / "long.yaml"
    suite.write_text(render_cpu_phases(hold="120s", deadline="180s").replace("node1, node2", LOADED_NODE))
    second = operator.start(suite, log=tmp_path / "second.log", nodes=(LOADED_NODE,))
    try:
        second.wait_loading(120.0)
        leave_load_unguarded(lab, second, LOADED_NODE)
        succeed(lab, "lab", "break", "apiserver", "all", "--frozen")
        assert lab.list_marked_processes(LOADED_NODE, second.name)
        states = read_abort_states(replace(lab, state=tmp_path / "empty"))
        assert states[LOADED_NODE] == "STOPPED"
        assert set(ALL_NODES) <= set(states)
        assert not lab.list_marked_processes(LOADED_NODE, second.name)
    finally:
        lab.heal()
        second.clean_up()
