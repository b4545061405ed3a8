"""Execute a recovery: diagnose, plan one recovery level, apply it and repeat; then monitor the result.

A failed stage ends its plan, except for the stages that restart stopped units. After SIGKILL, a new process resumes the
plan from its checkpoint. Hosts whose fail-safe timers have fired refuse, and a new plan is made.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from stressor import wire
from stressor.core.diagnosis import SERVING, diagnose
from stressor.core.ladder import (
    Action,
    Decision,
    Options,
    Plan,
    Refusal,
    Rung,
    Stage,
    Step,
    Tried,
    Until,
    gone,
)
from stressor.core.member import Diagnosis, MemberFacts
from stressor.core.recovery import plan as decide
from stressor.core.scene import has_quorum
from stressor.engine.recover_crew import StepEnded, StepState, Workers
from stressor.engine.recover_trail import Done, Left, Trail

ASK_AGAIN_S = 0.5
"""Interval between checks that etcd serves again."""
LOOK_AGAIN_S = 5.0
"""Interval between diagnoses while waiting for etcd to recover by itself."""

Observe = Callable[[bool], Sequence[MemberFacts]]
"""Collects facts from all members: thoroughly for True, or with a short time limit for False."""
Tell = Callable[[Stage, Sequence[StepEnded]], None]


@wire.names("plan ended whole")
@dataclass(frozen=True, slots=True)
class Performed:
    """The result of one plan. `is_complete` is True if every step succeeded and every barrier was reached."""

    plan: Plan
    ended: tuple[StepEnded, ...]
    whole: bool


@dataclass(frozen=True, slots=True)
class Climbed:
    """The result of a recovery.

    `decision` is the last one, and is a plan only if the time ran out. `before` and `facts` are the first and last
    observations.
    """

    decision: Decision
    diagnosis: Diagnosis
    before: tuple[MemberFacts, ...]
    facts: tuple[MemberFacts, ...]
    performed: tuple[Performed, ...]
    in_time: bool = True


def _silent(_stage: Stage, _ended: Sequence[StepEnded]) -> None:
    """Discard progress reports."""


@dataclass(slots=True)
class Climber:
    """Executes one recovery within `budget_s`. `on_stage` is called after each stage."""

    crew: Workers
    trail: Trail
    options: Options
    observe: Observe
    budget_s: float
    tell: Tell = _silent
    now_s: Callable[[], float] = time.monotonic
    unix_s: Callable[[], float] = time.time
    pause: Callable[[float], None] = time.sleep
    _performed: list[Performed] = field(default_factory=list)
    _before: tuple[MemberFacts, ...] = ()
    _began_s: float = 0.0
    _waits_since_s: dict[tuple[str, ...], float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._began_s = self.now_s()

    def climb(self, left: Left | None = None) -> Climbed:
        """Recover until the cluster is healthy, no level is left or the time is up. Exceptions of `observe`
        propagate."""
        self._began_s = self.now_s()
        if left is not None:
            self.options = replace(self.options, tried=self.options.tried | left.tried)
            if left.plan is not None:
                self._take_up(left.plan, left.done)
        while True:
            facts, diagnosis = self._look()
            decision = self._decide(facts, diagnosis)
            if isinstance(decision, Refusal) or _waits(decision):
                # A quick diagnosis is enough to act on, but not to conclude that nothing can be done.
                facts, diagnosis = self._look(thorough=True)
                decision = self._decide(facts, diagnosis)
            if not isinstance(decision, Plan) or self._left_s() <= 0.0:
                in_time = not isinstance(decision, Plan)
                done = tuple(self._performed)
                return Climbed(decision, diagnosis, self._before, facts, done, in_time)
            if _waits(decision):
                self.pause(min(LOOK_AGAIN_S, self._left_s()))
            else:
                self._go(decision)

    def perform(self, plan: Plan, done: Done = frozenset(), *, whole: bool = True) -> Performed:
        """Execute `plan`, skipping the steps in `done`.

        After a failure or timeout, only the `always` stages run, on the hosts that were changed. With `is_intact`
        False, that applies from the start.
        """
        self.trail.plan(plan, self.options.tried, done)
        ended, sound = list[StepEnded](), whole
        touched = set(plan.hosts) if done else set[str]()
        for number, stage in enumerate(plan.stages):
            sound = sound and self._left_s() > 0.0
            steps = [step for step in stage.steps if (number, step.host) not in done]
            if not sound:
                steps = [step for step in steps if stage.always and step.host in touched]
            if not steps and (not sound or stage.until is Until.ANSWERED):
                continue
            self.trail.stage(number, stage)
            touched |= {step.host for step in steps if step.touches}
            try:
                answers, holds = self._stage(plan, stage, steps)
            except KeyboardInterrupt:
                self._bring_back(plan, touched)
                raise
            self.trail.steps(number, stage, answers)
            ended += answers
            self.tell(stage, answers)
            sound = sound and holds
        self.trail.over(whole=sound)
        return Performed(plan, tuple(ended), sound)

    def _bring_back(self, plan: Plan, touched: set[str]) -> None:
        """Start the stopped units now. After a second interrupt, the hosts' fail-safe timers do it."""
        for stage in plan.stages:
            steps = [
                step for step in stage.steps if step.action is Action.START and step.host in touched and stage.always
            ]
            if steps:
                self.tell(stage, self.crew.work(steps, steps[0].limit_s))

    def _decide(self, facts: Sequence[MemberFacts], diagnosis: Diagnosis) -> Decision:
        """Return the next decision. A wait ends after its full duration, regardless of what was observed."""
        decision = decide(facts, diagnosis, self.options)
        if not isinstance(decision, Plan) or not _waits(decision):
            return decision
        since_s = self._waits_since_s.setdefault(decision.hosts, self.now_s())
        if self.now_s() - since_s < decision.stages[0].wait_s:
            return decision
        self._tried(decision)
        return decide(facts, diagnosis, self.options)

    def _stage(self, plan: Plan, stage: Stage, steps: Sequence[Step]) -> tuple[tuple[StepEnded, ...], bool]:
        """Return the step results and whether the barrier was reached."""
        if stage.until is Until.ANSWERED:
            answers = self.crew.work(steps, max(step.limit_s for step in steps))
            return answers, stage.until.holds([one.state is StepState.DONE for one in answers])
        end_s = self.now_s() + min(stage.wait_s, self._left_s())
        while True:
            answers = self.crew.work(steps, max(end_s - self.now_s(), 1.0)) if steps else ()
            served = [one.state is StepState.DONE for one in answers]
            holds = stage.until.holds(served) if steps else self._seen(plan, stage.until)
            if holds or self.now_s() >= end_s:
                return answers, holds
            self.pause(ASK_AGAIN_S if steps else LOOK_AGAIN_S)

    def _seen(self, plan: Plan, until: Until) -> bool:
        """Check the barrier with a full diagnosis, when no client certificate is known."""
        facts, diagnosis = self._look()
        serving = {one.host for one in diagnosis.members if one.state in SERVING}
        return has_quorum(facts) if until is Until.QUORUM else set(plan.hosts) <= serving

    def _go(self, plan: Plan, done: Done = frozenset()) -> None:
        performed = self.perform(plan, done)
        self._performed.append(performed)
        if _taken(performed):
            # Another recovery holds the hosts. The next diagnosis shows its effect.
            self.pause(max(0.0, min(LOOK_AGAIN_S, self._left_s())))
        elif plan.rung is Rung.RESTART_ALL and (lost := _without_storage(performed)):
            # Nothing was stopped, and the other hosts may be enough for a quorum.
            self.options = replace(self.options, tried=self.options.tried | lost)
        else:
            self._tried(plan)

    def _take_up(self, plan: Plan, done: Done) -> None:
        """Resume an interrupted plan.

        If the quorum has returned meanwhile, the rest of R4 would break it again, so only its cleanup runs. A
        replacement is planned again from the member list.
        """
        if plan.rung is Rung.REPLACE:
            return
        facts, _ = self._look()
        if plan.rung is Rung.RESTART_ALL and has_quorum(facts):
            self._performed.append(self.perform(plan, done, whole=False))
        else:
            self._go(plan, done)

    def _tried(self, plan: Plan) -> None:
        self.options = replace(self.options, tried=self.options.tried | gone(plan))

    def _look(self, *, thorough: bool = False) -> tuple[tuple[MemberFacts, ...], Diagnosis]:
        facts = tuple(self.observe(thorough))
        self._before = self._before or facts
        return facts, diagnose(facts, now_unix_s=self.unix_s())

    def _left_s(self) -> float:
        return self.budget_s - (self.now_s() - self._began_s)


def _without_storage(performed: Performed) -> Tried:
    """Return the level as attempted for only those hosts whose storage probe failed."""
    silent = (one for one in performed.ended if one.action is Action.PROBE and one.state is not StepState.DONE)
    return frozenset((performed.plan.rung, one.host) for one in silent)


def _taken(performed: Performed) -> bool:
    """Return whether another recovery holds a host, in which case nothing was stopped."""
    return any(one.action is Action.HOLD and one.state is StepState.HELD for one in performed.ended)


def _waits(decision: Decision) -> bool:
    return isinstance(decision, Plan) and decision.rung is Rung.WAIT
