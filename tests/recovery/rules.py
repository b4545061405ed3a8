"""Invariants of every recovery decision, implemented independently of the planner."""

from collections.abc import Sequence

from stressor.core.ladder import Action, Decision, Options, Plan, Rung
from stressor.core.member import MemberFacts, MemberFinding, MemberState, Sign

REPLACING = (Action.PREPARE, Action.HALT, Action.REMOVE, Action.ASIDE, Action.ADD, Action.PROMOTE)
"""The replacement steps, in their required order."""
ON_DATA = {*REPLACING, Action.SNAPSHOT, Action.FINISH, Action.COMPACT, Action.DEFRAG, Action.DISARM}
HARMLESS = frozenset(Action) - ON_DATA
"""The actions allowed in R0 to R4."""


def broken_rules(
    facts: Sequence[MemberFacts],
    findings: Sequence[MemberFinding],
    options: Options,
    decisions: Sequence[Decision],
) -> list[str]:
    """Return a message for each invariant that the decisions violate."""
    plans = [one for one in decisions if isinstance(one, Plan)]
    told = [] if not isinstance(decisions[-1], Plan) else ["it does not end"]
    if _is_split(facts) and plans:
        told.append("it acts on a split")
    for plan in plans:
        told += [*_of_kills(facts, findings, plan), *_of_order(plan), *_of_data(plan, options)]
        told += _of_majority(facts, options, plan)
        told += _of_replacements(facts, findings, plan) if plan.rung is Rung.REPLACE else []
    return told


def _is_split(facts: Sequence[MemberFacts]) -> bool:
    clusters = {one.status[-1].cluster_id for one in facts if one.status}
    lists = [{row.member_id for row in one.members} for one in facts if one.members]
    return len(clusters) > 1 or any(not (one & other) for one in lists for other in lists)


def _of_kills(facts: Sequence[MemberFacts], findings: Sequence[MemberFinding], plan: Plan) -> list[str]:
    told = []
    for step in plan.steps:
        own = next((one for one in facts if one.host == step.host), None)
        finding = next((one for one in findings if one.host == step.host), None)
        if step.action is Action.END and not (own and finding and _proven(own, finding, step.argv)):
            told.append(f"{plan.rung} kills a process on {step.host} without proof")
    return told


def _proven(own: MemberFacts, finding: MemberFinding, argv: Sequence[str]) -> bool:
    """Verify by executable, socket, lock and start time, plus kernel evidence or three timeouts."""
    pid, ticks, exe = argv[8:11]
    same = [one for one in own.processes or () if (str(one.pid), str(one.start_ticks)) == (pid, ticks)]
    listening = {str(one.pid) for one in own.listeners or () if one.port in (own.client_port, own.peer_port)}
    named = exe.removesuffix(" (deleted)").endswith(("/etcd", "/k3s"))
    looked = bool(same) and same[0].exe == exe and named
    shown = any(one.state in "TtD" or "pipe_write" in one.wchan for one in own.threads or ())
    grows = {one.port: one.queued for one in own.listeners or ()}
    queue = any(one.queued > grows.get(one.port, one.queued) for one in own.queued_again or ())
    silences = sum(one.ok is None for one in own.linearizable) >= 3
    sign = bool(finding.signs) or shown
    return (
        looked
        and str(own.lock_owner) == pid
        and pid in listening
        and sign
        and (shown or queue or (silences and Sign.THREE_SILENCES in finding.signs))
    )


def _of_order(plan: Plan) -> list[str]:
    """Nothing is killed or stopped before the storage probe and the timer. All units start together."""
    told, seen = [], set[tuple[Action, str]]()
    starting = [stage for stage in plan.stages if any(s.action is Action.START for s in stage.steps)]
    if len(starting) > 1:
        told.append(f"{plan.rung} starts members one after another")
    for stage in plan.stages:
        hosts = [step.host for step in stage.steps]
        if len(set(hosts)) != len(hosts):
            told.append(f"{plan.rung} does two things at once on one host")
        for step in stage.steps:
            before = {(Action.PROBE, step.host), (Action.HOLD, step.host)}
            ends = (Action.END, Action.STOP, Action.END_API, Action.HALT)
            if step.action in ends and not before <= seen:
                told.append(f"{plan.rung} does {step.action} on {step.host} without a probe and a timer")
        seen |= {(step.action, step.host) for step in stage.steps}
    stopped = {host for action, host in seen if action in (Action.END, Action.STOP, Action.HALT)}
    if not stopped <= {host for action, host in seen if action is Action.START}:
        told.append(f"{plan.rung} leaves a unit stopped")
    return told


def _of_data(plan: Plan, options: Options) -> list[str]:
    used = {step.action for step in plan.steps}
    on_data = plan.rung in (Rung.REPAIR, Rung.REPLACE)
    told = [] if on_data or used <= HARMLESS else [f"{plan.rung} touches data"]
    told += [f"{plan.rung} without --yes"] if on_data and not options.yes else []
    here = [step for step in plan.steps if step.action not in (Action.ABORT, Action.SNAPSHOT)]
    scripted = all(step.argv[:2] == ("sh", options.script) for step in here)
    return told if scripted else [*told, "a command that is no step of the script"]


def _of_majority(facts: Sequence[MemberFacts], options: Options, plan: Plan) -> list[str]:
    """R4 needs more than half of the members; otherwise the rest could form a quorum."""
    if plan.rung is not Rung.RESTART_ALL:
        return []
    reached = [one for one in facts if not one.problem and one.host not in options.without]
    return [] if 2 * len(reached) > len(facts) else ["R4 without a majority"]


def _of_replacements(facts: Sequence[MemberFacts], findings: Sequence[MemberFinding], plan: Plan) -> list[str]:
    """One member at a time, while all others are healthy, in the order remove, move, add."""
    told = [] if len(plan.hosts) == 1 else ["several members are replaced at once"]
    others = [one for one in findings if one.host not in plan.hosts]
    if any(one.state is not MemberState.HEALTHY for one in others) or len(others) < 2:
        told.append("a member is replaced while the others are not all well")
    done = [step.action for step in plan.steps if step.action in REPLACING]
    if done != [one for one in REPLACING if one in done]:
        told.append("a replacement in another order")
    moved = [step.host for step in plan.steps if step.action in (Action.ASIDE, Action.HALT)]
    if set(moved) - set(plan.hosts):
        told.append("the data of a healthy member is moved")
    ids = {one.host: one.status[-1].member_id for one in facts if one.status}
    removed = {step.argv[8] for step in plan.steps if step.action is Action.REMOVE}
    if removed & {ident for host, ident in ids.items() if host not in plan.hosts}:
        told.append("a healthy member is removed")
    return told
