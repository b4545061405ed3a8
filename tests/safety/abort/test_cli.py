"""`stressor abort` reaches its verdict despite a stuck terminal, disk or run process."""

import contextlib
import fcntl
import os
import pty
import queue
import re
import signal
import socket
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base.model.hosts import Host, Route, Transport
from stressor.base.model.outcomes import HostProof, HostState, StopReason
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import start_run
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.run.control_server import ControlServer
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.safety.abort.console import BackgroundWriter, start_stream_writer
from stressor.safety.abort.control_client import get_socket_path
from tests.support.child_process import run_as, run_isolated
from tests.support.fake_clock import ManualClock
from tests.support.faulty_disks import hanging_program
from tests.support.line_width import find_wide_lines
from tests.support.sshd import Sshd, running_sshd

RUN = "t0000000"
"""An unused run ID, so that these aborts cannot touch other load."""
CLOSED_PORT_HOST = Host("node1", (Route("127.0.0.1", 1),))
ABORT = (sys.executable, "-m", "stressor", "abort")
LONG_S = 45.0


def make_entry(state: Path, *hosts: str, left_s: float = 0.0) -> RunEntry:
    folder = state / "runs" / RUN
    folder.mkdir(parents=True, exist_ok=True)
    now = time.time()
    path = str(folder / "journal.jsonl")
    control_path = str(get_socket_path(folder / "journal.jsonl"))
    return RunEntry(RUN, now, now + left_s, path, "n", None, hosts, control_path=control_path)


def write_lifeline_with(state: Path, *hosts: Host) -> None:
    names = tuple(host.name for host in hosts)
    lifeline.write_lifeline(state, Lifeline("lab", 1.0, hosts, (make_entry(state, *names),)))


def make_env(state: Path) -> dict[str, str]:
    return {**os.environ, "STRESSOR_STATE": str(state)}


def read_log(state: Path) -> str:
    (path,) = (state / "aborts").iterdir()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    return path.read_text()


@pytest.fixture
def state(tmp_path: Path) -> Path:
    write_lifeline_with(tmp_path, CLOSED_PORT_HOST)
    return tmp_path


# Blocked terminals and disks


def fill_descriptor(descriptor: int) -> None:
    """Until the next write would block."""
    flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
    fcntl.fcntl(descriptor, fcntl.F_SETFL, flags | os.O_NONBLOCK)
    for size in (4096, 1):
        with contextlib.suppress(BlockingIOError):
            while os.write(descriptor, b"x" * size):
                pass
    fcntl.fcntl(descriptor, fcntl.F_SETFL, flags)


@contextlib.contextmanager
def open_blocked_output(kind: str) -> Iterator[int]:
    """Yield a full descriptor that is never read."""
    reader, writer = os.pipe() if kind == "pipe" else pty.openpty()
    try:
        fill_descriptor(writer)
        yield writer
    finally:
        os.close(reader)
        os.close(writer)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["pipe", "terminal"])
@pytest.mark.parametrize("output", ["text", "json"])
def test_blocked_output_does_not_delay_abort(state: Path, kind: str, output: str) -> None:
    with open_blocked_output(kind) as screen:
        args = (*ABORT, "--budget", "1", "-o", output)
        with subprocess.Popen(args, env=make_env(state), stdout=screen, stderr=screen) as process:
            assert process.wait(LONG_S) == 4
    assert "PARTIAL" in read_log(state)


@pytest.mark.slow
def test_closed_terminal_does_not_stop_abort(state: Path) -> None:
    """The terminal disappears mid-abort: SIGHUP, then EIO."""
    ours, theirs = pty.openpty()
    args = ("setsid", "--ctty", *ABORT, "--budget", "4")
    with subprocess.Popen(args, env=make_env(state), stdin=theirs, stdout=theirs, stderr=theirs) as process:
        os.close(theirs)
        assert b"ABORT" in os.read(ours, 4096)
        os.close(ours)
        assert process.wait(LONG_S) == 4
    assert "exit 4" in read_log(state)


@pytest.mark.slow
@pytest.mark.ci
def test_log_path_is_printed_and_log_matches_output(state: Path) -> None:
    done = run_isolated(*ABORT, "--budget", "1", state=state)
    assert done.returncode == 4
    lines = done.stdout.splitlines()
    (named,) = (line for line in lines if line.startswith("log "))
    (path,) = (state / "aborts").iterdir()
    assert named.endswith(path.name)
    logged = [line.split(" ", 1)[1] for line in read_log(state).splitlines()]
    assert logged == lines
    assert all(line.isascii() for line in lines)
    assert find_wide_lines(lines, 64) == []


@pytest.mark.slow
@pytest.mark.ci
def test_unwritable_log_is_reported_and_abort_continues(state: Path) -> None:
    (state / "aborts").write_text("in the way")
    done = run_isolated(*ABORT, "--budget", "1", state=state)
    assert done.returncode == 4
    assert "log    not written: File exists" in done.stdout.splitlines()


def test_writer_does_not_block_on_hung_disk() -> None:
    thaw = threading.Event()

    def hang() -> int:
        thaw.wait(LONG_S)
        raise OSError("never opened")

    sink = BackgroundWriter(hang).start()
    sink.put("said into the void\n")
    assert not sink.wait_until_flushed(0.01)
    thaw.set()
    assert sink.wait_until_flushed(LONG_S)
    assert sink.failure == "never opened"


def test_hung_interpreter_start_does_not_delay_verdict(state: Path) -> None:
    """Jobs are suspended by a child process, whose start hangs here."""
    with hanging_program(state / "python") as python:
        done = run_as(python, "-m", "stressor", "abort", "--budget", "1", state=state)
    assert done.returncode == 4, done.stderr
    assert float(done.stdout.splitlines()[-1].split()[2]) < 15.0
    assert "api    still suspending jobs in the background (up to 20 s)" in done.stdout


def test_slow_reader_of_nonblocking_pipe_gets_all_output() -> None:
    """Another program or an event loop may leave the descriptor non-blocking."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    text = "x" * 300_000 + "\n"
    with os.fdopen(writer, "w") as screen, os.fdopen(reader, "rb") as other:
        sink = start_stream_writer(screen)
        sink.put(text)
        assert not sink.wait_until_flushed(0.05)
        assert other.read(len(text)) == text.encode()
        assert sink.wait_until_flushed(LONG_S)
        assert sink.failure is None


@pytest.mark.slow
@pytest.mark.ci
def test_complaint_25_ctrl_c_prints_verdict_immediately(state: Path) -> None:
    with subprocess.Popen(
        (*ABORT, "--budget", "60"), env=make_env(state), stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            if "retrying" in line:
                process.send_signal(signal.SIGINT)
                break
        rest = process.stdout.read()
        assert process.wait(LONG_S) == 4
    assert "PARTIAL" in rest
    assert rest.splitlines()[-1].startswith("exit 4 ")


# The run's process


@contextlib.contextmanager
def serve_control_socket(state: Path) -> Iterator[ControlServer]:
    """Act as the run's process."""
    control = ControlServer(RUN, ManualClock(), queue.SimpleQueue())
    assert control.listen(get_socket_path(state / "runs" / RUN / "journal.jsonl")) is None
    try:
        yield control
    finally:
        control.close(1.0)


def find_line_time_s(output: str, text: str) -> float:
    """Return the timestamp of the line that contains `text`."""
    (line,) = (line for line in output.splitlines() if text in line)
    return float(line.split("s ", 1)[0])


@pytest.mark.slow
@pytest.mark.ci
def test_frozen_run_delays_ssh_kill_only_by_head_start(state: Path) -> None:
    path = get_socket_path(state / "runs" / RUN / "journal.jsonl")
    with socket.socket(socket.AF_UNIX) as frozen:
        frozen.bind(str(path))
        frozen.listen(1)
        done = run_isolated(*ABORT, "--budget", "3", state=state)
    assert done.returncode == 4
    # The limit allows for a busy machine. Waiting for the run would take the whole budget.
    assert 0.4 < find_line_time_s(done.stdout, "new SSH connections to 1 hosts") < 2.5


@pytest.mark.slow
@pytest.mark.ci
def test_dead_control_socket_causes_no_delay(state: Path) -> None:
    path = get_socket_path(state / "runs" / RUN / "journal.jsonl")
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
    done = run_isolated(*ABORT, "--budget", "1", state=state)
    gone = find_line_time_s(done.stdout, "run process: Connection refused")
    assert find_line_time_s(done.stdout, "new SSH connections to") < gone + 0.4


@pytest.mark.slow
@pytest.mark.ci
def test_relayed_proof_is_used_when_ssh_login_fails(state: Path) -> None:
    proof = HostProof("node1", HostState.STOPPED, 5, (), 0.0)
    with serve_control_socket(state) as control:
        args = (*ABORT, RUN, "--budget", "60", "--reason", "paged at 3")
        with subprocess.Popen(args, env=make_env(state), stdout=subprocess.PIPE, text=True) as process:
            order = control.events.get(timeout=LONG_S)
            watch = control.observe_event
            watch(start_run(make_plan(), TRAITS_BY_KIND)[0], ev.GuardAcknowledged(0.0, "node1", "kill", 0.0), ())
            watch(start_run(make_plan(), TRAITS_BY_KIND)[0], ev.HostProven(0.0, proof), ())
            output, _ = process.communicate(timeout=LONG_S)
    assert isinstance(order, ev.StopRequested)
    assert order.reason is StopReason.ABORTED_ELSEWHERE
    assert order.detail.endswith(": paged at 3")
    assert process.returncode == 0, output
    assert "STOPPED     guard: 5 killed" in output
    assert "UNREACHABLE" in output, "no direct login was tried"
    assert "all 1 hosts proven clean\nkilled   5 processes on node1\n" in output


# Command line


def test_print_commands_prints_ssh_commands_without_running(tmp_path: Path) -> None:
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIJ3yLQ8p5T8y5v3m0r0bq4e2Vd4r7vI8m3d2b1c0a9Z"
    hosts = (Host("n 1", (Route("10.0.0.1", 2222, "ops", "/k 1", key),), become=True), CLOSED_PORT_HOST)
    write_lifeline_with(tmp_path, *hosts)
    done = run_isolated(*ABORT, "--print-commands", "--run", RUN, state=tmp_path)
    assert done.returncode == 0, done.stderr
    lines = done.stdout.splitlines()
    assert lines[0] == "# n 1"
    assert lines[1].startswith("ssh -p 2222 -i '/k 1' ")
    command = f"'sudo -n -- sh /run/stressor/{RUN}/kill.sh {RUN} console'"
    assert lines[1].endswith(f" -- ops@10.0.0.1 {command}")
    assert "StrictHostKeyChecking=yes" in lines[1]
    assert lines[2:] == [
        "# node1",
        "#   127.0.0.1: unknown host key for 127.0.0.1: set stressor_host_key or stressor_known_hosts",
        f"# scope: only run {RUN}, on its hosts",
        "# scope: to stop all runs, abort without a run ID",
    ]
    assert not (tmp_path / "aborts").exists()


@pytest.mark.slow
@pytest.mark.serial
def test_first_line_is_about_as_fast_as_help(state: Path) -> None:
    """Compares the best of five alternating runs, so that machine load affects both equally."""
    pairs = [(_time_first_line(state, "--help"), _time_first_line(state, "--budget", "1")) for _ in range(5)]
    help_s, first_s = (min(column) for column in zip(*pairs, strict=True))
    assert first_s < 1.5 * help_s


def _time_first_line(state: Path, *args: str) -> float:
    began_s = time.monotonic()
    with subprocess.Popen((*ABORT, *args), env=make_env(state), stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline()
        took_s = time.monotonic() - began_s
        process.communicate()
    return took_s


# --- over SSH


@pytest.fixture
def sshd(tmp_path: Path) -> Iterator[Sshd]:
    with running_sshd(tmp_path / "sshd") as running:
        write_lifeline_with(tmp_path, replace(running.host(Transport.PARAMIKO), name="node1"))
        yield running


@pytest.mark.ssh
def test_concurrent_and_repeated_aborts_report_clean(tmp_path: Path, sshd: Sshd) -> None:
    args = (*ABORT, "--run", RUN, "--budget", "30")
    both = [subprocess.Popen(args, env=make_env(tmp_path), stdout=subprocess.PIPE, text=True) for _ in range(2)]
    outputs = [process.communicate(timeout=LONG_S)[0] for process in both]
    assert [process.returncode for process in both] == [0, 0], outputs
    repeated = run_isolated(*args, state=tmp_path)
    assert repeated.returncode == 0
    for output in (*outputs, repeated.stdout):
        assert "CLEAN    nothing to stop; all 1 hosts proven clean" in output


@pytest.mark.ssh
@pytest.mark.parametrize("kind", ["pipe", "terminal"])
def test_kill_completes_with_blocked_output(tmp_path: Path, sshd: Sshd, kind: str) -> None:
    with open_blocked_output(kind) as screen:
        args = (*ABORT, "--run", RUN, "--budget", "6")
        with subprocess.Popen(args, env=make_env(tmp_path), stdout=screen, stderr=screen) as process:
            assert process.wait(LONG_S) == 0
    assert re.search(r"node1 +CLEAN +no load found", read_log(tmp_path))


@pytest.mark.ssh
def test_guard_kill_count_is_added_to_direct_proof(tmp_path: Path, sshd: Sshd) -> None:
    proof = HostProof("node1", HostState.STOPPED, 5, (), 0.0)
    with serve_control_socket(tmp_path) as control:
        args = (*ABORT, RUN, "--budget", "30")
        with subprocess.Popen(args, env=make_env(tmp_path), stdout=subprocess.PIPE, text=True) as process:
            control.events.get(timeout=LONG_S)
            watch = control.observe_event
            watch(start_run(make_plan(), TRAITS_BY_KIND)[0], ev.HostProven(0.0, proof), ())
            output, _ = process.communicate(timeout=LONG_S)
    assert process.returncode == 0, output
    assert "all 1 hosts proven clean\nkilled   5 processes on node1\n" in output


@pytest.mark.ssh
def test_printed_command_reaches_host(tmp_path: Path, sshd: Sshd) -> None:
    """Also through a jump host. The run does not exist, so the host's sh reports a missing kill script."""
    jumped = sshd.route(jumps=(sshd.route(),))
    write_lifeline_with(tmp_path, Host("loop", (sshd.route(), jumped)))
    run_name = f"t{os.urandom(4).hex()}"
    args = (*ABORT, "--print-commands", "--run", run_name, "--cluster", "lab")
    comment, *lines = run_isolated(*args, state=tmp_path).stdout.partition("# scope")[0].splitlines()
    assert (comment, len(lines)) == ("# loop", 2)
    for line in lines:
        done = run_isolated("sh", "-c", line, state=tmp_path)
        assert f"/run/stressor/{run_name}/kill.sh" in done.stderr, done.stderr
        assert done.returncode in (2, 127)


@pytest.mark.ssh
def test_printed_command_rejects_wrong_host_key(tmp_path: Path, sshd: Sshd) -> None:
    other = (tmp_path / "sshd" / "client.pub").read_text()
    write_lifeline_with(tmp_path, Host("loop", (sshd.route(host_key=other),)))
    lines = run_isolated(*ABORT, "--print-commands", state=tmp_path).stdout.splitlines()
    done = run_isolated("sh", "-c", lines[1], state=tmp_path)
    assert done.returncode == 255
    assert "verification failed" in done.stderr
