"""The headline as the summary shows it, with each fact once. JSON and the long formats keep the whole headline."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.results import PhaseResult
from stressor.base.errors import COMPLETED_CODES
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.model import CapacityLine, Headline, Outcome, RunReport
from stressor.measure.report.results.headline import build_headline, describe_cause, describe_leader
from stressor.measure.report.results.headline_requests import describe_soaks
from stressor.measure.report.results.run_end import describe_failed_phases
from stressor.measure.report.results.search.headline import (
    describe_limit,
    describe_stopped_level,
    has_idle_problem,
    is_explained_by_stop,
    list_finding_caveats,
)
from stressor.measure.report.results.search.text import list_answer_caveats


def build_screen_headline(report: RunReport) -> Headline:
    headline, phases = build_headline(report), report.all_phases
    headline = replace(headline, sentences=tuple(_describe_end(report, headline.outcome)))
    if headline.outcome is Outcome.COMPLETED and report.verdict is not Verdict.UNKNOWN:
        # The answer of a soak with a verdict already says that its load was light.
        headline = replace(headline, soak=describe_soaks(phases, with_load=False))
    elif report.stop is not None:
        headline = replace(headline, soak=describe_soaks([_drop_stop_reason(phase, report.run) for phase in phases]))
    if headline.is_capacity:
        idle = headline.idle if has_idle_problem(phases) else ""
        answers = _shorten_answers(headline.capacities, phases)
        capacities = tuple(_drop_stop_finding(line, report) for line in answers)
        limits = tuple(filter(None, (describe_limit(phase, with_level=False) for phase in phases)))
        return replace(headline, capacities=capacities, idle=idle, limits=limits)
    return headline if _is_bottleneck_needed(headline, phases) else replace(headline, bottleneck="")


def _describe_end(report: RunReport, outcome: Outcome) -> Iterator[str]:
    """Say why the run ended early. Proofs, warnings and recovery have rows of their own."""
    if report.stop is None:
        if report.exit_code is not None and report.exit_code not in COMPLETED_CODES:
            yield describe_cause(report)
        return
    # The row of the resource has the level that held.
    yield describe_stopped_level(report, with_unconfirmed=False) or describe_cause(report)
    if outcome is Outcome.ABORTED:
        yield from describe_failed_phases(report)
    yield from describe_leader(report, report.stop)


def _drop_stop_reason(phase: PhaseResult, run: str) -> PhaseResult:
    """The title says why this run was stopped, so its part of a soak does not."""
    if phase.soak is None or phase.soak.has_required_time:
        return phase
    segments = []
    for segment in phase.soak.segments:
        segments.append(replace(segment, end_text="stopped") if segment.run == run else segment)
    return replace(phase, soak=replace(phase.soak, segments=tuple(segments)))


def _drop_stop_finding(line: CapacityLine, report: RunReport) -> CapacityLine:
    """The title says why this run was stopped, so the row of the stopped search does not."""
    for phase in report.phases:
        if phase.phase == line.phase and is_explained_by_stop(phase):
            return replace(line, evidence="")
    return line


def _is_bottleneck_needed(headline: Headline, phases: Sequence[PhaseResult]) -> bool:
    """A stop names its cause in the title, and a finding in FIX. A pass below every limit has no bottleneck."""
    if headline.outcome is not Outcome.COMPLETED or headline.is_soak:
        return False
    for phase in phases:
        if phase.verdict is Verdict.FAIL:
            return not any(finding.severity is Verdict.FAIL for finding in phase.findings)
    passed = [phase for phase in phases if phase.verdict is Verdict.PASS]
    return any(phase.capacity and phase.capacity.exceeded is not None for phase in passed)


def _shorten_answers(lines: Sequence[CapacityLine], phases: Sequence[PhaseResult]) -> Iterator[CapacityLine]:
    """Leave out a confirmation's counts, but nothing that weakens the answer (I12). Say once how to go higher."""
    passed = {phase.phase: phase for phase in phases if phase.verdict is Verdict.PASS}
    has_command = False
    for line in lines:
        phase = passed.get(line.phase)
        if phase is None or phase.capacity is None or (search := phase.search) is None:
            yield line
            continue
        clauses = [line.detail, *list_answer_caveats(search), *list_finding_caveats(phase)]
        command = "" if has_command else line.command
        has_command = has_command or bool(command)
        yield replace(line, detail="; ".join(clauses), evidence="", command=command)
