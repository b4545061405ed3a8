"""Invariants of every recovery decision, implemented independently of the planner."""

from collections.abc import Sequence

from stressor.safety.etcd.model.diagnosis import MemberFinding, MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.recover.model import (
    RecoveryDecision,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    StepAction,
)

REPLACING = (
    StepAction.PREPARE,
    StepAction.HALT,
    StepAction.REMOVE,
    StepAction.ASIDE,
    StepAction.ADD,
    StepAction.PROMOTE,
)
"""The replacement steps, in their required order."""
ON_DATA = {*REPLACING, StepAction.SNAPSHOT, StepAction.FINISH, StepAction.COMPACT, StepAction.DEFRAG, StepAction.DISARM}
HARMLESS = frozenset(StepAction) - ON_DATA
"""The actions allowed in R0 to R4."""


def find_violations(
    facts: Sequence[MemberFacts],
    findings: Sequence[MemberFinding],
    options: RecoveryOptions,
    decisions: Sequence[RecoveryDecision],
) -> list[str]:
    """Return a message for each invariant that the decisions violate."""
    plans = [item for item in decisions if isinstance(item, RecoveryPlan)]
    violations = [] if not isinstance(decisions[-1], RecoveryPlan) else ["it does not end"]
    if _is_split(facts) and plans:
        violations.append("it acts on a split")
    for plan in plans:
        violations += _check_kills(facts, findings, plan, options)
        violations += [*_check_order(plan), *_check_data_safety(plan, options)]
        violations += _check_majority(facts, options, plan)
        violations += _check_replacement(facts, findings, plan) if plan.level is RecoveryLevel.REPLACE else []
    return violations


def _is_split(facts: Sequence[MemberFacts]) -> bool:
    clusters = {item.status[-1].cluster_id for item in facts if item.status}
    lists = [{row.member_id for row in item.members} for item in facts if item.members]
    return len(clusters) > 1 or any(not (item & other) for item in lists for other in lists)


def _check_kills(
    facts: Sequence[MemberFacts], findings: Sequence[MemberFinding], plan: RecoveryPlan, options: RecoveryOptions
) -> list[str]:
    violations = []
    for step in plan.steps:
        member = next((item for item in facts if item.host == step.host), None)
        finding = next((item for item in findings if item.host == step.host), None)
        is_named = plan.level is RecoveryLevel.REPLACE and step.host in options.set_aside
        if step.action is StepAction.ASIDE and member and member.data.needs_set_aside and not is_named:
            violations.append(f"{step.host} is set aside without its name")
        if step.action is not StepAction.END:
            continue
        if not (member and finding and _is_kill_proven(member, finding, step.argv, is_named=is_named)):
            violations.append(f"{plan.level} kills a process on {step.host} without proof")
    return violations


def _is_kill_proven(member: MemberFacts, finding: MemberFinding, argv: Sequence[str], *, is_named: bool) -> bool:
    """Verify by executable, socket, lock and start time, plus kernel evidence, three timeouts or `--set-aside`."""
    pid, ticks, exe = argv[8:11]
    same = [item for item in member.processes or () if (str(item.pid), str(item.start_ticks)) == (pid, ticks)]
    listening = {
        str(item.pid) for item in member.listeners or () if item.port in (member.client_port, member.peer_port)
    }
    named = exe.removesuffix(" (deleted)").endswith(("/etcd", "/k3s"))
    is_same_process = bool(same) and same[0].exe == exe and named
    is_identified = is_same_process and str(member.lock_owner) == pid and pid in listening
    if argv[11] == "set-aside":
        return is_identified and is_named and member.data.is_lost
    has_stuck_thread = any(item.state in "TtD" or "pipe_write" in item.wchan for item in member.threads or ())
    grows = {item.port: item.queued for item in member.listeners or ()}
    queue = any(item.queued > grows.get(item.port, item.queued) for item in member.queued_again or ())
    has_timeouts = sum(item.ok is None for item in member.linearizable) >= 3
    has_evidence = bool(finding.kill_evidence) or has_stuck_thread
    return (
        is_identified
        and has_evidence
        and (has_stuck_thread or queue or (has_timeouts and WedgeEvidence.THREE_TIMEOUTS in finding.kill_evidence))
    )


def _check_order(plan: RecoveryPlan) -> list[str]:
    """Nothing is killed or stopped before the storage probe and the timer. All units start together."""
    violations, seen = [], set[tuple[StepAction, str]]()
    starting = [stage for stage in plan.stages if any(s.action is StepAction.START for s in stage.steps)]
    if len(starting) > 1:
        violations.append(f"{plan.level} starts members one after another")
    for stage in plan.stages:
        hosts = [step.host for step in stage.steps]
        if len(set(hosts)) != len(hosts):
            violations.append(f"{plan.level} does two things at once on one host")
        for step in stage.steps:
            before = {(StepAction.PROBE, step.host), (StepAction.HOLD, step.host)}
            ends = (StepAction.END, StepAction.STOP, StepAction.END_API, StepAction.HALT)
            if step.action in ends and not before <= seen:
                violations.append(f"{plan.level} does {step.action} on {step.host} without a probe and a timer")
        seen |= {(step.action, step.host) for step in stage.steps}
    stopped = {host for action, host in seen if action in (StepAction.END, StepAction.STOP, StepAction.HALT)}
    if not stopped <= {host for action, host in seen if action is StepAction.START}:
        violations.append(f"{plan.level} leaves a unit stopped")
    return violations


def _check_data_safety(plan: RecoveryPlan, options: RecoveryOptions) -> list[str]:
    used = {step.action for step in plan.steps}
    on_data = plan.level in (RecoveryLevel.REPAIR, RecoveryLevel.REPLACE)
    violations = [] if on_data or used <= HARMLESS else [f"{plan.level} touches data"]
    violations += [f"{plan.level} without --yes"] if on_data and not options.yes else []
    here = [step for step in plan.steps if step.action not in (StepAction.ABORT, StepAction.SNAPSHOT)]
    scripted = all(step.argv[:2] == ("sh", options.script) for step in here)
    return violations if scripted else [*violations, "a command that is no step of the script"]


def _check_majority(facts: Sequence[MemberFacts], options: RecoveryOptions, plan: RecoveryPlan) -> list[str]:
    """R4 needs more than half of the members; otherwise the rest could form a quorum."""
    if plan.level is not RecoveryLevel.RESTART_ALL:
        return []
    reached = [item for item in facts if not item.problem and item.host not in options.without]
    return [] if 2 * len(reached) > len(facts) else ["R4 without a majority"]


def _check_replacement(
    facts: Sequence[MemberFacts], findings: Sequence[MemberFinding], plan: RecoveryPlan
) -> list[str]:
    """One member at a time, while all others are healthy, in the order remove, move, add."""
    violations = [] if len(plan.hosts) == 1 else ["several members are replaced at once"]
    others = [item for item in findings if item.host not in plan.hosts]
    if any(item.state is not MemberState.HEALTHY for item in others) or len(others) < 2:
        violations.append("a member is replaced while the others are not all well")
    done = [step.action for step in plan.steps if step.action in REPLACING]
    if done != [item for item in REPLACING if item in done]:
        violations.append("a replacement in another order")
    moved = [step.host for step in plan.steps if step.action in (StepAction.ASIDE, StepAction.HALT)]
    if set(moved) - set(plan.hosts):
        violations.append("the data of a healthy member is moved")
    ids = {item.host: item.status[-1].member_id for item in facts if item.status}
    removed = {step.argv[8] for step in plan.steps if step.action is StepAction.REMOVE}
    if removed & {ident for host, ident in ids.items() if host not in plan.hosts}:
        violations.append("a healthy member is removed")
    return violations
