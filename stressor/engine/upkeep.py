"""Compacts, and defragments one member after the other, with a whole diagnosis between two of them.

What decides is pure (`core.upkeep`); the steps, their journal and their script are those of a
recovery. The first step that is not done, and the first member that is not well, end it.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from stressor.core.diagnosis import diagnose
from stressor.core.ladder import Decision, Plan, Refusal, gone
from stressor.core.member import Diagnosis, MemberFacts
from stressor.core.upkeep import Chore, plan
from stressor.engine.recover import LOOK_AGAIN_S, Climber, Performed

LOOKS = 3
"""Before somebody is called ill between two members: a pause may have caused an election."""


@dataclass(frozen=True, slots=True)
class Kept:
    """How it ended. `decision`: NotNeeded when all is done, a Refusal when somebody was not well,
    the plan itself when one of its steps was not done. `before` and `facts` are the members as they
    were seen first and last."""

    decision: Decision
    performed: tuple[Performed, ...]
    before: tuple[MemberFacts, ...]
    facts: tuple[MemberFacts, ...]
    diagnosis: Diagnosis


def keep(climber: Climber, chore: Chore, begins: Callable[[Plan], None], loaded: Callable[[], bool]) -> Kept:
    """Until it is done, or cannot go on. `begins` hears of each member before its turn; `loaded` is
    asked between two: may a run that has begun meanwhile have load there? Raises what the climber's
    `observe` does."""
    performed, before = list[Performed](), tuple[MemberFacts, ...]()
    options, looks = climber.options, 0
    while True:
        facts = tuple(climber.observe(True))
        before, looks = before or facts, looks + 1
        diagnosis = diagnose(facts, now_unix_s=climber.unix_s())
        decision = plan(chore, facts, diagnosis, options)
        if isinstance(decision, Plan) and performed and loaded():
            options = replace(options, abort=("stressor", "abort"))
            decision = plan(chore, facts, diagnosis, options)
        if isinstance(decision, Refusal) and performed and looks < LOOKS:
            climber.pause(LOOK_AGAIN_S)
            continue
        if isinstance(decision, Plan):
            begins(decision)
            performed.append(climber.perform(decision))
            options, looks = replace(options, tried=options.tried | gone(decision)), 0
            if performed[-1].whole:
                continue
            facts = tuple(climber.observe(True))
            diagnosis = diagnose(facts, now_unix_s=climber.unix_s())
        return Kept(decision, tuple(performed), before, facts, diagnosis)
