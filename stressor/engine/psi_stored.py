import time

from stressor.errors import Refused
from stressor.prometheus.client import PrometheusServer, run_queries
from stressor.prometheus.query import MetricsProfile, PromQuery, TimeSpan

CGROUP_COUNT_QUERY = "count(container_memory_rss)"
"""This metric has one series per cgroup, and no other kubelet endpoint exposes it."""
HEAD_SERIES_QUERY = "max(prometheus_tsdb_head_series)"
_MAX_CLOCK_SKEW_S = 30.0


def query_stored_counts(server: PrometheusServer, timeout_s: float) -> tuple[int, int]:
    """Return the number of cgroups and of head series in Prometheus.

    Raises Refused if either is missing: an empty result is not a count of zero.
    """
    queries = tuple(PromQuery(text, text, instant=True) for text in (CGROUP_COUNT_QUERY, HEAD_SERIES_QUERY))
    now = TimeSpan("now", time.time() - 1, time.time())
    results = run_queries(MetricsProfile("psi-estimate", _MAX_CLOCK_SKEW_S, queries), [now], server, timeout_s)
    for result in results:
        if result.problems:
            raise Refused(f"--prometheus: {result.name}: {result.problems[0].removesuffix(' (--set)')}")
    cgroups, head_series = (round(result.stats[0].max) for result in results)
    return cgroups, head_series
