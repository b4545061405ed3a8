import time

from stressor.core.over_time import Span
from stressor.core.promql import Profile, Query
from stressor.engine.metrics import Server, collect
from stressor.errors import Refused

CGROUPS = "count(container_memory_rss)"
"""This metric has one series per cgroup, and no other kubelet endpoint exposes it."""
HEAD_SERIES = "max(prometheus_tsdb_head_series)"
_CLOCKS_S = 30.0


def ask(server: Server, timeout_s: float) -> tuple[int, int]:
    """Return the number of cgroups and of head series in Prometheus.

    Raises Refused if either is missing: an empty result is not a count of zero.
    """
    queries = tuple(Query(text, text, instant=True) for text in (CGROUPS, HEAD_SERIES))
    now = Span("now", time.time() - 1, time.time())
    found = collect(Profile("psi-estimate", _CLOCKS_S, queries), [now], server, timeout_s)
    for one in found:
        if one.problems:
            raise Refused(f"--prometheus: {one.name}: {one.problems[0].removesuffix(' (--set)')}")
    cgroups, head_series = (round(one.figures[0].max) for one in found)
    return cgroups, head_series
