import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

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
