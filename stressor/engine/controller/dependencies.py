"""Dependencies between phases: which phases are skipped or deferred, and what a resumed run inherits.

During a run only load verdicts are known; measurements are evaluated afterwards. A resumed run has the evaluated
results of the run that it continues, so a run ends before any phase that depends on such results.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from stressor.base import wire
from stressor.base.common.results import PhaseResult, SoakPart
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.hosts import ExcludedNode
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DeferredPhase, Phase, Plan, Suite, UnmeasuredPhase
from stressor.engine.controller.effects import SkipPhase

_VERDICT_TEXT = {Verdict.UNKNOWN: "was not valid", Verdict.FAIL: "failed"}


@wire.names(renamed={"reason": "why"}, optional=["fraction", "measured", "writes"])
@dataclass(frozen=True, slots=True)
class SustainedLoad:
    """The load per node that a phase of `run` allows a soak: busy cores for CPU, bytes for MEMORY, and otherwise the
    unit of the soak's parameter.

    `amount` is None if the phase gives no level. `reason` explains the amount or its absence. `fraction` is the amount
    as a share of what the phase's nodes had, if known. `measured` is the whole answer of a capacity search, of which
    the stages of a soak are shares. `writes` is the share of an API generator's requests that wrote.
    """

    run: str
    phase: str
    kind: str
    nodes: tuple[str, ...]
    amount: float | None
    reason: str
    fraction: float | None = None
    measured: float | None = None
    writes: str = ""


@wire.names(renamed={"sustained": "borne"}, optional=["soak_parts", "unmeasured", "excluded_nodes"])
@dataclass(frozen=True, slots=True)
class ResumedRun:
    """The earlier run that a run continues: its phase results, the remaining phases that those results rule out, and
    the loads that it sustained. `soak_parts` are all earlier parts of the soak that this run continues.
    `unmeasured` are the phases that the earlier runs left out, and `excluded_nodes` the nodes."""

    run: str
    phases: tuple[PhaseResult, ...]
    skipped: tuple[SkipPhase, ...] = ()
    sustained: tuple[SustainedLoad, ...] = ()
    soak_parts: tuple[SoakPart, ...] = ()
    unmeasured: tuple[UnmeasuredPhase, ...] = ()
    excluded_nodes: tuple[ExcludedNode, ...] = ()


def describe_unmet_needs(needs: Iterable[str], verdicts_by_phase: Mapping[str, Verdict]) -> str:
    """Return the reason to skip a phase, or "". A needed phase without a verdict was deselected and is ignored."""
    verdicts = {name: verdicts_by_phase.get(name, Verdict.PASS) for name in needs}
    return ", ".join(f"{name} {_VERDICT_TEXT[v]}" for name, v in verdicts.items() if v is not Verdict.PASS)


def find_skip_reason(phase: Phase | DeferredPhase, verdicts_by_phase: Mapping[str, Verdict]) -> str:
    """Like `describe_unmet_needs`, but also skip a phase if a required source of its load level failed."""
    required = (name for name in phase.depends_on if name not in phase.optional_sources)
    failed = (name for name in required if verdicts_by_phase.get(name) is Verdict.FAIL)
    return describe_unmet_needs((*phase.needs, *failed), verdicts_by_phase)


def split_deferred_phases(
    suite: Suite, soak_kinds: Collection[str]
) -> tuple[tuple[Phase, ...], tuple[DeferredPhase, ...]]:
    """Split the suite's phases into this run's and the deferred ones.

    Deferral starts at the first phase that takes its level from a phase of this run, or is a soak that needs one.
    """
    # A source that was left out counts too. Otherwise its soak would start at once, at shares of the whole node.
    earlier = {phase.name for phase in suite.unmeasured}
    for index, phase in enumerate(suite.phases):
        if earlier.intersection((*phase.depends_on, *(phase.needs if phase.kind in soak_kinds else ()))):
            return suite.phases[:index], tuple(map(_defer_phase, suite.phases[index:]))
        earlier.add(phase.name)
    return suite.phases, ()


def _defer_phase(phase: Phase) -> DeferredPhase:
    return DeferredPhase(phase.name, phase.kind, phase.needs, phase.depends_on, phase.optional_sources)


def skip_blocked_phases(plan: Plan, verdicts: tuple[Verdict, ...]) -> tuple[tuple[Verdict, ...], tuple[SkipPhase, ...]]:
    """Append UNKNOWN to `verdicts` for each step skipped before the next runnable one; also return the skips."""
    skipped: list[SkipPhase] = []
    while len(verdicts) < len(plan.steps):
        step = plan.steps[len(verdicts)]
        reason = describe_unmet_needs(plan.needs.get(step.phase, ()), _merge_verdicts_by_phase(plan, verdicts))
        if not reason:
            break
        verdicts, skip = skip_current_phase(plan, verdicts, reason)
        skipped.append(skip)
    return verdicts, tuple(skipped)


def skip_current_phase(plan: Plan, verdicts: tuple[Verdict, ...], reason: str) -> tuple[tuple[Verdict, ...], SkipPhase]:
    """Append UNKNOWN to `verdicts` for each remaining step of the current phase."""
    first = plan.steps[len(verdicts)]
    steps = sum(step.phase == first.phase for step in plan.steps[len(verdicts) :])
    return (*verdicts, *(Verdict.UNKNOWN,) * steps), SkipPhase(first.phase, first.kind, reason)


def list_remaining_phases(phases: Sequence[PhaseResult], started: Iterable[str]) -> tuple[str, ...]:
    """Return the phases after the last one that started, in plan order."""
    started_names = frozenset(started)
    last = max((index for index, result in enumerate(phases) if result.phase in started_names), default=-1)
    return tuple(result.phase for result in phases[last + 1 :])


def select_runnable_phases(
    phases: Iterable[Phase | DeferredPhase], verdicts_by_phase: Mapping[str, Verdict]
) -> tuple[tuple[str, ...], tuple[SkipPhase, ...]]:
    """Split the remaining phases into runnable and skipped ones, given the earlier verdicts."""
    verdicts, runnable, skipped = dict(verdicts_by_phase), list[str](), list[SkipPhase]()
    for phase in phases:
        reason = find_skip_reason(phase, verdicts)
        if reason:
            verdicts[phase.name] = Verdict.UNKNOWN
            skipped.append(SkipPhase(phase.name, phase.kind, reason))
        else:
            runnable.append(phase.name)
    return tuple(runnable), tuple(skipped)


def _merge_verdicts_by_phase(plan: Plan, verdicts: tuple[Verdict, ...]) -> Mapping[str, Verdict]:
    by_phase: dict[str, list[Verdict]] = {}
    for step, verdict in zip(plan.steps, verdicts, strict=False):
        by_phase.setdefault(step.phase, []).append(verdict)
    return {phase: merge_verdicts(step_verdicts) for phase, step_verdicts in by_phase.items()}
