"""Evaluate whether the cluster stayed stable under a long, steady load.

A soak is evaluated by its objective and by change over time. So an etcd leader change is a finding here, and does not
invalidate the step.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain

from stressor.base.common.codes import Code
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import format_length
from stressor.base.stats.inference import count_pairs_needed
from stressor.measure.soak import part_results, probe_drift, trends
from stressor.measure.soak.events import SoakEvents, evaluate_events, has_polls
from stressor.measure.soak.events_model import EVENT_TTL_S
from stressor.measure.soak.events_signals import describe_election_times
from stressor.measure.soak.gaps import drop_unanswered_in_gaps, report_gaps
from stressor.measure.soak.light_load import evaluate_load_size
from stressor.measure.soak.need import report_need_faults
from stressor.measure.soak.objective import evaluate_objective, report_failing_services
from stressor.measure.soak.resource_trends import evaluate_resource_trends, report_bystander
from stressor.measure.workloads.base import api_latency, host_memory
from stressor.measure.workloads.base.analysis import (
    FSYNC_MEAN_SIGNAL,
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    StepEvidence,
    describe_leader_change,
    find_highest_median,
    find_invalid_reasons,
    format_step_reasons,
    sort_findings,
)
from stressor.measure.workloads.base.drift import (
    DRIFT,
    DRIFT_ADVICE,
    LAST_TIME,
    LONGER_HOLD_ADVICE,
    MIN_GROUP_SIZE,
    LatencyDrift,
    compute_harmless_latency_s,
    describe_drift,
    describe_drift_limit,
    explain_unknown_drift,
    get_outer_thirds,
    measure_drift,
)
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence, describe_short_span
from stressor.measure.workloads.base.faults import report_api_restarts
from stressor.measure.workloads.base.probe_latency import list_probed_servers
from stressor.measure.workloads.base.readiness import (
    ApiReadiness,
    evaluate_readiness,
    find_restarted_servers,
    find_unexplained_flaps,
    select_flaps_started_in,
)
from stressor.measure.workloads.base.requests import add_requests, summarize_requests
from stressor.measure.workloads.base.soak_part import STAGE

DRIFT_SIGNALS: Mapping[str, str] = {
    READYZ_LATENCY_SIGNAL: "answers of the API on {}",
    FSYNC_MEAN_SIGNAL: "fsyncs of the etcd on {}",
}
"""The latencies whose drift is measured, with the source of their measurements."""
SOAK_LIMIT_TEXT = "no flap, no restart, one leader"
WORKERS_ONLY_LIMIT_TEXT = "no flap"
"""The provider's etcd leader, restarts and memory cannot be seen, so the verdict does not cover them."""
STABILITY_BY_VERDICT = {Verdict.PASS: "stable", Verdict.FAIL: "not stable", Verdict.UNKNOWN: "inconclusive"}


@dataclass(frozen=True, slots=True)
class _SignalDrift:
    """The drift of one latency signal in one step."""

    signal: str
    drift: LatencyDrift
    is_judged: bool

    @property
    def subject(self) -> str:
        return DRIFT_SIGNALS[self.signal].format(self.drift.source)

    def describe(self) -> str:
        return describe_drift(self.subject, self.drift)


def evaluate_soak_phase(phase: PhaseEvidence) -> PhaseResult:
    """PASS if everything is known and stable. FAIL on a missed objective, an outage, drift, a leak, a flap, a restart,
    a leader change or memory exhaustion, even in a stopped step. Otherwise UNKNOWN.

    If leaks and pressure could not be evaluated, a finding says so and the verdict covers the rest.
    """
    phase, excused_windows = drop_unanswered_in_gaps(phase)
    gap_findings = report_gaps(phase, excused_windows)
    holds = [step.held for step in phase.steps if step.held is not None]
    harmless_s = compute_harmless_latency_s(phase)
    probed = tuple(probe_drift.measure_probe_drifts(list_probed_servers(phase), holds, harmless_s))
    # Without the probe, the drift of /readyz is shown in its place, but judged only with `has_readyz_figures`.
    all_drifts = tuple(_iter_drifts(phase, (FSYNC_MEAN_SIGNAL,) if probed else tuple(DRIFT_SIGNALS)))
    drifts = [entry for entry in all_drifts if entry.is_judged and entry.drift.source not in phase.context_hosts]
    curve, curve_gaps = probe_drift.build_drift_curve(probed, phase.objective)
    ready = evaluate_readiness(phase)
    recoveries = api_latency.evaluate_recoveries(phase)
    usage = evaluate_resource_trends(phase)
    requests = summarize_requests(phase, is_soak=True)
    objective = evaluate_objective(phase, requests)
    events, load_note, parts = evaluate_events(phase), evaluate_load_size(phase), part_results.evaluate_parts(phase)
    # Once the objective has answered, a doubt about relative slowdown is only a note.
    doubt_notes, doubt_reasons = _report_latency_doubts(
        phase, drifts, probed, recoveries, as_notes=objective.is_decided
    )
    findings = (
        *report_need_faults(phase),
        *objective.findings,
        *report_failing_services(phase),
        *gap_findings,
        *probe_drift.report_probe_drifts(probed),
        *_report_instability(phase, drifts),
        *load_note.findings,
        *events.findings,
        *parts.findings,
        *ready.findings,
        *_collect_notes(phase, all_drifts),
        *usage.findings,
        *doubt_notes,
        *probe_drift.report_smallest_visible_drift(probed),
    )
    reasons = (*_collect_reasons(phase, events), *objective.reasons, *doubt_reasons, *ready.reasons)
    doubts = (entry.text for entry in (*gap_findings, *parts.findings) if entry.severity is Verdict.UNKNOWN)
    reasons += (*doubts, *usage.reasons)
    limit = ", ".join(filter(None, (_describe_limit(phase), usage.limit)))
    result = PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=_decide_verdict(findings, reasons),
        measured="",
        limit=f"{objective.limit}, {limit}" if objective.limit else limit,
        bottleneck="; ".join((*_list_drifted(drifts, probed), *usage.bottlenecks)),
        confidence=_format_confidence(drifts, probed),
        measurements=(
            *probe_drift.list_drift_measurements(probed),
            *_collect_measurements(phase, all_drifts, ready),
            *usage.measurements,
            *parts.measurements,
            *api_latency.measure_recovery_time(recoveries),
        ),
        reasons=reasons,
        findings=sort_findings((*findings, *api_latency.report_unconfirmed_recovery(recoveries))),
        curve=curve,
        curve_gaps=curve_gaps,
        events=events.timeline,
    )
    result = add_requests(phase, result, requests)
    measured = _summarize_stability(phase, result.verdict, load_note.label)
    return replace(result, measured=f"{measured}, {objective.scope}" if objective.scope and holds else measured)


def _decide_verdict(findings: Sequence[Finding], reasons: Sequence[str]) -> Verdict:
    if any(finding.severity is Verdict.FAIL for finding in findings):
        return Verdict.FAIL
    return Verdict.UNKNOWN if reasons else Verdict.PASS


def _list_drifted(drifts: Sequence[_SignalDrift], probed: Sequence[probe_drift.ProbeDrift]) -> Iterator[str]:
    yield from (entry.subject for entry in probed if entry.is_above_limit)
    yield from (entry.subject for entry in drifts if entry.drift.verdict is Verdict.FAIL)


def _report_latency_doubts(
    phase: PhaseEvidence,
    drifts: Sequence[_SignalDrift],
    probed: Sequence[probe_drift.ProbeDrift],
    recoveries: Mapping[str, api_latency.LatencyRecovery],
    *,
    as_notes: bool,
) -> tuple[list[Finding], list[str]]:
    """Return the undecided drifts and the servers that stayed slow after the load, as notes and as reasons."""
    undecided = [*_explain_unknown_drifts(drifts), *probe_drift.explain_undecided_drifts(probed)]
    if not as_notes:
        slow = list(api_latency.describe_unrecovered_servers(recoveries))
        if probed or phase.has_readyz_figures:
            return [], [*undecided, *slow]
        return [Finding(Verdict.PASS, text, code=Code.API_SLOWER_AFTER_LOAD) for text in slow], undecided
    notes = [Finding(Verdict.PASS, text, code=Code.LATENCY_DRIFT_UNDECIDED) for text in undecided]
    reasons = []
    for server, recovery in recoveries.items():
        for text in api_latency.describe_unrecovered_servers({server: recovery}):
            # The windows end with the load, so they do not cover requests that fail after it.
            if recovery.ratio == math.inf:
                reasons.append(text)
            else:
                notes.append(Finding(Verdict.PASS, text, code=Code.API_SLOWER_AFTER_LOAD))
    return notes, reasons


def _describe_limit(phase: PhaseEvidence) -> str:
    others = WORKERS_ONLY_LIMIT_TEXT if phase.workers_only else SOAK_LIMIT_TEXT
    if not list_probed_servers(phase) and not phase.has_readyz_figures:
        return others if phase.workers_only else f"no large fsync drift, {others}"
    return f"no large latency drift, {others}"


def _iter_drifts(phase: PhaseEvidence, signals: Sequence[str]) -> Iterator[_SignalDrift]:
    """Yield the drifts of every step that held load, including a stopped one."""
    for step in phase.steps:
        if step.held is None:
            continue
        for signal in signals:
            is_judged = signal != READYZ_LATENCY_SIGNAL or phase.has_readyz_figures
            missing_value = math.inf if signal == READYZ_LATENCY_SIGNAL else None
            harmless_s = compute_harmless_latency_s(phase, signal)
            for series in phase.get_series(signal):
                drift = measure_drift(series, step.held, missing_value=missing_value)
                yield _SignalDrift(signal, replace(drift, harmless_s=harmless_s), is_judged)


def _find_soak_invalid_reasons(phase: PhaseEvidence, step: StepEvidence) -> tuple[str, ...]:
    """Return why a step is invalid, ignoring leader changes."""
    if step.stopped and phase.is_resumable:
        return tuple(part_results.find_problems_before_stop(step))
    leader_change = "" if step.held is None else describe_leader_change(phase, step.held)
    reasons = (reason for reason in find_invalid_reasons(phase, step) if reason != leader_change)
    return (*reasons, *part_results.find_part_problems(step))


def _collect_reasons(phase: PhaseEvidence, events: SoakEvents) -> Iterator[str]:
    invalid = {}
    for step in phase.steps:
        invalid[step.index] = _find_soak_invalid_reasons(phase, step)
        # A run without polls collected no memory facts for a stopped step.
        if not invalid[step.index] and not has_polls(step):
            invalid[step.index] = tuple(host_memory.find_oom_uncertainties(step))
    is_stage = any(STAGE in step.params for step in phase.steps)
    # A stage is judged alone, and its share names it.
    yield from chain.from_iterable(invalid.values()) if is_stage else format_step_reasons(invalid)
    yield from events.reasons
    if not phase.workers_only and not phase.get_tested_series(FSYNC_MEAN_SIGNAL):
        yield "no readings for fsyncs of the etcd"
    if (
        phase.has_readyz_figures
        and not list_probed_servers(phase)
        and not phase.get_tested_series(READYZ_LATENCY_SIGNAL)
    ):
        yield "no readings for answers of the API"
    has_restart_evidence = events.has_restart_evidence or find_restarted_servers(phase) is not None
    if not phase.workers_only and not has_restart_evidence and _has_readiness_gaps(phase):
        yield "API servers were briefly unavailable, and it is unknown whether one restarted"


def _explain_unknown_drifts(drifts: Sequence[_SignalDrift]) -> Iterator[str]:
    unknown: dict[tuple[str, str], list[str]] = {}
    for signal_drift in drifts:
        if signal_drift.drift.verdict is Verdict.UNKNOWN:
            reason = explain_unknown_drift(signal_drift.drift)
            unknown.setdefault((signal_drift.signal, reason), []).append(signal_drift.drift.source)
    for (signal, reason), sources in unknown.items():
        yield f"{DRIFT_SIGNALS[signal].format(', '.join(sources))}: {reason}"


def _has_readiness_gaps(phase: PhaseEvidence) -> bool:
    """Return whether any /readyz poll failed under load. If none did, no server restarted."""
    loaded = [step.held for step in phase.steps if step.held is not None]
    gaps = (
        gap for series in phase.get_tested_series("apiserver_ready") for gap in find_unexplained_flaps(phase, series)
    )
    return bool(select_flaps_started_in(gaps, loaded))


def _report_instability(phase: PhaseEvidence, drifts: Sequence[_SignalDrift]) -> Iterator[Finding]:
    for signal_drift in drifts:
        if signal_drift.drift.verdict is Verdict.FAIL:
            limit = describe_drift_limit(signal_drift.drift.harmless_s)
            text = f"{signal_drift.describe()}, under the same load ({limit})"
            yield Finding(Verdict.FAIL, text, DRIFT_ADVICE, code=Code.LATENCY_DRIFT)
    for step in phase.steps:
        if step.held is not None and (leader_change := describe_leader_change(phase, step.held)):
            text = f"step {step.index}: {leader_change} under load{describe_election_times(phase, step)}"
            advice = "unless it was moved on purpose, members missed its heartbeats: check disk and CPU"
            yield Finding(Verdict.FAIL, text, advice, code=Code.ETCD_LEADER_CHANGED)
    yield from host_memory.report_node_failures(phase)
    yield from report_api_restarts(phase)


def _collect_notes(phase: PhaseEvidence, drifts: Sequence[_SignalDrift]) -> Iterator[Finding]:
    """Report drifts within the limit, and what could not be observed."""
    if phase.workers_only:
        text = "the provider's etcd, and restarts and memory leaks of its API servers, were not checked"
        yield Finding(Verdict.PASS, text, "see the provider's monitoring", code=Code.CONTROL_PLANE_NOT_WATCHED)
    for entry in drifts:
        if entry.drift.has_increased and entry.drift.source in phase.context_hosts:
            yield report_bystander(entry.describe())
        elif entry.drift.has_increased and (entry.drift.verdict is Verdict.PASS or not entry.is_judged):
            yield Finding(Verdict.PASS, entry.describe(), LONGER_HOLD_ADVICE, code=Code.LATENCY_DRIFT_MINOR)
    if any(entry.held and entry.held.length_s > EVENT_TTL_S and not has_polls(entry) for entry in phase.steps):
        text = "evictions are known only for the last hour, because older events expire"
        yield Finding(
            Verdict.UNKNOWN, text, "look for evicted pods with `kubectl get pods -A`", code="eviction-events-expired"
        )


def _summarize_stability(phase: PhaseEvidence, verdict: Verdict, load_label: str) -> str:
    held_s = sum(step.held.length_s for step in phase.steps if step.held is not None)
    if not held_s:
        return "no load was held"
    parts = ", ".join(dict.fromkeys(title for step in phase.steps for title in part_results.list_completed_parts(step)))
    clauses = [f"{STABILITY_BY_VERDICT[verdict]} over {format_length(held_s)}"]
    if load_label:
        clauses.append(load_label)
    if parts:
        clauses.append(f"with {parts}")
    return ", ".join(clauses)


def _format_confidence(drifts: Sequence[_SignalDrift], probed: Sequence[probe_drift.ProbeDrift]) -> str:
    compared = sum(signal_drift.drift.verdict is not Verdict.UNKNOWN for signal_drift in drifts)
    compared, total = compared + sum(entry.is_decided for entry in probed), len(drifts) + len(probed)
    return f"{compared} of {total} latencies compared" if total else ""


def _collect_measurements(
    phase: PhaseEvidence, drifts: Sequence[_SignalDrift], ready: ApiReadiness
) -> Iterator[Measurement]:
    for signal_drift in drifts:
        result, name = signal_drift.drift, signal_drift.signal.removesuffix("_s")
        ratio = result.ratio
        limits = (None, None) if ratio is None else (ratio.low, ratio.high)
        value = None if ratio is None else ratio.ratio
        yield Measurement(DRIFT.name.format(signal=name), value, signal_drift.subject, result.n, None, *limits)
        yield Measurement(f"first third: {signal_drift.signal}", result.first, signal_drift.subject, result.n)
        yield Measurement(LAST_TIME.name.format(signal=name), result.last, signal_drift.subject, result.n)
    for held in (step.held for step in phase.steps if step.held is not None):
        for signal in trends.PRESSURE_RESOURCES:
            if series := phase.get_series(signal):
                for third, window in zip(("first", "last"), get_outer_thirds(held), strict=True):
                    host, value, count = find_highest_median(series, window)
                    yield Measurement(f"{third} third: {signal}", value, f"the kernel of {host}", count)
    yield from ready.measurements


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """Without the probe, the verdict rests on the drift of etcd's fsyncs: the hold's first third against its last."""
    if planned.probe_per_s:
        return  # The objective decides, and an undecided drift is only a note.
    phase, needed_s = planned.phase, 3 * MIN_GROUP_SIZE * count_pairs_needed()
    for gap in describe_short_span(planned, "hold", phase.hold_s, needed_s, "latency samples to show drift"):
        # The command may already have --for, which refuses a `hold` beside it.
        yield EvidenceGap(gap.text, PhaseChange(phase.name, soak_for_s=needed_s * len(phase.steps)))
