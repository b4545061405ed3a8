"""Execute a recovery: diagnose, plan one recovery level, apply it and repeat.

A failed stage ends its plan, except for the stages that restart stopped units. After SIGKILL, a new process resumes the
plan from its checkpoint. Hosts whose fail-safe timers have fired refuse, and a new plan is made.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from stressor.base import wire
from stressor.safety.etcd.diagnose.diagnosis import SERVING_STATES, diagnose_cluster
from stressor.safety.etcd.model.diagnosis import Diagnosis
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.recover.checkpoint import CompletedSteps, RecoveryCheckpoint, RecoveryJournal
from stressor.safety.etcd.recover.cluster_view import has_quorum
from stressor.safety.etcd.recover.model import (
    AttemptedLevels,
    Barrier,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    RecoveryStage,
    RecoveryStep,
    StepAction,
    list_attempted_levels,
)
from stressor.safety.etcd.recover.planner import build_cluster_view, plan_recovery
from stressor.safety.etcd.recover.step_runner import StepResult, StepRunner, StepState
from stressor.safety.etcd.recover.steps import plan_abort

POLL_INTERVAL_S = 0.5
"""Interval between checks that etcd serves again."""
DIAGNOSIS_INTERVAL_S = 5.0
"""Interval between diagnoses while waiting for etcd to recover by itself."""
REPEATED_ABORT_BUDGET_S = 60.0
"""The default budget of `stressor abort`."""

CollectFacts = Callable[[bool], Sequence[MemberFacts]]
"""Collects facts from all members: thoroughly for True, or with a short time limit for False."""
StageCallback = Callable[[RecoveryStage, Sequence[StepResult]], None]


@wire.names(renamed={"step_results": "ended", "is_complete": "whole"})
@dataclass(frozen=True, slots=True)
class PlanResult:
    """The result of one plan. `is_complete` is True if every step succeeded and every barrier was reached."""

    plan: RecoveryPlan
    step_results: tuple[StepResult, ...]
    is_complete: bool


@dataclass(frozen=True, slots=True)
class RecoveryResult:
    """The result of a recovery.

    `decision` is the last one, and is a plan only if the time ran out. `before` and `facts` are the first and last
    observations. `quorum_after_s` is the time from the start until a lost quorum was seen to be back.
    """

    decision: RecoveryDecision
    diagnosis: Diagnosis
    before: tuple[MemberFacts, ...]
    facts: tuple[MemberFacts, ...]
    plan_results: tuple[PlanResult, ...]
    is_within_budget: bool = True
    quorum_after_s: float | None = None
    is_abort_precaution: bool = False

    @property
    def last_abort(self) -> StepResult | None:
        """The result of the last `stressor abort`; None if none ran."""
        return _find_last_abort(self.plan_results)


def _find_last_abort(plan_results: Sequence[PlanResult]) -> StepResult | None:
    for plan_result in reversed(plan_results):
        if plan_result.plan.level is RecoveryLevel.ABORT and plan_result.step_results:
            return plan_result.step_results[-1]
    return None


def _ignore_stage(_stage: RecoveryStage, _results: Sequence[StepResult]) -> None:
    """Discard progress reports."""


@dataclass(slots=True)
class RecoveryExecutor:
    """Executes one recovery within `budget_s`. `on_stage` is called after each stage."""

    step_runner: StepRunner
    journal: RecoveryJournal
    options: RecoveryOptions
    observe: CollectFacts
    budget_s: float
    on_stage: StageCallback = _ignore_stage
    now_s: Callable[[], float] = time.monotonic
    unix_s: Callable[[], float] = time.time
    sleep: Callable[[float], None] = time.sleep
    _plan_results: list[PlanResult] = field(default_factory=list)
    _before: tuple[MemberFacts, ...] = ()
    _start_s: float = 0.0
    _has_repeated_abort: bool = False
    _quorum_after_s: float | None = None
    _wait_starts_s: dict[tuple[str, ...], float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._start_s = self.now_s()

    def run(self, checkpoint: RecoveryCheckpoint | None = None) -> RecoveryResult:
        """Recover until the cluster is healthy, no level is left or the time is up. Exceptions of `observe`
        propagate."""
        self._start_s = self.now_s()
        if checkpoint is not None:
            # The earlier abort may have failed, and load may have started since.
            self.options = self.options.with_attempted(checkpoint.attempted - {(RecoveryLevel.ABORT, "")})
            if checkpoint.plan is not None:
                self._resume_plan(checkpoint.plan, checkpoint.done)
        while True:
            facts, diagnosis = self._diagnose_members()
            decision = self._plan_next(facts, diagnosis)
            if isinstance(decision, RecoveryPlan) and self._is_precaution_due(decision):
                abort_start_s = self.now_s()
                self._execute_and_record(decision)
                if self.now_s() - abort_start_s > DIAGNOSIS_INTERVAL_S:
                    continue
                # The facts are still recent, and another diagnosis would prolong every outage.
                decision = self._plan_next(facts, diagnosis)
            if isinstance(decision, RecoveryRefusal) or _is_wait_plan(decision):
                # A quick diagnosis is enough to act on, but not to conclude that nothing can be done.
                facts, diagnosis = self._diagnose_members(thorough=True)
                decision = self._plan_next(facts, diagnosis)
            if self._should_repeat_abort(decision):
                self._has_repeated_abort = True
                budget_s = min(REPEATED_ABORT_BUDGET_S, self._get_remaining_s())
                self._execute_and_record(plan_abort(build_cluster_view(facts, diagnosis, self.options), budget_s))
                if isinstance(decision, RecoveryRefusal):
                    # The load that was just stopped may have caused the refusal.
                    continue
            if not isinstance(decision, RecoveryPlan) or self._get_remaining_s() <= 0.0:
                in_time = not isinstance(decision, RecoveryPlan)
                plan_results = tuple(self._plan_results)
                return RecoveryResult(
                    decision,
                    diagnosis,
                    self._before,
                    facts,
                    plan_results,
                    in_time,
                    self._quorum_after_s,
                    self.options.is_abort_precaution,
                )
            if _is_wait_plan(decision):
                self.sleep(min(DIAGNOSIS_INTERVAL_S, self._get_remaining_s()))
            else:
                self._execute_and_record(decision)

    def execute_plan(
        self, plan: RecoveryPlan, done: CompletedSteps = frozenset(), *, is_intact: bool = True
    ) -> PlanResult:
        """Execute `plan`, skipping the steps in `done`.

        After a failure or timeout, only the `always` stages run, on the hosts that were changed. With `is_intact`
        False, that applies from the start.
        """
        self.journal.record_plan_start(plan, self.options.attempted, done)
        step_results, is_ok = list[StepResult](), is_intact
        touched = set(plan.hosts) if done else set[str]()
        for number, stage in enumerate(plan.stages):
            is_ok = is_ok and self._get_remaining_s() > 0.0
            steps = [step for step in stage.steps if (number, step.host) not in done]
            if not is_ok:
                steps = [step for step in steps if stage.always and step.host in touched]
            if not steps and (not is_ok or stage.barrier is Barrier.ANSWERED):
                continue
            self.journal.record_stage_start(number, stage)
            touched |= {step.host for step in steps if step.changes_host}
            try:
                results, is_reached = self._execute_stage(plan, stage, steps)
            except KeyboardInterrupt:
                self._restart_stopped_units(plan, touched)
                raise
            self.journal.record_steps(number, stage, results)
            step_results += results
            self.on_stage(stage, results)
            is_ok = is_ok and is_reached
        self.journal.record_plan_end(is_complete=is_ok)
        return PlanResult(plan, tuple(step_results), is_ok)

    def _is_precaution_due(self, plan: RecoveryPlan) -> bool:
        return plan.level is RecoveryLevel.ABORT and self.options.is_abort_precaution and self._get_remaining_s() > 0.0

    def _should_repeat_abort(self, decision: RecoveryDecision) -> bool:
        """Return whether to abort again, with the full budget, before the recovery ends with `decision`."""
        if isinstance(decision, RecoveryPlan) or self._has_repeated_abort or self._get_remaining_s() <= 0.0:
            return False
        abort = _find_last_abort(self._plan_results)
        if abort is None or abort.state is StepState.DONE:
            return False
        if isinstance(decision, RecoveryRefusal) or self.options.is_abort_precaution:
            # No known run explains the outage, so any unverified host may have the load that does.
            return True
        return not abort.unreachable_other_hosts

    def _restart_stopped_units(self, plan: RecoveryPlan, touched: set[str]) -> None:
        """Start the stopped units now. After a second interrupt, the hosts' fail-safe timers do it."""
        for stage in plan.stages:
            steps = [
                step
                for step in stage.steps
                if step.action is StepAction.START and step.host in touched and stage.always
            ]
            if steps:
                self.on_stage(stage, self.step_runner.run_steps(steps, steps[0].limit_s))

    def _plan_next(self, facts: Sequence[MemberFacts], diagnosis: Diagnosis) -> RecoveryDecision:
        """Return the next decision. A wait ends after its full duration, regardless of what was observed."""
        decision = plan_recovery(facts, diagnosis, self.options)
        if not isinstance(decision, RecoveryPlan) or not _is_wait_plan(decision):
            return decision
        since_s = self._wait_starts_s.setdefault(decision.hosts, self.now_s())
        if self.now_s() - since_s < decision.stages[0].wait_s:
            return decision
        self._mark_attempted(decision)
        return plan_recovery(facts, diagnosis, self.options)

    def _execute_stage(
        self, plan: RecoveryPlan, stage: RecoveryStage, steps: Sequence[RecoveryStep]
    ) -> tuple[tuple[StepResult, ...], bool]:
        """Return the step results and whether the barrier was reached."""
        if stage.barrier is Barrier.ANSWERED:
            results = self.step_runner.run_steps(steps, max(step.limit_s for step in steps))
            return results, stage.barrier.is_reached([result.state is StepState.DONE for result in results])
        end_s = self.now_s() + min(stage.wait_s, self._get_remaining_s())
        while True:
            results = self.step_runner.run_steps(steps, max(end_s - self.now_s(), 1.0)) if steps else ()
            served = [result.state is StepState.DONE for result in results]
            is_reached = (
                stage.barrier.is_reached(served) if steps else self._check_barrier_by_diagnosis(plan, stage.barrier)
            )
            if is_reached and stage.barrier in (Barrier.QUORUM, Barrier.SERVING):
                self._record_quorum(is_present=True)
            if is_reached or self.now_s() >= end_s:
                return results, is_reached
            self.sleep(POLL_INTERVAL_S if steps else DIAGNOSIS_INTERVAL_S)

    def _check_barrier_by_diagnosis(self, plan: RecoveryPlan, barrier: Barrier) -> bool:
        """Check the barrier with a full diagnosis, when no client certificate is known."""
        facts, diagnosis = self._diagnose_members()
        serving = {finding.host for finding in diagnosis.members if finding.state in SERVING_STATES}
        return has_quorum(facts) if barrier is Barrier.QUORUM else set(plan.hosts) <= serving

    def _execute_and_record(self, plan: RecoveryPlan, done: CompletedSteps = frozenset()) -> None:
        result = self.execute_plan(plan, done)
        self._plan_results.append(result)
        if _is_held_by_other(result):
            # Another recovery holds the hosts. The next diagnosis shows its effect.
            self.sleep(max(0.0, min(DIAGNOSIS_INTERVAL_S, self._get_remaining_s())))
        elif plan.level is RecoveryLevel.RESTART_ALL and (storage_failures := _list_storage_failures(result)):
            # Nothing was stopped, and the other hosts may be enough for a quorum.
            self.options = self.options.with_attempted(storage_failures)
        else:
            self._mark_attempted(plan)

    def _resume_plan(self, plan: RecoveryPlan, done: CompletedSteps) -> None:
        """Resume an interrupted plan.

        If the quorum has returned meanwhile, the rest of R4 would break it again, so only its cleanup runs. A
        replacement is planned again from the member list, and an abort with the current options.
        """
        if plan.level in (RecoveryLevel.REPLACE, RecoveryLevel.ABORT):
            return
        facts, _ = self._diagnose_members()
        started_hosts = {step.host for step in plan.steps if step.action is StepAction.START}
        # A host that is too slow to scan was not searched for reset flags, yet could run the start (I11).
        # One that refuses SSH runs nothing, and the plan may have stopped the other members, so it goes on.
        unsafe_hosts = {member.host for member in facts if not member.is_restart_safe or member.is_scan_missing}
        if started_hosts & unsafe_hosts:
            # The plan is older than these facts. A new one starts the other units, and leaves that member out.
            return
        if plan.level is RecoveryLevel.RESTART_ALL and has_quorum(facts):
            self._plan_results.append(self.execute_plan(plan, done, is_intact=False))
        else:
            self._execute_and_record(plan, done)

    def _mark_attempted(self, plan: RecoveryPlan) -> None:
        self.options = self.options.with_attempted(list_attempted_levels(plan))

    def _diagnose_members(self, *, thorough: bool = False) -> tuple[tuple[MemberFacts, ...], Diagnosis]:
        facts = tuple(self.observe(thorough))
        self._before = self._before or facts
        self._record_quorum(is_present=has_quorum(facts))
        return facts, diagnose_cluster(facts, now_unix_s=self.unix_s())

    def _record_quorum(self, *, is_present: bool) -> None:
        if not is_present or has_quorum(self._before):
            self._quorum_after_s = None
        elif self._quorum_after_s is None:
            self._quorum_after_s = self.now_s() - self._start_s

    def _get_remaining_s(self) -> float:
        return self.budget_s - (self.now_s() - self._start_s)


def _list_storage_failures(plan_result: PlanResult) -> AttemptedLevels:
    """Return the level as attempted for only those hosts whose storage probe failed."""
    failures = (
        result
        for result in plan_result.step_results
        if result.action is StepAction.PROBE and result.state is not StepState.DONE
    )
    return frozenset((plan_result.plan.level, result.host) for result in failures)


def _is_held_by_other(plan_result: PlanResult) -> bool:
    """Return whether another recovery holds a host, in which case nothing was stopped."""
    return any(
        result.action is StepAction.HOLD and result.state is StepState.HELD for result in plan_result.step_results
    )


def _is_wait_plan(decision: RecoveryDecision) -> bool:
    return isinstance(decision, RecoveryPlan) and decision.level is RecoveryLevel.WAIT
