"""What a maintenance needs while it runs: its clock, journal and stop requests, its lock, and host access."""

import queue
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from stressor.core import events as ev
from stressor.engine.clock import Clock
from stressor.engine.loop import EventQueue
from stressor.errors import ExitCode, StressorError
from stressor.journal import JournalWriter
from stressor.model import StopReason

SYNC_S = 10.0
"""For the local disk. No load runs meanwhile, so it can be generous."""
AGAIN_S = 3.0


class Halted(StressorError):
    """The maintenance stopped before it finished."""

    def __init__(self, why: str, exit_code: ExitCode = ExitCode.FAILED) -> None:
        super().__init__(why)
        self.exit_code = exit_code


class Course(Protocol):
    """The clock, journal and stop requests of a maintenance."""

    def now_s(self) -> float:
        """Return the seconds since the start."""
        ...

    def wait(self, seconds: float = 0.0) -> None:
        """Sleep. Raises MaintenanceHalted as soon as a stop is requested, and on every later call."""
        ...

    def begin(self, host: str, what: str) -> None:
        """Write the next action to disk before it is taken (I8). Raises MaintenanceHalted."""
        ...

    def note(self, host: str, what: str) -> None:
        """Record an observation or a rollback. Never blocks or raises."""
        ...


def until(course: Course, missing: Callable[[], Sequence[str]], limit_s: float) -> None:
    """Poll until `list_pending` returns nothing. Raises MaintenanceHalted with its items after `timeout_s`."""
    end_s = course.now_s() + limit_s
    while whys := missing():
        if course.now_s() >= end_s:
            raise Halted(f"timed out after {limit_s:.0f} s: {'; '.join(whys)}")
        course.wait(AGAIN_S)


@dataclass(slots=True)
class RealCourse:
    """A MaintenanceSession with a journal. Signals and `stressor abort` put StopRequested into `stops`."""

    clock: Clock
    stops: EventQueue
    journal: JournalWriter
    say: Callable[[str], None]
    _stop: ev.Event | None = field(default=None, init=False)

    def now_s(self) -> float:
        return self.clock.now_s()

    def wait(self, seconds: float = 0.0) -> None:
        try:
            self._stop = self._stop or self.stops.get(timeout=seconds)
        except queue.Empty:
            return
        assert isinstance(self._stop, ev.StopRequested)
        terminated = self._stop.reason is StopReason.TERMINATED
        raise Halted(self._stop.detail, ExitCode.TERMINATED if terminated else ExitCode.INTERRUPTED)

    def stopped(self) -> bool:
        """Return whether `wait` would raise."""
        return self._stop is not None or not self.stops.empty()

    def begin(self, host: str, what: str) -> None:
        self.wait()
        self.note(host, what)
        if not self.journal.sync(SYNC_S):
            raise Halted(f"cannot sync the journal to disk: {self.journal.failure or 'timed out'}")
        self.wait()

    def note(self, host: str, what: str) -> None:
        self.journal.append("note.Maintenance", self.now_s(), {"host": host, "what": what})
        self.say(f"{self.now_s():6.0f}s  {host:<12} {what}")
