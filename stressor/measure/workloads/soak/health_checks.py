"""Judge the operator's health checks in each five-minute window of a soak."""

from collections.abc import Iterator

from stressor.base.common.results import Code, Finding
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import API_ENDPOINT_SOURCE, HEALTH_SIGNAL
from stressor.base.objective.render import format_time
from stressor.base.objective.windows import split_hold
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, TimeWindow

MIN_GOOD_SHARE = 0.99
TOLERATED_FAILURES = 2
"""A short window has too few requests for a share."""


def report_failing_services(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report each service's first bad window. Requests that were never answered or sent make its gate stale."""
    windows: list[TimeWindow] = []
    for step in phase.steps:
        if step.held is not None:
            windows += [TimeWindow(*span) for span in split_hold(step.held.from_s, step.held.to_s)]
    for series in phase.get_series(HEALTH_SIGNAL):
        if finding := _find_bad_window(phase, series, windows):
            yield finding


def _find_bad_window(phase: PhaseEvidence, series: SignalSeries, windows: list[TimeWindow]) -> Finding | None:
    # While every host was silent, the fault was at stressor's end, and the service was not measured.
    sources = {source for _, source in phase.series} - {other.source for other in phase.get_series(HEALTH_SIGNAL)}
    hosts = sources.union(*(step.nodes for step in phase.steps)) - {API_ENDPOINT_SOURCE}
    for window in windows:
        results = []
        for at_s, value in series.get_readings(window):
            if value == 1.0 or not all(phase.is_in_gap(host, at_s) for host in hosts):
                results.append(value)
        good = results.count(1.0)
        failed = len(results) - good
        if failed > TOLERATED_FAILURES and good < round(MIN_GOOD_SHARE * len(results), 6):
            text = (
                f"in the window from {format_time(phase.anchor_unix_s + window.from_s)}, {series.source} failed "
                f"{failed} of {len(results)} health checks (limit {1 - MIN_GOOD_SHARE:.0%})"
            )
            advice = "read that service's log for that time, or lower the load"
            return Finding(Verdict.FAIL, text, advice, code=Code.HEALTH_CHECK_MISSED)
    return None
