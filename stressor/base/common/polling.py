"""Bounded polling with tenacity.

Not for abort, diagnose, recover or the start of load, which import no retry library and never repeat a start (I6).
"""

import operator
import time
from collections.abc import Callable

import tenacity


def poll_until[T](
    read: Callable[[], T],
    is_done: Callable[[T], bool],
    *,
    is_expired: Callable[[], bool],
    interval_s: float,
    sleep: Callable[[float], None],
) -> T:
    """Call `read` at least once, and again until its result is done or the time has expired. Return the last result.

    An exception from `read` propagates without a retry.
    """
    return tenacity.Retrying(
        retry=tenacity.retry_if_result(lambda result: not is_done(result)),
        stop=lambda _state: is_expired(),
        wait=tenacity.wait_fixed(interval_s),
        sleep=sleep,
        retry_error_callback=lambda state: state.outcome and state.outcome.result(),
    )(read)


def poll_while[T](read: Callable[[], T], timeout_s: float, interval_s: float) -> T:
    """Call `read` until its result is false or `timeout_s` has passed. Return the last result."""
    end_s = time.monotonic() + timeout_s
    return poll_until(
        read, operator.not_, is_expired=lambda: time.monotonic() > end_s, interval_s=interval_s, sleep=time.sleep
    )
