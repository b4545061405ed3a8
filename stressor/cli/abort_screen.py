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
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TextIO

from stressor.remote.child import Child

WIDTH = 64
"""Columns that fit on a phone screen."""
DRAIN_S = 2.0
"""Time allowed for flushing output after the budget has expired."""
_DETAIL_LINES = 4
_LOGS = "aborts"


@dataclass(slots=True)
class Sink:
    """Writes text in order from a background thread, which calls `open_fd` on first use."""

    descend: Callable[[], int]
    failure: str | None = field(default=None, init=False)
    _waiting: "queue.SimpleQueue[bytes | threading.Event]" = field(default_factory=queue.SimpleQueue, init=False)

    def start(self) -> "Sink":
        threading.Thread(target=self._write, name="abort-out", daemon=True).start()
        return self

    def put(self, text: str) -> None:
        """Queue `text` without blocking."""
        self._waiting.put(text.encode("ascii", "replace"))

    def drained(self, deadline_s: float) -> bool:
        """Wait until all queued text is written or dropped. Return False on timeout."""
        done = threading.Event()
        self._waiting.put(done)
        return done.wait(max(0.0, deadline_s))

    def _write(self) -> None:
        fd = -1
        while True:
            item = self._waiting.get()
            if isinstance(item, threading.Event):
                item.set()
            elif self.failure is None:
                try:
                    fd = self.descend() if fd < 0 else fd
                    _write_all(fd, item)
                except (OSError, ValueError) as error:
                    self.failure = getattr(error, "strerror", None) or str(error)


def _write_all(fd: int, data: bytes) -> None:
    """Write all of `data`, even if another process made the descriptor non-blocking."""
    view, room = memoryview(data), select.poll()
    room.register(fd, select.POLLOUT)
    while view:
        try:
            view = view[os.write(fd, view) :]
        except BlockingIOError:
            room.poll()


def stream(one: TextIO | None) -> Sink:
    """Start a writer on the stream's descriptor.

    It bypasses the buffer, because interpreter exit would wait for a buffer lock that a blocked writer holds.
    """

    def descend() -> int:
        if one is None:
            raise ValueError("closed")
        return one.fileno()

    return Sink(descend).start()


def log_path(state: Path, now_unix_s: float, pid: int) -> Path:
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now_unix_s))
    return state / _LOGS / f"{stamp}-{pid}.log"


_KEEPER = 'umask 077; mkdir -p -- "${1%/*}" && set -C && exec cat >"$1"'


@dataclass(slots=True)
class LogFile:
    """A new log file of mode 0600, written by a child process that also creates its directory.

    A thread blocked on a hung disk would keep this process from exiting and delivering its exit code.
    """

    path: Path
    _child: Child | None = field(default=None, init=False)
    _way: Sink = field(init=False)
    _over: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self._way = Sink(self._begin).start()

    def put(self, text: str) -> None:
        """Queue `text` without blocking."""
        if not self._over:
            self._way.put(text)

    def failure(self) -> str | None:
        """Return the write error, if one is known."""
        if self._way.failure is None or self._child is None or self._child.stderr is None:
            return self._way.failure
        # The pipe is broken, so the child has exited and reading its stderr cannot block.
        said = self._child.stderr.read().decode("utf-8", "replace").strip()
        return said.rpartition(": ")[2] or self._way.failure

    def finish(self, deadline_s: float) -> None:
        """Stop accepting text and wait up to `deadline_s` for queued text to reach the file."""
        self._over, end_s = True, time.monotonic() + deadline_s
        if self._way.drained(deadline_s) and self._child is not None:
            assert self._child.stdin is not None
            self._child.stdin.close()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._child.wait(max(0.0, end_s - time.monotonic()))

    def _begin(self) -> int:
        pipe = subprocess.PIPE
        self._child = subprocess.Popen(
            ("sh", "-c", _KEEPER, "stressor-log", str(self.path)),
            stdin=pipe,
            stdout=subprocess.DEVNULL,
            stderr=pipe,
            start_new_session=True,
            bufsize=0,
        )
        assert self._child.stdin is not None
        return self._child.stdin.fileno()


@dataclass(slots=True)
class Screen:
    """Prints and logs lines of at most WIDTH columns.

    With `as_json`, lines go to stderr and stdout carries only the JSON result. `column` is the width of the longest
    host name, so that truncation never makes two hosts look alike.
    """

    started_s: float
    as_json: bool = False
    column: int = 12
    _log: LogFile | None = field(default=None, init=False)
    _said: list[str] = field(default_factory=list, init=False)
    _screen: Sink = field(init=False)
    _object: Sink = field(init=False)

    def __post_init__(self) -> None:
        self._object = stream(sys.stdout)
        self._screen = stream(sys.stderr) if self.as_json else self._object

    def log_to(self, log: LogFile) -> None:
        """Attach the log file and replay earlier lines to it."""
        self._log = log
        for line in self._said:
            log.put(line)

    def now_s(self) -> float:
        return time.monotonic() - self.started_s

    def say(self, text: str) -> None:
        """Print one line, truncated to WIDTH."""
        line = text[:WIDTH] + "\n"
        self._screen.put(line)
        stamped = f"{time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())} {line}"
        if self._log is None:
            self._said.append(stamped)
        else:
            self._log.put(stamped)

    def say_all(self, head: str, text: str) -> None:
        """Print `text` after `head`, or wrapped below it: truncation could cut off a host key fingerprint."""
        if len(head) + len(text) <= WIDTH:
            self.say(head + text)
            return
        self.say(head.rstrip())
        import textwrap

        for line in textwrap.wrap(text, WIDTH - 7)[:_DETAIL_LINES]:
            self.say(f"       {line}")

    def say_of_log(self) -> None:
        failure = None if self._log is None else self._log.failure()
        if failure is not None:
            self.say(f"log    not written: {failure}")

    def put_object(self, text: str) -> None:
        self._object.put(text)

    def drain(self, deadline_s: float) -> None:
        """Wait up to `deadline_s` in total for the terminal and the log to be flushed."""
        end_s = self.now_s() + deadline_s
        for sink in (self._screen, self._object):
            sink.drained(end_s - self.now_s())
        if self._log is not None:
            self._log.finish(min(1.0, max(0.1, end_s - self.now_s())))
