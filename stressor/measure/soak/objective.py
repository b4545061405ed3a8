"""Judge a soak by what its clients experienced: every five-minute window must meet the objective and health checks."""

from collections.abc import Iterator
from dataclasses import dataclass

from stressor.base.common.codes import Code
from stressor.base.common.request_results import ObjectiveWindow, RequestSummary, RequestType, ServerRequests
from stressor.base.common.results import Finding
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import API_ENDPOINT_SOURCE, HEALTH_SIGNAL
from stressor.base.objective.render import describe_objective, format_time
from stressor.base.objective.windows import split_hold
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, TimeWindow
from stressor.measure.workloads.base.probe_latency import UNJUDGED_SCOPE
from stressor.measure.workloads.base.requests import (
    UNPROBED_SCOPE,
    build_log_advice,
    evaluate_soak_window,
    list_unprobed_servers,
)

MIN_GOOD_SHARE = 0.99
TOLERATED_FAILURES = 2
"""A short window has too few requests for a share."""


@dataclass(frozen=True, slots=True)
class ObjectiveResult:
    """`is_decided`: the objective was met or missed. `scope` is what the verdict must say that it left out (I12)."""

    is_decided: bool = False
    findings: tuple[Finding, ...] = ()
    reasons: tuple[str, ...] = ()
    limit: str = ""
    scope: str = ""


def evaluate_objective(phase: PhaseEvidence, requests: RequestSummary | None) -> ObjectiveResult:
    if requests is None:
        return _evaluate_without_probe(phase)
    missed = [window for window in requests.windows if window.verdict is Verdict.FAIL]
    unknown = [window for window in requests.windows if window.verdict is Verdict.UNKNOWN]
    scopes = ["judged on reads only"] if requests.judged is RequestType.READS else []
    if list_unprobed_servers(phase, requests):
        scopes.append(UNPROBED_SCOPE)
    return ObjectiveResult(
        is_decided=bool(missed) or (bool(requests.windows) and not unknown),
        findings=(_report_missed_window(phase, requests, missed[0]),) if missed else (),
        reasons=(_explain_unknown_window(phase, requests, unknown[0]),) if unknown else (),
        limit=describe_objective(requests),
        scope=", ".join(scopes),
    )


def _evaluate_without_probe(phase: PhaseEvidence) -> ObjectiveResult:
    if phase.is_probe_planned:
        # The probe creates ConfigMaps first, so failing writes are a likely reason why it has no data (I11).
        reason = "the latency probe measured nothing, so it is unknown whether requests failed"
        return ObjectiveResult(reasons=(reason,))
    # The joined result of a resumed soak takes its scope from the findings of its parts (I12).
    note = Finding(Verdict.PASS, "the latency probe was off, so no requests were judged", code="objective-not-judged")
    scope = "" if phase.has_readyz_figures else UNJUDGED_SCOPE
    return ObjectiveResult(findings=(note,) if phase.is_resumable else (), scope=scope)


def _select_servers(phase: PhaseEvidence, window: ObjectiveWindow) -> list[ServerRequests]:
    """Return the servers that gave the window its verdict."""
    span = (window.from_unix_s, window.to_unix_s)
    return evaluate_soak_window(phase, window.servers, span, phase.objective)[1]


def _report_missed_window(phase: PhaseEvidence, requests: RequestSummary, window: ObjectiveWindow) -> Finding:
    objective = requests.objective
    servers = _select_servers(phase, window)
    names = [server.server for server in servers]
    share = sum(server.missed for server in servers) / sum(server.sent for server in servers)
    text = (
        f"in the window from {format_time(window.from_unix_s)}, {share:.2%} of {requests.judged} to "
        f"{format_name_list(names)} failed or were too slow (limit {(1 - objective.share) * 100:g}%)"
    )
    first_miss_unix_s = window.from_unix_s
    for period in requests.periods:
        if period.server in names and period.to_unix_s > window.from_unix_s:
            first_miss_unix_s = period.from_unix_s
            break
    return Finding(Verdict.FAIL, text, build_log_advice(first_miss_unix_s), code=Code.OBJECTIVE_MISSED)


def _explain_unknown_window(phase: PhaseEvidence, requests: RequestSummary, window: ObjectiveWindow) -> str:
    server = _select_servers(phase, window)[0]
    if server.sent:
        problem = f"could not measure {server.unknown:,} of {server.sent + server.unknown:,} {requests.judged}"
    else:
        problem = f"sent no {requests.judged}"
    return (
        f"in the window from {format_time(window.from_unix_s)}, the probe {problem} to {server.server}, which could "
        "hide a miss; check the load on this machine and that its credential has not expired, "
        "and apply the role from `stressor manifests rbac --profile run`"
    )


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
