"""ConcurrencyLimiter admits a few holders at once, and a hung one does not block the others."""

import threading
from contextlib import ExitStack

import pytest

from stressor.base.common.concurrency import ConcurrencyLimiter

FOREVER_S = 3600.0


def start_waiter(limiter: ConcurrencyLimiter, entered: threading.Event) -> threading.Thread:
    """Start a thread that acquires a slot, sets `entered` and exits."""

    def acquire_and_signal() -> None:
        with limiter.acquire_slot():
            entered.set()

    thread = threading.Thread(target=acquire_and_signal, daemon=True)
    thread.start()
    return thread


def test_concurrency_never_exceeds_the_limit() -> None:
    limiter, inside, peak = ConcurrencyLimiter(3, FOREVER_S), [0], [0]
    lock, barrier = threading.Lock(), threading.Barrier(3)

    def hold_slot() -> None:
        with limiter.acquire_slot():
            with lock:
                inside[0] += 1
                peak[0] = max(peak[0], inside[0])
            # The barrier needs three threads, so it times out if fewer are admitted.
            barrier.wait(30)
            with lock:
                inside[0] -= 1

    threads = [threading.Thread(target=hold_slot, daemon=True) for _ in range(12)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(30)
    assert (peak[0], inside[0]) == (3, 0)
    assert not any(thread.is_alive() for thread in threads)


def test_released_slot_admits_the_next_waiter() -> None:
    limiter, entered = ConcurrencyLimiter(1, FOREVER_S), threading.Event()
    with limiter.acquire_slot():
        waiting = start_waiter(limiter, entered)
        assert not entered.wait(0.05)
    waiting.join(30)
    assert entered.is_set()


def test_hung_holders_do_not_block_others() -> None:
    limiter, entered = ConcurrencyLimiter(2, hang_after_s=0.02), threading.Event()
    with limiter.acquire_slot(), limiter.acquire_slot():
        start_waiter(limiter, entered)
        assert entered.wait(30)


def test_holder_that_reports_progress_counts_again() -> None:
    at_s = [0.0]
    limiter, entered = ConcurrencyLimiter(1, 10.0, lambda: at_s[0]), threading.Event()
    with ExitStack() as stack:
        report_progress = stack.enter_context(limiter.acquire_slot())
        at_s[0] = 11.0
        report_progress()
        waiting = start_waiter(limiter, entered)
        assert not entered.wait(0.05)
    waiting.join(30)
    assert entered.is_set()


def test_hang_threshold_grows_if_all_holders_are_slow() -> None:
    """After a healthy holder took 11 s, the next may take 33 s and is not hung at 32 s."""
    at_s = [0.0]
    limiter, entered = ConcurrencyLimiter(1, 10.0, lambda: at_s[0]), threading.Event()
    with limiter.acquire_slot() as report_progress:
        at_s[0] = 11.0
        report_progress()
    with ExitStack() as stack:
        stack.enter_context(limiter.acquire_slot())
        at_s[0] += 32.0
        waiting = start_waiter(limiter, entered)
        assert not entered.wait(0.05)
        at_s[0] += 2.0
        waiting = start_waiter(limiter, entered)
        assert entered.wait(30)
    waiting.join(30)


def test_waiter_that_times_out_does_not_consume_a_slot() -> None:
    limiter, entered = ConcurrencyLimiter(1, FOREVER_S), threading.Event()
    with limiter.acquire_slot():
        with pytest.raises(TimeoutError), limiter.acquire_slot(wait_s=0.01):
            pytest.fail("the only slot is in use")
        waiting = start_waiter(limiter, entered)
        assert not entered.wait(0.05)
    waiting.join(30)
    assert entered.is_set()
