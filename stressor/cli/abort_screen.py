"""What an abort says, and where: a screen that may take nothing, and a log on a disk that may hang.

Each has a thread of its own, and the log a child as well; saying something never waits. A terminal
that was closed, a pipe that nobody reads or a full disk costs lines, never the kill and never the
exit code.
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
"""Columns of a phone."""
DRAIN_S = 2.0
"""What a screen that takes nothing costs at the end, where the budget is over already."""
_DETAIL_LINES = 4
_LOGS = "aborts"


@dataclass(slots=True)
class Sink:
    """Writes what it is given, in order, in a thread. `descend` opens the way, in that thread."""

    descend: Callable[[], int]
    failure: str | None = field(default=None, init=False)
    _waiting: "queue.SimpleQueue[bytes | threading.Event]" = field(default_factory=queue.SimpleQueue, init=False)

    def start(self) -> "Sink":
        threading.Thread(target=self._write, name="abort-out", daemon=True).start()
        return self

    def put(self, text: str) -> None:
        """Give it `text`; returns at once."""
        self._waiting.put(text.encode("ascii", "replace"))

    def drained(self, deadline_s: float) -> bool:
        """Whether all that was put is written, or lost for good, within `deadline_s`."""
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
    """All of it, also where whoever shares the descriptor has made it non-blocking."""
    view, room = memoryview(data), select.poll()
    room.register(fd, select.POLLOUT)
    while view:
        try:
            view = view[os.write(fd, view) :]
        except BlockingIOError:
            room.poll()


def stream(one: TextIO | None) -> Sink:
    """Writes to the descriptor of a stream, past its buffer: a lock that a stuck writer holds would
    be waited for when the process ends."""

    def descend() -> int:
        if one is None:
            raise ValueError("closed")
        return one.fileno()

    return Sink(descend).start()


def log_path(state: Path, now_unix_s: float, pid: int) -> Path:
    """The log of the abort of this process."""
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now_unix_s))
    return state / _LOGS / f"{stamp}-{pid}.log"


_KEEPER = 'umask 077; mkdir -p -- "${1%/*}" && set -C && exec cat >"$1"'


@dataclass(slots=True)
class LogFile:
    """A new file of mode 0600, whose folder is made, too. A child writes it: no process can end
    while one of its threads waits for a disk that hangs, and somebody waits for our exit code."""

    path: Path
    _child: Child | None = field(default=None, init=False)
    _way: Sink = field(init=False)
    _over: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self._way = Sink(self._begin).start()

    def put(self, text: str) -> None:
        """Give it `text`; returns at once."""
        if not self._over:
            self._way.put(text)

    def failure(self) -> str | None:
        """Why it is not written, as far as that is known."""
        if self._way.failure is None or self._child is None or self._child.stderr is None:
            return self._way.failure
        # It takes nothing any more, so it has ended, and these were its last words.
        said = self._child.stderr.read().decode("utf-8", "replace").strip()
        return said.rpartition(": ")[2] or self._way.failure

    def finish(self, deadline_s: float) -> None:
        """Wait, at most so long, until all that was put is in the file. It takes nothing more."""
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
    """Says lines of at most WIDTH columns, and logs them. `as_json`: stdout is for the ending
    alone, and the lines go to stderr. `column` is as wide as the longest host's name: two hosts
    must not read the same."""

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
        """From now on, and what was said before."""
        self._log = log
        for line in self._said:
            log.put(line)

    def now_s(self) -> float:
        return time.monotonic() - self.started_s

    def say(self, text: str) -> None:
        """One line, cut at WIDTH."""
        line = text[:WIDTH] + "\n"
        self._screen.put(line)
        stamped = f"{time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())} {line}"
        if self._log is None:
            self._said.append(stamped)
        else:
            self._log.put(stamped)

    def say_all(self, head: str, text: str) -> None:
        """`text` beside `head`, or below it where it does not fit: what is cut off could be the
        fingerprint that somebody has to compare."""
        if len(head) + len(text) <= WIDTH:
            self.say(head + text)
            return
        self.say(head.rstrip())
        import textwrap

        for line in textwrap.wrap(text, WIDTH - 7)[:_DETAIL_LINES]:
            self.say(f"       {line}")

    def say_of_log(self) -> None:
        """That the log could not be written, where that is known by now."""
        failure = None if self._log is None else self._log.failure()
        if failure is not None:
            self.say(f"log    not written: {failure}")

    def put_object(self, text: str) -> None:
        """The ending, for programs, to stdout."""
        self._object.put(text)

    def drain(self, deadline_s: float) -> None:
        """Give the screen and the log, together, at most `deadline_s` to take what was said; then
        let the process end, whatever they do."""
        end_s = self.now_s() + deadline_s
        for sink in (self._screen, self._object):
            sink.drained(end_s - self.now_s())
        if self._log is not None:
            self._log.finish(min(1.0, max(0.1, end_s - self.now_s())))
