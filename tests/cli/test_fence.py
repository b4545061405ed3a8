"""`stressor abort` prints fence commands by default, runs them only with --fence, and never treats them as proof."""

import json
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

from stressor import lifeline
from stressor.cli.abort_task import Fencing
from stressor.cli.fence import WIDTH, last_resort, say_ready, typed
from stressor.engine.fence import why_not
from stressor.lifeline import Lifeline
from stressor.model import Host, HostProof, HostState, Role, Route
from tests.sshd import free_port, make_key

WORKER = frozenset({Role.WORKER})


@pytest.mark.parametrize(
    "argv",
    [
        ("cut",),
        ("ipmitool", "-H", "192.0.2.201", "-f", "/etc/ipmi/password", "chassis", "power", "off"),
        ("openstack", "server", "stop", "a" * 200),
        ("b" * 62, "c" * 63, "d" * 64, "e" * 65),
        ("cut", "node 1; rm", "$(x)", "it's"),
    ],
)
def test_a_ready_line_is_narrow_and_means_what_it_is(argv: tuple[str, ...]) -> None:
    lines = typed(argv)
    assert lines
    assert all(len(line) <= WIDTH for line in lines)
    joined = "\n".join(lines).replace("\\\n", "")
    assert tuple(shlex.split(joined)) == argv


def test_a_word_that_cannot_be_cut_is_not_cut() -> None:
    assert typed(("cut", "a b" * 40)) == ()


def host(name: str, *fence: str, roles: frozenset[Role] = WORKER) -> Host:
    return Host(name, (Route("127.0.0.1"),), roles, fence=fence)


def test_only_hosts_that_may_be_fenced_get_a_line() -> None:
    hosts = (host("n1", "cut", "n1"), host("n2", "cut", "n2"), host("n3"))
    proofs = [HostProof(h.name, HostState.UNREACHABLE) for h in hosts]
    proofs[1] = replace(proofs[1], state=HostState.SURVIVORS)
    said = list[str]()
    say_ready(Fencing.NO, hosts, {p.host: p for p in proofs}, said.append)
    assert said == ["FENCE    last resort, not run: these commands cut the power", "cut n1"]
    assert last_resort(Fencing.NO, hosts, {p.host: p for p in proofs}, pytest.fail) == {p.host: p for p in proofs}


def test_after_fencing_no_line_is_left_to_type() -> None:
    failed = HostProof("n1", HostState.UNREACHABLE, detail="fence failed, exit 1")
    assert why_not(host("n1", "cut"), failed) is None
    say_ready(Fencing.YES, (host("n1", "cut"),), {"n1": failed}, pytest.fail)


@pytest.mark.parametrize("asked", [Fencing.YES, Fencing.WITH_QUORUM])
def test_a_quorum_is_fenced_only_by_its_own_option(tmp_path: Path, asked: Fencing) -> None:
    members = frozenset({Role.CONTROL_PLANE})
    hosts = [host(f"n{n}", "touch", str(tmp_path / f"n{n}"), roles=members) for n in range(3)]
    hosts.append(host("w1", "touch", str(tmp_path / "w1")))
    states = (*[HostState.UNREACHABLE] * 2, HostState.CLEAN, HostState.UNREACHABLE)
    proofs = {h.name: HostProof(h.name, s) for h, s in zip(hosts, states, strict=True)}
    said = list[str]()
    last_resort(asked, hosts, proofs, said.append)
    cut = {path.name for path in tmp_path.iterdir()}
    assert cut == ({"w1"} if asked is Fencing.YES else {"n0", "n1", "w1"})
    kept = "FENCE    2 etcd hosts skipped: quorum would be lost" in said
    assert kept is (asked is Fencing.YES)
    assert all(len(line) <= WIDTH for line in said if not line.startswith("       "))
    ready = list[str]()
    say_ready(Fencing.NO, hosts, proofs, ready.append)
    typed_lines = "\n".join(ready).replace("\\\n", "").splitlines()
    assert [line for line in typed_lines if "touch" in line] == [f"touch {tmp_path / 'w1'}"]


def test_who_was_not_heard_yet_keeps_its_power_and_has_its_line(tmp_path: Path) -> None:
    """Ctrl-C ends an abort while hosts are still being killed."""
    hosts = [host(name, "touch", str(tmp_path / name)) for name in ("n1", "n2")]
    proofs = {h.name: HostProof(h.name, HostState.UNREACHABLE) for h in hosts}
    spared, said = frozenset({"n2"}), list[str]()
    last_resort(Fencing.YES, hosts, proofs, said.append, spared)
    assert [path.name for path in tmp_path.iterdir()] == ["n1"]
    ready = list[str]()
    say_ready(Fencing.YES, hosts, proofs, ready.append, spared)
    typed_lines = "\n".join(ready).replace("\\\n", "").splitlines()
    assert typed_lines[1:] == [f"touch {tmp_path / 'n2'}"]


def aborted(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Abort on an unreachable worker and bystander, whose fence commands each create a file."""
    make_key(folder / "k")
    dead = Route("127.0.0.1", free_port(), "root", str(folder / "k"), "SHA256:" + "A" * 43)
    hosts = tuple(
        Host(name, (dead,), frozenset({role}), fence=("touch", str(folder / name)))
        for name, role in (("n1", Role.WORKER), ("near", Role.BYSTANDER))
    )
    lifeline.write(folder / "state", Lifeline("lab", time.time(), hosts))
    known = {name: os.environ[name] for name in ("PATH", "PYTHONPATH") if name in os.environ}
    return subprocess.run(
        (sys.executable, "-m", "stressor", "abort", "--budget", "3", *words),
        env={**known, "STRESSOR_STATE": str(folder / "state")},
        capture_output=True,
        text=True,
        timeout=50,
        check=False,
    )


def test_complaint_36_an_abort_prints_the_fence_command_and_runs_nothing(tmp_path: Path) -> None:
    done = aborted(tmp_path)
    assert done.returncode == 4, done.stderr
    lines = done.stdout.splitlines()
    at = lines.index("FENCE    last resort, not run: these commands cut the power")
    joined = "\n".join(lines[at + 1 :]).replace("\\\n", "").splitlines()
    assert shlex.split(joined[0]) == ["touch", str(tmp_path / "n1")]
    assert joined[1].startswith("NEXT")
    assert not (tmp_path / "n1").exists()
    assert all(len(line) <= WIDTH for line in lines)


def test_i5_an_abort_that_fenced_still_ends_with_4(tmp_path: Path) -> None:
    done = aborted(tmp_path, "--fence", "-o", "json")
    assert done.returncode == 4, done.stderr
    hosts = {one["host"]: one for one in json.loads(done.stdout)["hosts"]}
    assert (tmp_path / "n1").exists()
    assert not (tmp_path / "near").exists()
    assert hosts["n1"]["state"] == "UNVERIFIED"
    assert hosts["n1"]["detail"].startswith("fenced, not proven")
    assert not hosts["n1"]["proven"]
    assert hosts["near"]["state"] == "UNREACHABLE"
    assert "last resort, not run" not in done.stderr, "a fenced host gets no line a second time"


def test_who_leaves_early_cuts_no_power(tmp_path: Path) -> None:
    """After Ctrl-C, a host that has not answered yet may still be killing its load."""
    make_key(tmp_path / "k")
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen(8)
        port = silent.getsockname()[1]
        way = Route("127.0.0.1", port, "root", str(tmp_path / "k"), "SHA256:" + "A" * 43)
        busy = Host("n1", (way,), WORKER, fence=("touch", str(tmp_path / "n1")))
        lifeline.write(tmp_path / "state", Lifeline("lab", time.time(), (busy,)))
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
    assert "FENCE    last resort, not run: these commands cut the power" in rest
