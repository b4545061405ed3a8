"""Judge a soak's memory leaks and rising pressure. Each step is judged by itself, because its load is constant."""

from dataclasses import dataclass

from stressor.common.results import Finding, Measurement
from stressor.model import Verdict
from stressor.objective.render import format_length
from stressor.workloads.base.analysis import PhaseEvidence, StepEvidence, TimeWindow
from stressor.workloads.soak import trends
from stressor.workloads.soak.events import is_unloaded_worker


@dataclass(frozen=True, slots=True)
class ResourceTrends:
    """`limit` says what was checked, for the soak's summary. `reasons` say why the soak cannot pass."""

    limit: str
    bottlenecks: tuple[str, ...]
    measurements: tuple[Measurement, ...]
    findings: tuple[Finding, ...]
    reasons: tuple[str, ...] = ()


def evaluate_resource_trends(phase: PhaseEvidence) -> ResourceTrends:
    steps = [_evaluate_step(phase, step, step.held) for step in phase.steps if step.held is not None]
    return ResourceTrends(
        max((step.limit for step in steps), default=""),
        tuple(bottleneck for step in steps for bottleneck in step.bottlenecks),
        tuple(measurement for step in steps for measurement in step.measurements),
        tuple(dict.fromkeys(finding for step in steps for finding in step.findings)),
    )


def _evaluate_step(phase: PhaseEvidence, step: StepEvidence, held: TimeWindow) -> ResourceTrends:
    pressure_rises, context_notes = _split_pressure_rises(phase, step, held)
    all_trends = trends.measure_memory_trends(phase, step, held)
    measurements = tuple(trends.measure_memory_growth(all_trends))
    memory_trends = []
    for trend in all_trends:
        if trend.host not in phase.context_hosts:
            memory_trends.append(trend)
        elif trend.has_grown:
            context_notes.append(report_bystander(trends.describe_growth(trend)))
    # The measured window is a few seconds shorter than `hold`, because it ends with the first node.
    if held.length_s < 0.95 * trends.MIN_LEAK_HOLD_S:
        invisible = trends.describe_invisible_leaks(memory_trends, held, is_long=False)
        text = f"{format_length(held.length_s)} is too short to detect {invisible} or rising pressure"
        advice = f"soak for at least {trends.MIN_LEAK_HOLD_S / 60:g}m"
        too_short = Finding(Verdict.PASS, text, advice, code="soak-too-short")
        leaks = [
            entry for entry in memory_trends if entry.is_fast_leak and held.length_s >= trends.MIN_FAST_LEAK_HOLD_S
        ]
        notes = (*trends.report_pressure_rises(pressure_rises, long_enough=False), *context_notes, too_short)
        bottlenecks = tuple(f"memory of {entry.subject}" for entry in leaks)
        return ResourceTrends("", bottlenecks, measurements, (*map(trends.report_leak, leaks), *notes))
    leaking = (f"memory of {entry.subject}" for entry in memory_trends if entry.is_leak)
    findings: tuple[Finding, ...] = (
        *trends.report_memory_trends(memory_trends, needs_all_programs=not phase.workers_only),
        *trends.report_pressure_rises(pressure_rises, long_enough=True),
        *context_notes,
        *trends.report_unknown_pressure(phase, step.nodes, held),
    )
    is_complete = all(entry.severity is not Verdict.UNKNOWN for entry in findings)
    if is_complete and phase.probe and not phase.workers_only:
        text = f"this soak could not have seen {trends.describe_invisible_leaks(memory_trends, held, is_long=True)}"
        advice = "soak for longer to see slower leaks"
        findings += (Finding(Verdict.PASS, text, advice, code="soak-leak-resolution"),)
    limit = "no rising pressure" if phase.workers_only else "no leak, no rising pressure"
    return ResourceTrends(
        limit if is_complete else "",
        (*leaking, *(entry.subject for entry in pressure_rises if entry.is_significant)),
        measurements,
        findings,
    )


def report_bystander(text: str) -> Finding:
    return Finding(Verdict.PASS, f"{text}; that host is a bystander, so this does not count", code="bystander-context")


def _split_pressure_rises(
    phase: PhaseEvidence, step: StepEvidence, held: TimeWindow
) -> tuple[list[trends.PressureRise], list[Finding]]:
    """Return the rises that count, and notes on those of bystanders and of workers that only other steps load."""
    rises, notes = [], []
    for rise in trends.find_pressure_rises(phase, held):
        if rise.host in phase.context_hosts:
            notes.append(report_bystander(str(rise)))
        elif is_unloaded_worker(step, rise.host):
            text = f"{rise}; that worker was not loaded, so this does not count"
            notes.append(Finding(Verdict.PASS, text, code="pressure-rise-context"))
        else:
            rises.append(rise)
    return rises, notes
