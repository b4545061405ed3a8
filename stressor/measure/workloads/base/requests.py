"""A phase's failed and slow requests, and the rule that no phase passes over an outage."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.need import holds_need
from stressor.base.common.request_results import (
    LatencyPoint,
    MissPeriod,
    ObjectiveWindow,
    RequestSummary,
    RequestType,
    ServerRequests,
)
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.series_names import format_step_reason
from stressor.base.common.text import format_name_list
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import MAX_PROBED_SERVERS, Objective
from stressor.base.model.signals import API_ENDPOINT_SOURCE, ProbeVerb, ProbeWindow
from stressor.base.objective.misses import OUTAGE_S, find_miss_periods, get_request_type, select_outages
from stressor.base.objective.render import format_length, format_time, list_servers
from stressor.base.objective.windows import (
    Span,
    count_requests,
    evaluate_server,
    list_pauses_s,
    pool_requests,
    select_started_in,
    split_hold,
)
from stressor.measure.workloads.base.analysis import READYZ_LATENCY_SIGNAL, PhaseEvidence, StepEvidence, sort_findings

UNPROBED_SCOPE = "not judged on each API server"
MIN_POINT_S = 10.0
POINTS_PER_HOLD = 120
"""The resolution of a soak's latency line, unless it has more windows than this."""
WIDE_MARGIN_FACTOR = 2.0
"""An objective is met by a wide margin if it would still be met with every request taking this many times as long.
That leaves room for another rise of 1.5 times, and matches the half of a gate's headroom at which a ramp stops."""
CHANCE_DEVIATIONS = 3.0
"""Standard deviations of a count of rare events, each of which is its square root."""
_WRITE_SWITCH_S = 2.0
"""After a phase with writes, the first seconds of a read-only phase may still have some."""


def summarize_requests(phase: PhaseEvidence, *, is_soak: bool = False) -> RequestSummary | None:
    """Return None if the run has no probe data."""
    if not phase.probe or not phase.steps:
        return None
    in_phase = select_started_in(phase.probe, (_get_start_s(phase), _get_step_end_s(phase, phase.steps[-1])))
    # A server on which the probe has fallen silent is listed too, so that it cannot pass unseen (I4).
    by_server: dict[str, list[ProbeWindow]] = {name: [] for name in sorted({window.server for window in phase.probe})}
    for window in in_phase:
        by_server[window.server].append(window)
    holds = [(step.held.from_s, step.held.to_s) for step in phase.steps if step.held is not None]
    judged = _choose_judged_type(in_phase, holds)
    totals = []
    for name, windows in by_server.items():
        totals.append(count_requests(name, windows, holds, judged, phase.objective, phase.list_gap_spans(name)))
    periods = find_miss_periods(in_phase, phase.objective, phase.anchor_unix_s)
    summary = RequestSummary(phase.objective, judged, tuple(totals), periods, ())
    if is_soak:
        return _add_soak_windows(phase, summary, by_server, holds)
    return replace(summary, has_wide_margin=_has_wide_margin(phase, summary, by_server))


def _has_wide_margin(phase: PhaseEvidence, summary: RequestSummary, by_server: dict[str, list[ProbeWindow]]) -> bool:
    """Return whether every server met the objective by a wide margin in every step. Unknown is not met (I11)."""
    # An outage during a warm-up or a cool-down is in no step's counts.
    if select_outages(summary.periods) or list_unprobed_servers(phase, summary):
        return False
    stricter = replace(phase.objective, within_s=phase.objective.within_s / WIDE_MARGIN_FACTOR)
    # Steps are judged one by one, so that many fast levels cannot hide a slow one.
    for step in phase.steps:
        if step.held is None:
            return False
        for name, windows in by_server.items():
            requests = count_requests(name, windows, [(step.held.from_s, step.held.to_s)], summary.judged, stricter)
            if evaluate_server(requests, stricter) is not Verdict.PASS:
                return False
    return True


def _choose_judged_type(windows: Sequence[ProbeWindow], holds: Sequence[Span]) -> RequestType:
    under_load = select_started_in(windows, (holds[0][0], holds[-1][1])) if holds else ()
    after_switch = [window for window in under_load if window.to_s > holds[0][0] + _WRITE_SWITCH_S]
    has_writes = any(window.verb is ProbeVerb.WRITE for window in after_switch or windows)
    return RequestType.WRITES if has_writes else RequestType.READS


def _add_soak_windows(
    phase: PhaseEvidence, summary: RequestSummary, by_server: dict[str, list[ProbeWindow]], holds: Sequence[Span]
) -> RequestSummary:
    def to_unix(span: Span) -> Span:
        return round(phase.anchor_unix_s + span[0], 3), round(phase.anchor_unix_s + span[1], 3)

    judged, objective = summary.judged, summary.objective
    results, points = [], []
    for from_s, to_s in holds:
        point_s = max(MIN_POINT_S, (to_s - from_s) / POINTS_PER_HOLD)
        for span in split_hold(from_s, to_s):
            servers = []
            for name, windows in by_server.items():
                servers.append(count_requests(name, windows, [span], judged, objective, phase.list_gap_spans(name)))
                for part in _split_into_points(span, point_s, windows):
                    counted = servers[-1] if part == span else count_requests(name, windows, [part], judged, objective)
                    points.append(LatencyPoint(name, *to_unix(part), counted.p50_s, counted.p99_s))
            verdict, _ = evaluate_soak_window(phase, servers, to_unix(span), objective)
            results.append(ObjectiveWindow(*to_unix(span), verdict, tuple(servers)))
    return replace(summary, windows=tuple(results), latency=tuple(points))


def evaluate_soak_window(
    phase: PhaseEvidence, servers: Sequence[ServerRequests], span: Span, objective: Objective
) -> tuple[Verdict, list[ServerRequests]]:
    """Return a window's verdict, and the servers that gave it. One that a stop has shortened allows as many misses as
    a full one.

    In the hold of a need, the servers share the probe's rate. One stall could then exceed one server's few allowed
    misses by chance. So they are judged together, and one alone fails only by more than chance explains.
    """
    factor = max(1.0, phase.full_window_s / max(1.0, span[1] - span[0]))
    is_pooled = any(holds_need(step.params) for step in phase.steps)
    verdicts = []
    for requests in servers:
        allowed = (1 - objective.share) * (requests.sent + requests.unknown) * factor
        chance = CHANCE_DEVIATIONS / math.sqrt(allowed) if is_pooled and allowed else 0.0
        verdicts.append(evaluate_server(requests, objective, factor * (1 + chance)))
    together = evaluate_server(pool_requests(servers), objective, factor) if is_pooled else Verdict.PASS
    verdict = merge_verdicts((*verdicts, together))
    deciding = [requests for requests, own in zip(servers, verdicts, strict=True) if own is verdict]
    return verdict, deciding or sorted(servers, key=lambda requests: -requests.unknown)


def _split_into_points(span: Span, point_s: float, windows: Sequence[ProbeWindow]) -> Iterator[Span]:
    """Probe windows that a journal's summary has merged cannot be split again."""
    from_s, to_s = span
    is_merged = any(window.to_s - window.from_s > MIN_POINT_S / 2 for window in select_started_in(windows, span))
    count = round((to_s - from_s) / point_s)
    if is_merged or count <= 1:
        yield span
        return
    length_s = (to_s - from_s) / count
    for index in range(count):
        yield from_s + index * length_s, from_s + (index + 1) * length_s


def _get_start_s(phase: PhaseEvidence) -> float:
    first = phase.steps[0]
    if first.index == 0:
        return -math.inf
    return first.ordered_s if phase.before is None or phase.is_later_stage else phase.before.from_s


def _get_step_end_s(phase: PhaseEvidence, step: StepEvidence) -> float:
    """Return the end of the step's cool-down. A step without one is the last of a run that ended early."""
    for later in phase.steps:
        if later.index > step.index:
            return later.ordered_s
    return math.inf if phase.after is None else phase.after.to_s


def _find_outages(phase: PhaseEvidence, span: Span) -> list[MissPeriod]:
    windows = select_started_in(phase.probe, span)
    return select_outages(find_miss_periods(windows, phase.objective, phase.anchor_unix_s))


def _find_step_outages(phase: PhaseEvidence, step: StepEvidence) -> list[MissPeriod]:
    """Return the outages that reach into the step's load or cool-down."""
    end_s = _get_step_end_s(phase, step)
    if step.stopped:
        # What follows the measured time may be the operator's own lost connection.
        end_s = step.ordered_s
        if step.held is not None:
            end_s = step.held.to_s
        elif step.measured_until_s is not None:
            # A stopped soak can pass once it is resumed, so an outage in its warm-up must count (I12).
            end_s = max(end_s, step.measured_until_s)
    return _find_outages(phase, (step.ordered_s - (OUTAGE_S - 1), end_s))


def describe_outage(phase: PhaseEvidence, step: StepEvidence) -> str:
    """Describe the step's longest outage; "" if it had none."""
    outages = _find_step_outages(phase, step)
    return _describe_longest(outages) if outages else ""


def describe_first_outage(phase: PhaseEvidence, steps: Sequence[StepEvidence]) -> str:
    """Describe the outage of the first of the steps that had one, or return ""."""
    for step in steps:
        if outage := describe_outage(phase, step):
            return outage
    return ""


def describe_outage_during(phase: PhaseEvidence, span: Span) -> str:
    """Describe the longest outage in that time, or return ""."""
    outages = _find_outages(phase, span)
    return _describe_longest(outages) if outages else ""


def _describe_longest(outages: Sequence[MissPeriod]) -> str:
    longest = max(outages, key=lambda period: period.outage_s)
    together = []
    for period in outages:
        starts_before_end = period.outage_from_unix_s < longest.outage_to_unix_s
        ends_after_start = period.outage_to_unix_s > longest.outage_from_unix_s
        if starts_before_end and ends_after_start and period.request_type is longest.request_type:
            together.append(period)
    return (
        f"all {longest.request_type} to {list_servers(together)} failed or were too slow for "
        f"{format_length(longest.outage_s)} (limit {OUTAGE_S:g} s), from {format_time(longest.outage_from_unix_s)}"
    )


def build_log_advice(at_unix_s: float) -> str:
    return f"check admission webhooks, and the logs of the API servers and etcd, from {format_time(at_unix_s)}"


def list_unprobed_servers(phase: PhaseEvidence, summary: RequestSummary) -> list[str]:
    """List the monitored API servers that the probe had no route to, or no room for."""
    probed = {server.server for server in summary.servers}
    lacks_route = API_ENDPOINT_SOURCE in probed and not phase.workers_only
    if not lacks_route and len(probed) < MAX_PROBED_SERVERS:
        # Any other monitored server is a bystander's.
        return []
    monitored = {series.source for series in phase.get_series(READYZ_LATENCY_SIGNAL)}
    return sorted(monitored - probed)


def _report_unprobed_servers(names: Sequence[str]) -> Finding:
    text = (
        f"requests to {format_name_list(names)} were not judged by server: the probe measures at most "
        f"{MAX_PROBED_SERVERS} API servers, and only those that accept the kubeconfig's identity"
    )
    advice = "run `stressor preflight` to see how each API server is reached"
    return Finding(Verdict.PASS, text, advice, code=Code.API_SERVERS_NOT_PROBED)


def _is_failed_by_outage(phase: PhaseEvidence, result: PhaseResult) -> bool:
    """An outage may be the upper bound of a ramp's capacity. With no good level below it, nothing has passed (I12)."""
    if phase.ramp is None:
        return True
    if result.capacity is None:
        return bool(_find_step_outages(phase, phase.steps[0]))
    return not result.capacity.carried


def _fail_phase(result: PhaseResult, outages: Sequence[MissPeriod]) -> PhaseResult:
    """The outage leads the summary, because the workload's own numbers may look healthy."""
    advice = build_log_advice(min(outage.outage_from_unix_s for outage in outages))
    finding = Finding(Verdict.FAIL, _describe_longest(outages), advice, code=Code.API_OUTAGE)
    longest_s = max(outage.outage_s for outage in outages)
    cause = f"API outage of {format_length(longest_s)}"
    return replace(
        result,
        verdict=Verdict.FAIL,
        measured=f"{cause}; {result.measured}" if result.measured else cause,
        bottleneck=result.bottleneck if result.verdict is Verdict.FAIL else cause,
        findings=sort_findings((finding, *result.findings)),
    )


def _describe_unmeasured_load(phase: PhaseEvidence, summary: RequestSummary | None) -> str:
    """Describe a time under load in which an outage could have gone unseen (I11), or return ""."""
    if not phase.is_probe_planned:
        return ""
    servers = [requests.server for requests in summary.servers] if summary else ["any API server"]
    judged = summary.judged if summary else RequestType.READS
    for step in phase.steps:
        if step.held is None:
            continue
        span = (step.held.from_s, step.held.to_s)
        measured = []
        for window in select_started_in(phase.probe, span):
            # Reads may be answered while every write is skipped, and then say nothing about writes.
            if _has_result(window) and get_request_type(window) is judged:
                measured.append(window)
        for server in servers:
            windows = [window for window in measured if window.server == server]
            longest_s = max(list_pauses_s(windows, span, phase.list_gap_spans(server)))
            if longest_s >= OUTAGE_S:
                reason = (
                    f"the probe measured no {judged if summary else 'requests'} to {server} for "
                    f"{format_length(longest_s)} (limit {OUTAGE_S:g} s), which could hide an outage; see the run's "
                    "`probe` lines for the cause"
                )
                return format_step_reason(step.index, reason)
    return ""


def _has_result(window: ProbeWindow) -> bool:
    return bool(window.counts or window.timeouts or window.errors)


def add_requests(phase: PhaseEvidence, result: PhaseResult, summary: RequestSummary | None) -> PhaseResult:
    """Add the summary to the result. An outage fails the phase, unless it is a ramp that carried a lower level."""
    result = replace(result, requests=summary)
    if result.verdict is Verdict.PASS and (reason := _describe_unmeasured_load(phase, summary)):
        result = replace(result, verdict=Verdict.UNKNOWN, reasons=(reason, *result.reasons))
    if summary is None:
        return result
    if unprobed := list_unprobed_servers(phase, summary):
        result = replace(result, findings=(*result.findings, _report_unprobed_servers(unprobed)))
    if not select_outages(summary.periods):
        return result
    outages = [outage for step in phase.steps for outage in _find_step_outages(phase, step)]
    if outages and _is_failed_by_outage(phase, result):
        return _fail_phase(result, outages)
    if idle_outages := _find_outages(phase, (_get_start_s(phase), phase.steps[0].ordered_s)):
        # This load did not cause it, but a cluster that is unwell while idle cannot pass.
        reason = f"before the load, {_describe_longest(idle_outages)}"
        verdict = merge_verdicts((result.verdict, Verdict.UNKNOWN))
        return replace(result, verdict=verdict, reasons=(reason, *result.reasons))
    return result
