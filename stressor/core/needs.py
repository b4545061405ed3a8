"""Phases that need others: which of them are passed over, and why.

While a run is on, a phase is known by the verdicts of its load alone: what it measured is judged
afterwards. A run that goes on from another one knows what that one's phases had measured. So a run
ends before a phase that must not start without that.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.core.effects import SkipPhase
from stressor.core.findings import PhaseResult
from stressor.core.levels import Borne
from stressor.core.verdict import merge
from stressor.model import Later, Phase, Plan, Verdict

_SAID = {Verdict.UNKNOWN: "was not valid", Verdict.FAIL: "failed"}


@wire.names("run phases skipped borne")
@dataclass(frozen=True, slots=True)
class Continued:
    """The run that another one goes on from: what its phases had come to by then, and which of the
    phases that were left are passed over for it. `borne`: what they give a soak."""

    run: str
    phases: tuple[PhaseResult, ...]
    skipped: tuple[SkipPhase, ...] = ()
    borne: tuple[Borne, ...] = ()


def unmet(needs: Iterable[str], came_to: Mapping[str, Verdict]) -> str:
    """Why a phase is passed over; empty: it is not. A phase that nobody knows of was left out on
    purpose, and is not asked for."""
    found = {name: came_to.get(name, Verdict.PASS) for name in needs}
    return ", ".join(f"{name} {_SAID[v]}" for name, v in found.items() if v is not Verdict.PASS)


def held_back(phase: Phase | Later, came_to: Mapping[str, Verdict]) -> str:
    """`unmet` by what was measured: of the phases that it stands on only one that failed counts."""
    failed = (name for name in phase.stands_on if came_to.get(name) is Verdict.FAIL)
    return unmet((*phase.needs, *failed), came_to)


def parted(phases: Sequence[Phase], soaks: Collection[str]) -> tuple[tuple[Phase, ...], tuple[Later, ...]]:
    """The phases of one run, and those after its end: from the first on that stands on a phase of
    this run, or is of one of the kinds `soaks` and needs one."""
    for at, phase in enumerate(phases):
        judged = (*phase.stands_on, *(phase.needs if phase.kind in soaks else ()))
        if any(one.name in judged for one in phases[:at]):
            later = (Later(one.name, one.kind, one.needs, one.stands_on) for one in phases[at:])
            return tuple(phases[:at]), tuple(later)
    return tuple(phases), ()


def pass_over(plan: Plan, verdicts: tuple[Verdict, ...]) -> tuple[tuple[Verdict, ...], tuple[SkipPhase, ...]]:
    """`verdicts`, one for each step so far, and after them UNKNOWN for each step that is passed
    over before the next one that may run; and the phases so skipped."""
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
    """`verdicts` with UNKNOWN for each step that is left of the phase whose turn it is, and why."""
    first = plan.steps[len(verdicts)]
    steps = sum(one.phase == first.phase for one in plan.steps[len(verdicts) :])
    return (*verdicts, *(Verdict.UNKNOWN,) * steps), SkipPhase(first.phase, first.kind, why)


def left(phases: Sequence[PhaseResult], begun: Iterable[str]) -> tuple[str, ...]:
    """The phases after the last one that began, in the order of their plan."""
    known = frozenset(begun)
    last = max((at for at, one in enumerate(phases) if one.phase in known), default=-1)
    return tuple(one.phase for one in phases[last + 1 :])


def go_on(
    phases: Iterable[Phase | Later], came_to: Mapping[str, Verdict]
) -> tuple[tuple[str, ...], tuple[SkipPhase, ...]]:
    """Which of the phases that are left may run after what others had come to, and which are
    passed over."""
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
