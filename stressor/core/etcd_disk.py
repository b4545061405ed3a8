"""What etcd asks of its disk, and how gently a disk is tried that one may live on."""

from collections.abc import Mapping

from stressor.core.histogram import P99_MIN_COUNT
from stressor.model import Verdict

P99_LIMIT_S = 0.010
"""etcd's FAQ: the 99th percentile of its log's fsyncs is to stay below."""
LEAST_PER_S = 50.0
"""etcd's hardware guide: writes a second, one after the other, that every cluster needs."""
BUSY_PER_S = 500.0
"""The same guide, for heavily loaded clusters."""
LEAST_COUNT = 20
"""Fewer fsyncs have no 95th percentile apart from their slowest."""
PROBE_MOST_PER_S = 20
"""The probe's pace, and the most that it may be told. A good disk makes over 500 fsyncs in 30 s of
it, enough for a p99; that of field report 003 does 23 a second in all, and needs a gentler one."""
MOST_SHARE = 0.1
"""Of the fsyncs that a disk can do: a probe that takes more is a load itself."""


def commits_per_s(fsync_mean_s: float) -> float:
    """How many writes etcd can commit one after the other: each waits for an fsync. Those that come
    together share one."""
    return 1.0 / fsync_mean_s


def gentle_per_s(fsync_mean_s: float) -> int:
    """The fastest pace of a probe on a disk with such fsyncs; 0: one a second is too much."""
    return int(min(PROBE_MOST_PER_S, MOST_SHARE * commits_per_s(fsync_mean_s)))


def fit(count: float, mean_s: float, p95_s: float, p99_s: float | None, max_s: float) -> Verdict:
    """Whether etcd could live with such fsyncs. Without a 99th percentile the 95th can condemn, and
    the slowest acquit."""
    if count < LEAST_COUNT:
        return Verdict.UNKNOWN
    if commits_per_s(mean_s) < LEAST_PER_S or p95_s >= P99_LIMIT_S:
        return Verdict.FAIL
    if p99_s is not None and count >= P99_MIN_COUNT:
        return Verdict.FAIL if p99_s >= P99_LIMIT_S else Verdict.PASS
    return Verdict.PASS if max_s < P99_LIMIT_S else Verdict.UNKNOWN


def share(per_s: float, own_mean_s: Mapping[str, float]) -> tuple[str, float] | None:
    """The etcd whose disk a probe of so many fsyncs a second takes the most of, and how much: 1 is
    all that one writer gets. `own_mean_s`: each etcd's mean fsync without load, by its host."""
    slowest = max(own_mean_s, key=lambda host: own_mean_s[host], default=None)
    return None if slowest is None else (slowest, per_s * own_mean_s[slowest])
