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

from stressor.cli.live.detach import words_of
from stressor.cli.live.serving import Pages, served
from stressor.cli.live.terminal import ENTER, LEAVE
from stressor.cli.run import run as run_verb
from stressor.main import stressor
from tests.cli.child import run
from tests.report import journals as j

pytestmark = pytest.mark.slow
STRESSOR = (sys.executable, "-m", "stressor")
A_RUN = """
import pathlib, sys
from stressor.cli.live.relay import open_live_screen
from stressor.cli.narrate import NonBlockingStream
direct = NonBlockingStream(sys.stderr)
with open_live_screen(pathlib.Path(sys.argv[1]), direct) as screen:
    for line in sys.stdin:
        screen.write(line.upper())
direct.write("VERDICT\\n")
direct.drain()
"""
"""Echoes its input in capitals."""


def written(folder: Path, items: list[j.Item], now_s: float) -> Path:
    """Write a journal whose run started `now_s` ago."""
    anchor = b"%f" % (time.clock_gettime(time.CLOCK_BOOTTIME) - now_s)
    (path := folder / "journal.jsonl").write_bytes(j.raw(items).replace(b"4242.0", anchor, 1))
    return path


def append(path: Path, items: list[j.Item]) -> None:
    with path.open("ab") as file:
        file.write(j.raw(items).partition(b"\n")[2])


@dataclass(slots=True)
class Terminal:
    fd: int
    process: subprocess.Popen[bytes]
    unread: str = ""

    def until(self, text: str) -> str:
        """Return the output before `text`."""
        end_s = time.monotonic() + 40.0
        while text not in self.unread:
            assert time.monotonic() < end_s, f"no {text!r} in {self.unread[-2000:]!r}"
            if select.select([self.fd], [], [], 0.2)[0]:
                self.unread += os.read(self.fd, 2**16).decode()
        before, _, self.unread = self.unread.partition(text)
        return before


@contextmanager
def terminal(*argv: str, **env: str) -> Iterator[Terminal]:
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(ours, (24, 80))
    known = {**os.environ, "TERM": "xterm", "CI": "", "NO_COLOR": "1", **env}
    # Tests that a script has put into the background inherit an ignored SIGINT.
    words = ("env", "--default-signal=INT", "setsid", "--ctty", *argv)
    with subprocess.Popen(words, stdin=theirs, stdout=theirs, stderr=theirs, env=known) as process:
        try:
            yield Terminal(ours, process)
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


def test_watch_follows_a_resize_and_a_run_to_its_end(tmp_path: Path) -> None:
    path = written(tmp_path, j.loading(), 8.0)
    with terminal(*STRESSOR, "watch", str(path), "--exit-code") as shown:
        shown.until(ENTER)
        shown.until("last 60 s")
        termios.tcsetwinsize(shown.fd, (10, 40))
        shown.until("stressor abort     Ctrl-~")
        append(path, j.aborted()[len(j.loading()) :])
        shown.until(LEAVE)
        shown.until("VERDICT   FAIL  exit code 99")
        assert shown.process.wait(20) == 99


def test_ctrl_c_gives_the_terminal_back(tmp_path: Path) -> None:
    with terminal(*STRESSOR, "watch", str(written(tmp_path, j.loading(), 8.0))) as shown:
        shown.until("Ctrl-C")
        os.write(shown.fd, b"\x03")
        shown.until(LEAVE)
        assert shown.process.wait(20) == 130


@pytest.mark.parametrize("env", [{"TERM": "dumb"}, {"CI": "true"}])
def test_a_log_gets_lines(tmp_path: Path, env: dict[str, str]) -> None:
    with terminal(*STRESSOR, "watch", str(written(tmp_path, j.loading(), 8.0)), **env) as shown:
        assert "\x1b" not in shown.until("phase=disk step=1/1")


@pytest.mark.ci
def test_i5_a_run_that_is_gone_has_not_passed(tmp_path: Path) -> None:
    path = written(tmp_path, j.loading(), 100.0)
    done = run(*STRESSOR, "watch", str(path), "--exit-code", "-o", "jsonl", state=tmp_path)
    said = [json.loads(line) for line in done.stdout.splitlines()]
    assert (done.returncode, said[-1]["exit_code"]) == (98, 98)


def test_one_frame_of_a_run_that_is_over_leads_to_its_verdict(tmp_path: Path) -> None:
    path = written(tmp_path, j.clean(), 100.0)
    done = run(*STRESSOR, "watch", str(path), "--once", state=tmp_path)
    assert "NEXT      stressor report" in done.stdout


def test_a_runs_screen_gives_way_to_its_lines_at_a_stop(tmp_path: Path) -> None:
    with terminal(sys.executable, "-c", A_RUN, str(tmp_path / "none-yet")) as shown:
        os.write(shown.fd, b"held back\n")
        assert "HELD BACK" not in shown.until("has not started")
        os.write(shown.fd, b"1.0s  abort  threshold\n")
        assert "HELD BACK" not in shown.until(LEAVE)
        assert "HELD BACK" in shown.until("ABORT  THRESHOLD")
        os.write(shown.fd, b"proof\n\x04")
        assert "PROOF" in shown.until("VERDICT")


def test_a_disk_that_hangs_freezes_no_screen(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "hangs")
    with terminal(sys.executable, "-c", A_RUN, str(tmp_path / "hangs")) as shown:
        os.write(shown.fd, b"a line\n")
        assert LEAVE in shown.until("A LINE")


def test_a_screen_that_dies_takes_no_later_line_along(tmp_path: Path) -> None:
    with terminal(sys.executable, "-c", A_RUN, str(tmp_path / "none-yet")) as shown:
        shown.until(ENTER)
        child = subprocess.check_output(("ps", "-o", "pid=", "--ppid", str(shown.process.pid)))
        os.kill(int(child), signal.SIGKILL)
        shown.until(LEAVE)
        os.write(shown.fd, b"a line\n\x04")
        assert "A LINE" in shown.until("VERDICT")


def test_a_terminal_that_takes_nothing_holds_no_run(tmp_path: Path) -> None:
    with terminal(sys.executable, "-c", A_RUN, str(tmp_path / "none-yet")) as shown:
        shown.until(ENTER)
        os.write(shown.fd, b"\x13a line\n\x04")  # Ctrl-S
        assert shown.process.wait(30) == 0


def status_of(link: str, body: bytes | None = None) -> tuple[int, str]:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with direct.open(link, body, timeout=20) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, ""


def test_a_page_is_for_who_has_the_link_and_holds_nobody(tmp_path: Path) -> None:
    path = written(tmp_path, j.loading(), 7.0)
    with socket.socket() as idle:
        with served(Pages(path).now, 0) as link:
            assert "<title>RUNNING" in status_of(link)[1]
            assert [status_of(one)[0] for one in (link[:-1], link.rpartition("/")[0])] == [404, 404]
            assert status_of(link, b"abort")[0] == 501
            append(path, j.aborted()[len(j.loading()) :])
            idle.connect(("127.0.0.1", urlsplit(link).port))
            assert "<title>FAIL" in status_of(link)[1]
        assert not select.select([idle], [], [], 0)[0], "shutdown waited for the idle connection"


def test_an_open_tab_holds_no_watch(tmp_path: Path) -> None:
    path = written(tmp_path, j.loading(), 7.0)
    argv = (*STRESSOR, "watch", str(path), "--serve", "--exit-code", "--plain")
    with terminal(*argv) as shown, socket.socket() as tab:
        shown.until("PAGE      ")
        link = urlsplit(shown.until("\r"))
        tab.connect((str(link.hostname), link.port))
        tab.sendall(b"GET /")
        append(path, j.aborted()[len(j.loading()) :])
        shown.until("VERDICT")
        assert (link.hostname, shown.process.wait(30)) == ("127.0.0.1", 99)


def test_a_detached_run_is_told_all_that_was_typed() -> None:
    typed = ["--accept", "a=-d", "--accept", "b=c d", "--reason", "-d", "--plain", __file__]
    top = stressor.make_context("stressor", ["-vv", "--log-file", "f", "run"])
    words = list(words_of(run_verb.make_context("run", ["-d", *typed], top), without=("detach",)))
    assert stressor.make_context("stressor", words[:]).params == top.params
    again = run_verb.make_context("run", words[words.index("run") + 1 :])
    assert again.params == run_verb.make_context("run", typed).params


def test_a_detached_run_that_is_refused_says_so(tmp_path: Path) -> None:
    done = run(*STRESSOR, "run", "-d", __file__, "--accept", "nothing", state=tmp_path)
    assert (done.returncode, done.stdout) == (2, "")
    assert "--accept" in done.stderr


def test_the_simulated_demo_is_no_run_among_the_real_ones(tmp_path: Path) -> None:
    done = run(*STRESSOR, "demo", "--simulated", state=tmp_path)
    assert done.returncode == 0, done.stderr
    assert "ABORT etcd_wal_fsync_slow_count at mgmt-1" in done.stdout
    assert "SIMULATED" in next(tmp_path.rglob("report.html")).read_text()
    assert "no run in" in run(*STRESSOR, "report", state=tmp_path).stderr
