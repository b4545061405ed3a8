"""The course of a maintenance: its time, its journal, and the order to stop."""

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
"""For this machine's disk. No load lives meanwhile, so there is no haste."""
AGAIN_S = 3.0
"""Between two looks at what is waited for."""


class Halted(StressorError):
    """It did not come to its end; the message says why."""

    def __init__(self, why: str, exit_code: ExitCode = ExitCode.FAILED) -> None:
        super().__init__(why)
        self.exit_code = exit_code


class Course(Protocol):
    """What every part of a maintenance goes by."""

    def now_s(self) -> float:
        """Seconds since it began."""
        ...

    def wait(self, seconds: float = 0.0) -> None:
        """Let so long pass. Raises Halted as soon as somebody wants it to stop, and ever after."""
        ...

    def begin(self, host: str, what: str) -> None:
        """Something is about to be done, and that is on disk (I8). Raises Halted."""
        ...

    def note(self, host: str, what: str) -> None:
        """Something was seen, or is taken back. Neither waits nor raises."""
        ...


def until(course: Course, missing: Callable[[], Sequence[str]], limit_s: float) -> None:
    """Wait until nothing is `missing`. Raises Halted with what still is after `limit_s`."""
    end_s = course.now_s() + limit_s
    while whys := missing():
        if course.now_s() >= end_s:
            raise Halted(f"after {limit_s:.0f} s: {'; '.join(whys)}")
        course.wait(AGAIN_S)


@dataclass(slots=True)
class RealCourse:
    """See Course. Signals and `stressor abort` put their StopRequested into `stops`."""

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
        """Whether `wait` would raise."""
        return self._stop is not None or not self.stops.empty()

    def begin(self, host: str, what: str) -> None:
        self.wait()
        self.note(host, what)
        if not self.journal.sync(SYNC_S):
            raise Halted(f"the journal is not on disk: {self.journal.failure or 'no answer'}")
        self.wait()

    def note(self, host: str, what: str) -> None:
        self.journal.append("note.Maintenance", self.now_s(), {"host": host, "what": what})
        self.say(f"{self.now_s():6.0f}s  {host:<12} {what}")
