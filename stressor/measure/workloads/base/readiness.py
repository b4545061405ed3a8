"""Evaluate API server readiness and latency during a phase that loads the API or etcd."""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    SignalSeries,
    TimeWindow,
    describe_missing_readings,
    find_highest_median,
)
from stressor.measure.workloads.base.metric import HIGHER, PERCENTILE, Metric

# Flaps are found by polling /readyz once a second. A timeout, as when etcd hangs, proves neither a flap nor health
# (I4).

OUTAGE_POLL_COUNT = 3
"""Failed polls that take a server out of service: kubeadm's readiness probe has failureThreshold 3 and periodSeconds 1
(kubernetes, util/staticpod)."""


@dataclass(frozen=True, slots=True)
class ReadinessFlap:
    """A period without a successful poll, from the first failed one to the next success (`until_s`, or None)."""

    server: str
    from_s: float
    until_s: float | None
    unready_count: int
    timeout_count: int

    @property
    def is_reported(self) -> bool:
        """Whether the server itself reported not ready."""
        return self.unready_count > 0

    @property
    def length_s(self) -> float | None:
        """The duration, overestimated by at most one poll period. None if it has not ended."""
        return None if self.until_s is None else self.until_s - self.from_s


def find_flaps(ready: SignalSeries) -> tuple[ReadinessFlap, ...]:
    """Return the flaps in one server's `apiserver_ready` readings."""
    values = ready.values[:]
    if values.count(1.0) == len(values):
        return ()
    flaps, end = [], 0
    for is_ready, group in groupby(values, lambda value: value == 1.0):
        polls = list(group)
        first, end = end, end + len(polls)
        if not is_ready:
            timeouts = polls.count(None)
            until_s = ready.at_s[end] if end < len(values) else None
            # The polls of one long wait are reported together, when it ends. Each stands for a second.
            from_s = ready.at_s[first] - (ready.at_s[first:end].count(ready.at_s[first]) - 1)
            flaps.append(ReadinessFlap(ready.source, from_s, until_s, len(polls) - timeouts, timeouts))
    return tuple(flaps)


def find_unexplained_flaps(phase: PhaseEvidence, ready: SignalSeries) -> Iterator[ReadinessFlap]:
    """Leave out timeouts that lie within a tolerated gap. A server that answered "not ready" always counts."""
    spans = phase.list_gap_spans(ready.source)
    for flap in find_flaps(ready):
        is_in_gap = any(from_s <= flap.from_s and (flap.until_s or math.inf) <= to_s for from_s, to_s in spans)
        if flap.is_reported or not is_in_gap:
            yield flap


def select_flaps_started_in(
    candidates: Iterable[ReadinessFlap], windows: Iterable[TimeWindow]
) -> tuple[ReadinessFlap, ...]:
    """Return the flaps that started in one of the windows, in time order."""
    spans = tuple(windows)
    within = (flap for flap in candidates if any(w.from_s <= flap.from_s <= w.to_s for w in spans))
    return tuple(sorted(within, key=lambda flap: (flap.from_s, flap.server)))


STARTS_BEFORE_TOPIC, STARTS_AFTER_TOPIC = "apiserver_starts_before", "apiserver_starts_after"
"""Fact topics that identify each host's API server process. A difference means a restart."""
_READYZ_SOURCE = "/readyz, asked once a second"
_HISTOGRAM_SOURCE = "the API servers' own histograms"
READ_MEDIAN = Metric("apiserver_read_p50_s", HIGHER, PERCENTILE, decides=True)
WRITE_MEDIAN = Metric("apiserver_write_p50_s", HIGHER, PERCENTILE, decides=True)
_LATENCY_SIGNALS = (
    READ_MEDIAN.name,
    "apiserver_read_p99_s",
    WRITE_MEDIAN.name,
    "apiserver_write_p99_s",
    "apiserver_queue_wait_p99_s",
)
_THROTTLED_SIGNAL = "apiserver_throttled_count"


@dataclass(frozen=True, slots=True)
class ApiReadiness:
    """FAIL: a server was out of service for `outage_s` (None: until the end). UNKNOWN: too few polls were answered, or
    a server was not ready before the load."""

    verdict: Verdict
    measurements: tuple[Measurement, ...]
    findings: tuple[Finding, ...]
    reasons: tuple[str, ...]
    outage_s: float | None = None


def evaluate_readiness(phase: PhaseEvidence) -> ApiReadiness:
    """Evaluate the whole phase. Invalid steps are included, because an outage during one still counts."""
    loaded, load_flaps = _list_loaded_windows(phase), _list_load_flaps(phase)
    ready_series = phase.get_tested_series("apiserver_ready")
    reasons = tuple(
        reason for entry in ready_series for span in loaded if (reason := describe_missing_readings(entry, span))
    )
    reasons = (*reasons, *_report_unready_before_load(ready_series, loaded))
    if not ready_series or not loaded:
        reasons = ("API server readiness was not polled under load",)
    outages = [entry for entry in load_flaps if entry.unready_count >= OUTAGE_POLL_COUNT]
    verdict = Verdict.FAIL if outages else Verdict.UNKNOWN if reasons else Verdict.PASS
    flap_stats = _measure_flaps(load_flaps, was_polled=bool(ready_series and loaded))
    throttled = _measure_throttling(phase, loaded)
    latencies = tuple(_measure_latencies(phase, loaded))
    measurements = (*flap_stats, *latencies, *throttled)
    findings = (*_report_flaps(phase, load_flaps), *_report_throttling(throttled), *_report_latencies(latencies))
    return ApiReadiness(verdict, measurements, findings, reasons, _find_longest_flap_s(outages))


def report_readiness_outages(phase: PhaseEvidence) -> list[Finding]:
    return [finding for finding in _report_flaps(phase, _list_load_flaps(phase)) if finding.severity is Verdict.FAIL]


def _list_loaded_windows(phase: PhaseEvidence) -> tuple[TimeWindow, ...]:
    return tuple(TimeWindow(step.ordered_s, step.held.to_s) for step in phase.steps if step.held)


def _list_load_flaps(phase: PhaseEvidence) -> tuple[ReadinessFlap, ...]:
    ready_series = phase.get_tested_series("apiserver_ready")
    flaps = (flap for series in ready_series for flap in find_unexplained_flaps(phase, series))
    return select_flaps_started_in(flaps, _list_loaded_windows(phase))


def _report_unready_before_load(ready_series: Sequence[SignalSeries], loaded: Sequence[TimeWindow]) -> Iterator[str]:
    """Report servers that were not ready before the load, whose effect on them is therefore unknown."""
    for series in ready_series:
        spans = [(flap.from_s, flap.until_s or math.inf) for flap in find_flaps(series) if flap.is_reported]
        if any(from_s < load.from_s < until_s for from_s, until_s in spans for load in loaded):
            yield f"{series.source} was already not ready when the load started"


def find_restarted_servers(phase: PhaseEvidence) -> frozenset[str] | None:
    """Return the hosts whose API server restarted during the load, or None if unknown for all hosts."""
    comparisons = [
        (host, process == after[host])
        for step in phase.steps
        for host, process in step.get_first_fact(STARTS_BEFORE_TOPIC).items()
        if host in (after := step.get_first_fact(STARTS_AFTER_TOPIC)) and host not in phase.context_hosts
    ]
    return frozenset(host for host, same in comparisons if not same) if comparisons else None


def _measure_flaps(load_flaps: Sequence[ReadinessFlap], *, was_polled: bool) -> Iterator[Measurement]:
    reported = [flap for flap in load_flaps if flap.is_reported]
    longest_s = _find_longest_flap_s(reported) if was_polled else None
    yield Measurement("apiserver_flap_count", float(len(reported)) if was_polled else None, _READYZ_SOURCE)
    yield Measurement("apiserver_longest_flap_s", longest_s, _READYZ_SOURCE, len(reported))


def _find_longest_flap_s(load_flaps: Sequence[ReadinessFlap]) -> float | None:
    """Return None if a flap has not ended."""
    lengths_s = [flap.length_s for flap in load_flaps if flap.length_s is not None]
    return max(lengths_s, default=0.0) if len(lengths_s) == len(load_flaps) else None


def _report_flaps(phase: PhaseEvidence, load_flaps: Sequence[ReadinessFlap]) -> Iterator[Finding]:
    reported = [flap for flap in load_flaps if flap.is_reported]
    if reported:
        is_outage = any(flap.unready_count >= OUTAGE_POLL_COUNT for flap in reported)
        yield Finding(
            Verdict.FAIL if is_outage else Verdict.PASS,
            f"API servers reported not ready: {'; '.join(map(_describe_flap, reported))}"
            f"{_describe_restarts(phase)}{_describe_baseline_flaps(phase)}",
            "clients lose the server for that long: give etcd faster disks, or reduce write bursts",
            code=Code.APISERVER_NOT_READY if is_outage else "apiserver-briefly-not-ready",
        )
    timeouts = [flap for flap in load_flaps if not flap.is_reported and flap.timeout_count >= OUTAGE_POLL_COUNT]
    if timeouts:
        lines = "; ".join(map(_describe_flap, timeouts))
        text = f"API servers timed out on /readyz: {lines}"
        advice = "check for a stalled etcd, and check the network path to the API server"
        yield Finding(Verdict.UNKNOWN, text, advice, code="apiserver-readyz-timeout")


def _describe_flap(flap: ReadinessFlap) -> str:
    duration = "until the end" if flap.length_s is None else f"for {flap.length_s:.0f} s"
    return f"{flap.server} {duration}, starting at {flap.from_s:.0f} s"


def _describe_restarts(phase: PhaseEvidence) -> str:
    hosts = find_restarted_servers(phase)
    if hosts is None:
        return ""
    return f"; restarted: {', '.join(sorted(hosts))}" if hosts else "; none was restarted"


def _describe_baseline_flaps(phase: PhaseEvidence) -> str:
    """Name the servers that also flapped without load, where the load may not be the cause."""
    baseline = tuple(span for span in (phase.before,) if span is not None)
    all_flaps = (
        flap for series in phase.get_series("apiserver_ready") for flap in find_flaps(series) if flap.is_reported
    )
    names = sorted({flap.server for flap in select_flaps_started_in(all_flaps, baseline)})
    return f"; also not ready before the load: {', '.join(names)}" if names else ""


def _measure_latencies(phase: PhaseEvidence, loaded: Sequence[TimeWindow]) -> Iterator[Measurement]:
    """Yield the slowest server's median under load and at baseline."""
    for name in _LATENCY_SIGNALS:
        series = phase.get_series(name)
        baseline = () if phase.before is None else (phase.before,)
        for prefix, spans in (("", loaded), ("quiet_", baseline)):
            _, value, count = find_highest_median(series, *spans)
            if series:
                yield Measurement(f"{prefix}{name}", value, _HISTOGRAM_SOURCE, count)


def _measure_throttling(phase: PhaseEvidence, loaded: Sequence[TimeWindow]) -> tuple[Measurement, ...]:
    """Count the 429 responses of all servers to all clients during the load."""
    series = phase.get_series(_THROTTLED_SIGNAL)
    readings = [value for server in series for span in loaded for value in server.get_samples(span)]
    counts = [value for value in readings if value is not None]
    total = sum(counts) if counts else None
    return (Measurement(_THROTTLED_SIGNAL, total, _HISTOGRAM_SOURCE, len(counts), len(readings)),) if series else ()


def _report_throttling(throttled: Sequence[Measurement]) -> Iterator[Finding]:
    for measurement in throttled:
        if measurement.value:
            text = f"API servers rejected {measurement.value:.0f} requests (429 Too Many Requests)"
            advice = "to find the clients, run `kubectl get --raw /debug/api_priority_and_fairness/dump_requests`"
            yield Finding(Verdict.PASS, text, advice, code="apiserver-throttled")


def _report_latencies(latencies: Sequence[Measurement]) -> Iterator[Finding]:
    """Report median latencies that are known both with and without load."""
    values = {measurement.name: measurement.value for measurement in latencies if measurement.value is not None}
    parts = [
        f"{verb} p50 {format_duration(values[name])} (baseline {format_duration(values[baseline])})"
        for verb in ("read", "write")
        for name, baseline in [(f"apiserver_{verb}_p50_s", f"quiet_apiserver_{verb}_p50_s")]
        if name in values and baseline in values
    ]
    if len(parts) > 1:
        yield Finding(Verdict.PASS, f"slowest API server: {', '.join(parts)}", code="apiserver-latency")
