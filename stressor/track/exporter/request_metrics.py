"""Prometheus metrics of the probe's requests. Without the probe there are no series (I4).

Error texts are never labels, because their number has no bound.
"""

from collections.abc import Iterable, Mapping

from stressor.base.common.request_results import MissPeriod, RequestSummary, ServerRequests
from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.live.requests import LiveRequests, RequestTotals, rank_period
from stressor.track.exporter.families import MetricFamilies

_WINDOW_RESULTS = {Verdict.PASS: "met", Verdict.FAIL: "missed", Verdict.UNKNOWN: "unknown"}


def add_live_request_metrics(
    families: MetricFamilies, run_labels: Mapping[str, str], requests: LiveRequests, anchor_unix_s: float
) -> None:
    for (server, request_type), totals in requests.totals.items():
        labels = {"server": server, "type": request_type, **run_labels}
        _add_results(families, "stressor_probe_requests_total", labels, totals)
    _add_worst_period(families, run_labels, requests.periods, anchor_unix_s)


def add_phase_request_metrics(
    families: MetricFamilies, run_labels: Mapping[str, str], phases: Iterable[PhaseResult]
) -> None:
    periods: list[MissPeriod] = []
    for phase in phases:
        summary = phase.requests
        if summary is None:
            continue
        periods += summary.periods
        phase_labels = {"phase": phase.phase, **run_labels}
        for requests in summary.servers:
            labels = {"server": requests.server, "type": summary.judged, **phase_labels}
            _add_results(families, "stressor_phase_requests", labels, _count_results(requests, summary))
        if verdicts := [window.verdict for window in summary.windows]:
            for verdict, result in _WINDOW_RESULTS.items():
                families.add("stressor_soak_windows", verdicts.count(verdict), result=result, **phase_labels)
    _add_worst_period(families, run_labels, periods)


def _count_results(requests: ServerRequests, summary: RequestSummary) -> RequestTotals:
    """In a capacity search, a miss under load is expected unless it belongs to one of the reported periods."""
    failed, slow = requests.failed, requests.slow
    if summary.expected_periods:
        stream = (requests.server, summary.judged)
        reported = [period for period in summary.periods if (period.server, period.request_type) == stream]
        failed = min(failed, sum(period.failed for period in reported))
        slow = min(slow, sum(period.slow for period in reported))
    return RequestTotals(requests.sent, failed, slow, requests.unknown, expected=requests.missed - failed - slow)


def _add_results(families: MetricFamilies, name: str, labels: Mapping[str, str], totals: RequestTotals) -> None:
    ok = totals.sent - totals.failed - totals.slow - totals.expected - totals.pending
    counts = {"ok": ok, "failed": totals.failed, "slow": totals.slow, "unknown": totals.unknown}
    if totals.expected:
        counts["expected"] = totals.expected
    for result, count in counts.items():
        families.add(name, count, result=result, **labels)


def _add_worst_period(
    families: MetricFamilies, run_labels: Mapping[str, str], periods: Iterable[MissPeriod], offset_s: float = 0.0
) -> None:
    worst = max(periods, key=rank_period, default=None)
    if worst is not None:
        labels = {"server": worst.server, "type": worst.request_type, **run_labels}
        families.add("stressor_probe_worst_miss_timestamp_seconds", offset_s + worst.from_unix_s, **labels)
        families.add("stressor_probe_worst_miss_duration_seconds", worst.length_s, **labels)
