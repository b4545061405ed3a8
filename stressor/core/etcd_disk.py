from collections.abc import Mapping

from stressor.model import Verdict
from stressor.stats.histogram import P99_MIN_COUNT

ETCD_FSYNC_P99_LIMIT_S = 0.010
"""The etcd FAQ's limit for the p99 of WAL fsyncs."""
MIN_COMMITS_PER_S = 50.0
"""Sequential writes per second that every cluster needs (etcd's hardware guide)."""
BUSY_COMMITS_PER_S = 500.0
"""The same guide, for heavily loaded clusters."""
MIN_FSYNC_COUNT = 20
"""With fewer fsyncs, the p95 is the maximum."""
MAX_PROBE_PER_S = 20
"""The probe's default and maximum rate. In 30 s it gives over 500 fsyncs, enough for a p99. A slow disk needs a lower
rate."""
MAX_PROBE_SHARE = 0.1
"""A probe that uses more of a disk's fsync capacity is itself a load."""


def estimate_commits_per_s(fsync_mean_s: float) -> float:
    """Return etcd's sequential commit rate, at one fsync each. Concurrent writes share an fsync."""
    return 1.0 / fsync_mean_s


def compute_safe_probe_rate(fsync_mean_s: float) -> int:
    """Return the highest harmless probe rate. 0 means that even one per second is too much."""
    return int(min(MAX_PROBE_PER_S, MAX_PROBE_SHARE * estimate_commits_per_s(fsync_mean_s)))


def evaluate_fsync_latency(count: float, mean_s: float, p95_s: float, p99_s: float | None, max_s: float) -> Verdict:
    """Decide whether the fsyncs suit etcd. Without a p99, the p95 can prove FAIL and the maximum PASS."""
    if count < MIN_FSYNC_COUNT:
        return Verdict.UNKNOWN
    if estimate_commits_per_s(mean_s) < MIN_COMMITS_PER_S or p95_s >= ETCD_FSYNC_P99_LIMIT_S:
        return Verdict.FAIL
    if p99_s is not None and count >= P99_MIN_COUNT:
        return Verdict.FAIL if p99_s >= ETCD_FSYNC_P99_LIMIT_S else Verdict.PASS
    return Verdict.PASS if max_s < ETCD_FSYNC_P99_LIMIT_S else Verdict.UNKNOWN


def estimate_probe_share(per_s: float, etcd_mean_s: Mapping[str, float]) -> tuple[str, float] | None:
    """Return the host of the slowest etcd, and the share of its fsync capacity that a probe at `per_s` uses."""
    slowest = max(etcd_mean_s, key=lambda host: etcd_mean_s[host], default=None)
    return None if slowest is None else (slowest, per_s * etcd_mean_s[slowest])
