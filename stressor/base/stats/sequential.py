"""Intervals for median latencies and their ratio that stay valid however often they are computed on growing data.

If m is the true median, each request is faster than m with probability 1/2. The beta-binomial mixture likelihood ratio
of that count is a martingale, and so is its product over two independent samples. By Ville's inequality it ever reaches
1/ALPHA with probability at most ALPHA. The medians that keep it below form a confidence sequence (Howard & Ramdas,
Sequential estimation of quantiles with applications to A/B-testing and best-arm identification, arXiv:1906.09712).

No distribution is assumed, but independence is. Requests that are slow together, as in a stall, widen the interval by
an estimated design effect; that part is an approximation.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.base.model.signals import ProbeWindow
from stressor.base.stats.inference import ALPHA
from stressor.base.stats.knee import SLO_RATIO
from stressor.base.stats.latency import GROWTH, RankedLatencies

_PRIOR_COUNT = 4.0
"""Both parameters of the beta prior. This makes the interval tightest at 50 to 100 requests, the size of one step."""
_MAX_LOG_EVIDENCE = math.log(1 / ALPHA)


class LatencyDecision(StrEnum):
    """Where the whole interval of a ratio lies relative to its limit."""

    WITHIN = "within"
    ABOVE = "above"
    UNDECIDED = "undecided"


@dataclass(frozen=True, slots=True)
class LatencyComparison:
    """The median latency under load over that of the baseline, with its 95 % interval.

    `ratio` is None if either has no requests, or most of the baseline's failed. It is infinite if most requests under
    load failed. With too few requests, `low` is 0 and `high` is infinite.
    """

    ratio: float | None
    low: float
    high: float
    decision: LatencyDecision


@dataclass(frozen=True, slots=True)
class MedianLatency:
    """The median of `count` requests, with its 95 % interval. Failed requests can make any of the three infinite."""

    value_s: float
    low_s: float
    high_s: float
    count: int


def compare_latency(
    baseline: Sequence[ProbeWindow], loaded: Sequence[ProbeWindow], *, limit_ratio: float = SLO_RATIO
) -> LatencyComparison:
    """Decide whether the median latency under load is more than `limit_ratio` times that of the baseline.

    Pass the windows of one server and request type. A missing window adds no evidence for either decision.
    """
    reference, sample = _build_sample(baseline), _build_sample(loaded)
    if reference is None or sample is None or math.isinf(reference.median_s):
        return LatencyComparison(None, 0.0, math.inf, LatencyDecision.UNDECIDED)
    low, high = math.inf, 0.0
    for reference_offset, offset in _trace_confidence_region(reference, sample):
        reference_low_s, reference_high_s = reference.get_bounds_s(reference_offset)
        low_s, high_s = sample.get_bounds_s(offset)
        low = min(low, low_s / reference_high_s if math.isfinite(reference_high_s) else 0.0)
        high = max(high, high_s / reference_low_s if reference_low_s else math.inf)
    return LatencyComparison(sample.median_s / reference.median_s, low, high, decide_interval(low, high, limit_ratio))


def decide_interval(low: float, high: float, limit_ratio: float = SLO_RATIO) -> LatencyDecision:
    if high <= limit_ratio:
        return LatencyDecision.WITHIN
    return LatencyDecision.ABOVE if low > limit_ratio else LatencyDecision.UNDECIDED


def estimate_median(windows: Sequence[ProbeWindow]) -> MedianLatency | None:
    """Return the median latency of the windows, or None if they have no requests."""
    sample = _build_sample(windows)
    if sample is None:
        return None
    low_s, high_s = sample.get_bounds_s(sample.find_largest_offset(_MAX_LOG_EVIDENCE))
    return MedianLatency(sample.median_s, low_s, high_s, sample.latencies.count)


@dataclass(frozen=True, slots=True)
class _Sample:
    """Ascending latencies. An offset is a number of ranks away from the middle. `stretch` widens offsets."""

    latencies: RankedLatencies
    median_s: float
    stretch: float

    def compute_log_evidence(self, offset: int) -> float:
        """Return the log of the martingale for a candidate median at this offset."""
        count = self.latencies.count
        faster = count // 2 - offset
        posterior = _compute_log_beta(_PRIOR_COUNT + faster, _PRIOR_COUNT + count - faster)
        return posterior - _compute_log_beta(_PRIOR_COUNT, _PRIOR_COUNT) + count * math.log(2)

    def find_largest_offset(self, max_log_evidence: float) -> int:
        """Return the largest offset that is not rejected."""
        offset = 0
        while offset < self.latencies.count // 2 and self.compute_log_evidence(offset + 1) < max_log_evidence:
            offset += 1
        return offset

    def get_bounds_s(self, offset: int) -> tuple[float, float]:
        """Return the lowest and highest median within the offset, allowing for the width of a histogram bucket."""
        outside = self.latencies.count // 2 - round(offset * self.stretch)
        if outside < 1:
            return 0.0, math.inf
        half_bucket = math.sqrt(GROWTH)
        low_s = self.latencies.get_latency_s(outside - 1)
        high_s = self.latencies.get_latency_s(self.latencies.count - outside)
        return low_s / half_bucket, high_s * half_bucket


def _build_sample(windows: Sequence[ProbeWindow]) -> _Sample | None:
    latencies = RankedLatencies(windows)
    if not latencies.count:
        return None
    last_fast_bucket = latencies.find_last_bucket_below(latencies.median_s)
    return _Sample(latencies, latencies.median_s, math.sqrt(_estimate_design_effect(windows, last_fast_bucket)))


def _estimate_design_effect(windows: Sequence[ProbeWindow], last_fast_bucket: int) -> float:
    """Return how many times more the windows' counts of fast requests vary than those of independent requests would.

    An estimate within two standard errors of 1, or below, counts as 1, so it never narrows an interval.
    """
    by_window = []
    for window in windows:
        fast, sent = 0, window.timeouts + window.errors
        for bucket, count in window.counts:
            sent += count
            if bucket <= last_fast_bucket:
                fast += count
        if sent:
            by_window.append((fast, sent))
    total = sum(sent for _, sent in by_window)
    share = sum(fast for fast, _ in by_window) / total
    squares = math.fsum((fast - share * sent) ** 2 for fast, sent in by_window)
    effect = squares / (total / 4)
    return effect if effect > 1 + 2 * math.sqrt(2 / len(by_window)) else 1.0


def _trace_confidence_region(first: _Sample, second: _Sample) -> Iterator[tuple[int, int]]:
    """Yield each offset of the first sample that is not rejected, with the largest such offset of the second."""
    offset = second.find_largest_offset(_MAX_LOG_EVIDENCE - first.compute_log_evidence(0))
    for first_offset in range(first.find_largest_offset(_MAX_LOG_EVIDENCE - second.compute_log_evidence(0)) + 1):
        remaining = _MAX_LOG_EVIDENCE - first.compute_log_evidence(first_offset)
        while offset and second.compute_log_evidence(offset) >= remaining:
            offset -= 1
        yield first_offset, offset


def _compute_log_beta(a: float, b: float) -> float:
    return math.lgamma(a) + math.lgamma(b) - math.lgamma(a + b)
