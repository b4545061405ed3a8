"""Parse journal records leniently.

A missing or mistyped field is unknown, never an error: every readable journal must yield a report.
"""

import sys
from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.base import wire
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult, SoakPart
from stressor.base.common.soak_results import SoakSegment, SoakSummary
from stressor.base.decoding import LenientDecoder, try_decode_record
from stressor.base.model.hosts import ExcludedNode, ExclusionReason
from stressor.base.model.outcomes import HostState, OperatorStop, Termination, Verdict
from stressor.base.model.plans import AcceptedFailure, DeferredPhase, Objective, Plan, Step, StepPart, UnmeasuredPhase
from stressor.base.model.signals import Comparison, Gate, GateAction
from stressor.engine.controller.dependencies import ResumedRun, SustainedLoad
from stressor.engine.controller.effects import SkipPhase
from stressor.engine.controller.election_timeout import DEFAULT_TIMEOUT_S
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL
from stressor.measure.report.model import (
    BreachFact,
    CapacityLine,
    ClusterFacts,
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


_LENIENT_CLASSES = frozenset(
    {PhaseResult, Capacity, Measurement, Finding, PhaseChange, Headline, CapacityLine, Fix}
    | {SkipPhase, DeferredPhase, SustainedLoad, GateFact, UnmeasuredFact, UnmeasuredPhase}
)
"""Each of their fields can be unknown."""
decode_fields = LenientDecoder({cls: {} for cls in _LENIENT_CLASSES}).decode_fields


def decode_list[T](cls: type[T], data: RecordData, key: str) -> tuple[T, ...]:
    return tuple(decode_fields(cls, item) for item in get_mappings(data, key))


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
    return Termination(value) if value in tuple(Termination) else None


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
    gates = dict.fromkeys(gate for step in steps for gate in decode_list(GateFact, step, "gates"))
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
        unmeasured=decode_list(UnmeasuredFact, data, "unmeasured"),
        excluded_nodes=parse_excluded_nodes(data),
        storage_overrides=get_texts(data, "storage_overrides"),
        accepted_failures=_parse_accepted_failures(data),
    )


def _parse_accepted_failures(plan: RecordData) -> tuple[AcceptedFailure, ...]:
    """Return one failure for each note, so that a missing or damaged field hides no override (I12)."""
    stored = {get_text(entry, "note"): entry for entry in get_mappings(plan, "accepted_failures")}
    failures = []
    for note in get_texts(plan, "accepted"):
        entry = stored.get(note, {})
        failures.append(AcceptedFailure(get_text(entry, "check"), get_text(entry, "reason"), note))
    return tuple(failures)


def parse_excluded_nodes(data: RecordData) -> tuple[ExcludedNode, ...]:
    reasons = {reason.value: reason for reason in ExclusionReason}
    nodes = []
    for node in get_mappings(data, "excluded_nodes"):
        reason = reasons.get(get_text(node, "reason"), ExclusionReason.UNKNOWN)
        nodes.append(ExcludedNode(get_text(node, "name"), reason))
    return tuple(nodes)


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
    return decode_fields(PhaseResult, data)


def parse_stored_results(data: RecordData) -> tuple[dict[str, PhaseResult], bool]:
    """Return the intact results of a `note.Results` record by phase, and whether these are all of them.

    This is strict, because a damaged result is better computed again than shown in part.
    """
    results = {}
    for entry in get_mappings(data, "phases"):
        result = try_decode_record(PhaseResult, entry)
        if result is not None and wire.to_shallow_dict(result).keys() <= entry.keys():
            results[result.phase] = result
    return results, bool(results) and len(results) == get_int(data, "count")


def parse_cluster_facts(data: RecordData) -> ClusterFacts | None:
    """Return None for a damaged record, because a lost finding could leave its topic looking fine (I11)."""
    return try_decode_record(ClusterFacts, data)


def parse_headline(data: RecordData) -> Headline | None:
    """Parse the headline of a JSON report; None if it has none."""
    return decode_fields(Headline, data) if get_text(data, "outcome") in tuple(Outcome) else None


def parse_operator_stop(value: str | None) -> OperatorStop | None:
    """Return None for a missing value, or one from a later version. The plain verdict is shown then."""
    return OperatorStop(value) if value is not None and value in tuple(OperatorStop) else None


def parse_resumed_run(data: RecordData) -> ResumedRun:
    return ResumedRun(
        get_text(data, "run"),
        tuple(parse_phase_result(item) for item in get_mappings(data, "phases")),
        decode_list(SkipPhase, data, "skipped"),
        decode_list(SustainedLoad, data, "borne"),
        unmeasured=decode_list(UnmeasuredPhase, data, "unmeasured"),
        excluded_nodes=parse_excluded_nodes(data),
    )


def parse_soak_parts(data: RecordData) -> tuple[SoakPart, ...]:
    """Parse the parts in a `note.Continued` record. A damaged one is inconclusive: it may have failed (I11)."""
    parts = []
    for item in get_mappings(data, "soak_parts"):
        part = try_decode_record(SoakPart, item)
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
    fill_s = get_number(data, "fill_s") or 0.0
    part = StepPart(get_text(data, "kind"), get_texts(data, "nodes"), params, duration_s, reason, fill_s)
    return replace(part, usual_fill_s=_get_duration(data, "usual_fill_s"))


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
        needs={phase: get_texts(get_mapping(data, "needs"), phase) for phase in get_mapping(data, "needs")},
        deferred=decode_list(DeferredPhase, data, "later"),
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
        params={k: v for k, v in get_mapping(data, "params").items() if isinstance(v, str | int | float)},
        parts=tuple(map(parse_step_part, get_mappings(data, "parts"))),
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
