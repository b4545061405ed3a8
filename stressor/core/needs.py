"""Dependencies between phases: which phases are skipped, and which load levels a soak inherits.

During a run only load verdicts are known; measurements are evaluated afterwards. A resumed run has the evaluated
results of the run that it continues, so a run ends before any phase that depends on such results.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.core.effects import SkipPhase
from stressor.core.findings import PhaseResult
from stressor.core.levels import Borne
from stressor.core.verdict import merge
from stressor.model import DeferredPhase, Phase, Plan, Verdict

_SAID = {Verdict.UNKNOWN: "was not valid", Verdict.FAIL: "failed"}


@wire.names("run phases skipped borne")
@dataclass(frozen=True, slots=True)
class Continued:
    """The earlier run that a run continues: its phase results, the remaining phases that those results rule out, and
    the loads that it sustained."""

    run: str
    phases: tuple[PhaseResult, ...]
    skipped: tuple[SkipPhase, ...] = ()
    borne: tuple[Borne, ...] = ()


def unmet(needs: Iterable[str], came_to: Mapping[str, Verdict]) -> str:
    """Return the reason to skip a phase, or "". A needed phase without a verdict was deselected and is ignored."""
    found = {name: came_to.get(name, Verdict.PASS) for name in needs}
    return ", ".join(f"{name} {_SAID[v]}" for name, v in found.items() if v is not Verdict.PASS)


def held_back(phase: Phase | DeferredPhase, came_to: Mapping[str, Verdict]) -> str:
    """Like `describe_unmet_needs`, but also skip a phase if the source of its load level failed."""
    failed = (name for name in phase.depends_on if came_to.get(name) is Verdict.FAIL)
    return unmet((*phase.needs, *failed), came_to)


def parted(phases: Sequence[Phase], soaks: Collection[str]) -> tuple[tuple[Phase, ...], tuple[DeferredPhase, ...]]:
    """Split `phases` into this run's and the deferred ones.

    Deferral starts at the first phase that takes its level from a phase of this run, or is a soak that needs one.
    """
    for at, phase in enumerate(phases):
        judged = (*phase.depends_on, *(phase.needs if phase.kind in soaks else ()))
        if any(one.name in judged for one in phases[:at]):
            later = (DeferredPhase(one.name, one.kind, one.needs, one.depends_on) for one in phases[at:])
            return tuple(phases[:at]), tuple(later)
    return tuple(phases), ()


def pass_over(plan: Plan, verdicts: tuple[Verdict, ...]) -> tuple[tuple[Verdict, ...], tuple[SkipPhase, ...]]:
    """Append UNKNOWN to `verdicts` for each step skipped before the next runnable one; also return the skips."""
    skipped: list[SkipPhase] = []
    while len(verdicts) < len(plan.steps):
        step = plan.steps[len(verdicts)]
        why = unmet(plan.needs.get(step.phase, ()), _came_to(plan, verdicts))
        if not why:
            break
        verdicts, one = give_up(plan, verdicts, why)
        skipped.append(one)
    return verdicts, tuple(skipped)


def give_up(plan: Plan, verdicts: tuple[Verdict, ...], why: str) -> tuple[tuple[Verdict, ...], SkipPhase]:
    """Append UNKNOWN to `verdicts` for each remaining step of the current phase."""
    first = plan.steps[len(verdicts)]
    steps = sum(one.phase == first.phase for one in plan.steps[len(verdicts) :])
    return (*verdicts, *(Verdict.UNKNOWN,) * steps), SkipPhase(first.phase, first.kind, why)


def left(phases: Sequence[PhaseResult], begun: Iterable[str]) -> tuple[str, ...]:
    """Return the phases after the last one that started, in plan order."""
    known = frozenset(begun)
    last = max((at for at, one in enumerate(phases) if one.phase in known), default=-1)
    return tuple(one.phase for one in phases[last + 1 :])


def go_on(
    phases: Iterable[Phase | DeferredPhase], came_to: Mapping[str, Verdict]
) -> tuple[tuple[str, ...], tuple[SkipPhase, ...]]:
    """Split the remaining phases into runnable and skipped ones, given the earlier verdicts."""
    known, wanted, skipped = dict(came_to), list[str](), list[SkipPhase]()
    for phase in phases:
        why = held_back(phase, known)
        if why:
            known[phase.name] = Verdict.UNKNOWN
            skipped.append(SkipPhase(phase.name, phase.kind, why))
        else:
            wanted.append(phase.name)
    return tuple(wanted), tuple(skipped)


def _came_to(plan: Plan, verdicts: tuple[Verdict, ...]) -> Mapping[str, Verdict]:
    found: dict[str, list[Verdict]] = {}
    for step, verdict in zip(plan.steps, verdicts, strict=False):
        found.setdefault(step.phase, []).append(verdict)
    return {phase: merge(those) for phase, those in found.items()}
