"""Detect trends under a steady load: latency drift, rising pressure and memory leaks.

The last third of the time is compared with the first. Adjacent readings are correlated, so they are reduced to group
medians, and the groups of the two thirds are paired. One bad minute is then one pair of many.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

from stressor.core.evidence import SignalSeries, TimeWindow
from stressor.core.validity import describe_missing_readings
from stressor.model import Verdict
from stressor.stats.inference import ALPHA, PairedRatio, compare_pairs, count_pairs_needed, split_into_batches
from stressor.stats.knee import SLO_RATIO

MAX_PAIRS = 12
"""The most that the sign-flip test handles."""
MIN_GROUP_SIZE = 3
"""A median of three tolerates one outlier."""


@dataclass(frozen=True, slots=True)
class LatencyDrift:
    """The medians of one signal in the first and last third, of at least `n` readings each. If `ratio` is None,
    `reason` says why."""

    source: str
    first: float | None = None
    last: float | None = None
    n: int = 0
    ratio: PairedRatio | None = None
    reason: str = ""

    @property
    def verdict(self) -> Verdict:
        """FAIL: significantly higher by the knee's factor. PASS: the whole interval is below that. Otherwise
        UNKNOWN."""
        if self.ratio is None:
            return Verdict.UNKNOWN
        if self.ratio.ratio >= SLO_RATIO and self.has_increased:
            return Verdict.FAIL
        return Verdict.PASS if self.ratio.high < SLO_RATIO else Verdict.UNKNOWN

    @property
    def has_increased(self) -> bool:
        """Whether it is significantly higher at the end, by any amount."""
        return self.ratio is not None and self.ratio.ratio > 1 and self.ratio.p <= ALPHA


def get_outer_thirds(held: TimeWindow) -> tuple[TimeWindow, TimeWindow]:
    """Return the first and the last third of a window."""
    third_s = held.length_s / 3
    return TimeWindow(held.from_s, held.from_s + third_s), TimeWindow(held.to_s - third_s, held.to_s)


def measure_drift(series: SignalSeries, held: TimeWindow, *, missing_value: float | None = None) -> LatencyDrift:
    """Compare the thirds. A failed reading counts as `missing_value`: None if there was nothing to measure, or infinity
    for a timeout."""
    spans = get_outer_thirds(held)
    reason = "; ".join(filter(None, (describe_missing_readings(series, span) for span in spans)))
    first, last = (_get_positive_values(series, span, missing_value) for span in spans)
    pairs = min(len(first), len(last)) // MIN_GROUP_SIZE
    if not reason and pairs < count_pairs_needed():
        minimum = MIN_GROUP_SIZE * count_pairs_needed()
        reason = f"only {min(len(first), len(last))} readings in a third of the time (minimum {minimum})"
    if reason:
        return LatencyDrift(series.source, reason=reason)
    groups = [_compute_group_medians(values, min(pairs, MAX_PAIRS)) for values in (last, first)]
    if math.inf in (*groups[0], *groups[1]):
        return LatencyDrift(series.source, reason="most requests timed out for part of the time")
    ratio = compare_pairs(tuple(zip(*groups, strict=True)))
    n = min(len(first), len(last))
    return LatencyDrift(series.source, median(first), median(last), n, ratio)


def _get_positive_values(series: SignalSeries, window: TimeWindow, missing_value: float | None) -> list[float]:
    values = (missing_value if value is None else value for _, value in series.get_readings(window))
    return [value for value in values if value]


def _compute_group_medians(values: Sequence[float], groups: int) -> list[float]:
    return [median(group) for group in split_into_batches(values, groups)]
