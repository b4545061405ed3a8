"""Clocks for a run: boot time for durations, Unix time only where other machines read it."""

import time
from dataclasses import dataclass
from typing import Protocol

from stressor.base.common import concurrency


class Clock(Protocol):
    """A source of monotonic run time and of Unix time, both in seconds."""

    def now_s(self) -> float: ...

    def unix_s(self) -> float: ...


@dataclass(frozen=True, slots=True)
class BootClock:
    """CLOCK_BOOTTIME since `anchor_s`. It keeps counting during suspend and never jumps.

    The wall clock is read once (`anchor_unix_s`), right after preflight has compared the clocks, so a later clock
    change moves neither the latest start time of load nor its deadline.
    """

    anchor_s: float
    anchor_unix_s: float

    @classmethod
    def start(cls) -> BootClock:
        """Create a clock that reads zero now."""
        return cls(concurrency.now_s(), time.time())

    def now_s(self) -> float:
        return concurrency.now_s() - self.anchor_s

    def unix_s(self) -> float:
        return self.anchor_unix_s + self.now_s()
