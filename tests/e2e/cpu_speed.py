"""Measure this machine's speed. A virtual CPU slows down while its core is shared, and steal time does not show it."""

import threading
import time
from contextlib import contextmanager

LOOP_LENGTH, PERIOD_S = 100_000, 0.5
"""About 2% of a core."""


def time_fixed_loop():
    """Return CPU time, so that waiting for a CPU does not count."""
    started_s = time.thread_time()
    sum(number * number for number in range(LOOP_LENGTH))
    return time.thread_time() - started_s


@contextmanager
def sample_loop_times():
    """Yield a list that collects the loop's times until the block ends."""
    times_s, has_ended = [], threading.Event()

    def sample():
        while not has_ended.wait(PERIOD_S):
            times_s.append(time_fixed_loop())

    thread = threading.Thread(target=sample, daemon=True)
    thread.start()
    try:
        yield times_s
    finally:
        has_ended.set()
        thread.join()
