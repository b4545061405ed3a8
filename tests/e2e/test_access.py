"""From an empty directory to a result, on each access profile of the lab."""

import json
import os
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

from stressor.access.state.lifeline import get_journal_path
from stressor.engine.journal.reader import read_journal
from stressor.lab import faults
from stressor.lab.access import bastion, services, token_plugin
from stressor.lab.access.etcd_tls import METRICS_PORT
from stressor.lab.components import Component, LabNode
from stressor.lab.fault_names import LabFault
from stressor.lab.launch import signal_process
from stressor.measure.report.replay.probe_windows import read_probe_windows
from tests.e2e.access import CONTROL_PLANE, WORKERS, Operator, abort_with_the_api_down, start_profile
from tests.e2e.harness import wait_for
from tests.support.wheel import install_wheel

pytestmark = pytest.mark.timeout(900)

ALL_NODES = [*CONTROL_PLANE, *WORKERS]
GUARDED = {
    "bastion": ALL_NODES,
    "rancher": ALL_NODES,
    "exec-plugin": ALL_NODES,
    "managed": WORKERS,
    "etcd-tls": ALL_NODES,
}
LENIENT = [{"signal": "etcd_wal_fsync_slow_count", "above": 20}]
"""Five nodes share two cores and one disk, so a single late fsync must not end a test of something else."""


def prepare_operator(profile, folder):
    operator = Operator(start_profile(profile), folder)
    assert operator.succeed("init").endswith("stressor preflight --prepare\n")
    assert operator.succeed("preflight", "--prepare").endswith("stressor run capacity\n")
    return operator


def list_sources(report, signal_name):
    return sorted(entry["source"] for entry in report["signals"] if entry["signal"] == signal_name)


def list_probed_servers(operator):
    """Return the servers that answered the latency probe in the last run."""
    run = operator.read_report()["run"]
    (path,) = (operator.lab.paths.operator_home / ".local").rglob(f"{run}/{get_journal_path(Path(), run).name}")
    return sorted({window.server for window in read_probe_windows(read_journal(path)) if window.counts})


@pytest.mark.lab(profile="bastion")
def test_i6_behind_a_bastion_load_stops_without_the_api_and_without_the_agent(tmp_path):
    operator = prepare_operator("bastion", tmp_path)
    assert not services.is_port_open(operator.lab.get_host("cp-a").address, 22)
    operator.succeed("diagnose")
    abort_with_the_api_down(operator, operator.write_suite("cpu", "90s", gates=LENIENT), ALL_NODES)
    assert list_probed_servers(operator) == CONTROL_PLANE

    with operator.start_load(operator.write_suite("cpu", "90s")) as (process, run):
        assert signal_process(services.find_service(operator.lab, bastion.AGENT_SERVICE), signal.SIGKILL)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(5)
        assert operator.list_loaded_hosts(run) == WORKERS
        faults.inject_fault(operator.lab, LabFault.SPINDLE, None, 700)
        wait_for(lambda: operator.list_loaded_hosts(run) == [] or None, 20.0, lambda: "the load still runs")
        faults.heal_faults(operator.lab)
        assert process.wait(120) == 99
    stop = operator.read_report()["stop"]
    assert "fsync" in json.dumps(stop)
    assert sorted(host["host"] for host in stop["hosts"] if host["proven_s"] is not None) == ALL_NODES
    cold = operator.run("abort", "--run", run, "--budget", "3")
    assert cold.returncode == 4
    assert str(operator.lab.paths.agent_socket) in "".join(cold.stdout.split())


@pytest.mark.lab(profile="rancher")
def test_through_ranchers_proxy_every_api_server_is_probed(tmp_path):
    operator = prepare_operator("rancher", tmp_path)
    abort_with_the_api_down(operator, operator.write_suite("cpu", "90s", gates=LENIENT), ALL_NODES)
    assert list_sources(operator.read_report(), "apiserver_ready") == CONTROL_PLANE
    assert list_probed_servers(operator) == ["api-endpoint"]
    stored = b"".join(
        path.read_bytes() for path in (operator.lab.paths.operator_home / ".local").rglob("*") if path.is_file()
    )
    assert b"apiserver_ready" in stored
    assert b"PRIVATE KEY" not in stored


@pytest.mark.lab(profile="exec-plugin")
def test_a_soak_outlives_two_token_lifetimes(tmp_path):
    operator = prepare_operator("exec-plugin", tmp_path)
    inventory = tmp_path / "inventory.yaml"
    inventory.write_text(
        inventory.read_text().replace("# example: stressor_bystanders_none", "stressor_bystanders_none")
    )
    hold_s = 2 * token_plugin.TOKEN_LIFETIME_S + 5
    result = operator.run("run", operator.write_suite("soak", f"{hold_s}s", gates=LENIENT))
    report = operator.read_report()
    # So short a soak may be inconclusive, but its load must have run to the end.
    assert (result.returncode in (0, 6), [step["verdict"] for step in report["steps"]]) == (True, ["pass"])
    ready = [entry for entry in report["signals"] if entry["signal"] == "apiserver_ready"]
    assert [entry["low"] for entry in ready] == [1.0] * len(CONTROL_PLANE)
    assert list_probed_servers(operator) == CONTROL_PLANE


@pytest.mark.lab(profile="managed")
def test_a_cluster_that_lists_only_workers_runs_without_watching_etcd(tmp_path):
    operator = prepare_operator("managed", tmp_path)
    assert "stressor_workers_only: true" in (tmp_path / "inventory.yaml").read_text()
    assert "etcd is not watched" in operator.succeed("plan", "cpu")
    abort_with_the_api_down(operator, operator.write_suite("cpu", "90s"), WORKERS)
    report = operator.read_report()
    assert list_sources(report, "apiserver_ready") == list_probed_servers(operator) == ["api-endpoint"]
    assert list_sources(report, "etcd_has_leader") == []


@pytest.mark.lab(profile="etcd-tls")
def test_etcd_with_metrics_only_behind_tls_is_discovered_and_watched(tmp_path):
    operator = prepare_operator("etcd-tls", tmp_path)
    member = LabNode(operator.lab.state, operator.lab.paths, operator.lab.get_host("cp-a"))
    assert len(member.find_processes(Component.ETCD)) == 2, "the member and its grpc-proxy"
    assert f"https://{member.host.address}:{METRICS_PORT}/metrics" in (tmp_path / "inventory.yaml").read_text()
    operator.succeed("diagnose")
    abort_with_the_api_down(operator, operator.write_suite("cpu", "90s", gates=LENIENT), ALL_NODES)
    assert list_sources(operator.read_report(), "etcd_has_leader") == CONTROL_PLANE


@pytest.mark.lab(profile="stock")
@pytest.mark.evidence
@pytest.mark.timeout(3600)
def test_evidence_access(record):
    """The three commands with the built-in suite `cpu`, then an abort with the API down. `-s` shows the output."""
    transcripts = {}
    with tempfile.TemporaryDirectory(dir="/var/tmp", prefix="stressor-access-") as name:
        root = Path(name)
        install_wheel(root / "venv")
        os.sync()
        for profile, guarded in GUARDED.items():
            (root / profile).mkdir()
            operator = Operator(start_profile(profile), root / profile, (str(root / "venv" / "bin" / "stressor"),))
            operator.succeed("init")
            operator.succeed("preflight", "--prepare")
            operator.run("run", "cpu", timeout_s=1200.0)
            abort_with_the_api_down(operator, operator.write_suite("cpu", "90s"), guarded)
            transcripts[profile] = operator.transcript
    record(transcripts)
    assert [(name, step) for name, steps in transcripts.items() for step in steps if step["exit_code"]] == []
