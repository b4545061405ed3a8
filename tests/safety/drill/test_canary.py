"""The drill's canary: marked, time-limited, and in a systemd scope where possible."""

import contextlib
import os
import shutil
import signal
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.base import Completed, TimedOut, Unreachable, UnreachableReason
from stressor.base.model.hosts import Host
from stressor.safety.drill import canary as drill_canary
from stressor.safety.drill.canary import is_canary_gone, start_canary
from stressor.safety.drill.model import Canary, CanaryIsolation
from tests.safety.guard.trees import eventually, is_alive
from tests.support.fake_ssh import CommandHandler, FakeFault, FakeHost, FakeRemote
from tests.support.sshd import list_descendants

BUSYBOX = shutil.which("busybox")
SECONDS = 20
EXEC_ARGUMENTS = 'while :; do case $1 in -*) shift ;; *) break ;; esac; done; exec "$@"'
"""A script that skips its options and runs the rest, as systemd-run and unshare do."""


def build_local_runner(programs: Path) -> CommandHandler:
    """Run a host's commands on this machine, with `programs` first in PATH."""

    def run(argv: tuple[str, ...], stdin: bytes) -> Completed:
        args = [argument.replace(" PATH=", f" PATH={programs}:", 1) for argument in argv]
        done = subprocess.run(args, input=stdin, capture_output=True, timeout=40, check=False)
        return Completed(done.returncode, done.stdout, done.stderr, 0.0)

    return run


@pytest.fixture
def programs(tmp_path: Path) -> Path:
    """A folder of programs: no systemd, and an unshare that needs no root."""
    folder = tmp_path / "bin"
    folder.mkdir()
    write_program(folder, "unshare", EXEC_ARGUMENTS)
    write_program(folder, "systemd-run", "echo first; echo 'Unknown assignment: RuntimeMaxSec=20' >&2; exit 1")
    return folder


def write_program(folder: Path, name: str, body: str) -> None:
    path = folder / name
    path.write_text(f'#!/bin/sh\necho "$@" >>{folder}/{name}.words\n{body}\n')
    path.chmod(0o755)


def build_remote(programs: Path) -> FakeRemote:
    return FakeRemote(FakeHost(Host("n1", ()), {("sh", "-c"): build_local_runner(programs)}))


def kill_process(canary: Canary) -> None:
    os.kill(canary.pid, signal.SIGKILL)


def start_test_canary(remote: FakeRemote) -> Canary:
    canary = start_canary(remote, "dtestc", seconds=SECONDS)
    assert isinstance(canary, Canary), canary
    return canary


def test_canary_is_marked_and_time_limited_and_its_exit_is_seen(programs: Path) -> None:
    remote = build_remote(programs)
    canary = start_test_canary(remote)
    try:
        output = Path(f"/proc/{canary.pid}/cmdline").read_bytes().split(b"\0")
        assert output[:5] == [b"timeout", b"-s", b"KILL", b"20", b"sleep"]
        assert b"STRESSOR_RUN=dtestc" in Path(f"/proc/{canary.pid}/environ").read_bytes()
        assert canary.isolation is CanaryIsolation.NAMESPACE
        assert is_canary_gone(remote, canary) is False
    finally:
        kill_process(canary)
    assert eventually(lambda: is_canary_gone(remote, canary) is True)


def test_i2_canary_runs_in_a_time_limited_scope_named_after_the_run(programs: Path) -> None:
    write_program(programs, "systemd-run", EXEC_ARGUMENTS)
    canary = start_test_canary(build_remote(programs))
    kill_process(canary)
    tried, used = (programs / "systemd-run.words").read_text().splitlines()
    assert canary.isolation is CanaryIsolation.SCOPE
    assert tried.endswith("--scope --property=RuntimeMaxSec=20 true")
    assert "--scope --unit=stressor-dtestc --property=RuntimeMaxSec=20 env STRESSOR_RUN=" in used


def test_second_canary_gets_another_scope_of_the_same_run(programs: Path) -> None:
    """Guards also treat stressor-RUN_*.scope as the run's (guard/marks.sh)."""
    write_program(programs, "systemd-run", EXEC_ARGUMENTS)
    canary = start_canary(build_remote(programs), "dtestc", seconds=SECONDS, is_second=True)
    assert isinstance(canary, Canary), canary
    kill_process(canary)
    used = (programs / "systemd-run.words").read_text().splitlines()[1]
    assert "--scope --unit=stressor-dtestc_again --property=RuntimeMaxSec=20 env" in used


def test_kill_by_pid_includes_the_canarys_children(programs: Path) -> None:
    remote = build_remote(programs)
    canary = start_test_canary(remote)
    try:
        assert eventually(lambda: len(list_descendants(canary.pid)) == 1)
        (child,) = list_descendants(canary.pid)
        assert drill_canary.kill_canary(remote, canary) is True
        assert eventually(lambda: not is_alive(child)), "timeout is gone, and its sleep is not"
    finally:
        with contextlib.suppress(ProcessLookupError):
            kill_process(canary)


def test_process_that_reused_the_pid_is_not_killed(programs: Path) -> None:
    remote = build_remote(programs)
    canary = start_test_canary(remote)
    try:
        assert drill_canary.kill_canary(remote, replace(canary, start="1")) is True
        assert is_canary_gone(remote, canary) is False
    finally:
        kill_process(canary)


@pytest.mark.skipif(BUSYBOX is None, reason="no busybox here")
def test_busybox_timeout_that_execs_sleep_is_recognised(programs: Path) -> None:
    for name in ("timeout", "sleep", "env", "setsid"):
        (programs / name).symlink_to(str(BUSYBOX))
    canary = start_test_canary(build_remote(programs))
    try:
        assert Path(f"/proc/{canary.pid}/comm").read_text() == "sleep\n"
    finally:
        kill_process(canary)


def test_start_failure_lists_every_reason(programs: Path) -> None:
    write_program(programs, "unshare", "exit 1")
    assert start_canary(build_remote(programs), "dtestc", seconds=SECONDS) == (
        "the canary could not be started: systemd-run: Unknown assignment: RuntimeMaxSec=20, "
        "sleep did not start in a new namespace"
    )


@pytest.mark.parametrize(
    ("outcome", "expected"),
    [
        (TimedOut("n1", 20.0), "no answer within 20 s"),
        (Unreachable("n1", UnreachableReason.REFUSED, "port 22"), "refused: port 22"),
        (Completed(0, b"stressor-facts drill\npid=1\n", b"", 0.0), "the output was truncated"),
        (Completed(0, b"stressor-facts drill\npid=1\nend drill\n", b"", 0.0), "exited immediately"),
    ],
)
def test_i4_incomplete_output_is_a_start_failure(outcome: Completed | TimedOut | Unreachable, expected: str) -> None:
    output = start_canary(FakeRemote(FakeHost(Host("n1", ()), {("sh",): outcome})), "dtestc")
    assert isinstance(output, str)
    assert expected in output


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.FROZEN, FakeFault.LYING])
def test_i4_missing_answer_does_not_mean_the_canary_is_gone(fault: FakeFault) -> None:
    remote = FakeRemote(FakeHost(Host("n1", ()), fault=fault))
    assert is_canary_gone(remote, Canary(remote.host, "dtestc", 4242, "777")) is None
