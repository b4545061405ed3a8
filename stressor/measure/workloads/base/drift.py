"""Detect latency drift under a steady load.

The last third of the time is compared with the first. Adjacent readings are correlated, so they are reduced to group
medians, and the groups of the two thirds are paired. One bad minute is then one pair of many.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

from stressor.base.common.units import format_duration, format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.inference import (
    ALPHA,
    PairedRatio,
    compare_pairs,
    count_pairs_needed,
    split_into_batches,
)
from stressor.base.stats.knee import SLO_RATIO
from stressor.measure.workloads.base.analysis import (
    FSYNC_MEAN_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    TimeWindow,
    describe_missing_readings,
)
from stressor.measure.workloads.base.metric import HIGHER, OTHER, PERCENTILE, TIME, Metric
from stressor.measure.workloads.base.spec import FSYNC_P99_LIMIT_S

LONGER_HOLD_ADVICE = "soak for longer to see if it continues"
DRIFT_ADVICE = "reduce the load, or find what is being exhausted: disk burst credit, a cache, a database"
MAX_PAIRS = 12
"""The most that the sign-flip test handles."""
MIN_GROUP_SIZE = 3
"""A median of three tolerates one outlier."""
HARMLESS_LATENCY_SHARE = 0.1
"""Our own choice, of the objective or the fsync gate. A night has enough samples to prove a harmless drift."""
DRIFT = Metric("{signal}_drift_ratio", HIGHER, OTHER, decides=True)
LAST_MEDIAN = Metric("last third: {signal}_p50_s", HIGHER, PERCENTILE, decides=True)
LAST_TIME = Metric("last third: {signal}_s", HIGHER, TIME, decides=True)


@dataclass(frozen=True, slots=True)
class LatencyDrift:
    """The medians of one signal in the first and last third, of at least `n` readings each. If `ratio` is None,
    `reason` says why. A drift that ends at or below `harmless_s` passes."""

    source: str
    first: float | None = None
    last: float | None = None
    n: int = 0
    ratio: PairedRatio | None = None
    reason: str = ""
    harmless_s: float = 0.0

    @property
    def verdict(self) -> Verdict:
        """FAIL: significantly higher by the knee's factor. PASS: the whole interval is below that. Otherwise
        UNKNOWN."""
        if self.ratio is None:
            return Verdict.UNKNOWN
        if self.last is not None and self.last <= self.harmless_s:
            return Verdict.PASS
        if self.ratio.ratio >= SLO_RATIO and self.has_increased:
            return Verdict.FAIL
        return Verdict.PASS if self.ratio.high < SLO_RATIO else Verdict.UNKNOWN

    @property
    def has_increased(self) -> bool:
        """Whether it is significantly higher at the end, by any amount."""
        return self.ratio is not None and self.ratio.ratio > 1 and self.ratio.p <= ALPHA


def compute_harmless_latency_s(phase: PhaseEvidence, signal: str = "") -> float:
    """Return the median up to which a drift is only a note: that of a signal, or else of the probe's requests."""
    limit_s = FSYNC_P99_LIMIT_S if signal == FSYNC_MEAN_SIGNAL else phase.objective.within_s
    return HARMLESS_LATENCY_SHARE * limit_s


def describe_drift_limit(harmless_s: float) -> str:
    limit = f"limit {SLO_RATIO:g} times"
    return f"{limit}, once above {format_duration(harmless_s)}" if harmless_s else limit


def describe_drift(subject: str, drift: LatencyDrift) -> str:
    ratio, first, last = drift.ratio, drift.first, drift.last
    if ratio is None or first is None or last is None:
        return subject
    interval = f"{format_number(ratio.low, 2)} to {format_number(ratio.high, 2)}"
    return (
        f"{subject} took {format_number(ratio.ratio, 2)} times as long in the last third as in the first "
        f"({interval}; {format_duration(first)}, then {format_duration(last)})"
    )


def explain_unknown_drift(result: LatencyDrift) -> str:
    if result.ratio is None:
        return result.reason
    low, high = result.ratio.low, result.ratio.high
    return f"{format_number(low, 2)} to {format_number(high, 2)} times as long at the end, which is inconclusive"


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
    groups = [compute_group_medians(values, min(pairs, MAX_PAIRS)) for values in (last, first)]
    if math.inf in (*groups[0], *groups[1]):
        return LatencyDrift(series.source, reason="most requests timed out for part of the time")
    ratio = compare_pairs(tuple(zip(*groups, strict=True)))
    n = min(len(first), len(last))
    return LatencyDrift(series.source, median(first), median(last), n, ratio)


def _get_positive_values(series: SignalSeries, window: TimeWindow, missing_value: float | None) -> list[float]:
    values = (missing_value if value is None else value for value in series.get_samples(window))
    return [value for value in values if value]


def compute_group_medians(values: Sequence[float], groups: int) -> list[float]:
    return [median(group) for group in split_into_batches(values, groups)]
