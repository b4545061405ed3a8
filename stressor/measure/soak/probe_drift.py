"""Latency drift during a soak, from the latency probe: the last third of the hold against the first."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from stressor.base.common.codes import Code
from stressor.base.common.results import CurveGap, CurvePoint, Finding, Measurement
from stressor.base.common.units import format_duration, format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeWindow
from stressor.base.objective.misses import count_misses
from stressor.base.objective.windows import select_started_in
from stressor.base.stats.inference import compare_pairs, split_into_batches
from stressor.base.stats.knee import SLO_RATIO
from stressor.base.stats.latency import GROWTH, RankedLatencies
from stressor.base.stats.sequential import (
    LatencyComparison,
    LatencyDecision,
    MedianLatency,
    compare_latency,
    decide_interval,
    estimate_median,
)
from stressor.measure.workloads.base.analysis import TimeWindow
from stressor.measure.workloads.base.drift import (
    DRIFT,
    DRIFT_ADVICE,
    LAST_MEDIAN,
    LONGER_HOLD_ADVICE,
    describe_drift_limit,
    get_outer_thirds,
)
from stressor.measure.workloads.base.probe_latency import PROBE_SOURCE, ProbedServer, drop_unbounded

CURVE_POINTS = 12
MIN_CURVE_SPAN_S = 10.0
"""Enough requests for a median with an interval."""
BATCHES = 8
"""Six are the fewest for a 95 % interval. More would be shorter, and so less independent of each other."""
_MAX_UNMERGED_S = 1.5
"""The probe's own windows last a second."""


@dataclass(frozen=True, slots=True)
class ProbeDrift:
    """The drift at one API server during `held`. `first` and `last` are None if the probe was mostly silent."""

    server: ProbedServer
    held: TimeWindow
    comparison: LatencyComparison
    first: MedianLatency | None
    last: MedianLatency | None
    harmless_s: float

    @property
    def subject(self) -> str:
        return f"{self.server.requests} through {self.server.name}"

    @property
    def is_harmless(self) -> bool:
        return self.comparison.ratio is not None and self.last is not None and self.last.value_s <= self.harmless_s

    @property
    def is_decided(self) -> bool:
        return self.is_harmless or self.comparison.decision is not LatencyDecision.UNDECIDED

    @property
    def is_above_limit(self) -> bool:
        return self.comparison.decision is LatencyDecision.ABOVE and not self.is_harmless


def measure_probe_drifts(
    servers: Sequence[ProbedServer], holds: Sequence[TimeWindow], harmless_s: float
) -> Iterator[ProbeDrift]:
    """Yield the drift of each server in each hold."""
    for held in holds:
        for server in servers:
            first, last = (server.get_covering_windows(third) for third in get_outer_thirds(held))
            comparison = compare_fixed_periods(first, last)
            yield ProbeDrift(server, held, comparison, estimate_median(first), estimate_median(last), harmless_s)


def report_probe_drifts(drifts: Sequence[ProbeDrift]) -> Iterator[Finding]:
    """Report a drift above the limit as a failure, and a smaller one that is significant as a note."""
    for drift in drifts:
        if drift.is_above_limit:
            text = f"{_describe_drift(drift)}, under the same load ({describe_drift_limit(drift.harmless_s)})"
            yield Finding(Verdict.FAIL, text, DRIFT_ADVICE, code=Code.LATENCY_DRIFT)
        elif drift.is_decided and drift.comparison.low > 1:
            yield Finding(Verdict.PASS, _describe_drift(drift), LONGER_HOLD_ADVICE, code=Code.LATENCY_DRIFT_MINOR)


def explain_undecided_drifts(drifts: Sequence[ProbeDrift]) -> Iterator[str]:
    """Yield the reason for each drift that is neither within its limit nor above it."""
    for drift in drifts:
        if drift.comparison.ratio is None:
            yield f"{drift.subject}: the probe has too few answers from the first or last third"
        elif not drift.is_decided and math.isinf(drift.comparison.ratio):
            yield _describe_drift(drift)
        elif not drift.is_decided:
            yield f"{_describe_drift(drift)}, which may be above the limit of {SLO_RATIO:g} times"


def _describe_drift(drift: ProbeDrift) -> str:
    ratio, low, high = drift.comparison.ratio, drift.comparison.low, drift.comparison.high
    if drift.first is None or drift.last is None or ratio is None or math.isinf(ratio):
        return f"most {drift.subject} failed in the last third"
    interval = f"{format_number(low, 2)} " + ("or more" if math.isinf(high) else f"to {format_number(high, 2)}")
    return (
        f"{drift.subject} took {format_number(ratio, 2)} times as long in the last third as in the first "
        f"({interval}; {format_duration(drift.first.value_s)}, then {format_duration(drift.last.value_s)})"
    )


def report_smallest_visible_drift(drifts: Sequence[ProbeDrift]) -> Iterator[Finding]:
    """Note the drift that the widest interval could hide, also as a rate that would matter over hours."""
    within = [drift for drift in drifts if drift.comparison.decision is LatencyDecision.WITHIN]
    rises = [(math.sqrt(d.comparison.high / d.comparison.low) - 1, d.held) for d in within if d.comparison.low]
    if rises:
        rise, held = max(rises, key=lambda entry: entry[0])
        apart_s = held.length_s * 2 / 3
        text = (
            f"this soak could not have seen latency rise by less than {rise:.0%} in {apart_s:.0f} s, "
            f"which is {rise * 3600 / apart_s:.0%} an hour"
        )
        yield Finding(Verdict.PASS, text, "soak for longer to see slower drift", code=Code.SOAK_DRIFT_RESOLUTION)


def list_drift_measurements(drifts: Sequence[ProbeDrift]) -> Iterator[Measurement]:
    """Yield each server's drift ratio with its interval, and the medians of both thirds."""
    for drift in drifts:
        name, source = f"probe_{drift.server.verb}", f"{PROBE_SOURCE}, at {drift.server.name}"
        count = min(drift.first.count, drift.last.count) if drift.first and drift.last else 0
        ratio, low, high = map(drop_unbounded, (drift.comparison.ratio, drift.comparison.low, drift.comparison.high))
        yield Measurement(DRIFT.name.format(signal=name), ratio, source, count, None, low, high)
        for template, estimate in (("first third: {signal}_p50_s", drift.first), (LAST_MEDIAN.name, drift.last)):
            value_s = drop_unbounded(estimate.value_s) if estimate else None
            yield Measurement(template.format(signal=name), value_s, source, estimate.count if estimate else 0)


def build_drift_curve(
    drifts: Sequence[ProbeDrift], objective: Objective
) -> tuple[tuple[CurvePoint, ...], tuple[CurveGap, ...]]:
    """Return each server's median latency over time. `load` is the seconds since the first hold began.

    A median hides misses, so each span that has any, or has no median, is also returned as a gap.
    """
    points, gaps = [], []
    for drift in drifts:
        server = drift.server
        count = max(1, min(CURVE_POINTS, int(drift.held.length_s / MIN_CURVE_SPAN_S)))
        span_s = drift.held.length_s / count
        edges_s = [drift.held.from_s + index * span_s for index in range(count + 1)]
        for span in pairwise(edges_s):
            at_s = round(span[0] + span_s / 2 - drifts[0].held.from_s, 1)
            misses = [count_misses(window, objective) for window in select_started_in(server.windows, span)]
            missed = sum(entry.missed for entry in misses)
            estimate = estimate_median(server.get_covering_windows(TimeWindow(*span)))
            if estimate is None or math.isinf(estimate.value_s):
                gaps.append(CurveGap(server.name, at_s, missed))
                continue
            bounds_s = map(drop_unbounded, (estimate.low_s, estimate.high_s))
            points.append(CurvePoint(server.name, at_s, estimate.value_s, *bounds_s))
            if missed:
                gaps.append(CurveGap(server.name, at_s, missed))
    return tuple(points), tuple(gaps)


def compare_fixed_periods(first: Sequence[ProbeWindow], last: Sequence[ProbeWindow]) -> LatencyComparison:
    """Return the latency of `last` over that of `first`. The periods' lengths must be fixed in advance.

    If a batch has no median, because it has no requests or most of them failed, the requests are compared instead.

    Each period is cut into batches of adjacent windows, and the batches' medians are paired for a sign-flip interval.
    It is valid for one look only. It allows for requests that are slow together for as long as a batch lasts.
    """
    pairs = tuple(zip(_list_batch_medians_s(last), _list_batch_medians_s(first), strict=False))
    has_medians = len(pairs) == BATCHES and all(math.isfinite(value_s) for pair in pairs for value_s in pair)
    paired = compare_pairs(pairs) if has_medians else None
    if paired is None:
        return compare_latency(first, last)
    low, high = paired.low / GROWTH, paired.high * GROWTH  # the width of a histogram bucket
    return LatencyComparison(paired.ratio, low, high, decide_interval(low, high))


def _list_batch_medians_s(windows: Sequence[ProbeWindow]) -> list[float]:
    return [RankedLatencies(batch).median_s for batch in _split_by_time(windows)]


def _split_by_time(windows: Sequence[ProbeWindow]) -> Sequence[Sequence[ProbeWindow]]:
    """Windows from a summary differ in length. Split by number, one minute with misses could fill most batches."""
    lengths_s = [window.to_s - window.from_s for window in windows]
    if max(lengths_s, default=0.0) <= _MAX_UNMERGED_S or min(lengths_s) <= 0:
        return split_into_batches(windows, BATCHES)
    batches: list[list[ProbeWindow]] = [[] for _ in range(BATCHES)]
    batch_s, elapsed_s = sum(lengths_s) / BATCHES, 0.0
    for window, length_s in zip(windows, lengths_s, strict=True):
        middle_s = elapsed_s + length_s / 2
        batches[min(int(middle_s / batch_s), BATCHES - 1)].append(window)
        elapsed_s += length_s
    return batches
