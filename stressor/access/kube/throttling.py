"""Repeat a request that the API server rejected with 429 and a Retry-After header.

API Priority and Fairness rejects a request before handling it, so repeating one is safe. A 5xx is not repeated: it may
have taken effect. The latency probe, the health gates and API load have their own connections, and count every 429.
"""

import time
from collections.abc import Callable

from stressor.access.kube.model import KubeThrottled

MAX_RETRY_AFTER_S = 32.0
"""The longest wait that an API server asks for (apiserver/pkg/util/flowcontrol/dropped_requests_tracker.go)."""
MIN_WAIT_S = 0.2
"""For `Retry-After: 0`, or a date in the past."""
MIN_RESPONSE_S = 0.5
"""A repeat that has less time would turn a certain refusal into a timeout, whose effect is unknown."""


def repeat_while_throttled[T](
    request: Callable[[], T], limit_s: float, wait: Callable[[float], None] = time.sleep
) -> T:
    """Call `request` until it is not throttled. Raises KubeThrottled at once if a wait does not fit into `limit_s`.

    `wait` gets the seconds to wait, and raises to cancel the repeat.
    """
    end_s = time.monotonic() + limit_s
    while True:
        try:
            return request()
        except KubeThrottled as error:
            wait_s = max(error.retry_after_s, MIN_WAIT_S)
            if time.monotonic() + wait_s + MIN_RESPONSE_S > end_s:
                raise
        wait(wait_s)


def get_poll_delay_s(error: Exception) -> float:
    """Return how long a loop that polls must wait after `error`. Bounded, so that no proxy can end the polling."""
    return min(error.retry_after_s, MAX_RETRY_AFTER_S) if isinstance(error, KubeThrottled) else 0.0
