"""Finding etcdctl on a member's host, and the remedy for each missing prerequisite."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.base import Completed
from stressor.base.model.hosts import Host
from stressor.measure.workloads.control_plane.etcdctl_driver import (
    EtcdAccessProblem,
    Etcdctl,
    delete_keys,
    locate_etcdctl,
)
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import ClientFiles, ProcessInfo
from tests.measure.workloads.control_plane.test_parse import build_status_output
from tests.support.etcd_members import make_member
from tests.support.fake_member_host import EXEC_AFTER_OPTIONS, make_local_runner, write_fake_program
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote

FILES = ClientFiles("/pki/ca.crt", "/pki/client.crt", "/pki/client.key")
MEMBER = make_member("n1", client_files=FILES)


@pytest.fixture
def host(tmp_path: Path) -> FakeHost:
    """A host with a working etcdctl and systemd-run."""
    write_fake_program(tmp_path, "systemd-run", EXEC_AFTER_OPTIONS)
    write_fake_program(tmp_path, "etcdctl", f"cat <<'END'\n{build_status_output('10.0.0.1')}\nEND")
    run = make_local_runner(tmp_path)
    return FakeHost(Host("n1", ()), {("sh",): run, ("env",): run})


def test_etcdctl_uses_the_members_client_certificate(host: FakeHost, tmp_path: Path) -> None:
    assert locate_etcdctl(FakeRemote(host), MEMBER) == Etcdctl(
        host.host,
        (
            str(tmp_path / "etcdctl"),
            "--endpoints=https://127.0.0.1:2379",
            "--cacert=/pki/ca.crt",
            "--cert=/pki/client.crt",
            "--key=/pki/client.key",
        ),
    )


@pytest.mark.parametrize(
    ("name", "body", "reason"),
    [
        ("etcdctl", "exit 1", "no etcdctl on the host or in the etcd container"),
        (
            "systemd-run",
            "echo 'Unknown assignment: RuntimeMaxSec=5' >&2; exit 1",
            "systemd scope with a time limit: Unknown assignment: RuntimeMaxSec=5",
        ),
        ("etcdctl", '[ "$1" = version ]', "got no response from https://127.0.0.1:2379"),
    ],
)
def test_missing_prerequisite_has_reason_and_remedy(
    host: FakeHost, tmp_path: Path, name: str, body: str, reason: str
) -> None:
    write_fake_program(tmp_path, name, body)
    result = locate_etcdctl(FakeRemote(host), MEMBER)
    assert isinstance(result, EtcdAccessProblem)
    assert reason in result.reason
    assert result.remedy


def test_search_includes_the_etcd_container(host: FakeHost, tmp_path: Path) -> None:
    """The container's binary is reached through /proc/PID/root."""
    outcome = FakeRemote(host).run(("sh", "-c", "echo $$"), deadline_s=1.0)
    assert isinstance(outcome, Completed)
    commands = []
    host.commands = {("sh",): lambda argv, stdin: commands.append(argv) or outcome}  # type: ignore[func-returns-value]
    locate_etcdctl(FakeRemote(host), MEMBER)
    assert commands[0][-2:] == ("812", "1000"), "pid and start time are arguments, not script text"
    assert '"/proc/$1/root/usr/local/bin/etcdctl"' in commands[0][2]


@pytest.mark.parametrize("is_same", [True, False])
def test_container_binary_is_not_run_after_pid_reuse(host: FakeHost, tmp_path: Path, is_same: bool) -> None:
    """It would run as root on the host, and any pod can supply a program of that name."""
    stat = Path("/proc/self/stat").read_text().rpartition(") ")[2].split()
    process = ProcessInfo(os.getpid(), "/usr/local/bin/etcd", int(stat[19]) - (not is_same), "/")
    path = f"/proc/{process.pid}/root{tmp_path}/etcdctl"
    output = f"\nstressor-facts etcdctl\netcdctl={path}\nscope=yes\nend etcdctl\n"
    host.commands = {**host.commands, ("sh",): Completed(0, output.encode(), b"", 0.1)}
    result = locate_etcdctl(FakeRemote(host), replace(MEMBER, processes=(process,)))
    if is_same:
        assert isinstance(result, Etcdctl)
        assert result.program == path
    else:
        assert isinstance(result, EtcdAccessProblem)
        assert not (tmp_path / "etcdctl.words").exists()


@pytest.mark.parametrize(
    "facts", [replace(MEMBER, client_files=None), replace(MEMBER, gateway=None), MemberFacts("n1")]
)
def test_i4_incomplete_member_facts_prevent_load(host: FakeHost, facts: MemberFacts) -> None:
    assert isinstance(locate_etcdctl(FakeRemote(host), facts), EtcdAccessProblem)
    assert host.calls == []


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.FROZEN, FakeFault.LYING])
def test_i4_failed_query_does_not_count_as_empty_prefix(fault: FakeFault) -> None:
    remote = FakeRemote(FakeHost(Host("n1", ()), fault=fault))
    assert delete_keys(remote, Etcdctl(remote.host, ("etcdctl",)), "/stressor/r1/") is None
    assert isinstance(locate_etcdctl(remote, MEMBER), EtcdAccessProblem)


def test_i4_truncated_search_does_not_report_etcdctl_as_missing(host: FakeHost) -> None:
    host.commands[("sh",)] = lambda _argv, _stdin: Completed(-9, b"stressor-facts etcdctl\n", b"", 0.1)
    result = locate_etcdctl(FakeRemote(host), MEMBER)
    assert result == EtcdAccessProblem("n1", "the search for etcdctl failed", "try again")
