"""Run `stressor etcd` status, snapshot, compact and defrag. Emergency commands (I6).

Compaction and defragmentation use the steps, script and journal of a recovery, with a full diagnosis between members.
They stop at the first failed step or unhealthy member.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from stressor.core.diagnosis import diagnose_cluster
from stressor.core.ladder import RecoveryDecision, RecoveryPlan, RecoveryRefusal, list_attempted_levels
from stressor.core.member import Diagnosis, MemberFacts
from stressor.core.upkeep import MaintenanceOperation, plan_maintenance
from stressor.engine.recover import DIAGNOSIS_INTERVAL_S, PlanResult, RecoveryExecutor

MAX_HEALTH_CHECKS = 3
"""Diagnoses between two members before the cluster counts as unhealthy. A pause may cause an election."""


@dataclass(frozen=True, slots=True)
class MaintenanceResult:
    """The result of a maintenance operation.

    `decision` is NoActionNeeded on success, a refusal if a member was unhealthy, or the plan whose step failed.
    `before` and `facts` are the first and last observations.
    """

    decision: RecoveryDecision
    plan_results: tuple[PlanResult, ...]
    before: tuple[MemberFacts, ...]
    facts: tuple[MemberFacts, ...]
    diagnosis: Diagnosis


def execute_maintenance(
    executor: RecoveryExecutor,
    operation: MaintenanceOperation,
    on_plan: Callable[[RecoveryPlan], None],
    has_load: Callable[[], bool],
) -> MaintenanceResult:
    """Apply `operation` until it is complete or cannot continue. Exceptions of `executor.observe` propagate.

    `on_plan` is called before each member. `has_load` is checked between members, for a run that started meanwhile.
    """
    plan_results, before = list[PlanResult](), tuple[MemberFacts, ...]()
    options, check_count = executor.options, 0
    while True:
        facts = tuple(executor.observe(True))
        before, check_count = before or facts, check_count + 1
        diagnosis = diagnose_cluster(facts, now_unix_s=executor.unix_s())
        decision = plan_maintenance(operation, facts, diagnosis, options)
        if isinstance(decision, RecoveryPlan) and plan_results and has_load():
            options = replace(options, abort=("stressor", "abort"))
            decision = plan_maintenance(operation, facts, diagnosis, options)
        if isinstance(decision, RecoveryRefusal) and plan_results and check_count < MAX_HEALTH_CHECKS:
            executor.sleep(DIAGNOSIS_INTERVAL_S)
            continue
        if isinstance(decision, RecoveryPlan):
            on_plan(decision)
            plan_results.append(executor.execute_plan(decision))
            options, check_count = replace(options, attempted=options.attempted | list_attempted_levels(decision)), 0
            if plan_results[-1].is_complete:
                continue
            facts = tuple(executor.observe(True))
            diagnosis = diagnose_cluster(facts, now_unix_s=executor.unix_s())
        return MaintenanceResult(decision, tuple(plan_results), before, facts, diagnosis)
