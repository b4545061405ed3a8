"""Threading helpers: deadlines, calls with a timeout, a concurrency limiter and selectable events."""

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

T = TypeVar("T")

GRACE_S = 0.15
"""How long a call may overrun its deadline before it is abandoned. Most calls notice the deadline themselves, and
abandoning one costs the connection."""


def now_s() -> float:
    """Return seconds on CLOCK_BOOTTIME, which keeps counting during suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@dataclass(frozen=True, slots=True)
class Deadline:
    """A point in time on CLOCK_BOOTTIME, and the start of the wait for it."""

    started_s: float
    at_s: float

    @classmethod
    def after(cls, seconds: float) -> "Deadline":
        start = now_s()
        return cls(start, start + seconds)

    def remaining_s(self) -> float:
        """Return the seconds remaining, never below 0."""
        return max(0.0, self.at_s - now_s())

    def is_expired(self) -> bool:
        return self.remaining_s() <= 0.0

    def elapsed_s(self) -> float:
        return now_s() - self.started_s


class DeadlineExceeded(Exception):
    """A call did not return by its deadline and was abandoned."""


class TimedCall(Generic[T]):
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
        if not self._done.wait(deadline.remaining_s() + GRACE_S) and self._try_abandon():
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
        self._store_result(value, error)

    def _store_result(self, value: T | None, error: BaseException | None) -> None:
        with self._lock:
            self._value, self._error = value, error
            self._done.set()
            late = self._abandoned and error is None
        if late and self._discard is not None:
            self._discard(value)  # type: ignore[arg-type]  # without an error it is a T
