"""What a maintenance needs while it runs: its clock, journal and stop requests, its lock, and host access."""

import queue
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from stressor.common.clock import Clock
from stressor.controller import events as ev
from stressor.controller.events import EventQueue
from stressor.errors import ExitCode, StressorError
from stressor.journal import JournalWriter
from stressor.model import StopReason

JOURNAL_SYNC_TIMEOUT_S = 10.0
"""For the local disk. No load runs meanwhile, so it can be generous."""
POLL_INTERVAL_S = 3.0


class MaintenanceHalted(StressorError):
    """The maintenance stopped before it finished."""

    def __init__(self, reason: str, exit_code: ExitCode = ExitCode.FAILED) -> None:
        super().__init__(reason)
        self.exit_code = exit_code


class MaintenanceSession(Protocol):
    """The clock, journal and stop requests of a maintenance."""

    def now_s(self) -> float:
        """Return the seconds since the start."""
        ...

    def wait(self, seconds: float = 0.0) -> None:
        """Sleep. Raises MaintenanceHalted as soon as a stop is requested, and on every later call."""
        ...

    def begin_step(self, host: str, message: str) -> None:
        """Write the next action to disk before it is taken (I8). Raises MaintenanceHalted."""
        ...

    def record_note(self, host: str, message: str) -> None:
        """Record an observation or a rollback. Never blocks or raises."""
        ...


def wait_until_clear(session: MaintenanceSession, list_pending: Callable[[], Sequence[str]], timeout_s: float) -> None:
    """Poll until `list_pending` returns nothing. Raises MaintenanceHalted with its items after `timeout_s`."""
    end_s = session.now_s() + timeout_s
    while pending := list_pending():
        if session.now_s() >= end_s:
            raise MaintenanceHalted(f"timed out after {timeout_s:.0f} s: {'; '.join(pending)}")
        session.wait(POLL_INTERVAL_S)


@dataclass(slots=True)
class JournaledSession:
    """A MaintenanceSession with a journal. Signals and `stressor abort` put StopRequested into `stops`."""

    clock: Clock
    stops: EventQueue
    journal: JournalWriter
    print_line: Callable[[str], None]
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
        raise MaintenanceHalted(self._stop.detail, ExitCode.TERMINATED if terminated else ExitCode.INTERRUPTED)

    def is_stop_requested(self) -> bool:
        """Return whether `wait` would raise."""
        return self._stop is not None or not self.stops.empty()

    def begin_step(self, host: str, message: str) -> None:
        self.wait()
        self.record_note(host, message)
        if not self.journal.sync(JOURNAL_SYNC_TIMEOUT_S):
            raise MaintenanceHalted(f"cannot sync the journal to disk: {self.journal.failure or 'timed out'}")
        self.wait()

    def record_note(self, host: str, message: str) -> None:
        self.journal.append("note.Maintenance", self.now_s(), {"host": host, "what": message})
        self.print_line(f"{self.now_s():6.0f}s  {host:<12} {message}")
