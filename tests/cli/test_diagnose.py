"""Host selection and error messages of `stressor diagnose`."""

import json
import sys
from pathlib import Path

import pytest

from stressor import lifeline
from stressor.cli.diagnose import members_of
from stressor.errors import ConfigError
from stressor.lifeline import Lifeline
from stressor.model import Host, Role, Route
from tests.cli.child import run

DATA = "/var/lib/etcd"


def host(name: str, role: Role, data_dir: str | None = None) -> Host:
    """Return a host whose SSH port is closed."""
    return Host(name, (Route("127.0.0.1", 1),), frozenset({role}), etcd_data_dir=data_dir)


def diagnose(state: Path, *words: str) -> tuple[int, str, str]:
    done = run(sys.executable, "-m", "stressor", "diagnose", *words, state=state)
    return done.returncode, done.stdout, done.stderr


def known(*hosts: Host) -> list[str]:
    return [one.name for one in members_of(Lifeline("c", 0.0, hosts))]


def test_members_are_the_control_plane_and_never_a_bystander() -> None:
    """A bystander's etcd belongs to another cluster and would look like a split."""
    own = host("cp", Role.CONTROL_PLANE)
    assert known(own, host("w", Role.WORKER), host("b", Role.BYSTANDER, DATA)) == ["cp"]


def test_a_control_plane_with_its_etcd_elsewhere() -> None:
    plane = host("cp", Role.CONTROL_PLANE)
    assert known(plane, host("etcd1", Role.CONTROL_PLANE, DATA)) == ["etcd1"]


def test_without_a_control_plane_nobody_is_asked() -> None:
    with pytest.raises(ConfigError, match="stressor diagnose --host IP"):
        members_of(Lifeline("c", 0.0, (host("w", Role.WORKER),)))


@pytest.mark.slow
def test_hosts_that_cannot_be_reached_are_unknown(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (host("cp1", Role.CONTROL_PLANE, DATA),)))
    code, out, narration = diagnose(tmp_path, "-o", "json")
    said = json.loads(out)
    assert (code, said["verdict"], said["exit_code"]) == (6, "unknown", 6)
    assert said["members"][0]["state"] == "unknown"
    assert narration.startswith("DIAGNOSE  c  1 host over SSH")


def test_without_a_lifeline_it_says_what_to_do(tmp_path: Path) -> None:
    code, _, said = diagnose(tmp_path)
    assert code == 2
    assert "no lifeline file" in said


def test_several_clusters_get_a_ready_line_each(tmp_path: Path) -> None:
    for name in ("a", "b"):
        lifeline.write_lifeline(tmp_path, Lifeline(name, 1.0, ()))
    code, _, said = diagnose(tmp_path)
    assert code == 2
    assert "stressor diagnose --cluster a\n" in said


def test_a_host_by_hand_needs_somebody_who_vouches_for_it(tmp_path: Path) -> None:
    code, _, said = diagnose(tmp_path, "--host", "192.0.2.9", "--key", "/k")
    assert code == 2
    assert "stressor diagnose --host 192.0.2.9" in said


def test_a_name_that_the_cluster_lacks(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (host("cp1", Role.CONTROL_PLANE, DATA),)))
    code, _, said = diagnose(tmp_path, "--cluster", "c", "--host", "cp9")
    assert (code, "cluster c has no host cp9" in said) == (2, True)
