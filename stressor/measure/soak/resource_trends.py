"""Judge a soak's memory leaks and rising pressure. A step's pressure is judged by itself, because its load is constant.
Its memory growth is added to that of the steps, stages and parts before it."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement
from stressor.base.common.soak_results import LEAK_CHECK_HOLD_S, can_rule_out_leak, is_hold_complete
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import format_length
from stressor.measure.soak import trends
from stressor.measure.soak.events import is_unloaded_worker
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, TimeWindow
from stressor.measure.workloads.base.drift import LONGER_HOLD_ADVICE
from stressor.measure.workloads.base.soak_part import STAGE

LEAK_CHECK_TEXT = f"{trends.LEAKS_NOT_CHECKED}: that needs {LEAK_CHECK_HOLD_S / 3600:g}h at one level"


@dataclass(frozen=True, slots=True)
class ResourceTrends:
    """`limit` says what was checked, for the soak's summary. `reasons` say why the soak cannot pass."""

    limit: str
    bottlenecks: tuple[str, ...]
    measurements: tuple[Measurement, ...]
    findings: tuple[Finding, ...]
    reasons: tuple[str, ...] = ()


def evaluate_resource_trends(phase: PhaseEvidence) -> ResourceTrends:
    holds = [(step, step.held) for step in phase.steps if step.held is not None]
    results = [(held.length_s, _evaluate_step(phase, step, held)) for step, held in holds]
    if not results:
        return ResourceTrends("", (), (), ())
    # The phase claims no more than its shortest step could check (I12).
    _, shortest = min(results, key=lambda result: result[0])
    return ResourceTrends(
        shortest.limit,
        tuple(bottleneck for _, result in results for bottleneck in result.bottlenecks),
        tuple(measurement for _, result in results for measurement in result.measurements),
        tuple(dict.fromkeys(finding for _, result in results for finding in result.findings)),
        tuple(reason for _, result in results for reason in result.reasons),
    )


def _evaluate_step(phase: PhaseEvidence, step: StepEvidence, held: TimeWindow) -> ResourceTrends:
    pressure_rises, context_notes = _split_pressure_rises(phase, step, held)
    all_trends = trends.measure_memory_trends(phase, step, held)
    memory_trends = []
    for trend in all_trends:
        if trend.host not in phase.context_hosts:
            memory_trends.append(trend)
        elif trend.has_grown:
            context_notes.append(report_bystander(trends.describe_growth(trend)))
    if not is_hold_complete(held.length_s, trends.MIN_LEAK_HOLD_S):
        result = _evaluate_short_hold(held, memory_trends, pressure_rises)
    else:
        earlier_steps = [other for other in phase.steps if other.index < step.index]
        earlier = (*phase.earlier_memory_floors, *trends.list_memory_floors(phase, earlier_steps))
        memory_trends = [trends.add_earlier_growth(trend, earlier) for trend in memory_trends]
        result = _evaluate_long_hold(phase, step, held, memory_trends, pressure_rises)
    findings = [*result.findings, *context_notes]
    if not can_rule_out_leak(held.length_s):
        text = f"{format_length(held.length_s)} at one level is too short to rule out a leak"
        code = Code.SOAK_STAGES_TOO_SHORT if STAGE in step.params else Code.SOAK_TOO_SHORT
        findings.append(Finding(Verdict.PASS, text, f"hold one level for {LEAK_CHECK_HOLD_S / 3600:g}h", code=code))
    reasons = tuple(finding.text for finding in findings if finding.code == Code.MEMORY_GROWTH_UNDECIDED)
    measurements = tuple(trends.measure_memory_growth(all_trends))
    return replace(result, measurements=measurements, findings=tuple(findings), reasons=reasons)


def _evaluate_short_hold(
    held: TimeWindow, memory_trends: Sequence[trends.MemoryTrend], pressure_rises: Sequence[trends.PressureRise]
) -> ResourceTrends:
    """A short hold cannot tell a leak from a warm-up, so only an API server's fast leak fails it."""
    leaks = [trend for trend in memory_trends if trend.is_fast_leak and held.length_s >= trends.MIN_FAST_LEAK_HOLD_S]
    findings = [*map(trends.report_fast_leak, leaks), *trends.report_pressure_rises(pressure_rises, long_enough=False)]
    for trend in memory_trends:
        if trend.doubling is not None and trend not in leaks:
            findings.append(trends.report_doubling(trend.subject, *trend.doubling))
    limit = "no fast leak in an API server" if leaks else LEAK_CHECK_TEXT
    return ResourceTrends(limit, tuple(f"memory of {trend.subject}" for trend in leaks), (), tuple(findings))


def _evaluate_long_hold(
    phase: PhaseEvidence,
    step: StepEvidence,
    held: TimeWindow,
    memory_trends: Sequence[trends.MemoryTrend],
    pressure_rises: Sequence[trends.PressureRise],
) -> ResourceTrends:
    growth = list(trends.report_memory_growth(memory_trends))
    unread_memory = list(trends.report_unread_memory(memory_trends, needs_all_programs=not phase.workers_only))
    unread_pressure = list(trends.report_unknown_pressure(phase, step.nodes, held))
    pressure = trends.report_pressure_rises(pressure_rises, long_enough=True)
    findings = [*growth, *unread_memory, *pressure, *unread_pressure]
    unsteady = [trend.subject for trend in memory_trends if trend.verdict is Verdict.PASS and not trend.is_steady]
    if not can_rule_out_leak(held.length_s):
        limit = LEAK_CHECK_TEXT
    elif unsteady:
        limit = f"{trends.LEAKS_NOT_CHECKED}: memory was not steady"
        text = f"the memory of {format_name_list(unsteady)} dipped or jumped, which can hide a leak"
        findings.append(Finding(Verdict.PASS, text, LONGER_HOLD_ADVICE, code=Code.MEMORY_NOT_STEADY))
    else:
        limit = trends.describe_checked_programs(memory_trends)
    if not unread_pressure:
        limit += ", no rising pressure"
    bottlenecks = [f"memory of {trend.subject}" for trend in memory_trends if trend.verdict is Verdict.FAIL]
    bottlenecks += [rise.subject for rise in pressure_rises if rise.is_failure]
    return ResourceTrends(limit, tuple(bottlenecks), (), tuple(findings))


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
