from collections.abc import Iterable, Iterator

from stressor.common.metrics_url import find_url_problem
from stressor.model import Trip, TripLimit

FSYNC_BUCKETS_S = tuple(0.001 * 2**n for n in range(14))
"""The bounds of etcd's fsync histogram: 1 ms to 8.192 s, doubling (etcd's wal/metrics.go)."""


def format_limit_args(limits: Iterable[TripLimit], etcd_metrics_url: str | None) -> tuple[str, ...]:
    """Format the limits as `arm` arguments for one host.

    The etcd fsync limit needs a usable metrics URL, and is rounded up to the next histogram bucket bound.
    """
    return tuple(arg for limit in limits for arg in _format_limit(limit, etcd_metrics_url))


def _format_limit(limit: TripLimit, url: str | None) -> Iterator[str]:
    if limit.above is None:
        return
    if limit.trip is Trip.FLUSH:
        yield f"flush={limit.above * 1000:.0f}:{limit.window_s:g}"
    elif limit.trip is not Trip.ETCD_FSYNC:
        yield f"{limit.trip}={limit.above * 100:.0f}:{limit.window_s:g}"
    elif url is not None and find_url_problem(url) is None:
        bound = next((bucket_s for bucket_s in FSYNC_BUCKETS_S if bucket_s >= limit.above), None)
        if bound is not None:
            yield f"etcd_fsync={bound:g}:{limit.window_s:g}:{url}"
