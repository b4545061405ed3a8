"""Evaluate this run's part of a soak, and join it with the parts that its journal carries (I8)."""

from collections.abc import Sequence
from dataclasses import replace

from stressor.common.results import Finding, PhaseResult, SoakPart
from stressor.common.soak_results import SoakSegment, SoakSummary
from stressor.common.verdict import merge_verdicts
from stressor.journal.reader import Journal
from stressor.journal.records import RecordKind
from stressor.model import Verdict
from stressor.objective.windows import WINDOW_S
from stressor.report import records
from stressor.report.model import RecordData
from stressor.report.soak.end import EarlyEnd, add_late_misses, find_early_end, has_unexplained_misses
from stressor.report.soak.reboots import find_lost_boot_ids, read_boot_ids, report_reboots
from stressor.workloads.base.analysis import PhaseEvidence
from stressor.workloads.registry import SOAK_KINDS, evaluate_phase
from stressor.workloads.soak.join import join_parts
from stressor.workloads.soak.joined_drift import map_harmless_latencies_s, sample_latencies

MIN_MEASURED_S = 10.0
"""An interrupted part that is shorter has too few readings to judge. Its time is repeated, and its failures stay."""


def evaluate_started_phases(journal: Journal, phases: Sequence[PhaseEvidence]) -> list[PhaseResult]:
    """Return the result of each phase that started in this run or, for a soak, in a run that it resumes."""
    has_duration = _get_duration_s(journal) is not None
    earlier_parts = _read_earlier_parts(journal)
    results = []
    for phase in phases:
        if phase.kind not in SOAK_KINDS:
            results.append(evaluate_phase(phase))
            continue
        end = find_early_end(journal) if phase is phases[-1] else None
        if has_duration:
            parts = [part for part in earlier_parts if part.result.phase == phase.phase]
            results.append(join_parts([*parts, _evaluate_part(journal, phase, end)]))
        else:
            results.append(replace(evaluate_phase(phase), soak=_summarize_holds(journal, phase, end)))
    if earlier_parts and not phases:
        results.append(join_parts(earlier_parts))
    return results


def list_soak_parts(journal: Journal, phases: Sequence[PhaseEvidence]) -> tuple[SoakPart, ...]:
    """Return the parts of the soak in which the run stopped, for the journal of the run that resumes it."""
    earlier_parts = _read_earlier_parts(journal)
    if not phases:
        return earlier_parts
    phase, end = phases[-1], find_early_end(journal)
    if phase.kind not in SOAK_KINDS or end is None:
        return ()
    parts = [part for part in earlier_parts if part.result.phase == phase.phase]
    return (*parts, _evaluate_part(journal, phase, end))


def _read_earlier_parts(journal: Journal) -> tuple[SoakPart, ...]:
    parts = records.parse_soak_parts(_get_note(journal, RecordKind.CONTINUED))
    boot_ids = read_boot_ids(journal)
    return tuple(report_reboots(part, boot_ids) for part in parts)


def _get_note(journal: Journal, kind: str) -> RecordData:
    return next((record.data for record in journal.filter_records((kind,))), {})


def _get_duration_s(journal: Journal) -> float | None:
    return records.get_number(_get_note(journal, RecordKind.PLAN), "soak_for_s")


def _list_planned_holds_s(journal: Journal, phase: str) -> list[float]:
    holds_s = []
    for step in records.get_mappings(_get_note(journal, RecordKind.PLAN), "steps"):
        if records.get_text(step, "phase") == phase and step.get("spare") is not True:
            holds_s.append(records.get_number(step, "hold_s") or 0.0)
    return holds_s


def _evaluate_part(journal: Journal, phase: PhaseEvidence, end: EarlyEnd | None) -> SoakPart:
    """The part's verdict leaves out the interruption itself, which `join_parts` judges by the loaded time."""
    full_window_s = _choose_full_window_s(journal, phase, end)
    result = evaluate_phase(replace(phase, is_resumable=True, full_window_s=full_window_s))
    if end is not None and result.requests is not None:
        end = add_late_misses(end, result.requests.periods, phase.anchor_unix_s)
    summary = replace(_summarize_holds(journal, phase, end), is_resumable=end is not None)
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
    planned_steps = len(_list_planned_holds_s(journal, phase.phase))
    latencies = sample_latencies(phase, result.requests, summary.required_s)
    lost_boot_ids = {} if end is None else find_lost_boot_ids(journal, phase.phase, end)
    harmless_s = map_harmless_latencies_s(phase)
    return SoakPart(replace(result, soak=summary), planned_steps, latencies, lost_boot_ids, is_clearable, harmless_s)


def _choose_full_window_s(journal: Journal, phase: PhaseEvidence, end: EarlyEnd | None) -> float:
    earlier_parts = [part for part in _read_earlier_parts(journal) if part.result.phase == phase.phase]
    if end is None and not earlier_parts:
        return 0.0
    steps = earlier_parts[0].planned_steps if earlier_parts else len(_list_planned_holds_s(journal, phase.phase))
    # In a soak of under five minutes, a part must not allow more misses than the whole would have.
    hold_s = (_get_duration_s(journal) or 0.0) / max(1, steps)
    return min(WINDOW_S, hold_s)


def _is_doubt_clearable(phase: PhaseEvidence, result: PhaseResult, end: EarlyEnd) -> bool:
    if not end.is_crash_suspected or result.verdict is not Verdict.PASS:
        return False
    # An overloaded host falls silent without a reboot too. Only the probe can tell that from a cut (I11).
    return result.requests is not None and not has_unexplained_misses(end, result.requests, phase.anchor_unix_s)


def _summarize_holds(journal: Journal, phase: PhaseEvidence, end: EarlyEnd | None) -> SoakSummary:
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
        segments.append(SoakSegment(run, from_unix_s, to_unix_s, end_text))
    required_s = _get_duration_s(journal) or sum(_list_planned_holds_s(journal, phase.phase))
    return SoakSummary(required_s, tuple(segments))
