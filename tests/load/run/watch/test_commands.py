"""`watch`, the screen of `run`, `--detach` and the simulated demo, as processes on terminals."""

import json
import os
import pty
import select
import signal
import socket
import subprocess
import sys
import termios
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from stressor.load.run.watch.server import serve_page
from stressor.load.run.watch.terminal import ENTER_ALT_SCREEN, LEAVE_ALT_SCREEN
from stressor.measure.report.live.page import LivePage
from tests.support import journals
from tests.support.child_process import run_isolated

pytestmark = pytest.mark.slow
STRESSOR = (sys.executable, "-m", "stressor")
FAKE_RUN = """
import pathlib, sys
from stressor.load.run.tui import open_live_screen
from stressor.load.run.progress import NonBlockingStream
direct = NonBlockingStream(sys.stderr)
with open_live_screen(pathlib.Path(sys.argv[1]), direct) as screen:
    for line in sys.stdin:
        screen.write(line.upper())
direct.write("VERDICT\\n")
direct.drain()
"""
"""Echoes its input in capitals."""


def write_journal(folder: Path, items: list[journals.Item], now_s: float) -> Path:
    """Write a journal whose run started `now_s` ago."""
    old, new = b"%.1f" % journals.HEADER.anchor_unix_s, b"%f" % (time.time() - now_s)
    (path := folder / "journal.jsonl").write_bytes(journals.encode_journal(items).replace(old, new, 1))
    return path


def append_records(path: Path, items: list[journals.Item]) -> None:
    with path.open("ab") as file:
        file.write(journals.encode_journal(items).partition(b"\n")[2])


@dataclass(slots=True)
class Terminal:
    fd: int
    process: subprocess.Popen[bytes]
    unread: str = ""

    def read_until(self, text: str) -> str:
        """Return the output before `text`."""
        end_s = time.monotonic() + 40.0
        while text not in self.unread:
            assert time.monotonic() < end_s, f"no {text!r} in {self.unread[-2000:]!r}"
            if select.select([self.fd], [], [], 0.2)[0]:
                self.unread += os.read(self.fd, 2**16).decode(errors="replace")
        before, _, self.unread = self.unread.partition(text)
        return before


@contextmanager
def open_terminal(*argv: str, **env: str) -> Iterator[Terminal]:
    master_fd, slave_fd = pty.openpty()
    termios.tcsetwinsize(master_fd, (24, 80))
    full_env = {**os.environ, "TERM": "xterm", "CI": "", "NO_COLOR": "1", **env}
    # Tests that a script has put into the background inherit an ignored SIGINT.
    args = ("env", "--default-signal=INT", "setsid", "--ctty", *argv)
    with subprocess.Popen(args, stdin=slave_fd, stdout=slave_fd, stderr=slave_fd, env=full_env) as process:
        try:
            yield Terminal(master_fd, process)
        finally:
            process.kill()
            os.close(master_fd)
            os.close(slave_fd)


def test_watch_follows_a_resize_and_a_run_to_its_end(tmp_path: Path) -> None:
    path = write_journal(tmp_path, journals.build_loading_run(), 8.0)
    with open_terminal(*STRESSOR, "watch", str(path), "--exit-code") as session:
        session.read_until(ENTER_ALT_SCREEN)
        session.read_until("last 60 s")
        termios.tcsetwinsize(session.fd, (10, 40))
        session.read_until("stressor abort     Ctrl-~")
        append_records(path, journals.build_aborted_run()[len(journals.build_loading_run()) :])
        session.read_until(LEAVE_ALT_SCREEN)
        session.read_until("VERDICT   FAIL  exit code 99")
        assert session.process.wait(20) == 99


def test_ctrl_c_restores_the_terminal(tmp_path: Path) -> None:
    with open_terminal(*STRESSOR, "watch", str(write_journal(tmp_path, journals.build_loading_run(), 8.0))) as session:
        session.read_until("Ctrl-C")
        os.write(session.fd, b"\x03")
        session.read_until(LEAVE_ALT_SCREEN)
        assert session.process.wait(20) == 130


@pytest.mark.parametrize("env", [{"TERM": "dumb"}, {"CI": "true"}])
def test_dumb_terminal_and_ci_get_plain_lines(tmp_path: Path, env: dict[str, str]) -> None:
    with open_terminal(
        *STRESSOR, "watch", str(write_journal(tmp_path, journals.build_loading_run(), 8.0)), **env
    ) as session:
        assert "\x1b" not in session.read_until("phase=disk step=1/1")


@pytest.mark.ci
def test_i5_dead_run_exits_with_98(tmp_path: Path) -> None:
    path = write_journal(tmp_path, journals.build_loading_run(), 100.0)
    done = run_isolated(*STRESSOR, "watch", str(path), "--exit-code", "-o", "jsonl", state=tmp_path)
    records = [json.loads(line) for line in done.stdout.splitlines()]
    assert (done.returncode, records[-1]["exit_code"]) == (98, 98)


def test_once_on_a_finished_run_points_to_the_report(tmp_path: Path) -> None:
    path = write_journal(tmp_path, journals.build_passed_run(), 100.0)
    done = run_isolated(*STRESSOR, "watch", str(path), "--once", state=tmp_path)
    assert "NEXT      stressor report" in done.stdout


def test_live_screen_switches_to_lines_at_a_stop(tmp_path: Path) -> None:
    with open_terminal(sys.executable, "-c", FAKE_RUN, str(tmp_path / "none-yet")) as session:
        os.write(session.fd, b"held back\n")
        assert "HELD BACK" not in session.read_until("has not started")
        os.write(session.fd, b"1.0s  abort  threshold\n")
        assert "HELD BACK" not in session.read_until(LEAVE_ALT_SCREEN)
        assert "HELD BACK" in session.read_until("ABORT  THRESHOLD")
        os.write(session.fd, b"proof\n\x04")
        assert "PROOF" in session.read_until("VERDICT")


def test_hung_disk_does_not_freeze_the_screen(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "hangs")
    with open_terminal(sys.executable, "-c", FAKE_RUN, str(tmp_path / "hangs")) as session:
        os.write(session.fd, b"a line\n")
        assert LEAVE_ALT_SCREEN in session.read_until("A LINE")


def test_lines_are_still_shown_after_the_screen_process_dies(tmp_path: Path) -> None:
    with open_terminal(sys.executable, "-c", FAKE_RUN, str(tmp_path / "none-yet")) as session:
        session.read_until(ENTER_ALT_SCREEN)
        child = subprocess.check_output(("ps", "-o", "pid=", "--ppid", str(session.process.pid)))
        os.kill(int(child), signal.SIGKILL)
        session.read_until(LEAVE_ALT_SCREEN)
        os.write(session.fd, b"a line\n\x04")
        assert "A LINE" in session.read_until("VERDICT")


def test_blocked_terminal_does_not_delay_the_exit(tmp_path: Path) -> None:
    with open_terminal(sys.executable, "-c", FAKE_RUN, str(tmp_path / "none-yet")) as session:
        session.read_until(ENTER_ALT_SCREEN)
        os.write(session.fd, b"\x13a line\n\x04")  # Ctrl-S
        assert session.process.wait(30) == 0


def fetch_page(link: str, body: bytes | None = None) -> tuple[int, str]:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with direct.open(link, body, timeout=20) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, ""


def test_page_needs_the_secret_url_and_does_not_delay_shutdown(tmp_path: Path) -> None:
    path = write_journal(tmp_path, journals.build_loading_run(), 7.0)
    with socket.socket() as idle:
        with serve_page(LivePage(path).render_current, 0) as link:
            assert "<title>RUNNING" in fetch_page(link)[1]
            assert [fetch_page(url)[0] for url in (link[:-1], link.rpartition("/")[0])] == [404, 404]
            assert fetch_page(link, b"abort")[0] == 501
            append_records(path, journals.build_aborted_run()[len(journals.build_loading_run()) :])
            idle.connect(("127.0.0.1", urlsplit(link).port))
            assert "<title>Stopped safely" in fetch_page(link)[1]
        assert not select.select([idle], [], [], 0)[0], "shutdown waited for the idle connection"


def test_open_connection_does_not_delay_watch(tmp_path: Path) -> None:
    path = write_journal(tmp_path, journals.build_loading_run(), 7.0)
    argv = (*STRESSOR, "watch", str(path), "--serve", "--exit-code", "--plain")
    with open_terminal(*argv) as session, socket.socket() as tab:
        session.read_until("PAGE      ")
        link = urlsplit(session.read_until("\r"))
        tab.connect((str(link.hostname), link.port))
        tab.sendall(b"GET /")
        append_records(path, journals.build_aborted_run()[len(journals.build_loading_run()) :])
        session.read_until("VERDICT")
        assert (link.hostname, session.process.wait(30)) == ("127.0.0.1", 99)


def test_refused_detached_run_prints_the_error(tmp_path: Path) -> None:
    done = run_isolated(*STRESSOR, "run", "-d", __file__, "--accept", "nothing", state=tmp_path)
    assert (done.returncode, done.stdout) == (2, "")
    assert "--accept" in done.stderr


def test_simulated_demo_is_not_listed_as_a_real_run(tmp_path: Path) -> None:
    done = run_isolated(*STRESSOR, "demo", "--simulated", state=tmp_path)
    assert done.returncode == 0, done.stderr
    assert "ABORT etcd_wal_fsync_slow_count at mgmt-1" in done.stdout
    assert "confirming 2.49 cores" in " ".join(done.stdout.split())
    assert "SIMULATED 1. CPU: " in done.stdout
    assert ["SIMULATED" in page.read_text() for page in tmp_path.rglob("report.html")] == [True, True]
    assert "no run in" in run_isolated(*STRESSOR, "report", state=tmp_path).stderr
