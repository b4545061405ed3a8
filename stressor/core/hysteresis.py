"""Latency that stays high after the load means lasting damage, or a cause other than the load."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise
from statistics import median

from stressor.common.units import format_number
from stressor.controller.thresholds import STALE_PERIODS
from stressor.stats.knee import MIN_SAMPLES, SLO_RATIO


class LatencyRecoveryState(StrEnum):
    """UNKNOWN: samples are missing, or the cool-down was too short."""

    RECOVERED = "back"
    NOT_RECOVERED = "not_back"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class LatencyRecovery:
    """`within_s` is the time from the end of the load until latency stayed at baseline. `ratio` compares the last
    latencies with the baseline. Both are None if unknown."""

    state: LatencyRecoveryState
    within_s: float | None = None
    ratio: float | None = None
    reason: str = ""


def evaluate_latency_recovery(
    baseline_s: Sequence[float],
    after: Sequence[tuple[float, float | None]],
    *,
    end_s: float,
    period_s: float,
    slo_ratio: float = SLO_RATIO,
) -> LatencyRecovery:
    """Decide whether latency returned to the baseline.

    `after` holds (seconds since the load, latency or None for a timeout) up to `end_s`, one per `period_s`. Rolling
    medians are compared with `slo_ratio` times the baseline, as for a knee. Latency has recovered if the last medians,
    as many as the samples in one, are all within that limit.
    """
    if len(baseline_s) < MIN_SAMPLES:
        return LatencyRecovery(LatencyRecoveryState.UNKNOWN, reason=f"the baseline has only {len(baseline_s)} samples")
    medians = _compute_rolling_medians(after)
    gap = _describe_sample_gap(after, end_s, period_s)
    if gap or not medians:
        return LatencyRecovery(LatencyRecoveryState.UNKNOWN, reason=gap or f"only {len(after)} samples after the load")
    ratio = medians[-1][1] / median(baseline_s)
    if math.isinf(ratio):
        return LatencyRecovery(LatencyRecoveryState.UNKNOWN, reason="most of the last requests timed out")
    if ratio > slo_ratio:
        return LatencyRecovery(LatencyRecoveryState.NOT_RECOVERED, ratio=ratio)
    recovered_at_s = _find_recovered_times(medians, slo_ratio * median(baseline_s))
    if len(recovered_at_s) < MIN_SAMPLES:
        return LatencyRecovery(
            LatencyRecoveryState.UNKNOWN, None, ratio, "it dropped only just before the cool-down ended"
        )
    return LatencyRecovery(LatencyRecoveryState.RECOVERED, recovered_at_s[0], ratio)


def _compute_rolling_medians(after: Sequence[tuple[float, float | None]]) -> list[tuple[float, float]]:
    """Return (time of the last sample, rolling median). A timeout counts as infinitely slow."""
    latencies = [math.inf if latency is None else latency for _, latency in after]
    return [
        (after[end - 1][0], median(latencies[end - MIN_SAMPLES : end])) for end in range(MIN_SAMPLES, len(after) + 1)
    ]


def _describe_sample_gap(after: Sequence[tuple[float, float | None]], end_s: float, period_s: float) -> str:
    """Describe a gap between samples that exceeds the staleness limit, or return an empty string."""
    times = [0.0, *(at_s for at_s, _ in after), end_s]
    longest_s = max(later - earlier for earlier, later in pairwise(times))
    return f"no sample for {format_number(longest_s, 3)} s" if longest_s > STALE_PERIODS * period_s else ""


def _find_recovered_times(medians: Sequence[tuple[float, float]], limit_s: float) -> list[float]:
    """Return the times of the trailing medians that are within the limit."""
    last_slow = max((i for i, (_, latency) in enumerate(medians) if latency > limit_s), default=-1)
    return [at_s for at_s, _ in medians[last_slow + 1 :]]
