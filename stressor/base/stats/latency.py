"""The latency probe's histograms: logarithmic buckets, and the latencies that they stand for."""

import math
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable
from itertools import accumulate

from stressor.base.model.signals import ProbeWindow

SMALLEST_S = 1e-4
GROWTH = 1.02
"""Bucket n is centred on SMALLEST_S * GROWTH ** n, so a latency is kept to within 1 %. Journals store bucket numbers:
these two values must never change."""


def count_by_bucket(latencies_s: Iterable[float]) -> tuple[tuple[int, int], ...]:
    """Return (bucket, count) in ascending order, without empty buckets."""
    buckets = (round(math.log(max(latency_s, SMALLEST_S) / SMALLEST_S, GROWTH)) for latency_s in latencies_s)
    return tuple(sorted(Counter(buckets).items()))


def list_latencies_s(windows: Iterable[ProbeWindow]) -> list[float]:
    """Return one latency per request. A timeout or an error is infinitely slow, so failures never look fast (I4)."""
    latencies_s: list[float] = []
    for window in windows:
        latencies_s += (SMALLEST_S * GROWTH**bucket for bucket, count in window.counts for _ in range(count))
        latencies_s += [math.inf] * (window.timeouts + window.errors)
    return latencies_s


class RankedLatencies:
    """What `list_latencies_s` returns, in ascending order, without a list entry for each request."""

    def __init__(self, windows: Iterable[ProbeWindow]) -> None:
        counts, failures = defaultdict[int, int](int), 0
        for window in windows:
            failures += window.timeouts + window.errors
            for bucket, count in window.counts:
                counts[bucket] += count
        self._buckets = sorted(counts)
        self._latencies_s = [SMALLEST_S * GROWTH**bucket for bucket in self._buckets]
        self._ends = list(accumulate(counts[bucket] for bucket in self._buckets))
        self.count = sum(counts.values()) + failures

    def get_latency_s(self, rank: int) -> float:
        """The fastest request has rank 0."""
        index = bisect_right(self._ends, rank)
        return self._latencies_s[index] if index < len(self._ends) else math.inf

    @property
    def median_s(self) -> float:
        """Infinite without requests."""
        return (self.get_latency_s((self.count - 1) // 2) + self.get_latency_s(self.count // 2)) / 2

    def find_last_bucket_below(self, latency_s: float) -> int:
        """Return -1 if no request was faster."""
        index = bisect_left(self._latencies_s, latency_s)
        return self._buckets[index - 1] if index else -1
