"""Derive each phase's result, evidence, load times and sustained load from a journal."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from stressor.core.findings import Finding, PhaseResult
from stressor.core.needs import ResumedRun, select_runnable_phases
from stressor.core.verdict import merge
from stressor.findings import evaluate_phase
from stressor.journal import Journal
from stressor.model import DeferredPhase, Verdict
from stressor.report import read
from stressor.report.evidence import evidence
from stressor.report.facts import Data

NOT_RUN = "not run"
_SKIPPED = "skipped: "


def results(journal: Journal) -> tuple[PhaseResult, ...]:
    """Return the planned phases in order, then those skipped after an earlier run, then those deferred.

    A phase that started only some of its steps is at best UNKNOWN. One that breached a limit is FAIL.
    """
    plan = _read(journal)
    judged = {one.phase: one for one in (evaluate_phase(phase) for phase in evidence(journal))}
    names = dict.fromkeys((*plan.steps, *judged, *plan.skipped))
    own = tuple(_levelled(_result(name, judged.get(name), plan), plan.levels) for name in names)
    return (*own, *_later(plan, own))


def earlier(continued: ResumedRun | None, own: tuple[PhaseResult, ...]) -> tuple[PhaseResult, ...]:
    """Return the phases of resumed runs that this run did not repeat."""
    names = {phase.phase for phase in own}
    return tuple(one for one in (continued.phases if continued else ()) if one.phase not in names)


@dataclass(slots=True)
class _Plan:
    """How far each phase got.

    `steps` and `begun` count planned and started steps. `skipped` has the reason for skipping all or part of a phase.
    `last` is the phase that started last, and `stopped` what ended its load. `inherited` has the verdicts of resumed
    runs.
    """

    steps: dict[str, int] = field(default_factory=dict)
    kinds: dict[str, str] = field(default_factory=dict)
    begun: dict[str, int] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    last: str = ""
    stopped: Finding | None = None
    later: tuple[DeferredPhase, ...] = ()
    levels: dict[str, tuple[str, ...]] = field(default_factory=dict)
    earlier: dict[str, Verdict] = field(default_factory=dict)
    over: bool = False

    def end(self, _: Data) -> None:
        self.over = True

    def plan(self, data: Data) -> None:
        self.later = tuple(map(read.later, read.parts(data, "later")))
        levels = read.part(data, "levels")
        self.levels = {phase: read.texts(levels, phase) for phase in levels}
        for step in read.parts(data, "steps"):
            phase = read.text(step, "phase")
            self.steps[phase] = self.steps.get(phase, 0) + 1
            self.kinds[phase] = read.text(step, "kind")

    def start(self, data: Data) -> None:
        phase = read.text(read.part(data, "step"), "phase")
        self.begun[phase] = self.begun.get(phase, 0) + 1
        self.last = phase

    def stop(self, data: Data) -> None:
        """A breached limit is FAIL; a stale signal or a manual stop is UNKNOWN."""
        breach = read.breach(read.part(data, "breach"))
        broke = breach is not None and not breach.stale
        severity = Verdict.FAIL if broke else Verdict.UNKNOWN
        self.stopped = Finding(severity, f"load was stopped: {read.text(data, 'detail')}", code="load-stopped")

    def skip(self, data: Data) -> None:
        one = read.skipped(data)
        self.skipped[one.phase], self.kinds[one.phase] = one.reason, one.kind

    def go_on(self, data: Data) -> None:
        self.earlier = {one.phase: one.verdict for one in read.continued(data).phases}
        for one in read.parts(data, "skipped"):
            self.skip(one)


_HANDLERS = {
    "note.Plan": _Plan.plan,
    "note.Continued": _Plan.go_on,
    "effect.StartLoad": _Plan.start,
    "effect.SkipPhase": _Plan.skip,
    "effect.StopLoad": _Plan.stop,
    "effect.Finish": _Plan.end,
}


def _read(journal: Journal) -> _Plan:
    plan = _Plan()
    for record in journal.filter_records(_HANDLERS):
        _HANDLERS[record.kind](plan, record.data)
    return plan


def _levelled(phase: PhaseResult, levels: Mapping[str, tuple[str, ...]]) -> PhaseResult:
    notes = (Finding(Verdict.PASS, text, code="soak-level-derived") for text in levels.get(phase.phase, ()))
    return replace(phase, findings=(*phase.findings, *notes))


def _later(plan: _Plan, own: tuple[PhaseResult, ...]) -> Iterator[PhaseResult]:
    """Yield the deferred phases, as skipped if the finished run already rules them out."""
    came_to = {one.phase: one.verdict for one in own if plan.over and one.measured != NOT_RUN}
    why = {one.phase: one.reason for one in select_runnable_phases(plan.later, {**plan.earlier, **came_to})[1]}
    for one in plan.later:
        said = f"{_SKIPPED}{why[one.name]}" if one.name in why else NOT_RUN
        yield PhaseResult(one.name, one.kind, Verdict.UNKNOWN, said)


def _result(name: str, judged: PhaseResult | None, plan: _Plan) -> PhaseResult:
    if judged is None:
        why = plan.skipped.get(name)
        said = NOT_RUN if why is None else f"{_SKIPPED}{why}"
        return PhaseResult(name, plan.kinds[name], Verdict.UNKNOWN, said)
    begun, steps = plan.begun.get(name, 0), plan.steps.get(name, 0)
    if begun < steps:
        told = f": {plan.skipped[name]}" if name in plan.skipped else ""
        why = f"only {begun} of {steps} steps started{told}"
        verdict = merge((judged.verdict, Verdict.UNKNOWN))
        judged = replace(judged, verdict=verdict, reasons=(*judged.reasons, why))
    if plan.stopped is None or name != plan.last:
        return judged
    verdict = merge((judged.verdict, plan.stopped.severity))
    return replace(judged, verdict=verdict, findings=(plan.stopped, *judged.findings))
