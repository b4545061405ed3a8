"""Identifying a host's API server process."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from stressor.engine.api_processes import api_processes
from stressor.model import Host, Transport
from stressor.remote.connect import connect
from stressor.testing.remote import FakeFault, FakeHost, FakeRemote

HERE = Host("n1", (), transport=Transport.LOCAL)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    """A `sleep` named kube-apiserver. Real ones may run on this machine too."""
    program = tmp_path / "kube-apiserver"
    shutil.copy(shutil.which("sleep") or "", program)
    with subprocess.Popen([program, "60"]) as child:
        yield child
        child.kill()


def test_it_is_known_by_pid_and_start(server: subprocess.Popen[bytes]) -> None:
    start = Path(f"/proc/{server.pid}/stat").read_text().split()[21]
    found = api_processes((HERE,), connect)["n1"].split(", ")
    assert f"{server.pid} {start}" in found
    server.kill()
    server.wait()
    after = api_processes((HERE,), connect).get("n1", "")
    assert f"{server.pid} {start}" not in after.split(", ")


def test_i4_a_host_that_does_not_answer_has_none() -> None:
    machine = FakeHost(HERE, fault=FakeFault.FROZEN)
    assert api_processes((HERE,), lambda _: FakeRemote(machine)) == {}
    assert api_processes((), connect) == {}
