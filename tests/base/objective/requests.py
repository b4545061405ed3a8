"""Probe windows from single requests with known results."""

from collections import defaultdict

from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket

ERROR, TIMEOUT, SKIPPED, SILENT = "error", "timeout", "skipped", "silent"
FAST_S = 0.02


def record_requests(get_result, end_s, servers=("n1", "n2"), verbs=(ProbeVerb.WRITE,)):
    """Six requests a second of each verb. `get_result(server, at_s)` gives a latency, one of the names above, or None
    for a fast answer."""
    results = defaultdict(list)
    for index in range(6 * end_s):
        at_s = (index + 0.5) / 6
        for server in servers:
            for verb in verbs:
                if (result := get_result(server, at_s) or FAST_S) != SILENT:
                    results[int(at_s), server, verb].append(result)
    windows = []
    for (second, server, verb), items in sorted(results.items()):
        counts = count_by_bucket(item for item in items if isinstance(item, float))
        misses = map(items.count, (TIMEOUT, ERROR, SKIPPED))
        error = f"HTTP 500 at {second}" if ERROR in items else ""
        windows.append(ProbeWindow(server, verb, second, second + 1, counts, *misses, error))
    return windows


def plant(result, from_s, length_s, servers=("n2",)):
    return lambda server, at_s: result if server in servers and from_s <= at_s < from_s + length_s else None
