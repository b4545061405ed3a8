"""API latency around a phase: recovery to the baseline after the load, and server-side latency by verb."""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from itertools import pairwise
from statistics import median
from typing import Any

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.common.units import format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.stats import histogram
from stressor.base.stats.knee import MIN_SAMPLES, SLO_RATIO
from stressor.base.stats.latency import list_latencies_s
from stressor.base.stats.sequential import LatencyDecision
from stressor.engine.controller.thresholds import STALE_PERIODS
from stressor.measure.workloads.base.analysis import (
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    TimeWindow,
    sort_findings,
)
from stressor.measure.workloads.base.probe_latency import PROBE_SOURCE, ProbedServer, list_probed_servers

# Latency that stays high after the load means lasting damage, or a cause other than the load.


class LatencyRecoveryState(StrEnum):
    """UNKNOWN: samples are missing, or the cool-down was too short."""

    RECOVERED = "back"
    NOT_RECOVERED = "not_back"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class LatencyRecovery:
    """`within_s` is the time from the end of the load until latency stayed at baseline. `ratio` compares the last
    latencies with the baseline. Both are None if unknown. `reason` says why the state is UNKNOWN, if the operator
    should know. `source` names the instrument, for the history."""

    state: LatencyRecoveryState
    within_s: float | None = None
    ratio: float | None = None
    reason: str = ""
    source: str = "a client of each API server"

    @property
    def seems_slow(self) -> bool:
        return self.ratio is not None and self.ratio > SLO_RATIO


def evaluate_latency_recovery(
    baseline_s: Sequence[float], after: Sequence[tuple[float, float | None]], *, end_s: float, period_s: float
) -> LatencyRecovery:
    """Decide whether latency returned to the baseline.

    `after` holds (seconds since the load, latency or None for a timeout) up to `end_s`, one per `period_s`. Rolling
    medians are compared with SLO_RATIO times the baseline, as for a knee. Latency has recovered if the last medians,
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
    if ratio > SLO_RATIO:
        return LatencyRecovery(LatencyRecoveryState.NOT_RECOVERED, ratio=ratio)
    recovered_at_s = _find_recovered_times(medians, SLO_RATIO * median(baseline_s))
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


MIN_COOL_DOWN_S = 10.0
"""Twice the samples of one median. A shorter slowdown may just be the load's pods terminating."""


def add_api_recovery(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """Append post-load API latency measurements and findings. The verdict is unchanged. Nothing is added if the load
    was stopped."""
    if phase.after is None or any(step.stopped for step in phase.steps):
        return result
    recoveries = evaluate_recoveries(phase)
    reported = recoveries
    if phase.after.length_s < MIN_COOL_DOWN_S:
        # Such a cool-down only separates the loads, and no verdict relies on it. Report only a slowdown that it shows.
        reported = {server: recovery for server, recovery in recoveries.items() if recovery.seems_slow}
    added = tuple(report_recovery(phase, reported))
    findings = sort_findings((*result.findings, *added)) if added else result.findings
    return replace(result, measurements=(*result.measurements, *measure_recovery_time(recoveries)), findings=findings)


def report_recovery(phase: PhaseEvidence, recoveries: Mapping[str, LatencyRecovery]) -> Iterator[Finding]:
    """Warn of each server whose latency stayed high, and note if that could not be determined."""
    cool_down_s = 0.0 if phase.after is None else phase.after.length_s
    slow = list(describe_unrecovered_servers(recoveries))
    if slow and cool_down_s >= MIN_COOL_DOWN_S:
        advice = "before more load, run `stressor diagnose` and check that host for other work"
        yield from (Finding(Verdict.UNKNOWN, text, advice, code="api-latency-not-recovered") for text in slow)
    elif slow:
        reason = f"it was still high when the {cool_down_s:.0f} s cool-down ended"
        recoveries = {"": LatencyRecovery(LatencyRecoveryState.UNKNOWN, reason=reason)}
    yield from report_unconfirmed_recovery(recoveries)


def evaluate_recoveries(phase: PhaseEvidence) -> dict[str, LatencyRecovery]:
    """Return the recovery of each API server, by the latency probe if there is one."""
    if servers := list_probed_servers(phase):
        return {server.name: _evaluate_probed_recovery(phase, server) for server in servers}
    return {entry.source: evaluate_server_recovery(phase, entry) for entry in phase.get_series(READYZ_LATENCY_SIGNAL)}


MIN_TAIL_S = 6.0
"""The end of a cool-down that is compared with the baseline: its second half, but at least this."""
_ROLLING_WINDOWS = 3
_WIDER_TAIL_S = 11.0
"""Ten whole windows."""


def _evaluate_probed_recovery(phase: PhaseEvidence, server: ProbedServer) -> LatencyRecovery:
    """Decide by the end of the cool-down. If that has too few requests, a longer fast period suffices."""
    unknown = LatencyRecovery(LatencyRecoveryState.UNKNOWN, source=PROBE_SOURCE)
    after = phase.after
    if phase.before is None or after is None:
        return replace(unknown, reason="there was no baseline or no cool-down")
    tail_s = min(after.length_s, max(MIN_TAIL_S, after.length_s / 2))
    tail = server.compare_with_baseline(TimeWindow(after.to_s - tail_s, after.to_s))
    if tail.ratio is None:
        return replace(unknown, reason="the probe has too few results before or after the load")
    if tail.decision is LatencyDecision.ABOVE:
        return replace(unknown, state=LatencyRecoveryState.NOT_RECOVERED, ratio=tail.ratio)
    wider = server.compare_with_baseline(TimeWindow(max(after.from_s, after.to_s - _WIDER_TAIL_S), after.to_s))
    if tail.ratio <= SLO_RATIO and LatencyDecision.WITHIN in (tail.decision, wider.decision):
        within_s = _find_first_fast_s(server, after)
        return replace(unknown, state=LatencyRecoveryState.RECOVERED, within_s=within_s, ratio=tail.ratio)
    # A median within the limit whose interval is wide gives no recovery time, but nothing to act on either.
    reason = f"it was still high when the {after.length_s:.0f} s cool-down ended" if tail.ratio > SLO_RATIO else ""
    return replace(unknown, ratio=tail.ratio, reason=reason)


def _find_first_fast_s(server: ProbedServer, after: TimeWindow) -> float:
    """Return the time from the load's end to the end of the first few windows whose median is within the limit."""
    limit_s, windows = SLO_RATIO * median(list_latencies_s(server.baseline)), server.get_windows(after)
    for end in range(_ROLLING_WINDOWS, len(windows) + 1):
        latencies_s = list_latencies_s(windows[end - _ROLLING_WINDOWS : end])
        if latencies_s and median(latencies_s) <= limit_s:
            return windows[end - 1].to_s - after.from_s
    return after.length_s


def evaluate_server_recovery(
    phase: PhaseEvidence, server: SignalSeries, since_s: float | None = None
) -> LatencyRecovery:
    """Compare one server's latency after the phase with its baseline. `since_s` is the end of the load, by default the
    time at which the hosts were proven clean."""
    if phase.before is None or phase.after is None:
        return LatencyRecovery(LatencyRecoveryState.UNKNOWN, reason="there was no baseline or no cool-down")
    baseline = [value for value in server.get_values(phase.before) if value]
    window = TimeWindow(phase.after.from_s if since_s is None else since_s, phase.after.to_s)
    later = [(at_s - window.from_s, value) for at_s, value in server.get_readings(window)]
    return evaluate_latency_recovery(baseline, later, end_s=window.length_s, period_s=server.period_s)


def describe_unrecovered_servers(recoveries: Mapping[str, LatencyRecovery]) -> Iterator[str]:
    """Yield a message for each server whose latency did not return to baseline."""
    for name, recovery in recoveries.items():
        if recovery.state is not LatencyRecoveryState.NOT_RECOVERED:
            continue
        if recovery.ratio == math.inf:
            yield f"most requests to {name} still failed or timed out after the load: it has not recovered"
        else:
            yield (
                f"{name} still took {recovery.ratio or 0.0:.1f} times its baseline latency after the load: "
                "it has not recovered, or other work is slowing it"
            )


def report_unconfirmed_recovery(recoveries: Mapping[str, LatencyRecovery]) -> Iterator[Finding]:
    """Yield a note if recovery could not be determined for some server."""
    reasons = dict.fromkeys(recovery.reason for recovery in recoveries.values() if recovery.reason)
    if reasons:
        text = f"could not confirm that API latency returned to baseline: {'; '.join(reasons)}"
        advice = "to see whether it does, lengthen the cool-down"
        yield Finding(Verdict.PASS, text, advice, code=Code.API_RECOVERY_UNCONFIRMED)


def measure_recovery_time(recoveries: Mapping[str, LatencyRecovery]) -> Iterator[Measurement]:
    """Yield the longest recovery time, if all servers recovered."""
    times_s = [recovery.within_s for recovery in recoveries.values() if recovery.within_s is not None]
    if times_s and len(times_s) == len(recoveries):
        within_s, source = max(times_s), next(iter(recoveries.values())).source
        # The probe's latency returned somewhere within the last few windows, which last a second each.
        interval = (max(0.0, within_s - _ROLLING_WINDOWS), within_s) if source == PROBE_SOURCE else (None, None)
        yield Measurement("back_to_quiet_within_s", within_s, source, None, None, *interval)


# Server-side latency by verb and scope, summed over all resources and servers.
#
# The journal has one fact per interval between two scrapes. Scrapes are not aligned with steps, so if no interval lies
# fully within a window, those that mostly do are used.

API_VERBS_TOPIC = "api_verbs"
VERB_LATENCY_SOURCE = "the API servers' own histograms"
MIN_VERB_REQUESTS = 6
"""With fewer, the true median lies outside all observations in over 5 % of cases (2 · 0.5^n)."""


@dataclass(frozen=True, slots=True)
class _ScrapeInterval:
    """The requests that one server completed between two scrapes."""

    time: TimeWindow
    verbs: Mapping[str, histogram.HistogramWindow]

    def compute_overlap(self, spans: Sequence[TimeWindow]) -> float:
        """Return the share of this interval that lies within `spans`."""
        interval = self.time
        overlaps_s = (min(interval.to_s, window.to_s) - max(interval.from_s, window.from_s) for window in spans)
        return sum(max(0.0, time_s) for time_s in overlaps_s) / interval.length_s


def build_verbs_fact(
    server: str, from_s: float, to_s: float, verbs: Mapping[str, histogram.HistogramWindow]
) -> Mapping[str, object]:
    """Build the fact for one interval. All verbs share their bucket bounds; each last count is for +Inf."""
    edges_s = [edge_s for edge_s, _ in next(iter(verbs.values())).buckets[:-1]]
    by_verb = {
        name: {"counts": [count for _, count in window.buckets], "sum_s": round(window.sum_s, 6)}
        for name, window in verbs.items()
    }
    return {"server": server, "from_s": from_s, "to_s": to_s, "edges_s": edges_s, "verbs": by_verb}


def measure_verb_latencies(
    phase: PhaseEvidence, spans: Sequence[TimeWindow], *, name_prefix: str = "", source_suffix: str = ""
) -> Iterator[Measurement]:
    """Yield p50 and p99, with their bucket bounds, for each verb and scope that has enough requests."""
    overlapping = [interval for interval in _read_intervals(phase) if interval.compute_overlap(spans) > 0.5]
    contained = [interval for interval in overlapping if interval.compute_overlap(spans) >= 1.0]
    verbs = defaultdict[str, list[histogram.HistogramWindow]](list)
    for interval in contained or overlapping:
        for name, window in interval.verbs.items():
            verbs[name].append(window)
    for name, windows in sorted(verbs.items()):
        total = histogram.merge_windows(windows)
        if total is not None and total.count >= MIN_VERB_REQUESTS:
            yield from _measure_percentiles(
                f"{name_prefix}apiserver_{name}", histogram.summarize_window(total), VERB_LATENCY_SOURCE + source_suffix
            )


def _measure_percentiles(name: str, summary: histogram.LatencySummary, source: str) -> Iterator[Measurement]:
    """With too few requests for a p99, use the maximum."""
    for suffix, estimate in (("p50_s", summary.p50), ("p99_s", summary.p99 or summary.largest)):
        upper_s = None if math.isinf(estimate.at_most_s) else estimate.at_most_s
        yield Measurement(f"{name}_{suffix}", estimate.value_s, source, summary.count, None, estimate.above_s, upper_s)


def _read_intervals(phase: PhaseEvidence) -> Iterator[_ScrapeInterval]:
    """Yield the intervals in the journal, skipping malformed ones."""
    for data in (data for step in phase.steps for data in step.get_facts(API_VERBS_TOPIC)):
        try:
            interval = _parse_interval(data)
        except AttributeError, LookupError, OverflowError, TypeError, ValueError:
            continue
        if interval.time.length_s > 0:
            yield interval


def _parse_interval(data: Mapping[str, Any]) -> _ScrapeInterval:
    edges_s = (*map(float, data["edges_s"]), math.inf)
    verbs = {name: _parse_histogram(edges_s, record) for name, record in data["verbs"].items()}
    return _ScrapeInterval(TimeWindow(float(data["from_s"]), float(data["to_s"])), verbs)


def _parse_histogram(edges_s: Sequence[float], data: Mapping[str, Any]) -> histogram.HistogramWindow:
    counts = [int(count) for count in data["counts"]]
    buckets = tuple(zip(edges_s, counts, strict=True))
    return histogram.HistogramWindow(buckets, counts[-1], float(data["sum_s"]))
