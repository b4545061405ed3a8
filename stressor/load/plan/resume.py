"""`stressor run --resume RUN`: plan the phases that an earlier run did not start, and the rest of a soak.

The result is a new run with a new ID, guards and tombstones; load never restarts in the old one (I3). The old journal
provides the planned phases and their results.
"""

import math
from collections.abc import Sequence
from dataclasses import replace

from stressor.access.state.lookup import find_journal
from stressor.base.common import need
from stressor.base.common.results import SoakPart
from stressor.base.common.soak_results import is_hold_complete
from stressor.base.common.text import escape_unprintable
from stressor.base.common.units import format_duration_literal, format_loaded_time
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Phase, UnmeasuredPhase
from stressor.engine.controller.dependencies import (
    ResumedRun,
    SustainedLoad,
    list_remaining_phases,
    select_runnable_phases,
)
from stressor.engine.journal.reader import read_journal
from stressor.load.plan.drift import detect_suite_drift
from stressor.load.plan.need import has_need
from stressor.load.plan.service import PlanSource, build_plan_options, restrict_to_phases
from stressor.load.plan.soak_runs import SoakInputs, SoakRun
from stressor.measure.registry import SOAK_KINDS
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.phases import list_resumable_parts, list_sustained_loads
from stressor.measure.soak.inherited_levels import apply_sustained_levels
from stressor.measure.soak.stages import has_stages

MIN_HOLD_S = 60.0
"""A shorter part would have too few requests to judge."""


def resume_run(run: str | None, source: PlanSource) -> tuple[PlanSource, ResumedRun | None]:
    """Resume from the journal of `run`. If `run` is None, return the source unchanged."""
    if run is None:
        return source, None
    return resume_from_report(build_report(read_journal(find_journal(run))), source)


def resume_soak(run: SoakRun, source: PlanSource) -> tuple[PlanSource, ResumedRun]:
    """Resume a run that was started with --for. If it stopped in a soak, begin with the rest of that."""
    journal = read_journal(run.path)
    parts = list_resumable_parts(journal)
    source, continued = resume_from_report(build_report(journal), source, parts)
    if continued.soak_parts:
        source = plan_remainder(source, run.inputs, parts)
    return source, continued


def resume_from_report(
    report: RunReport, source: PlanSource, soak_parts: tuple[SoakPart, ...] = ()
) -> tuple[PlanSource, ResumedRun]:
    """Restrict `source` to the phases after the last one started, and carry over the earlier results.

    Soaks get their levels from the phases that they depend on. Raises ConfigError if the run used another suite,
    cluster or phase file, and Refused if no phases remain.
    """
    # The pod start rate can pass without a step of its own.
    passed = {phase.phase for phase in report.phases if phase.verdict is Verdict.PASS}
    names = list_remaining_phases(report.phases, passed | {step.phase for step in report.steps})
    if soak_parts:
        soak = soak_parts[0].result.phase
        names = tuple(name for name in names if name != soak)
        if source.phases and soak not in source.phases:
            soak_parts = ()  # --phases gives up the soak. Its result so far stays in the verdict.
        else:
            names = (soak, *names)
    _require_same_suite(report, source, names)
    results = tuple(phase for phase in report.all_phases if phase.phase not in names)
    phases = (phase for phase in source.suite.phases if phase.name in names)
    remaining, skipped = select_runnable_phases(phases, {phase.phase: phase.verdict for phase in results})
    # An optional phase may have lost its nodes since the earlier run. The report must still list it (I12).
    without_nodes = [phase for phase in source.suite.unmeasured if phase.name in names]
    if not remaining:
        reasons = [f"{skip.phase} is skipped: {skip.reason}" for skip in skipped]
        reasons += [f"{phase.name} cannot run: {phase.reason}" for phase in without_nodes]
        reason = "; ".join(reasons) or "its last phase already started"
        raise Refused(f"REFUSED: run {report.run} has no phases left to resume: {reason}", code="nothing-to-resume")
    unmeasured = tuple(UnmeasuredPhase(e.name, e.kind, e.reason, e.command) for e in report.unmeasured)
    continued = ResumedRun(report.run, results, skipped, list_sustained_loads(report), soak_parts, unmeasured)
    continued = replace(continued, excluded_nodes=report.excluded_nodes)
    if source.is_saved_plan:
        return _restrict_to_saved_steps(report.run, source, remaining), continued
    selected = (*remaining, *(phase.name for phase in without_nodes))
    return restrict_to_phases(_apply_soak_levels(source, continued.sustained), selected), continued


def _build_deferred_plan_command(run: str, source: PlanSource) -> str:
    """Return the command that plans the phases which a saved plan deferred, or ""."""
    if not source.plan.deferred:
        return ""
    deferred = tuple(phase.name for phase in source.plan.deferred)
    return replace(build_plan_options(source), phases=",".join(deferred), levels_from=(run,)).format_command("plan")


def _apply_soak_levels(source: PlanSource, sustained: tuple[SustainedLoad, ...]) -> PlanSource:
    phases = (
        apply_sustained_levels(phase, sustained) if phase.kind in SOAK_KINDS and phase.depends_on else phase
        for phase in source.suite.phases
    )
    return replace(source, suite=replace(source.suite, phases=tuple(phases)))


def _restrict_to_saved_steps(run: str, source: PlanSource, remaining: tuple[str, ...]) -> PlanSource:
    """Keep only phases with steps in the plan file. Deferred phases were never reviewed."""
    saved = tuple(name for name in remaining if any(s.phase == name for s in source.plan.steps))
    if saved == remaining:
        return restrict_to_phases(source, remaining)
    text = f"{source.path} has no steps for {', '.join(name for name in remaining if name not in saved)}"
    if not saved:
        raise Refused(
            f"REFUSED: {text}. Nothing was started.\n  -> {_build_deferred_plan_command(run, source)}",
            code="resume-needs-new-plan",
        )
    note = f"{text}: plan them afterwards with --phases and --levels-from"
    return restrict_to_phases(replace(source, notes=(*source.notes, note)), saved)


def _require_same_suite(report: RunReport, source: PlanSource, names: tuple[str, ...]) -> None:
    available = {phase.name for phase in source.suite.phases} | {phase.name for phase in source.suite.unmeasured}
    pairs = (("cluster", report.cluster, source.inventory.cluster), ("suite", report.suite, source.suite.name))
    errors = [f"used {field} {previous}, not {current}" for field, previous, current in pairs if previous != current]
    if not source.phases:  # With --phases, the user chose which phases to keep.
        missing = (name for name in names if name not in available)
        errors += [f"has phase `{name}`, which is not in this file" for name in missing]
    if errors:
        raise ConfigError(tuple(f"{source.path}: --resume: run {report.run} {error}" for error in errors))


def plan_remainder(source: PlanSource, inputs: SoakInputs, parts: Sequence[SoakPart]) -> PlanSource:
    """Shorten the soak, which is the first phase of `source`. Raises ConfigError if it has changed."""
    stored = inputs.phases[parts[0].result.phase]
    _require_same_soak(source, inputs, stored.written, parts[-1].run)
    # The stored levels: a percentage of the nodes' free memory would be another amount now.
    phase = _shorten_phase(stored.resolved, parts)
    loaded = format_loaded_time(sum(part.summary.loaded_s for part in parts))
    remaining = format_loaded_time(phase.hold_s * len(phase.steps))
    notes = [f"{phase.name} has held its load for {loaded} of {format_loaded_time(inputs.for_s)}; {remaining} follow"]
    for part in parts:
        if part.result.verdict is not Verdict.PASS:
            outcome = "failed" if part.result.verdict is Verdict.FAIL else "was inconclusive apart from its stop"
            notes.append(f"run {part.run} {outcome}, so this soak cannot pass; to start afresh, leave out --resume")
    suite = replace(source.suite, phases=(phase, *source.suite.phases[1:]))
    return restrict_to_phases(replace(source, suite=suite, notes=(*source.notes, *notes)), source.phases)


def _require_same_soak(source: PlanSource, inputs: SoakInputs, written: Phase, run: str) -> None:
    if source.soak_for_s != inputs.for_s:
        problems = [f"was started with --for {format_duration_literal(inputs.for_s)}"]
    else:
        # `levels` only explain where the parameters came from.
        before = replace(source.suite, phases=(replace(written, levels=()),))
        now = replace(source.suite, phases=(replace(source.suite.phases[0], levels=()),))
        problems = [f"ran a different soak: {difference}" for difference in detect_suite_drift(before, now)]
    if problems:
        lines = [escape_unprintable(f"--resume: run {run} {problem}") for problem in problems]
        raise ConfigError((*lines, "undo the change, or start a new soak without --resume"))


def _shorten_phase(phase: Phase, parts: Sequence[SoakPart]) -> Phase:
    """A phase's steps share one `hold`, so an interrupted step is repeated in full unless it is the last."""
    held_s = [0.0] * len(phase.steps)
    for part in parts:
        first_step = len(phase.steps) - part.planned_steps
        for index, segment in zip(range(first_step, len(held_s)), part.summary.segments, strict=False):
            held_s[index] += segment.length_s
    # Only the start of a higher stage shows that one was judged to have passed. Loaded time does not (I11).
    unjudged = len(phase.steps) - parts[-1].planned_steps if has_stages(phase) else None
    for index, step_held_s in enumerate(held_s[:-1]):
        if index == unjudged or not is_hold_complete(step_held_s, phase.hold_s):
            return replace(phase, steps=phase.steps[index:])
    remaining_s = float(math.ceil(phase.hold_s - held_s[-1]))
    # Only a hold that reaches its end reports what it delivered, so the last one must be long enough for READY.
    hold_s = min(phase.hold_s, max(need.MIN_HOLD_S if has_need(phase) else MIN_HOLD_S, remaining_s))
    # The deadline keeps its margin after the load (I2).
    deadline_s = phase.deadline_s - (phase.hold_s - hold_s)
    return replace(phase, steps=phase.steps[-1:], hold_s=hold_s, deadline_s=deadline_s)
