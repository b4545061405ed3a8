"""Parse journal records leniently.

A missing or mistyped field is unknown, never an error: every readable journal must yield a report.
"""

import sys
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import TypeVar

from stressor.common.phase_change import PhaseChange
from stressor.common.request_results import RequestSummary
from stressor.common.results import (
    Capacity,
    CurveGap,
    CurvePoint,
    Finding,
    LatencyChange,
    Measurement,
    PhaseResult,
    SoakPart,
)
from stressor.common.search_results import SearchSummary
from stressor.common.soak_results import SoakSegment, SoakSummary, TimelineEvent
from stressor.controller.dependencies import ResumedRun, SustainedLoad
from stressor.controller.effects import SkipPhase
from stressor.controller.election_timeout import DEFAULT_TIMEOUT_S
from stressor.model import (
    AcceptedFailure,
    Comparison,
    DeferredPhase,
    ExcludedNode,
    ExclusionReason,
    Gate,
    GateAction,
    HostState,
    Objective,
    OperatorStop,
    Plan,
    Step,
    StepPart,
    Termination,
    UnmeasuredPhase,
    Verdict,
)
from stressor.report import legacy_text
from stressor.report.model import (
    BreachFact,
    CapacityLine,
    ClusterLimit,
    Fix,
    GateFact,
    Headline,
    Outcome,
    PlanFact,
    ProofFact,
    RecordData,
    RecoveryFact,
    ResultFact,
    UnmeasuredFact,
)
from stressor.signals.etcd import DB_SIZE_SIGNAL
from stressor.workloads.base.analysis import decode_record

T = TypeVar("T")


def get_number(data: RecordData, key: str) -> float | None:
    """Return a finite number, or None."""
    value = data.get(key)
    if not isinstance(value, int | float) or isinstance(value, bool):
        return None
    return float(value) if abs(value) <= sys.float_info.max else None


def get_int(data: RecordData, key: str) -> int | None:
    """Return an integer, or None."""
    value = get_number(data, key)
    return None if value is None else int(value)


def get_text(data: RecordData, key: str) -> str:
    """Return a string, or ""."""
    value = data.get(key)
    return value if isinstance(value, str) else ""


def get_texts(data: RecordData, key: str) -> tuple[str, ...]:
    """Return a list's items as strings; empty if it is no list."""
    value = data.get(key)
    return tuple(str(item) for item in value) if isinstance(value, list) else ()


def get_mapping(data: RecordData, key: str) -> RecordData:
    """Return a nested mapping, or an empty one."""
    value = data.get(key)
    return value if isinstance(value, dict) else {}


def get_mappings(data: RecordData, key: str) -> tuple[RecordData, ...]:
    """Return the mappings in a list; empty if it is no list."""
    value = data.get(key)
    return tuple(item for item in value if isinstance(item, dict)) if isinstance(value, list) else ()


def parse_breach(data: RecordData) -> BreachFact | None:
    """Return None if the record has no breach."""
    gate = get_mapping(data, "gate")
    if not gate:
        return None
    return BreachFact(
        at_s=get_number(data, "at_s"),
        signal=get_text(gate, "signal"),
        source=get_text(data, "source"),
        value=get_number(data, "value"),
        comparison=get_text(gate, "comparison"),
        limit=get_number(gate, "limit"),
        since_s=get_number(data, "since_s"),
        stale=data.get("stale") is True,
        action=get_text(gate, "action"),
    )


def parse_load_result(data: RecordData) -> ResultFact:
    """An unrecognised verdict becomes UNKNOWN."""
    metrics = get_mapping(data, "metrics")
    values = {name: get_number(metrics, name) for name in metrics}
    return ResultFact(
        node=get_text(data, "node"),
        verdict=_parse_verdict(get_text(data, "verdict")),
        metrics={name: value for name, value in values.items() if value is not None},
        problems=get_texts(data, "problems"),
    )


def parse_termination(result: RecordData) -> Termination | None:
    value = get_text(result, "termination")
    if value in tuple(Termination):
        return Termination(value)
    return legacy_text.parse_termination(get_texts(result, "problems"))


def parse_host_proof(data: RecordData, at_s: float, via_new_connection: bool) -> ProofFact:
    """An unrecognised state becomes UNVERIFIED."""
    state = get_text(data, "state")
    return ProofFact(
        host=get_text(data, "host"),
        state=HostState(state) if state in tuple(HostState) else HostState.UNVERIFIED,
        at_s=at_s,
        stopped=get_int(data, "stopped") or 0,
        survivors=tuple(_describe_survivor(survivor) for survivor in get_mappings(data, "survivors")),
        detail=get_text(data, "detail"),
        via_new_connection=via_new_connection,
    )


def parse_plan_summary(data: RecordData) -> PlanFact:
    """List each gate once, in step order."""
    steps = get_mappings(data, "steps")
    gates = dict.fromkeys(_parse_gate_summary(gate) for step in steps for gate in get_mappings(step, "gates"))
    return PlanFact(
        guarded=get_texts(data, "guarded"),
        steps=len(steps),
        deadline_s=get_number(data, "deadline_s"),
        namespace=get_text(data, "namespace"),
        storage_notes=get_texts(data, "storage_notes"),
        probe_note=get_text(data, "probe_note"),
        accepted=get_texts(data, "accepted"),
        gates=tuple(gates),
        workers_only=data.get("workers_only") is True,
        omitted_gates=get_texts(data, "omitted_gates"),
        spare_steps=sum(step.get("spare") is True for step in steps),
        unmeasured=tuple(map(_parse_unmeasured, get_mappings(data, "unmeasured"))),
        excluded_nodes=parse_excluded_nodes(data),
        storage_overrides=_parse_storage_overrides(data),
        accepted_failures=_parse_accepted_failures(data),
    )


def _parse_storage_overrides(plan: RecordData) -> tuple[str, ...]:
    if isinstance(plan.get("storage_overrides"), list):
        return get_texts(plan, "storage_overrides")
    return legacy_text.parse_storage_overrides(get_texts(plan, "storage_notes"))


def _parse_accepted_failures(plan: RecordData) -> tuple[AcceptedFailure, ...]:
    """Return one failure for each note, so that a missing or damaged field hides no override (I12)."""
    stored = {get_text(entry, "note"): entry for entry in get_mappings(plan, "accepted_failures")}
    failures = []
    for note in get_texts(plan, "accepted"):
        if entry := stored.get(note):
            failures.append(AcceptedFailure(get_text(entry, "check"), get_text(entry, "reason"), note))
        else:
            failures.append(legacy_text.parse_accepted_failure(note))
    return tuple(failures)


def parse_excluded_nodes(data: RecordData) -> tuple[ExcludedNode, ...]:
    reasons = {reason.value: reason for reason in ExclusionReason}
    nodes = []
    for node in get_mappings(data, "excluded_nodes"):
        reason = reasons.get(get_text(node, "reason"), ExclusionReason.UNKNOWN)
        nodes.append(ExcludedNode(get_text(node, "name"), reason))
    return tuple(nodes)


def _parse_unmeasured(data: RecordData) -> UnmeasuredFact:
    return UnmeasuredFact(*(get_text(data, key) for key in ("name", "kind", "reason", "command")))


def parse_recovery_start(data: RecordData) -> RecoveryFact:
    return RecoveryFact(
        quorum=get_text(data, "quorum"),
        reason=get_text(data, "why"),
        budget_s=get_number(data, "budget_s"),
        next_command=get_text(data, "next_command"),
    )


def parse_recovery_end(begun: RecoveryFact, data: RecordData) -> RecoveryFact:
    """Add the outcome. The initial next command stays unless the record has another."""
    return replace(
        begun,
        members=get_texts(data, "members"),
        levels=get_texts(data, "rungs"),
        verdict=get_text(data, "verdict"),
        exit_code=get_int(data, "exit_code"),
        next_command=get_text(data, "next_command") if "next_command" in data else begun.next_command,
    )


def parse_phase_result(data: RecordData) -> PhaseResult:
    """Parse a phase result from a journal or a JSON report."""
    events = [_try_decode(TimelineEvent, event) for event in get_mappings(data, "events")]
    gaps = [_try_decode(CurveGap, gap) for gap in get_mappings(data, "curve_gaps")]
    startup_limit_s = get_number(data, "startup_limit_s") or legacy_text.parse_startup_limit_s(get_text(data, "limit"))
    return PhaseResult(
        phase=get_text(data, "phase"),
        kind=get_text(data, "kind"),
        verdict=_parse_verdict(get_text(data, "verdict")),
        measured=get_text(data, "measured"),
        limit=get_text(data, "limit"),
        bottleneck=get_text(data, "binds"),
        confidence=get_text(data, "confidence"),
        measurements=tuple(_parse_measurement(item) for item in get_mappings(data, "figures")),
        reasons=get_texts(data, "reasons"),
        findings=tuple(_parse_finding(item) for item in get_mappings(data, "findings")),
        capacity=_parse_capacity(get_mapping(data, "capacity")),
        curve=tuple(_parse_curve(get_mappings(data, "curve"))),
        requests=_try_decode(RequestSummary, get_mapping(data, "requests")),
        events=tuple(event for event in events if event is not None),
        soak=_try_decode(SoakSummary, get_mapping(data, "soak")),
        curve_gaps=tuple(gap for gap in gaps if gap is not None),
        is_cpu_ramp=data.get("is_cpu_ramp") is True,
        no_knee_up_to_cores=get_number(data, "no_knee_up_to_cores"),
        startup_limit_s=startup_limit_s,
    )


def _try_decode(cls: type[T], data: RecordData) -> T | None:
    """Return None for a missing or malformed record."""
    try:
        return decode_record(cls, data) if data else None
    except ValueError:
        return None


def _parse_capacity(data: RecordData) -> Capacity | None:
    if not data:
        return None
    resource, unit, scope = (get_text(data, key) for key in ("resource", "unit", "scope"))
    carried, exceeded, available = (get_number(data, key) for key in ("carried", "exceeded", "available"))
    return Capacity(
        resource,
        unit,
        scope,
        carried,
        exceeded,
        available,
        limited_by=get_text(data, "limited_by"),
        latency=_try_decode(LatencyChange, get_mapping(data, "latency")),
        is_burst=data.get("is_burst") is True,
        paced_at=get_number(data, "paced_at"),
        search=_try_decode(SearchSummary, get_mapping(data, "search")),
    )


def _parse_curve(points: tuple[RecordData, ...]) -> Iterator[CurvePoint]:
    for point in points:
        load, value_s, low_s, high_s = (get_number(point, key) for key in ("load", "value_s", "low_s", "high_s"))
        if load is not None and value_s is not None:
            yield CurvePoint(get_text(point, "series"), load, value_s, low_s, high_s)


def parse_headline(data: RecordData) -> Headline | None:
    """Parse the headline of a JSON report; None if it has none."""
    if get_text(data, "outcome") not in tuple(Outcome):
        return None
    return Headline(
        outcome=Outcome(get_text(data, "outcome")),
        title=get_text(data, "title"),
        sentences=get_texts(data, "sentences"),
        capacities=tuple(map(_parse_capacity_line, get_mappings(data, "capacities"))),
        bottleneck=get_text(data, "bottleneck"),
        fixes=tuple(map(parse_fix, get_mappings(data, "fixes"))),
        operator_stop=parse_operator_stop(get_text(data, "operator_stop")),
        objective=get_text(data, "objective"),
        misses=get_texts(data, "misses"),
        soak=get_texts(data, "soak"),
        is_soak=data.get("is_soak") is True,
        is_capacity=data.get("is_capacity") is True,
        limits=get_texts(data, "limits"),
        expected_misses=get_text(data, "expected_misses"),
        idle=get_text(data, "idle"),
        safety=get_text(data, "safety"),
        cluster_limit=_try_decode(ClusterLimit, get_mapping(data, "cluster_limit")),
        next_command=get_text(data, "next_command"),
    )


def parse_fix(data: RecordData) -> Fix:
    """Parse one of the fixes in the headline of a JSON report."""
    return Fix(
        phase=get_text(data, "phase"),
        problem=get_text(data, "problem"),
        action=get_text(data, "action"),
        command=get_text(data, "command"),
        change=_parse_phase_change(get_mapping(data, "change")),
    )


def _parse_phase_change(data: RecordData) -> PhaseChange | None:
    if not data:
        return None
    return PhaseChange(get_text(data, "phase"), get_texts(data, "settings"), get_number(data, "soak_for_s"))


def parse_operator_stop(value: str | None) -> OperatorStop | None:
    """Return None for a missing value, or one from a later version. The plain verdict is shown then."""
    return OperatorStop(value) if value is not None and value in tuple(OperatorStop) else None


def _parse_capacity_line(data: RecordData) -> CapacityLine:
    phase, resource, amount, detail = (get_text(data, key) for key in ("phase", "resource", "amount", "detail"))
    verdict = _parse_verdict(get_text(data, "verdict"))
    evidence, command, note = (get_text(data, key) for key in ("evidence", "command", "note"))
    return CapacityLine(phase, resource, verdict, amount, detail, evidence, command, note)


def parse_skipped_phase(data: RecordData) -> SkipPhase:
    has_failed = data.get("has_failed") is True
    return SkipPhase(get_text(data, "phase"), get_text(data, "kind"), get_text(data, "why"), has_failed)


def parse_resumed_run(data: RecordData) -> ResumedRun:
    phases = tuple(parse_phase_result(item) for item in get_mappings(data, "phases"))
    skipped_phases = tuple(map(parse_skipped_phase, get_mappings(data, "skipped")))
    sustained = tuple(map(_parse_sustained_load, get_mappings(data, "borne")))
    unmeasured = []
    for fact in map(_parse_unmeasured, get_mappings(data, "unmeasured")):
        unmeasured.append(UnmeasuredPhase(fact.name, fact.kind, fact.reason, fact.command))
    resumed = ResumedRun(get_text(data, "run"), phases, skipped_phases, sustained, unmeasured=tuple(unmeasured))
    return replace(resumed, excluded_nodes=parse_excluded_nodes(data))


def parse_soak_parts(data: RecordData) -> tuple[SoakPart, ...]:
    """Parse the parts in a `note.Continued` record. A damaged one is inconclusive: it may have failed (I11)."""
    parts = []
    for item in get_mappings(data, "soak_parts"):
        part = _try_decode(SoakPart, item)
        if part is None or part.result.soak is None or not part.result.soak.segments:
            reason = "the journal's record of this part is damaged"
            result = parse_phase_result(get_mapping(item, "result"))
            summary = SoakSummary(0.0, (SoakSegment(get_text(data, "run"), 0.0, 0.0, reason),), is_resumable=True)
            verdict = Verdict.FAIL if result.verdict is Verdict.FAIL else Verdict.UNKNOWN
            part = SoakPart(replace(result, verdict=verdict, reasons=(reason,), soak=summary), 1, {})
        parts.append(part)
    return tuple(parts)


def parse_step_part(data: RecordData) -> StepPart:
    params = {k: v for k, v in get_mapping(data, "params").items() if isinstance(v, str | int | float)}
    duration_s, reason = get_number(data, "duration_s") or 0.0, get_text(data, "omission_reason")
    return StepPart(get_text(data, "kind"), get_texts(data, "nodes"), params, duration_s, reason)


def parse_deferred_phase(data: RecordData) -> DeferredPhase:
    return DeferredPhase(
        get_text(data, "name"), get_text(data, "kind"), get_texts(data, "needs"), get_texts(data, "stands_on")
    )


def _parse_sustained_load(data: RecordData) -> SustainedLoad:
    identity = (get_text(data, "run"), get_text(data, "phase"), get_text(data, "kind"))
    amount, fraction = get_number(data, "amount"), get_number(data, "fraction")
    return SustainedLoad(*identity, get_texts(data, "nodes"), amount, get_text(data, "why"), fraction)


def _parse_measurement(data: RecordData) -> Measurement:
    return Measurement(
        name=get_text(data, "name"),
        value=get_number(data, "value"),
        source=get_text(data, "source"),
        n=get_int(data, "n"),
        expected=get_int(data, "expected"),
        low=get_number(data, "low"),
        high=get_number(data, "high"),
    )


def _parse_finding(data: RecordData) -> Finding:
    severity = _parse_verdict(get_text(data, "severity"))
    text, advice = get_text(data, "text"), get_text(data, "advice")
    return Finding(
        severity,
        text,
        advice,
        code=get_text(data, "code"),
        settings=get_texts(data, "settings"),
        command=get_text(data, "command"),
        change=_parse_phase_change(get_mapping(data, "change")),
    )


def _parse_gate_summary(data: RecordData) -> GateFact:
    return GateFact(
        signal=get_text(data, "signal"),
        comparison=get_text(data, "comparison"),
        limit=get_number(data, "limit"),
        action=get_text(data, "action"),
    )


def _describe_survivor(data: Mapping[str, object]) -> str:
    age = get_number(data, "age_s")
    age_text = "age unknown" if age is None else f"{age:.0f} s old"
    process = f"{get_text(data, 'comm')} pid {get_int(data, 'pid')} state {get_text(data, 'state')}"
    return f"{process} in {get_text(data, 'wchan') or '?'}, {age_text}"


def _parse_verdict(value: str) -> Verdict:
    return Verdict(value) if value in tuple(Verdict) else Verdict.UNKNOWN


# Rebuild the model's Plan from a journal, so that live views can use the controller's functions.

DEFAULT_PERIOD_S = 1.0
"""For a signal without a period in the plan; that of the fastest signals."""


def parse_etcd_members(plan: RecordData) -> tuple[str, ...]:
    """Return the cluster's watched etcd members. The database size is the one etcd signal without bystanders."""
    return get_texts(get_mapping(plan, "sources"), DB_SIZE_SIGNAL)


def parse_plan(data: RecordData) -> Plan:
    """Parse steps, hosts and signals. Missing durations are 0. Never raises."""
    sources, periods_s = get_mapping(data, "sources"), get_mapping(data, "periods_s")
    timeouts_s = get_mapping(data, "member_timeouts_s")
    return Plan(
        run=get_text(data, "run"),
        cluster=get_text(data, "cluster"),
        suite=get_text(data, "suite"),
        baseline_s=_get_duration(data, "baseline_s"),
        steps=tuple(map(parse_step, get_mappings(data, "steps"))),
        guarded=get_texts(data, "guarded"),
        sources={signal: get_texts(sources, signal) for signal in sources},
        periods_s={name: _get_duration(periods_s, name) or DEFAULT_PERIOD_S for name in (*sources, *periods_s)},
        deadline_s=_get_duration(data, "deadline_s"),
        namespace=get_text(data, "namespace"),
        image=get_text(data, "image"),
        workers_only=data.get("workers_only") is True,
        omitted_gates=get_texts(data, "omitted_gates"),
        members=get_texts(data, "members"),
        deferred=tuple(map(parse_deferred_phase, get_mappings(data, "later"))),
        election_timeout_s=_get_duration(data, "election_timeout_s") or DEFAULT_TIMEOUT_S,
        member_timeouts_s={name: _get_duration(timeouts_s, name) for name in timeouts_s},
        objectives=parse_objectives(data),
        soak_for_s=get_number(data, "soak_for_s"),
    )


def parse_objectives(plan: RecordData) -> dict[str, Objective]:
    """Return the objective of each phase that sets a valid one."""
    objectives, stored = {}, get_mapping(plan, "objectives")
    for phase in stored:
        within_s = get_number(get_mapping(stored, phase), "within_s") or 0.0
        share = get_number(get_mapping(stored, phase), "share") or 0.0
        if within_s > 0 and 0 < share <= 1:
            objectives[phase] = Objective(within_s, share)
    return objectives


def parse_step(data: RecordData) -> Step:
    """Gates that this version does not understand are dropped."""
    return Step(
        index=get_int(data, "index") or 0,
        phase=get_text(data, "phase"),
        kind=get_text(data, "kind"),
        nodes=get_texts(data, "nodes"),
        params={name: str(value) for name, value in get_mapping(data, "params").items()},
        warm_up_s=_get_duration(data, "warm_up_s"),
        hold_s=_get_duration(data, "hold_s"),
        cool_down_s=_get_duration(data, "cool_down_s"),
        deadline_s=_get_duration(data, "deadline_s"),
        gates=tuple(_parse_gates(data)),
        leader=get_text(data, "leader"),
        is_spare=data.get("spare") is True,
    )


def _parse_gates(step: RecordData) -> Iterator[Gate]:
    for gate in get_mappings(step, "gates"):
        comparison, action = get_text(gate, "comparison"), get_text(gate, "action")
        limit, spans_s = get_number(gate, "limit"), ("hold_s", "window_s")
        if limit is not None and comparison in tuple(Comparison) and action in tuple(GateAction):
            hold_s, window_s = (_get_duration(gate, name) for name in spans_s)
            signal = get_text(gate, "signal")
            yield Gate(signal, Comparison(comparison), limit, hold_s, window_s, GateAction(action))


def _get_duration(data: RecordData, key: str) -> float:
    return max(0.0, get_number(data, key) or 0.0)
