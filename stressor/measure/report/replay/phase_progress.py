"""How far each planned phase got: complete, partly run, stopped, skipped or deferred. Needs no workload."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from stressor.base.common.codes import Code
from stressor.base.common.results import NOT_RUN, Finding, PhaseResult
from stressor.base.common.search_results import IDLE_LEVEL, TrialPurpose
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DeferredPhase, Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller.dependencies import ResumedRun, select_runnable_phases
from stressor.engine.journal.records import JournalRecord

_SKIPPED_PREFIX = "skipped: "


def list_phase_results(progress: PlanProgress, results: Iterable[PhaseResult]) -> tuple[PhaseResult, ...]:
    """Return the planned phases in order, then those skipped after an earlier run, then those deferred.

    `results` are the analyses of those that started. A phase that started only some of its steps is at best UNKNOWN.
    One that breached a limit is FAIL.
    """
    evaluated = {result.phase: result for result in results}
    names = dict.fromkeys((*progress.steps, *evaluated, *progress.skipped))
    own_results = tuple(
        _add_level_notes(_complete_result(name, evaluated.get(name), progress), progress.levels) for name in names
    )
    return (*own_results, *_list_deferred_phases(progress, own_results))


@dataclass(slots=True)
class PlanProgress:
    """How far each phase got.

    `steps` and `begun` count planned and started steps. `skipped` has the reason for skipping all or part of a phase.
    `last` is the phase that started last, until it is known to be over, and `stopped` what ended its load.
    `is_next_checking_idle`: the next phase has begun its idle check. `inherited` has the verdicts of resumed runs.
    """

    steps: dict[str, int] = field(default_factory=dict)
    kinds: dict[str, str] = field(default_factory=dict)
    begun: dict[str, int] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    failed_at_idle: set[str] = field(default_factory=set)
    last: str = ""
    is_next_checking_idle: bool = False
    stopped: Finding | None = None
    deferred: tuple[DeferredPhase, ...] = ()
    levels: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    inherited: dict[str, Verdict] = field(default_factory=dict)
    has_ended: bool = False

    def apply_record(self, record: JournalRecord) -> None:
        match record.value:
            case Plan() as plan:
                self.deferred, self.levels = plan.deferred, plan.levels
                for step in plan.steps:
                    self.steps[step.phase] = self.steps.get(step.phase, 0) + 1
                    self.kinds[step.phase] = step.kind
            case ResumedRun(phases=phases, skipped=skipped):
                self.inherited = {entry.phase: entry.verdict for entry in phases}
                for skip in skipped:
                    self._skip_phase(skip)
            case fx.StartLoad(step):
                self.begun[step.phase] = self.begun.get(step.phase, 0) + 1
                self.last, self.is_next_checking_idle = step.phase, False
            case fx.RecordDecision() as decision:
                self._apply_decision(decision)
            case fx.SkipPhase() as skip:
                self._skip_phase(skip)
            case fx.StopLoad() as stop:
                self._apply_stop(stop)
            case fx.Finish():
                self.has_ended = True
            case _:
                pass

    def _apply_stop(self, stop: fx.StopLoad) -> None:
        """A breached limit is FAIL; a stale signal or a manual stop is UNKNOWN."""
        is_breach = stop.breach is not None and not stop.breach.stale
        # Until the idle cluster has passed a check, a breach may still come from the last load (I12).
        if self.is_next_checking_idle and not is_breach:
            self.last = ""
        severity = Verdict.FAIL if is_breach else Verdict.UNKNOWN
        self.stopped = Finding(severity, f"load was stopped: {stop.detail}", code=Code.LOAD_STOPPED)

    def _apply_decision(self, decision: fx.RecordDecision) -> None:
        """Spare steps that were not needed are not missing. A good idle check ends the phase before it."""
        if decision.phase in self.steps:
            self.steps[decision.phase] -= decision.dropped_steps
        if decision.next_purpose is TrialPurpose.IDLE_BEFORE:
            self.is_next_checking_idle = True
        if decision.trial is not None and decision.trial.level == IDLE_LEVEL and decision.trial.is_good:
            self.last = ""

    def _skip_phase(self, skip: fx.SkipPhase) -> None:
        self.skipped[skip.phase], self.kinds[skip.phase] = skip.reason, skip.kind
        self.deferred = tuple(phase for phase in self.deferred if phase.name != skip.phase)
        if skip.has_failed:
            self.failed_at_idle.add(skip.phase)


def _add_level_notes(phase: PhaseResult, levels: Mapping[str, tuple[str, ...]]) -> PhaseResult:
    notes = (Finding(Verdict.PASS, text, code=Code.SOAK_LEVEL_DERIVED) for text in levels.get(phase.phase, ()))
    return replace(phase, findings=(*phase.findings, *notes))


def _list_deferred_phases(progress: PlanProgress, own_results: tuple[PhaseResult, ...]) -> Iterator[PhaseResult]:
    """Yield the deferred phases, as skipped if the finished run already rules them out."""
    verdicts = {entry.phase: entry.verdict for entry in own_results if progress.has_ended and not entry.is_pending}
    skip_reasons = {
        entry.phase: entry.reason
        for entry in select_runnable_phases(progress.deferred, {**progress.inherited, **verdicts})[1]
    }
    for entry in progress.deferred:
        summary = f"{_SKIPPED_PREFIX}{skip_reasons[entry.name]}" if entry.name in skip_reasons else NOT_RUN
        yield PhaseResult(entry.name, entry.kind, Verdict.UNKNOWN, summary)


def _complete_result(name: str, result: PhaseResult | None, progress: PlanProgress) -> PhaseResult:
    if result is None and name in progress.failed_at_idle:
        advice = "run `stressor diagnose`, and check admission webhooks and the API servers' logs"
        finding = Finding(Verdict.FAIL, progress.skipped[name], advice, code=Code.IDLE_OBJECTIVE_MISSED)
        summary = f"{_SKIPPED_PREFIX}{progress.skipped[name]}"
        return PhaseResult(name, progress.kinds[name], Verdict.FAIL, summary, findings=(finding,))
    if result is None:
        reason = progress.skipped.get(name)
        summary = NOT_RUN if reason is None else f"{_SKIPPED_PREFIX}{reason}"
        return PhaseResult(name, progress.kinds[name], Verdict.UNKNOWN, summary)
    begun, steps = progress.begun.get(name, 0), progress.steps.get(name, 0)
    if begun < steps:
        detail = f": {progress.skipped[name]}" if name in progress.skipped else ""
        reason = f"only {begun} of {steps} steps started{detail}"
        verdict = merge_verdicts((result.verdict, Verdict.UNKNOWN))
        result = replace(result, verdict=verdict, reasons=(*result.reasons, reason))
    if progress.stopped is None or name != progress.last:
        return result
    verdict = merge_verdicts((result.verdict, progress.stopped.severity))
    if result.has_finding(progress.stopped.code):
        return replace(result, verdict=verdict)  # A part of a soak reports its own breach.
    return replace(result, verdict=verdict, findings=(progress.stopped, *result.findings))
