"""Non-blocking terminal and log output for an abort.

Each destination has a writer thread, and the log also has a child process. A closed terminal, a blocked pipe or a full
disk can lose output but cannot affect the kill or the exit code.
"""

import contextlib
import os
import queue
import select
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TextIO

from stressor.access.ssh.process import ChildProcess

WIDTH = 64
"""Columns that fit on a phone screen."""
DRAIN_S = 2.0
"""Time allowed for flushing output after the budget has expired."""
_DETAIL_LINES = 4
_MAX_HOST_WIDTH = 39
"""The length of a full IPv6 address."""
_LOG_DIR = "aborts"


@dataclass(slots=True)
class BackgroundWriter:
    """Writes text in order from a background thread, which calls `open_fd` on first use."""

    open_fd: Callable[[], int]
    failure: str | None = field(default=None, init=False)
    _queue: queue.SimpleQueue[bytes | threading.Event] = field(default_factory=queue.SimpleQueue, init=False)

    def start(self) -> BackgroundWriter:
        threading.Thread(target=self._write_loop, name="abort-out", daemon=True).start()
        return self

    def put(self, text: str) -> None:
        """Queue `text` without blocking."""
        # ASCII includes the line ends, and the escape sequences of the live screen.
        visible = "".join(c if c.isascii() or c.isprintable() else "?" for c in text)
        self._queue.put(visible.encode(sys.getfilesystemencoding(), "replace"))

    def wait_until_flushed(self, deadline_s: float) -> bool:
        """Wait until all queued text is written or dropped. Return False on timeout."""
        done = threading.Event()
        self._queue.put(done)
        return done.wait(max(0.0, deadline_s))

    def _write_loop(self) -> None:
        fd = -1
        while True:
            item = self._queue.get()
            if isinstance(item, threading.Event):
                item.set()
            elif self.failure is None:
                try:
                    fd = self.open_fd() if fd < 0 else fd
                    _write_all(fd, item)
                except (OSError, ValueError) as error:
                    self.failure = getattr(error, "strerror", None) or str(error)


def _write_all(fd: int, data: bytes) -> None:
    """Write all of `data`, even if another process made the descriptor non-blocking."""
    view, poller = memoryview(data), select.poll()
    poller.register(fd, select.POLLOUT)
    while view:
        try:
            view = view[os.write(fd, view) :]
        except BlockingIOError:
            poller.poll()


def start_stream_writer(file: TextIO | None) -> BackgroundWriter:
    """Start a writer on the stream's descriptor.

    It bypasses the buffer, because interpreter exit would wait for a buffer lock that a blocked writer holds.
    """

    def get_fd() -> int:
        if file is None:
            raise ValueError("closed")
        return file.fileno()

    return BackgroundWriter(get_fd).start()


def get_abort_log_path(state: Path, now_unix_s: float, pid: int) -> Path:
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now_unix_s))
    return state / _LOG_DIR / f"{stamp}-{pid}.log"


_LOG_WRITER_SCRIPT = 'umask 077; mkdir -p -- "${1%/*}" && set -C && exec cat >"$1"'


@dataclass(slots=True)
class AbortLog:
    """A new log file of mode 0600, written by a child process that also creates its directory.

    A thread blocked on a hung disk would keep this process from exiting and delivering its exit code.
    """

    path: Path
    _child: ChildProcess | None = field(default=None, init=False)
    _writer: BackgroundWriter = field(init=False)
    _is_closed: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self._writer = BackgroundWriter(self._start_child).start()

    def put(self, text: str) -> None:
        """Queue `text` without blocking."""
        if not self._is_closed:
            self._writer.put(text)

    def get_error(self) -> str | None:
        """Return the write error, if one is known."""
        if self._writer.failure is None or self._child is None or self._child.stderr is None:
            return self._writer.failure
        # The pipe is broken, so the child has exited and reading its stderr cannot block.
        stderr = self._child.stderr.read().decode("utf-8", "replace").strip()
        return stderr.rpartition(": ")[2] or self._writer.failure

    def finish(self, deadline_s: float) -> None:
        """Stop accepting text and wait up to `deadline_s` for queued text to reach the file."""
        self._is_closed, end_s = True, time.monotonic() + deadline_s
        if self._writer.wait_until_flushed(deadline_s) and self._child is not None:
            assert self._child.stdin is not None
            self._child.stdin.close()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._child.wait(max(0.0, end_s - time.monotonic()))

    def _start_child(self) -> int:
        pipe = subprocess.PIPE
        self._child = subprocess.Popen(
            ("sh", "-c", _LOG_WRITER_SCRIPT, "stressor-log", str(self.path)),
            stdin=pipe,
            stdout=subprocess.DEVNULL,
            stderr=pipe,
            start_new_session=True,
            bufsize=0,
        )
        assert self._child.stdin is not None
        return self._child.stdin.fileno()


@dataclass(slots=True)
class AbortConsole:
    """Prints and logs lines of at most WIDTH columns, except that paths and commands stay whole.

    With `as_json`, lines go to stderr and stdout carries only the JSON result. `column` is the width of the longest
    host name, so that truncation never makes two hosts look alike.
    """

    started_s: float
    as_json: bool = False
    column: int = 12
    _log: AbortLog | None = field(default=None, init=False)
    _unlogged_lines: list[str] = field(default_factory=list, init=False)
    _text_writer: BackgroundWriter = field(init=False)
    _json_writer: BackgroundWriter = field(init=False)

    def __post_init__(self) -> None:
        self._json_writer = start_stream_writer(sys.stdout)
        self._text_writer = start_stream_writer(sys.stderr) if self.as_json else self._json_writer

    def attach_log(self, log: AbortLog) -> None:
        """Attach the log file and replay earlier lines to it."""
        self._log = log
        for line in self._unlogged_lines:
            log.put(line)

    def fit_host_names(self, names: Iterable[str]) -> None:
        """Widen the host column for these names."""
        longest = max(map(len, names), default=0)
        self.column = min(_MAX_HOST_WIDTH, max(self.column, longest))

    def now_s(self) -> float:
        return time.monotonic() - self.started_s

    def print_line(self, text: str) -> None:
        """Print one line, truncated to WIDTH."""
        self.print_command(text[:WIDTH])

    def print_command(self, text: str) -> None:
        """Print one whole line, even if it is too wide: a cut or wrapped command could not be pasted."""
        line = text + "\n"
        self._text_writer.put(line)
        stamped = f"{time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())} {line}"
        if self._log is None:
            self._unlogged_lines.append(stamped)
        else:
            self._log.put(stamped)

    def print_wrapped(self, head: str, text: str) -> None:
        """Print `text` after `head`, or wrapped below it: truncation could cut off a host key fingerprint."""
        if len(head) + len(text) <= WIDTH:
            self.print_line(head + text)
            return
        # The head may be a fence command. Cut short, it could power off another machine.
        self.print_command(head.rstrip())
        import textwrap

        for line in textwrap.wrap(text, WIDTH - 7, break_long_words=False, break_on_hyphens=False)[:_DETAIL_LINES]:
            self.print_command(f"       {line}")

    def print_log_error(self) -> None:
        failure = None if self._log is None else self._log.get_error()
        if failure is not None:
            self.print_line(f"log    not written: {failure}")

    def print_json(self, text: str) -> None:
        self._json_writer.put(text)

    def drain(self, deadline_s: float) -> None:
        """Wait up to `deadline_s` in total for the terminal and the log to be flushed."""
        end_s = self.now_s() + deadline_s
        for writer in (self._text_writer, self._json_writer):
            writer.wait_until_flushed(end_s - self.now_s())
        if self._log is not None:
            self._log.finish(min(1.0, max(0.1, end_s - self.now_s())))
