"""A disk with a limit on synced writes a second, like a cloud volume: a FUSE pass-through with a token bucket.

`python -m stressor.lab.throttled_disk BACKING MOUNT IOPS` serves BACKING at MOUNT. Each fsync or fdatasync takes a
token. Reads and unsynced writes are free.
"""

import contextlib
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from stressor.lab.slow_disk import PassThroughOperations, serve_filesystem

SOURCE_NAME = "stressor-volume"
BURST_S = 0.5
"""The bucket holds the tokens of this time, so that a paced writer can catch up after a stall without waiting."""
PAUSE_S = 0.05
"""An empty bucket stops the disk for this long, as a hypervisor's throttle does for its time slice. Latency then
rises just above the limit. With even spacing, a sync would wait only 1/IOPS, which hides the limit of a fast disk."""


class TokenBucket:
    """Allows `rate_per_s` operations a second. Thread-safe."""

    def __init__(self, rate_per_s: float) -> None:
        self._interval_s = 1 / rate_per_s
        self._empty_at_s = float("-inf")
        self._lock = threading.Lock()

    def take_token(self, now_s: float) -> float:
        """Return how long the caller must wait. Tokens accrue during that wait, so it does not lower the rate."""
        with self._lock:
            due_s = max(self._empty_at_s, now_s - BURST_S)
            self._empty_at_s = due_s + self._interval_s
        return 0.0 if due_s <= now_s else due_s - now_s + PAUSE_S


class ThrottledDiskOperations(PassThroughOperations):
    def __init__(self, backing: Path, iops: float, caller: Callable[[], tuple[int, int, int]]) -> None:
        super().__init__(backing, caller)
        self._bucket = TokenBucket(iops)

    def _flush_file(self, path: str | None, sync: Callable[[int], None], handle: int) -> int:
        if wait_s := self._bucket.take_token(time.monotonic()):
            time.sleep(wait_s)
        sync(handle)
        return 0


def serve_throttled_disk(backing: Path, mount: Path, iops: float) -> None:
    """Serve until unmounted or signalled. Needs root."""
    import mfusepy

    serve_filesystem(ThrottledDiskOperations(backing, iops, mfusepy.fuse_get_context), mount, SOURCE_NAME)


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        serve_throttled_disk(Path(sys.argv[1]), Path(sys.argv[2]), float(sys.argv[3]))
