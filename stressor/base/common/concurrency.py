"""Threading helpers: deadlines, calls with a timeout, a concurrency limiter and selectable events."""

import contextlib
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

GRACE_S = 0.15
"""How long a call may overrun its deadline before it is abandoned. Most calls notice the deadline themselves, and
abandoning one costs the connection."""
_CLOCK_ID = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""`abort` may be typed on any laptop, and macOS has no CLOCK_BOOTTIME."""
_EVENT_TOKEN = (1).to_bytes(8, sys.byteorder)
"""An eventfd is written and read as one 8-byte integer."""


def now_s() -> float:
    """Return seconds on a monotonic clock. On Linux it is CLOCK_BOOTTIME, which keeps counting during suspend."""
    return time.clock_gettime(_CLOCK_ID)


@dataclass(slots=True)
class Deadline:
    """A point in time on the clock of `now_s`, and the start of the wait for it."""

    started_s: float
    at_s: float

    @classmethod
    def after(cls, seconds: float) -> Deadline:
        start = now_s()
        return cls(start, start + seconds)

    def remaining_s(self) -> float:
        """Return the seconds remaining, never below 0."""
        return max(0.0, self.at_s - now_s())

    def is_expired(self) -> bool:
        return self.remaining_s() <= 0.0

    def elapsed_s(self) -> float:
        return now_s() - self.started_s

    def observe_output(self, output: bytearray) -> None:
        """Receive a command's output so far. A subclass may move the deadline if the output shows progress."""


class DeadlineExceeded(Exception):
    """A call did not return by its deadline and was abandoned."""


class TimedCall[T]:
    """A call on a daemon thread that is abandoned at a deadline.

    paramiko can block forever (on the reply to an exec request, or a write to a full socket), so it must not run on the
    caller's thread. `discard` receives a late result, for example to close a connection.
    """

    def __init__(self, work: Callable[[], T], discard: Callable[[T], None] | None = None) -> None:
        self._work = work
        self._discard = discard
        self._lock = threading.Lock()
        self._done = threading.Event()
        self._abandoned = False
        self._value: T | None = None
        self._error: BaseException | None = None

    def wait(self, deadline: Deadline) -> T:
        """Return the call's value or raise its exception. Raises DeadlineExceeded `GRACE_S` after the deadline."""
        threading.Thread(target=self._run, name="stressor-remote", daemon=True).start()
        while not self._done.wait(deadline.remaining_s() + GRACE_S):
            # The deadline may have moved during the wait.
            if now_s() >= deadline.at_s + GRACE_S / 2 and self._try_abandon():
                raise DeadlineExceeded
        if self._error is not None:
            raise self._error
        return self._value  # type: ignore[return-value]  # set whenever _error is not

    def _try_abandon(self) -> bool:
        with self._lock:
            self._abandoned = not self._done.is_set()
            return self._abandoned

    def _run(self) -> None:
        value: T | None = None
        error: BaseException | None = None
        try:
            value = self._work()
        except BaseException as caught:  # noqa: BLE001  re-raised in the waiting thread
            error = caught
        with self._lock:
            self._value, self._error = value, error
            self._done.set()
            late = self._abandoned and error is None
        if late and self._discard is not None:
            self._discard(value)  # type: ignore[arg-type]  # without an error it is a T


Clock = Callable[[], float]
HANG_FACTOR = 3.0
"""A holder counts as hung after this multiple of the slowest one that made progress. If all are slow, the machine is
busy, and admitting more would make it worse."""


class ConcurrencyLimiter:
    """Limits concurrent operations that may hang.

    With a semaphore, hung holders would block all others although they use none of the scarce resource. Here a slot
    stops counting toward `limit` after `hang_after_s`, or HANG_FACTOR times the slowest observed progress.
    """

    def __init__(self, limit: int, hang_after_s: float, now_s: Clock = time.monotonic) -> None:
        self._limit, self._hang_after_s, self._now_s = limit, hang_after_s, now_s
        self._started_s: dict[object, float] = {}
        self._changed = threading.Condition()

    @contextmanager
    def acquire_slot(self, wait_s: float | None = None) -> Iterator[Callable[[], None]]:
        """Wait for a slot and hold it. Raises TimeoutError after `wait_s` without one.

        Yields a callback with which the holder reports progress, which restarts its timer.
        """
        token = object()
        self._wait_for_slot(token, None if wait_s is None else self._now_s() + wait_s)
        try:
            yield lambda: self._record_progress(token)
        finally:
            with self._changed:
                del self._started_s[token]
                self._changed.notify()

    def _wait_for_slot(self, token: object, until_s: float | None) -> None:
        with self._changed:
            while True:
                now_s = self._now_s()
                ends_s = sorted(started_s + self._hang_after_s for started_s in self._started_s.values())
                active = [end_s for end_s in ends_s if end_s > now_s]
                if len(active) < self._limit:
                    self._started_s[token] = now_s
                    # Wake the next waiter too: several slots can expire at the same moment.
                    self._changed.notify()
                    return
                if until_s is not None and until_s <= now_s:
                    # Pass on a notification that this waiter may have consumed.
                    self._changed.notify()
                    raise TimeoutError(f"all {len(active)} slots are in use")
                ends_s = active if until_s is None else [active[0], until_s]
                self._changed.wait(min(ends_s) - now_s)

    def _record_progress(self, token: object) -> None:
        with self._changed:
            now_s = self._now_s()
            self._hang_after_s = max(self._hang_after_s, HANG_FACTOR * (now_s - self._started_s[token]))
            self._started_s[token] = now_s


@dataclass(frozen=True, slots=True)
class WakeupPipe:
    """A self-pipe that wakes a thread in `select`. `reader` is readable from `wake` until `drain`."""

    reader: int
    writer: int

    @classmethod
    def create(cls) -> WakeupPipe:
        reader, writer = os.pipe()  # macOS has no pipe2.
        os.set_blocking(reader, False)
        os.set_blocking(writer, False)
        return cls(reader, writer)

    def wake(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.write(self.writer, b"\0")

    def drain(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(self.reader, 4096)

    def close(self) -> None:
        os.close(self.reader)
        os.close(self.writer)


class SelectableEvent(threading.Event):
    """An event whose file descriptor is readable while it is set, for loops that wait on many channels."""

    def __init__(self) -> None:
        super().__init__()
        self._lock = threading.Lock()
        # Each SSH channel has an event, and an eventfd takes one descriptor instead of two. macOS has none.
        if hasattr(os, "eventfd"):
            self._reader = self._writer = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        else:
            pipe = WakeupPipe.create()
            self._reader, self._writer = pipe.reader, pipe.writer
        self._closed = False

    def fileno(self) -> int:
        return self._reader

    def set(self) -> None:
        with self._lock:
            if not self._closed and not self.is_set():
                os.write(self._writer, _EVENT_TOKEN)
            super().set()

    def clear(self) -> None:
        with self._lock:
            if not self._closed:
                with contextlib.suppress(BlockingIOError):
                    os.read(self._reader, len(_EVENT_TOKEN))
            super().clear()

    def close(self) -> None:
        """Close the descriptors. Idempotent."""
        with self._lock:
            if not self._closed:
                self._closed = True
                for descriptor in {self._reader, self._writer}:
                    os.close(descriptor)
