"""Identifying a host's API server process."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from stressor.access.ssh.connect import connect
from stressor.base.model.hosts import Host, Transport
from stressor.measure.workloads.base.driver import identify_api_servers
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote

HERE = Host("n1", (), transport=Transport.LOCAL)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    """A `sleep` named kube-apiserver. Real ones may run on this machine too."""
    program = tmp_path / "kube-apiserver"
    shutil.copy(shutil.which("sleep") or "", program)
    with subprocess.Popen([program, "60"]) as child:
        yield child
        child.kill()


def test_api_server_is_identified_by_pid_and_start_time(server: subprocess.Popen[bytes]) -> None:
    start = Path(f"/proc/{server.pid}/stat").read_text().split()[21]
    identities = identify_api_servers((HERE,), connect)["n1"].split(", ")
    assert f"{server.pid} {start}" in identities
    server.kill()
    server.wait()
    after = identify_api_servers((HERE,), connect).get("n1", "")
    assert f"{server.pid} {start}" not in after.split(", ")


def test_i4_unresponsive_host_is_omitted() -> None:
    machine = FakeHost(HERE, fault=FakeFault.FROZEN)
    assert identify_api_servers((HERE,), lambda _: FakeRemote(machine)) == {}
    assert identify_api_servers((), connect) == {}
