"""Host selection and error messages of `stressor diagnose`."""

import json
import sys
from pathlib import Path

import pytest

from stressor.errors import ConfigError
from stressor.etcd.cli.target import require_etcd_hosts
from stressor.model import Host, Role, Route
from stressor.state import lifeline
from stressor.state.lifeline import Lifeline
from tests.support.child_process import run_isolated

DATA = "/var/lib/etcd"


def make_host(name: str, role: Role, data_dir: str | None = None) -> Host:
    """Return a host whose SSH port is closed."""
    return Host(name, (Route("127.0.0.1", 1),), frozenset({role}), etcd_data_dir=data_dir)


def run_diagnose(state: Path, *args: str) -> tuple[int, str, str]:
    process = run_isolated(sys.executable, "-m", "stressor", "diagnose", *args, state=state)
    return process.returncode, process.stdout, process.stderr


def list_member_names(*hosts: Host) -> list[str]:
    return [member.name for member in require_etcd_hosts(Lifeline("c", 0.0, hosts))]


def test_members_exclude_workers_and_bystanders() -> None:
    """A bystander's etcd belongs to another cluster and would look like a split."""
    control_plane = make_host("cp", Role.CONTROL_PLANE)
    assert list_member_names(control_plane, make_host("w", Role.WORKER), make_host("b", Role.BYSTANDER, DATA)) == ["cp"]


def test_external_etcd_host_replaces_the_control_plane_host() -> None:
    plane = make_host("cp", Role.CONTROL_PLANE)
    assert list_member_names(plane, make_host("etcd1", Role.CONTROL_PLANE, DATA)) == ["etcd1"]


def test_lifeline_without_control_plane_is_a_config_error() -> None:
    with pytest.raises(ConfigError, match="stressor diagnose --host IP"):
        require_etcd_hosts(Lifeline("c", 0.0, (make_host("b", Role.BYSTANDER),)))


@pytest.mark.slow
def test_hosts_that_cannot_be_reached_are_unknown(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (make_host("cp1", Role.CONTROL_PLANE, DATA),)))
    code, out, narration = run_diagnose(tmp_path, "-o", "json")
    document = json.loads(out)
    assert (code, document["verdict"], document["exit_code"]) == (6, "unknown", 6)
    assert document["members"][0]["state"] == "unknown"
    assert narration.startswith("DIAGNOSE  c  1 host over SSH")


def test_missing_lifeline_file_exits_2(tmp_path: Path) -> None:
    code, _, stderr = run_diagnose(tmp_path)
    assert code == 2
    assert "no lifeline file" in stderr


def test_several_clusters_print_one_command_per_cluster(tmp_path: Path) -> None:
    for name in ("a", "b"):
        lifeline.write_lifeline(tmp_path, Lifeline(name, 1.0, ()))
    code, _, stderr = run_diagnose(tmp_path)
    assert code == 2
    assert "stressor diagnose --cluster a\n" in stderr


def test_manual_host_without_known_host_key_is_rejected(tmp_path: Path) -> None:
    code, _, stderr = run_diagnose(tmp_path, "--host", "192.0.2.9", "--key", "/k")
    assert code == 2
    assert "stressor diagnose --host 192.0.2.9" in stderr


def test_unknown_host_name_exits_2(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (make_host("cp1", Role.CONTROL_PLANE, DATA),)))
    code, _, stderr = run_diagnose(tmp_path, "--cluster", "c", "--host", "cp9")
    assert (code, "cluster c has no host cp9" in stderr) == (2, True)
