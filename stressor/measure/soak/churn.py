"""Judge the churn of a soak: whether its pods started, whether they became slower, and what they left behind."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import median

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import StepPart
from stressor.measure.soak import leftovers, trends
from stressor.measure.soak.part_results import MAX_FAILED_REQUEST_RATIO
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence, TimeWindow, get_number
from stressor.measure.workloads.base.paced_pods import CHURN_TOPIC, ChurnRecord
from stressor.measure.workloads.pod_rate import spec as pod_rate_spec
from stressor.measure.workloads.pod_rate.start_rate import START_LIMIT_S

START_SIGNAL = "pod_start_s"
TOLERATED_FAILURES = 2
HARMLESS_START_S = START_LIMIT_S / 2
"""Our own choice: half of the upstream SLO. A kubelet reports a start up to a second late, which can double a
shorter one."""


@dataclass(frozen=True, slots=True)
class ChurnResult:
    findings: tuple[Finding, ...] = ()
    measurements: tuple[Measurement, ...] = ()

    @property
    def reasons(self) -> tuple[str, ...]:
        """Why the soak cannot pass."""
        return tuple(finding.text for finding in self.findings if finding.severity is Verdict.UNKNOWN)


def evaluate_churn(phase: PhaseEvidence) -> ChurnResult:
    findings: list[Finding] = []
    measurements: list[Measurement] = []
    for step in phase.steps:
        part = next((part for part in step.parts if part.kind == pod_rate_spec.KIND and part.nodes), None)
        if part is None or step.held is None:
            continue
        records = step.decode_facts(CHURN_TOPIC, ChurnRecord)
        window = TimeWindow(step.held.from_s, min(step.held.to_s, step.held.from_s + part.duration_s))
        findings.append(Finding(Verdict.PASS, _describe_churn(records, window), code=Code.SOAK_CHURN))
        findings += _report_shortfall(phase, step, part, records)
        for node in part.nodes:
            on_node = [record for record in records if record.node == node]
            drift = _measure_start_drift(part, node, on_node, window)
            findings += (*_report_failed_starts(node, on_node), *_report_drift(drift))
            measurements += _list_measurements(drift, on_node)
            findings += leftovers.report_leftovers(step, node)
            measurements += leftovers.measure_leftovers(step, node)
    return ChurnResult(tuple(findings), tuple(measurements))


def _list_starts(records: Sequence[ChurnRecord]) -> list[tuple[float, float]]:
    return sorted(start for record in records for start in record.starts)


def _describe_churn(records: Sequence[ChurnRecord], window: TimeWindow) -> str:
    starts, failed = _list_starts(records), sum(record.failed for record in records)
    text = f"churn: {len(starts):,} pods started" + (f", {failed:,} did not" if failed else "")
    medians = []
    for third in trends.get_outer_thirds(window):
        durations_s = [took_s for at_s, took_s in starts if third.from_s <= at_s <= third.to_s]
        medians.append(format_duration(median(durations_s)) if durations_s else "unknown")
    return f"{text}; median start {medians[0]} in the first third, {medians[1]} in the last"


def _report_shortfall(
    phase: PhaseEvidence, step: StepEvidence, part: StepPart, records: Sequence[ChurnRecord]
) -> Iterator[Finding]:
    """Too little churn shows nothing about leaks (I12). Nothing is owed for a gap, or for the time after a stop."""
    if step.stopped or step.is_cut_short:
        return
    gaps_s, counted_until_s = 0.0, 0.0
    # One cut can silence every host, and counts once.
    hosts = {silence.host for silence in phase.silences}
    for from_s, to_s in sorted(span for host in hosts for span in phase.list_gap_spans(host)):
        gaps_s += max(0.0, to_s - max(from_s, counted_until_s))
        counted_until_s = max(counted_until_s, to_s)
    planned = (get_number(part.params, pod_rate_spec.PARAM) or 0.0) * max(0.0, part.duration_s - gaps_s)
    ordered = sum(len(record.starts) + record.failed for record in records)
    if ordered < int(MIN_DELIVERED_RATIO * planned) or not _list_starts(records):
        causes = (record.problem or record.held_back for record in records)
        cause = next(filter(None, causes), "")
        text = f"the churn started only {len(_list_starts(records))} of {planned:.0f} pods"
        advice = "remove the cause, or lower --churn"
        yield Finding(Verdict.UNKNOWN, f"{text}: {cause}" if cause else text, advice, code="soak-churn-short")


def _report_failed_starts(node: str, records: Sequence[ChurnRecord]) -> Iterator[Finding]:
    failed = sum(record.failed for record in records)
    total = failed + len(_list_starts(records))
    if failed > max(TOLERATED_FAILURES, MAX_FAILED_REQUEST_RATIO * total):
        problem = next(record.problem for record in records if record.failed)
        text = f"{failed} of {total} pods did not start in time on {node} (limit {MAX_FAILED_REQUEST_RATIO:.0%})"
        advice = "check that node's kubelet, runtime and network plug-in, or lower --churn"
        yield Finding(Verdict.FAIL, f"{text}; one of them: {problem}", advice, code="soak-churn-failed")


def _measure_start_drift(
    part: StepPart, node: str, records: Sequence[ChurnRecord], window: TimeWindow
) -> trends.LatencyDrift:
    starts = _list_starts(records)
    period_s = len(part.nodes) / (get_number(part.params, pod_rate_spec.PARAM) or 1.0)
    series = SignalSeries(START_SIGNAL, node, period_s, [at_s for at_s, _ in starts], [took_s for _, took_s in starts])
    return replace(trends.measure_drift(series, window), harmless_s=HARMLESS_START_S)


def _report_drift(drift: trends.LatencyDrift) -> Iterator[Finding]:
    text = trends.describe_drift(f"pod starts on {drift.source}", drift)
    if drift.verdict is Verdict.FAIL:
        text += f", under the same load ({trends.describe_drift_limit(drift.harmless_s)})"
        advice = "read the logs of that node's kubelet and runtime, and look for what ended pods have left"
        yield Finding(Verdict.FAIL, text, advice, code=Code.LATENCY_DRIFT)
    elif drift.verdict is Verdict.UNKNOWN:
        text = f"pod starts on {drift.source}: {trends.explain_unknown_drift(drift)}"
        yield Finding(Verdict.PASS, text, code=Code.LATENCY_DRIFT_UNDECIDED)
    elif drift.has_increased:
        yield Finding(Verdict.PASS, text, trends.LONGER_HOLD_ADVICE, code=Code.LATENCY_DRIFT_MINOR)


def _list_measurements(drift: trends.LatencyDrift, records: Sequence[ChurnRecord]) -> Iterator[Measurement]:
    source = f"pod starts on {drift.source}"
    yield Measurement("pods_started_count", float(len(_list_starts(records))), source)
    yield Measurement(f"first third: {START_SIGNAL}", drift.first, source, drift.n)
    yield Measurement(trends.LAST_TIME.name.format(signal=START_SIGNAL.removesuffix("_s")), drift.last, source, drift.n)
