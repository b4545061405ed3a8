from types import MappingProxyType

from stressor.model import Trip, TripLimit

_STALLS = MappingProxyType({"cpu": "CPU", "io": "I/O", "memory": "memory"})


def describe_guard_limit(limit: TripLimit) -> str:
    """Describe a guard limit as an item in the list of kill conditions."""
    above, window_s = limit.above or 0.0, limit.window_s
    if limit.trip is Trip.FLUSH:
        return f"or a disk's mean flush latency exceeds {above:g} s over {window_s:g} s"
    if limit.trip is Trip.ETCD_FSYNC:
        stale = f"or its metrics stop for {window_s:g} s"
        return f"or an etcd fsync takes over {above:g} s (rounded up to a histogram bucket), {stale}"
    _, resource, kind = limit.trip.split("_")
    tasks = "all tasks" if kind == "full" else "some tasks"
    return f"or {tasks} stall on {_STALLS[resource]} for {above:.0%} of {window_s:g} s"
