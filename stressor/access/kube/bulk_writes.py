"""Send one write for each of many objects: fast enough for a distant proxy, and slowly enough for a weak etcd."""

import math
import time
from collections.abc import Callable, Iterable
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait

from stressor.base.errors import KubeError

MAX_WRITES_IN_FLIGHT = 10
"""etcd commits waiting writes with one fsync. If it slows down, so do these writes, and no queue builds up."""
MAX_OVERLAPPING_WRITES_PER_S = 40.0
"""The cluster may just have tripped a gate. Only a server that has answered every write gets the next one sooner."""


def send_writes[T](
    write: Callable[[T], None], resources: Iterable[T], *, start_within_s: float = math.inf
) -> dict[T, KubeError]:
    """Start `write` for each resource in order, and return the errors. `write` must have a deadline.

    Resources whose turn comes after `start_within_s` are left out, without an error.
    """
    last_start_s = time.monotonic() + start_within_s
    writes: dict[T, Future[None]] = {}
    in_flight: set[Future[None]] = set()
    with ThreadPoolExecutor(MAX_WRITES_IN_FLIGHT, thread_name_prefix="write") as pool:
        for resource in resources:
            in_flight = wait(in_flight, timeout=1 / MAX_OVERLAPPING_WRITES_PER_S).not_done
            if len(in_flight) >= MAX_WRITES_IN_FLIGHT:
                in_flight = wait(in_flight, return_when=FIRST_COMPLETED).not_done
            if time.monotonic() > last_start_s:
                break
            writes[resource] = pool.submit(write, resource)
            in_flight.add(writes[resource])
    errors = {}
    for resource, future in writes.items():
        try:
            future.result()
        except KubeError as error:
            errors[resource] = error
    return errors
