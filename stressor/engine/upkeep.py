"""Run `stressor etcd` status, snapshot, compact and defrag. Emergency commands (I6).

Compaction and defragmentation use the steps, script and journal of a recovery, with a full diagnosis between members.
They stop at the first failed step or unhealthy member.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from stressor.core.diagnosis import diagnose
from stressor.core.ladder import Decision, Plan, Refusal, gone
from stressor.core.member import Diagnosis, MemberFacts
from stressor.core.upkeep import Chore, plan
from stressor.engine.recover import LOOK_AGAIN_S, Climber, Performed

LOOKS = 3
"""Diagnoses between two members before the cluster counts as unhealthy. A pause may cause an election."""


@dataclass(frozen=True, slots=True)
class Kept:
    """The result of a maintenance operation.

    `decision` is NoActionNeeded on success, a refusal if a member was unhealthy, or the plan whose step failed.
    `before` and `facts` are the first and last observations.
    """

    decision: Decision
    performed: tuple[Performed, ...]
    before: tuple[MemberFacts, ...]
    facts: tuple[MemberFacts, ...]
    diagnosis: Diagnosis


def keep(climber: Climber, chore: Chore, begins: Callable[[Plan], None], loaded: Callable[[], bool]) -> Kept:
    """Apply `operation` until it is complete or cannot continue. Exceptions of `executor.observe` propagate.

    `on_plan` is called before each member. `has_load` is checked between members, for a run that started meanwhile.
    """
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
