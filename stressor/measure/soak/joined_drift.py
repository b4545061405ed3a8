"""Latency drift across the parts of a soak: the last third of the loaded time against the first."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from statistics import median

from stressor.base.common.codes import Code
from stressor.base.common.request_results import LatencyPoint, RequestSummary, RequestType
from stressor.base.common.results import Finding, SoakPart
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_duration, format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.windows import count_requests
from stressor.base.stats.inference import compare_pairs, count_pairs_needed, split_into_batches
from stressor.base.stats.knee import SLO_RATIO
from stressor.measure.soak.analysis import DRIFT_SIGNALS
from stressor.measure.workloads.base.analysis import FSYNC_MEAN_SIGNAL, PhaseEvidence, TimeWindow
from stressor.measure.workloads.base.drift import (
    DRIFT_ADVICE,
    MAX_PAIRS,
    LatencyDrift,
    compute_harmless_latency_s,
    describe_drift_limit,
)

POINTS_PER_SOAK = 72
MIN_POINT_S = 3.0
_SUBJECTS = {
    FSYNC_MEAN_SIGNAL: DRIFT_SIGNALS[FSYNC_MEAN_SIGNAL],
    RequestType.WRITES.value: "writes through {}",
    RequestType.READS.value: "reads through {}",
}


def sample_latencies(
    phase: PhaseEvidence, requests: RequestSummary | None, required_s: float
) -> dict[str, tuple[LatencyPoint, ...]]:
    """Reduce etcd's fsyncs and the probe's judged requests to a few medians, by signal or request type."""
    held = phase.steps[0].held
    if held is None:
        return {}
    point_s = max(MIN_POINT_S, required_s / POINTS_PER_SOAK)
    starts_s = [held.from_s + index * point_s for index in range(int(held.length_s / point_s))]
    points = []
    for series in phase.get_tested_series(FSYNC_MEAN_SIGNAL):
        for from_s in starts_s:
            if values := series.get_values(TimeWindow(from_s, from_s + point_s)):
                from_unix_s = phase.anchor_unix_s + from_s
                points.append(LatencyPoint(series.source, from_unix_s, from_unix_s + point_s, median(values), None))
    latencies = {FSYNC_MEAN_SIGNAL: tuple(points)}
    if requests is not None:
        latencies[requests.judged.value] = tuple(_sample_probe(phase, requests, starts_s, point_s))
    return latencies


def map_harmless_latencies_s(phase: PhaseEvidence) -> dict[str, float]:
    """Return the median up to which a drift passes, by signal or request type."""
    return {signal: compute_harmless_latency_s(phase, signal) for signal in _SUBJECTS}


def _sample_probe(
    phase: PhaseEvidence, requests: RequestSummary, starts_s: Sequence[float], point_s: float
) -> Iterator[LatencyPoint]:
    """The timeline in `requests` may have one point in five minutes, which is too few for a soak of an hour."""
    for server in (totals.server for totals in requests.servers):
        windows = [window for window in phase.probe if window.server == server]
        for from_s in starts_s:
            counted = count_requests(server, windows, [(from_s, from_s + point_s)], requests.judged, phase.objective)
            if counted.sent:
                from_unix_s = phase.anchor_unix_s + from_s
                yield LatencyPoint(server, from_unix_s, from_unix_s + point_s, counted.p50_s, None)


def report_drift_across_parts(parts: Sequence[SoakPart]) -> Iterator[Finding]:
    """Report a proven drift as a failure unless it is harmless, and those that are undecided as one note."""
    loaded = [part for part in parts if part.summary.loaded_s]
    if len(loaded) < 2:
        return
    if parts[0].planned_steps > 1 and not parts[0].result.stages:
        text = "drift was judged only within each part, because the soak's steps have different loads"
        yield Finding(Verdict.PASS, text, code=Code.LATENCY_DRIFT_UNDECIDED)
        return
    undecided = []
    for drift in _measure_drifts(loaded, parts[-1].harmless_latencies_s):
        if drift.verdict is Verdict.UNKNOWN:
            undecided.append(drift.source)
        elif drift.has_increased and drift.ratio and drift.ratio.ratio >= SLO_RATIO and drift.first and drift.last:
            text = (
                f"across the parts, {drift.source} took {format_number(drift.ratio.ratio, 2)} times as long in the "
                f"last third as in the first ({format_duration(drift.first)}, then {format_duration(drift.last)}; "
                f"{describe_drift_limit(drift.harmless_s)})"
            )
            if drift.verdict is Verdict.FAIL:
                yield Finding(Verdict.FAIL, text, DRIFT_ADVICE, code=Code.LATENCY_DRIFT)
            else:
                yield Finding(Verdict.PASS, text, code=Code.LATENCY_DRIFT_MINOR)
    if undecided:
        text = f"drift across the parts is undecided for {format_name_list(undecided)}"
        yield Finding(Verdict.PASS, text, code=Code.LATENCY_DRIFT_UNDECIDED)


def _measure_drifts(parts: Sequence[SoakPart], harmless_s: Mapping[str, float]) -> Iterator[LatencyDrift]:
    third_s = sum(part.summary.loaded_s for part in parts) / 3
    first, last = defaultdict[tuple[str, str], list[float]](list), defaultdict[tuple[str, str], list[float]](list)
    earlier_s = 0.0
    for part in parts:
        start_unix_s = part.summary.segments[0].from_unix_s
        for signal, point in _iter_points(part):
            if not point.p50_s:
                continue  # The objective judges requests without an answer.
            loaded_s = earlier_s + (point.from_unix_s + point.to_unix_s) / 2 - start_unix_s
            if loaded_s < third_s:
                first[signal, point.server].append(point.p50_s)
            elif loaded_s > 2 * third_s:
                last[signal, point.server].append(point.p50_s)
        earlier_s += part.summary.loaded_s
    for signal, server in sorted({*first, *last}):
        subject = _SUBJECTS[signal].format(server)
        yield _compare_thirds(subject, first[signal, server], last[signal, server], harmless_s.get(signal, 0.0))


def _iter_points(part: SoakPart) -> Iterator[tuple[str, LatencyPoint]]:
    for signal in _SUBJECTS:
        for point in part.latencies.get(signal, ()):
            yield signal, point


def _compare_thirds(subject: str, first: Sequence[float], last: Sequence[float], harmless_s: float) -> LatencyDrift:
    count = min(len(first), len(last), MAX_PAIRS)
    if count < count_pairs_needed():
        return LatencyDrift(subject, reason="too few readings")
    batches = zip(split_into_batches(last, count), split_into_batches(first, count), strict=True)
    ratio = compare_pairs([(median(later), median(earlier)) for later, earlier in batches])
    # The parts ran at different times, so only an interval that lies wholly above the limit is proof.
    if ratio is not None and ratio.low < SLO_RATIO <= ratio.high and median(last) > harmless_s:
        return LatencyDrift(subject, reason="the interval contains the limit")
    return LatencyDrift(subject, median(first), median(last), count, ratio, harmless_s=harmless_s)
