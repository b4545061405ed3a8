"""Bounded polling for the lab."""

from collections.abc import Callable
from typing import TypeVar

from tenacity import Retrying, retry_if_result, stop_after_delay, wait_fixed

T = TypeVar("T")


def poll_while(check: Callable[[], T], timeout_s: float, interval_s: float) -> T:
    """Call `check` until its result is false or `timeout_s` has passed, and return the last result."""
    retrying = Retrying(
        retry=retry_if_result(bool),
        stop=stop_after_delay(timeout_s),
        wait=wait_fixed(interval_s),
        retry_error_callback=lambda attempt: attempt.outcome and attempt.outcome.result(),
    )
    return retrying(check)
