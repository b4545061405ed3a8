"""Evaluate this run's part of a soak, and join it with the parts that its journal carries (I8)."""

from collections.abc import Sequence
from dataclasses import replace

from stressor.base.common.lenient_json import get_mappings, get_text
from stressor.base.common.results import Finding, PhaseResult, SoakPart
from stressor.base.common.soak_results import SoakSegment, SoakStage, SoakSummary
from stressor.base.common.verdict import merge_verdicts
from stressor.base.decoding import try_decode_record
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Step
from stressor.base.objective.windows import WINDOW_S
from stressor.engine.journal.reader import Journal, cache_per_journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.registry import SOAK_KINDS, evaluate_phase
from stressor.measure.report.model import RecordData
from stressor.measure.report.replay import records
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.results.soak.end import EarlyEnd, add_late_misses, find_early_end, has_unexplained_misses
from stressor.measure.report.results.soak.reboots import find_lost_boot_ids, read_boot_ids, report_reboots
from stressor.measure.soak.join import join_parts
from stressor.measure.soak.joined_drift import map_harmless_latencies_s, sample_latencies
from stressor.measure.soak.need import measure_need
from stressor.measure.soak.stage_results import get_share, measure_load, measure_stage, split_into_stages
from stressor.measure.soak.trends import list_memory_floors
from stressor.measure.workloads.base.analysis import PhaseEvidence

MIN_MEASURED_S = 10.0
"""An interrupted part that is shorter has too few readings to judge. Its time is repeated, and its failures stay."""


def evaluate_started_phases(journal: Journal, phases: Sequence[PhaseEvidence]) -> list[PhaseResult]:
    """Return the result of each phase that started in this run or, for a soak, in a run that it resumes."""
    has_duration = _get_duration_s(journal) is not None
    earlier_parts = read_earlier_parts(journal)
    results = []
    for phase in phases:
        if phase.kind not in SOAK_KINDS:
            results.append(evaluate_phase(phase))
            continue
        end = find_early_end(journal) if phase is phases[-1] else None
        if has_duration or get_share(phase.steps[0].params):
            results.append(evaluate_in_parts(journal, phase, end))
        else:
            summary = SoakSummary(_get_required_s(journal, phase.phase), _list_segments(journal, phase, end))
            results.append(replace(evaluate_phase(phase), soak=summary))
    if earlier_parts and not phases:
        results.append(join_parts(earlier_parts))
    return results


def evaluate_in_parts(journal: Journal, phase: PhaseEvidence, end: EarlyEnd | None) -> PhaseResult:
    """Evaluate a soak that has stages or was started with --for. Only the latter can be resumed."""
    result = join_parts(list_parts(journal, phase, end))
    if result.soak is not None and _get_duration_s(journal) is None:
        return replace(result, soak=replace(result.soak, is_resumable=False))
    return result


def list_parts(journal: Journal, phase: PhaseEvidence, end: EarlyEnd | None) -> tuple[SoakPart, ...]:
    """Return the parts of earlier runs, then this run's: one, or one for each stage that it started."""
    earlier_parts = [part for part in read_earlier_parts(journal) if part.result.phase == phase.phase]
    steps = _list_planned_steps(journal, phase.phase)
    required_s = _get_required_s(journal, phase.phase)
    # A resumed run has planned only the steps that remained.
    step_s = required_s / max(1, earlier_parts[0].planned_steps if earlier_parts else len(steps))
    # In a soak of under five minutes, a part must not allow more misses than the whole would have.
    phase = replace(phase, is_resumable=True, full_window_s=min(WINDOW_S, step_s))
    if not get_share(phase.steps[0].params):
        if end is None and not earlier_parts:
            phase = replace(phase, full_window_s=0.0)
        return (*earlier_parts, _evaluate_part(journal, phase, end, required_s, len(steps), earlier_parts))
    planned = [SoakStage(phase.phase, get_share(step.params)) for step in steps]
    parts = list(earlier_parts)
    for index, stage in enumerate(split_into_stages(phase)):
        is_last = stage.steps[0] is phase.steps[-1]
        part = _evaluate_part(journal, stage, end if is_last else None, step_s, len(steps) - index, parts)
        summary = replace(part.summary, stages=(measure_stage(stage), *planned[index + 1 :]))
        parts.append(replace(part, result=replace(part.result, soak=summary)))
    return tuple(parts)


@cache_per_journal
def read_earlier_parts(journal: Journal) -> tuple[SoakPart, ...]:
    continued = replay_journal(journal).note_data.get(RecordKind.CONTINUED, {})
    parts = [_decode_part(data, get_text(continued, "run")) for data in get_mappings(continued, "soak_parts")]
    boot_ids = read_boot_ids(journal)
    return tuple(report_reboots(part, boot_ids) for part in parts)


def _decode_part(data: RecordData, run: str) -> SoakPart:
    """A damaged part is inconclusive: it may have failed (I11)."""
    part = try_decode_record(SoakPart, data)
    if part is not None and part.result.soak is not None and part.result.soak.segments:
        return part
    reason = "the journal's record of this part is damaged"
    result = records.decode_fields(PhaseResult, data.get("result"))
    summary = SoakSummary(0.0, (SoakSegment(run, 0.0, 0.0, reason),), is_resumable=True)
    verdict = Verdict.FAIL if result.verdict is Verdict.FAIL else Verdict.UNKNOWN
    return SoakPart(replace(result, verdict=verdict, reasons=(reason,), soak=summary), 1, {})


def _get_duration_s(journal: Journal) -> float | None:
    return replay_journal(journal).plan.soak_for_s


def _list_planned_steps(journal: Journal, phase: str) -> list[Step]:
    return [step for step in replay_journal(journal).plan.steps if step.phase == phase and not step.is_spare]


def _get_required_s(journal: Journal, phase: str) -> float:
    return _get_duration_s(journal) or sum(step.hold_s for step in _list_planned_steps(journal, phase))


def _evaluate_part(
    journal: Journal,
    phase: PhaseEvidence,
    end: EarlyEnd | None,
    required_s: float,
    planned_steps: int,
    earlier_parts: Sequence[SoakPart],
) -> SoakPart:
    """The part's verdict leaves out the interruption itself, which `join_parts` judges by the loaded time."""
    earlier_floors = tuple(floors for part in earlier_parts for floors in part.memory_floors)
    result = evaluate_phase(replace(phase, earlier_memory_floors=earlier_floors))
    if end is not None and result.requests is not None:
        end = add_late_misses(end, result.requests.periods, phase.anchor_unix_s)
    summary = SoakSummary(required_s, _list_segments(journal, phase, end), is_resumable=end is not None)
    if phase.steps[-1].stopped:
        text = (
            "the load tools report only when they finish, so the level that they reached before the stop is unchecked"
        )
        result = replace(result, findings=(*result.findings, Finding(Verdict.PASS, text, code="soak-level-unchecked")))
    if end is not None and summary.loaded_s < MIN_MEASURED_S and result.verdict is not Verdict.FAIL:
        segments = tuple(replace(segment, to_unix_s=segment.from_unix_s) for segment in summary.segments)
        summary = replace(summary, segments=segments)
        requests = result.requests and replace(result.requests, windows=(), latency=())
        result = PhaseResult(phase.phase, phase.kind, Verdict.PASS, "", requests=requests, events=result.events)
    is_clearable = end is not None and _is_doubt_clearable(phase, result, end)
    if end is not None and end.finding is not None:
        verdict = merge_verdicts((result.verdict, end.finding.severity))
        reasons = (end.finding.text,) if end.finding.severity is Verdict.UNKNOWN else ()
        findings = (end.finding, *result.findings)
        result = replace(result, verdict=verdict, findings=findings, reasons=(*reasons, *result.reasons))
    latencies = sample_latencies(phase, result.requests, summary.required_s)
    lost_boot_ids = {} if end is None else find_lost_boot_ids(journal, phase.phase, end)
    harmless_s, memory_floors = map_harmless_latencies_s(phase), tuple(list_memory_floors(phase, phase.steps))
    result = replace(result, soak=summary)
    return SoakPart(result, planned_steps, latencies, lost_boot_ids, is_clearable, harmless_s, memory_floors)


def _is_doubt_clearable(phase: PhaseEvidence, result: PhaseResult, end: EarlyEnd) -> bool:
    if not end.is_crash_suspected or result.verdict is not Verdict.PASS:
        return False
    # An overloaded host falls silent without a reboot too. Only the probe can tell that from a cut (I11).
    return result.requests is not None and not has_unexplained_misses(end, result.requests, phase.anchor_unix_s)


def _list_segments(journal: Journal, phase: PhaseEvidence, end: EarlyEnd | None) -> tuple[SoakSegment, ...]:
    run = journal.header.run if journal.header else ""
    segments = []
    for step in phase.steps:
        span_s = (step.ordered_s, step.ordered_s) if step.held is None else (step.held.from_s, step.held.to_s)
        from_unix_s, to_unix_s = (round(phase.anchor_unix_s + at_s, 3) for at_s in span_s)
        if end is not None and step is phase.steps[-1]:
            end_text = end.text
        elif all(result.verdict is Verdict.PASS for result in step.results):
            end_text = "completed"
        else:
            end_text = "the load did not run as planned"
        load = replace(measure_load(step), need=measure_need(phase, step))
        segments.append(SoakSegment(run, from_unix_s, to_unix_s, end_text, get_share(step.params), load))
    return tuple(segments)
