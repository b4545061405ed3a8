"""Host selection and error messages of `stressor diagnose`."""

import json
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Role, Route
from stressor.safety.etcd.cli.diagnose import diagnose
from stressor.safety.etcd.cli.target import require_etcd_hosts
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser
from tests.support import etcd_clusters
from tests.support.child_process import run_isolated
from tests.support.etcd_members import MEMBER_LIST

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


def test_one_selected_host_keeps_the_advice_to_recover(tmp_path, monkeypatch):
    """Alone, this member cannot form a quorum. `recover` would see the other two as well."""
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    hosts = tuple(make_host(name, Role.CONTROL_PLANE, DATA) for name in etcd_clusters.HOSTS)
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, hosts))
    member = etcd_clusters.down("n1", members=MEMBER_LIST)
    monkeypatch.setattr(EtcdDiagnoser, "collect_facts", lambda self, hosts: (member,))
    monkeypatch.setattr("stressor.safety.etcd.cli.diagnose.exit_with", sys.exit)
    result = CliRunner().invoke(diagnose, ["--host", "n1"])
    assert result.stdout.splitlines()[-1].split() == ["next", "stressor", "recover", "--cluster", "c"]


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
