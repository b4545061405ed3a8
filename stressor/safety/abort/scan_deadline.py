"""The deadline of a one-shot kill: short for a host that is silent, and longer for one whose scan advances."""

from collections.abc import Callable

from stressor.base.common.concurrency import Deadline, now_s
from stressor.safety.guard.script import KILL_LIMIT_S

SCANNING_LINE = b"! scanning\n"
HELLO_PREFIX = b"! hello kill "
"""The kill's first line counts as progress too: a slow login may have used up most of the deadline by then."""
PATIENCE_S = 5.0
"""A host prints SCANNING_LINE once a second. After the last one it needs 2 s to report a scan that hangs, and up to 3 s
to start its late loop."""


class ScanDeadline(Deadline):
    """Expires after `seconds`, or PATIENCE_S after the host last reported progress, but within KILL_LIMIT_S (I6)."""

    def __init__(self, seconds: float, on_progress: Callable[[], None]) -> None:
        started_s = now_s()
        super().__init__(started_s, started_s + seconds)
        self._on_progress = on_progress
        self._observed_bytes = 0

    def observe_output(self, output: bytearray) -> None:
        position = max(output.rfind(text, self._observed_bytes) for text in (HELLO_PREFIX, SCANNING_LINE))
        if position < 0:
            return
        self._observed_bytes = position + 1
        extended_s = min(now_s() + PATIENCE_S, self.started_s + KILL_LIMIT_S)
        self.at_s = max(self.at_s, extended_s)
        self._on_progress()
