"""Finding etcdctl on a member's host, and the remedy for each missing prerequisite."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.core.member import ClientFiles, Executable, MemberFacts
from stressor.engine.etcdctl import Etcdctl, Lack, emptied, locate
from stressor.model import Host
from stressor.remote.base import Completed
from stressor.testing.remote import FakeFault, FakeHost, FakeRemote
from tests.core.members import member
from tests.engine.member_host import OTHER_WORDS, locally, program
from tests.probes.test_etcdctl import status

FILES = ClientFiles("/pki/ca.crt", "/pki/client.crt", "/pki/client.key")
OWN = member("n1", client_files=FILES)


@pytest.fixture
def host(tmp_path: Path) -> FakeHost:
    """A host with a working etcdctl and systemd-run."""
    program(tmp_path, "systemd-run", OTHER_WORDS)
    program(tmp_path, "etcdctl", f"cat <<'END'\n{status('10.0.0.1')}\nEND")
    run = locally(tmp_path)
    return FakeHost(Host("n1", ()), {("sh",): run, ("env",): run})


def test_it_is_called_with_the_certificate_that_its_etcd_accepts(host: FakeHost, tmp_path: Path) -> None:
    assert locate(FakeRemote(host), OWN) == Etcdctl(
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
def test_what_is_missing_has_a_remedy(host: FakeHost, tmp_path: Path, name: str, body: str, why: str) -> None:
    program(tmp_path, name, body)
    found = locate(FakeRemote(host), OWN)
    assert isinstance(found, Lack)
    assert why in found.why
    assert found.remedy


def test_who_makes_no_load_there_needs_no_scope(host: FakeHost, tmp_path: Path) -> None:
    program(tmp_path, "systemd-run", "exit 1")
    assert isinstance(locate(FakeRemote(host), OWN, loads=False), Etcdctl)


def test_without_one_on_the_path_that_of_its_etcds_container_is_taken(host: FakeHost, tmp_path: Path) -> None:
    """The container's binary is reached through /proc/PID/root."""
    outcome = FakeRemote(host).run(("sh", "-c", "echo $$"), deadline_s=1.0)
    assert isinstance(outcome, Completed)
    asked = []
    host.commands = {("sh",): lambda argv, stdin: asked.append(argv) or outcome}  # type: ignore[func-returns-value]
    locate(FakeRemote(host), OWN)
    assert asked[0][-2:] == ("812", "1000"), "pid and start time are arguments, not script text"
    assert '"/proc/$1/root/usr/local/bin/etcdctl"' in asked[0][2]


@pytest.mark.parametrize("is_same", [True, False])
def test_whoever_took_the_pid_of_its_etcd_lends_no_program(host: FakeHost, tmp_path: Path, is_same: bool) -> None:
    """It would run as root on the host, and any pod can supply a program of that name."""
    stat = Path("/proc/self/stat").read_text().rpartition(") ")[2].split()
    process = Executable(os.getpid(), "/usr/local/bin/etcd", int(stat[19]) - (not is_same), "/")
    path = f"/proc/{process.pid}/root{tmp_path}/etcdctl"
    told = f"\nstressor-facts etcdctl\netcdctl={path}\nscope=yes\nend etcdctl\n"
    host.commands = {**host.commands, ("sh",): Completed(0, told.encode(), b"", 0.1)}
    found = locate(FakeRemote(host), replace(OWN, processes=(process,)))
    if is_same:
        assert isinstance(found, Etcdctl)
        assert found.program == path
    else:
        assert isinstance(found, Lack)
        assert not (tmp_path / "etcdctl.words").exists()


@pytest.mark.parametrize("facts", [replace(OWN, client_files=None), replace(OWN, gateway=None), MemberFacts("n1")])
def test_i4_an_etcd_of_which_too_little_is_known_gets_no_load(host: FakeHost, own: MemberFacts) -> None:
    assert isinstance(locate(FakeRemote(host), own), Lack)
    assert host.calls == []


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.FROZEN, FakeFault.LYING])
def test_i4_no_answer_is_no_empty_prefix(fault: FakeFault) -> None:
    remote = FakeRemote(FakeHost(Host("n1", ()), fault=fault))
    assert emptied(remote, Etcdctl(remote.host, ("etcdctl",)), "/stressor/r1/") is None
    assert isinstance(locate(remote, OWN), Lack)
