import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

Clock = Callable[[], float]
SLOWER = 3.0
"""A holder counts as hung after this multiple of the slowest one that made progress. If all are slow, the machine is
busy, and admitting more would make it worse."""


class Turns:
    """Limits concurrent operations that may hang.

    With a semaphore, hung holders would block all others although they use none of the scarce resource. Here a slot
    stops counting toward `limit` after `hang_after_s`, or HANG_FACTOR times the slowest observed progress.
    """

    def __init__(self, limit: int, patience_s: float, now_s: Clock = time.monotonic) -> None:
        self._limit, self._patience_s, self._now_s = limit, patience_s, now_s
        self._began_s: dict[object, float] = {}
        self._changed = threading.Condition()

    @contextmanager
    def turn(self, wait_s: float | None = None) -> Iterator[Callable[[], None]]:
        """Wait for a slot and hold it. Raises TimeoutError after `wait_s` without one.

        Yields a callback with which the holder reports progress, which restarts its timer.
        """
        me = object()
        self._enter(me, None if wait_s is None else self._now_s() + wait_s)
        try:
            yield lambda: self._alive(me)
        finally:
            with self._changed:
                del self._began_s[me]
                self._changed.notify()

    def _enter(self, me: object, until_s: float | None) -> None:
        with self._changed:
            while True:
                now_s = self._now_s()
                ends_s = sorted(began_s + self._patience_s for began_s in self._began_s.values())
                young = [end_s for end_s in ends_s if end_s > now_s]
                if len(young) < self._limit:
                    self._began_s[me] = now_s
                    # Wake the next waiter too: several slots can expire at the same moment.
                    self._changed.notify()
                    return
                if until_s is not None and until_s <= now_s:
                    # Pass on a notification that this waiter may have consumed.
                    self._changed.notify()
                    raise TimeoutError(f"all {len(young)} slots are in use")
                ends_s = young if until_s is None else [young[0], until_s]
                self._changed.wait(min(ends_s) - now_s)

    def _alive(self, me: object) -> None:
        with self._changed:
            now_s = self._now_s()
            self._patience_s = max(self._patience_s, SLOWER * (now_s - self._began_s[me]))
            self._began_s[me] = now_s
