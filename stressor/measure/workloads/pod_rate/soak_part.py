"""The churn of a soak: whether its short-lived pods started, whether they became slower, and what they left behind."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from statistics import median

from stressor.base.common.codes import Code
from stressor.base.common.need import Delivery, NeedLoad, holds_need
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Finding, Measurement
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.common.units import format_duration, format_number
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue, Step, StepPart
from stressor.measure.workloads.base import leftovers
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence, TimeWindow, get_number
from stressor.measure.workloads.base.drift import (
    LAST_TIME,
    LONGER_HOLD_ADVICE,
    LatencyDrift,
    describe_drift,
    describe_drift_limit,
    explain_unknown_drift,
    get_outer_thirds,
    measure_drift,
)
from stressor.measure.workloads.base.leftovers import MAX_SEARCHED_NODES
from stressor.measure.workloads.base.need_params import NEEDED_STARTS
from stressor.measure.workloads.base.paced_pods import CHURN_TOPIC, ChurnRecord
from stressor.measure.workloads.base.soak_part import (
    CHURN_PER_S,
    GENERATOR_LIMIT,
    MAX_CHURN_PER_S,
    MAX_FAILED_RATIO,
    MIN_CHURN_PER_S,
    PartEvidence,
    PartResult,
    PartSpec,
    select_workers,
)
from stressor.measure.workloads.pod_rate import spec
from stressor.measure.workloads.pod_rate.start_rate import LIMIT_PARAM, START_LIMIT_S

CHURN_LEAD_S = 30.0
"""The churn ends this much before the step's own load, so that its last pods need no later deadline (I2)."""
MIN_CHURN_HOLD_S = 2 * CHURN_LEAD_S
START_SIGNAL = "pod_start_s"
TOLERATED_FAILURES = 2
HARMLESS_START_S = START_LIMIT_S / 2
"""Our own choice: half of the upstream SLO. A kubelet reports a start up to a second late, which can double a
shorter one."""


def _validate_rate(value: ParamValue) -> str | None:
    if not isinstance(value, bool | str) and MIN_CHURN_PER_S <= value <= MAX_CHURN_PER_S:
        return None
    return f"must be {MIN_CHURN_PER_S:g} to {MAX_CHURN_PER_S:g} pods a second: {value!r}"


def _plan_churn(step: Step, inventory: Inventory) -> StepPart | None:
    if CHURN_PER_S not in step.params:
        return None
    duration_s = max(CHURN_LEAD_S, step.warm_up_s + step.hold_s - CHURN_LEAD_S)
    rate_per_s, workers = spec.parse_rate(step.params[CHURN_PER_S]), select_workers(step, inventory)
    most_nodes = len(workers) if holds_need(step.params) else MAX_SEARCHED_NODES
    node_count = min(most_nodes, max(1, int(rate_per_s * duration_s)))
    params = {spec.PARAM: rate_per_s, LIMIT_PARAM: spec.MAX_START_LIMIT_S}
    reason = "" if workers else "it needs a worker, and the phase loads none: place it on a worker"
    return StepPart(spec.KIND, workers[:node_count], params, duration_s, reason)


def _find_timing_errors(step: Step, part: StepPart, step_count: int) -> Iterator[tuple[str, PhaseChange]]:
    if step.hold_s < MIN_CHURN_HOLD_S:
        error = f"the hold is {format_number(step.hold_s)} s, but churn needs {MIN_CHURN_HOLD_S:g} s"
        yield error, PhaseChange(step.phase, soak_for_s=MIN_CHURN_HOLD_S * step_count)


def _evaluate_churn(evidence: PartEvidence) -> PartResult:
    step, part = evidence.step, evidence.part
    if step.held is None:
        return PartResult()
    records = step.decode_facts(CHURN_TOPIC, ChurnRecord)
    window = TimeWindow(step.held.from_s, min(step.held.to_s, step.held.from_s + part.duration_s))
    findings = [Finding(Verdict.PASS, _describe_churn(records, window), code=Code.SOAK_CHURN)]
    findings += _report_shortfall(evidence.phase, step, part, records)
    measurements: list[Measurement] = []
    for node in part.nodes:
        on_node = [record for record in records if record.node == node]
        findings += _report_failed_starts(node, on_node)
        if node not in part.nodes[:MAX_SEARCHED_NODES]:
            continue
        drift = _measure_start_drift(part, node, on_node, window)
        findings += _report_drift(drift)
        measurements += _list_measurements(drift, on_node)
        findings += leftovers.report_leftovers(step, node)
        measurements += leftovers.measure_leftovers(step, node)
    return PartResult(tuple(findings), tuple(measurements))


def _list_starts(records: Sequence[ChurnRecord]) -> list[tuple[float, float]]:
    return sorted(start for record in records for start in record.starts)


def _describe_churn(records: Sequence[ChurnRecord], window: TimeWindow) -> str:
    starts, failed = _list_starts(records), sum(record.failed for record in records)
    text = f"churn: {len(starts):,} pods started" + (f", {failed:,} did not" if failed else "")
    medians = []
    for third in get_outer_thirds(window):
        durations_s = [took_s for at_s, took_s in starts if third.from_s <= at_s <= third.to_s]
        medians.append(format_duration(median(durations_s)) if durations_s else "unknown")
    return f"{text}; median start {medians[0]} in the first third, {medians[1]} in the last"


def _report_shortfall(
    phase: PhaseEvidence, step: StepEvidence, part: StepPart, records: Sequence[ChurnRecord]
) -> Iterator[Finding]:
    """Too little churn shows nothing about leaks (I12). Nothing is owed for a gap, or for the time after a stop."""
    if step.stopped or step.is_cut_short:
        return
    planned = (get_number(part.params, spec.PARAM) or 0.0) * _compute_churn_s(phase, part)
    ordered = sum(len(record.starts) + record.failed for record in records)
    if ordered < int(MIN_DELIVERED_RATIO * planned) or not _list_starts(records):
        cause = _find_cause(records)
        text = f"the churn started only {len(_list_starts(records))} of {planned:.0f} pods"
        advice = "remove the cause, or lower --churn"
        yield Finding(Verdict.UNKNOWN, f"{text}: {cause}" if cause else text, advice, code="soak-churn-short")


def _find_cause(records: Sequence[ChurnRecord]) -> str:
    return next(filter(None, (record.problem or record.held_back for record in records)), "")


def _compute_churn_s(phase: PhaseEvidence, part: StepPart) -> float:
    gaps_s, counted_until_s = 0.0, 0.0
    # One cut can silence every host, and counts once.
    hosts = {silence.host for silence in phase.silences}
    for from_s, to_s in sorted(span for host in hosts for span in phase.list_gap_spans(host)):
        gaps_s += max(0.0, to_s - max(from_s, counted_until_s))
        counted_until_s = max(counted_until_s, to_s)
    return max(0.0, part.duration_s - gaps_s)


def _measure_need(evidence: PartEvidence) -> Delivery:
    step, part = evidence.step, evidence.part
    planned_per_s = (get_number(part.params, spec.PARAM) or 0.0) if part.nodes else 0.0
    needed_per_s = get_number(step.params, NEEDED_STARTS) or planned_per_s
    delivery = Delivery(NeedLoad.POD_STARTS, needed_per_s, planned_per_s, None, part.omission_reason)
    if 0 < planned_per_s < needed_per_s:
        delivery = replace(delivery, reason=GENERATOR_LIMIT, is_generator_limit=True)
    churn_s = _compute_churn_s(evidence.phase, part)
    if not part.nodes or step.held is None or step.stopped or step.is_cut_short or not churn_s:
        return delivery
    records = step.decode_facts(CHURN_TOPIC, ChurnRecord)
    started, failed = len(_list_starts(records)), sum(record.failed for record in records)
    delivery = replace(delivery, delivered=round(min(planned_per_s, started / churn_s), 4))
    enough = MIN_DELIVERED_RATIO * planned_per_s * churn_s
    if started >= enough:
        return delivery
    # A pod that was never ordered says nothing about the cluster.
    return replace(delivery, reason=_find_cause(records), is_cluster_limit=started + failed >= enough)


def _report_failed_starts(node: str, records: Sequence[ChurnRecord]) -> Iterator[Finding]:
    failed = sum(record.failed for record in records)
    total = failed + len(_list_starts(records))
    if failed > max(TOLERATED_FAILURES, MAX_FAILED_RATIO * total):
        problem = next(record.problem for record in records if record.failed)
        text = f"{failed} of {total} pods did not start in time on {node} (limit {MAX_FAILED_RATIO:.0%})"
        advice = "check that node's kubelet, runtime and network plug-in, or lower --churn"
        yield Finding(Verdict.FAIL, f"{text}; one of them: {problem}", advice, code="soak-churn-failed")


def _measure_start_drift(part: StepPart, node: str, records: Sequence[ChurnRecord], window: TimeWindow) -> LatencyDrift:
    starts = _list_starts(records)
    period_s = len(part.nodes) / (get_number(part.params, spec.PARAM) or 1.0)
    series = SignalSeries(START_SIGNAL, node, period_s, [at_s for at_s, _ in starts], [took_s for _, took_s in starts])
    return replace(measure_drift(series, window), harmless_s=HARMLESS_START_S)


def _report_drift(drift: LatencyDrift) -> Iterator[Finding]:
    text = describe_drift(f"pod starts on {drift.source}", drift)
    if drift.verdict is Verdict.FAIL:
        text += f", under the same load ({describe_drift_limit(drift.harmless_s)})"
        advice = "read the logs of that node's kubelet and runtime, and look for what ended pods have left"
        yield Finding(Verdict.FAIL, text, advice, code=Code.LATENCY_DRIFT)
    elif drift.verdict is Verdict.UNKNOWN:
        text = f"pod starts on {drift.source}: {explain_unknown_drift(drift)}"
        yield Finding(Verdict.PASS, text, code=Code.LATENCY_DRIFT_UNDECIDED)
    elif drift.has_increased:
        yield Finding(Verdict.PASS, text, LONGER_HOLD_ADVICE, code=Code.LATENCY_DRIFT_MINOR)


def _list_measurements(drift: LatencyDrift, records: Sequence[ChurnRecord]) -> Iterator[Measurement]:
    source = f"pod starts on {drift.source}"
    yield Measurement("pods_started_count", float(len(_list_starts(records))), source)
    yield Measurement(f"first third: {START_SIGNAL}", drift.first, source, drift.n)
    yield Measurement(LAST_TIME.name.format(signal=START_SIGNAL.removesuffix("_s")), drift.last, source, drift.n)


PART = PartSpec(
    title="churn",
    checks={CHURN_PER_S: _validate_rate},
    describe=lambda part: f"{part.params[spec.PARAM]:g} new pods a second in all, on {', '.join(part.nodes)}",
    plan=_plan_churn,
    find_timing_errors=_find_timing_errors,
    has_ending_pods=True,
    measure_need=_measure_need,
    evaluate=_evaluate_churn,
)
