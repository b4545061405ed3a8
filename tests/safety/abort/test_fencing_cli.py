"""`stressor abort` prints fence commands by default, runs them only with --fence, and never treats them as proof."""

import os
import shlex
import signal
import socket
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.model.hosts import Host, Role, Route
from stressor.base.model.outcomes import HostProof, HostState
from stressor.safety.abort.console import AbortConsole
from stressor.safety.abort.fencing import WIDTH, apply_fencing, find_fence_blocker, print_fence_commands
from stressor.safety.abort.target import FenceMode
from tests.support.sshd import make_key

WORKER = frozenset({Role.WORKER})


@pytest.mark.parametrize(
    "argv",
    [
        ("cut",),
        ("cut", "a b" * 40),
        ("ipmitool", "-H", "192.0.2.201", "-f", "/etc/ipmi/password", "chassis", "power", "off"),
        ("openstack", "server", "stop", "a" * 200),
        ("b" * 62, "c" * 63, "d" * 64, "e" * 65),
        ("cut", "node 1; rm", "$(x)", "it's"),
    ],
)
def test_fence_command_is_one_whole_line(argv: tuple[str, ...], capfd: pytest.CaptureFixture[str]) -> None:
    console, lines = AbortConsole(0.0), list[str]()
    proofs = {"n1": HostProof("n1", HostState.UNREACHABLE)}
    print_fence_commands(FenceMode.NO, (make_host("n1", *argv),), proofs, lines.append, {})
    for line in lines:
        console.print_wrapped(line, "")
    console.drain(20.0)
    _heading, command = capfd.readouterr().out.splitlines()
    assert tuple(shlex.split(command)) == argv


def make_host(name: str, *fence: str, roles: frozenset[Role] = WORKER) -> Host:
    return Host(name, (Route("127.0.0.1"),), roles, fence=fence)


def test_commands_are_printed_only_for_fenceable_hosts() -> None:
    hosts = (make_host("n1", "cut", "n1"), make_host("n2", "cut", "n2"), make_host("n3"))
    proofs = [HostProof(h.name, HostState.UNREACHABLE) for h in hosts]
    proofs[1] = replace(proofs[1], state=HostState.SURVIVORS)
    output = list[str]()
    print_fence_commands(FenceMode.NO, hosts, {p.host: p for p in proofs}, output.append, {})
    assert output == ["FENCE    last resort, not run: these commands cut the power", "cut n1"]
    assert apply_fencing(FenceMode.NO, hosts, {p.host: p for p in proofs}, pytest.fail, {}) == {
        p.host: p for p in proofs
    }


def test_no_commands_are_printed_after_fencing() -> None:
    failed = HostProof("n1", HostState.UNREACHABLE, detail="fence failed, exit 1")
    assert find_fence_blocker(make_host("n1", "cut"), failed) is None
    print_fence_commands(FenceMode.YES, (make_host("n1", "cut"),), {"n1": failed}, pytest.fail, {})


@pytest.mark.parametrize("mode", [FenceMode.YES, FenceMode.WITH_QUORUM])
def test_quorum_hosts_are_fenced_only_with_fence_quorum(tmp_path: Path, mode: FenceMode) -> None:
    members = frozenset({Role.CONTROL_PLANE})
    hosts = [make_host(f"n{n}", "touch", str(tmp_path / f"n{n}"), roles=members) for n in range(3)]
    hosts.append(make_host("w1", "touch", str(tmp_path / "w1")))
    states = (*[HostState.UNREACHABLE] * 2, HostState.CLEAN, HostState.UNREACHABLE)
    proofs = {h.name: HostProof(h.name, s) for h, s in zip(hosts, states, strict=True)}
    output = list[str]()
    apply_fencing(mode, hosts, proofs, output.append, {})
    cut = {path.name for path in tmp_path.iterdir()}
    assert cut == ({"w1"} if mode is FenceMode.YES else {"n0", "n1", "w1"})
    has_quorum_warning = "FENCE    2 etcd hosts skipped: quorum would be lost" in output
    assert has_quorum_warning is (mode is FenceMode.YES)
    assert all(len(line) <= WIDTH for line in output if not line.startswith("       "))
    ready = list[str]()
    print_fence_commands(FenceMode.NO, hosts, proofs, ready.append, {})
    assert [line for line in ready if "touch" in line] == [f"touch {tmp_path / 'w1'}"]


def test_blocked_host_gets_its_reason_instead_of_a_command(tmp_path: Path) -> None:
    hosts = [make_host(name, "touch", str(tmp_path / name)) for name in ("n1", "n2")]
    proofs = {h.name: HostProof(h.name, HostState.UNREACHABLE) for h in hosts}
    blockers, output = {"n2": "sudo failed"}, list[str]()
    apply_fencing(FenceMode.YES, hosts, proofs, print, blockers)
    assert [path.name for path in tmp_path.iterdir()] == ["n1"]
    print_fence_commands(FenceMode.NO, hosts, proofs, output.append, blockers)
    reason, _heading, *commands = output
    assert reason == "FENCE    not fenced: n2: sudo failed"
    assert commands == [f"touch {tmp_path / 'n1'}"]


def test_interrupted_abort_does_not_fence(tmp_path: Path) -> None:
    """After Ctrl-C, a host that has not answered yet may still be killing its load."""
    make_key(tmp_path / "k")
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen(8)
        port = silent.getsockname()[1]
        route = Route("127.0.0.1", port, "root", str(tmp_path / "k"), "SHA256:" + "A" * 43)
        busy = Host("n1", (route,), WORKER, fence=("touch", str(tmp_path / "n1")))
        lifeline.write_lifeline(tmp_path / "state", Lifeline("lab", time.time(), (busy,)))
        with subprocess.Popen(
            (sys.executable, "-m", "stressor", "abort", "--budget", "60", "--fence"),
            env={**os.environ, "STRESSOR_STATE": str(tmp_path / "state")},
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            assert process.stdout is not None
            for line in process.stdout:
                if "new SSH connections" in line:
                    process.send_signal(signal.SIGINT)
                    break
            rest = process.stdout.read()
            assert process.wait(50) == 4
    assert not (tmp_path / "n1").exists()
    assert "FENCE    not fenced: n1: " in rest
    assert "cut the power" not in rest
