"""Refusals of the recovery planner: why nothing is done, and what the operator does next."""

import shlex
from collections.abc import Iterator
from dataclasses import replace

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.membership import describe_restart_risk
from stressor.safety.etcd.model.diagnosis import Cause, CauseKind, MemberState, NextStepCode
from stressor.safety.etcd.model.facts import DataRemedy, format_set_aside_args
from stressor.safety.etcd.model.member_ids import format_member_id
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover import cluster_view, replace_member
from stressor.safety.etcd.recover.cluster_view import ClusterView
from stressor.safety.etcd.recover.distros import VENDOR_COMMANDS
from stressor.safety.etcd.recover.kill_target import is_kill_allowed, verify_kill_target
from stressor.safety.etcd.recover.model import ManualCommand, RecoveryRefusal
from stressor.safety.etcd.recover.restore_steps import planner as restore
from stressor.safety.etcd.recover.restore_steps.render import INSTRUCTIONS, format_restore_steps

_RECOVER = "stressor recover"
RESTORE_REQUIRED = "restore-required"
_DIAGNOSE = "stressor diagnose"
_RESTORE = "stressor etcd restore"
_NEEDS_NEW_MEMBER = frozenset(
    {CauseKind.MEMBER_REMOVED, CauseKind.EMPTY_DATA_DIR, CauseKind.DAMAGED_DATA, CauseKind.OTHER_DATA}
)


def choose_next_step(view: ClusterView) -> str:
    """Return the next step after a refusal. It is never the command that has just refused.

    The diagnosis answers many states with a recovery or a wait. Steps with those codes are skipped.
    """
    diagnosis = view.diagnosis
    steps = [
        (diagnosis.next_command, diagnosis.next_code),
        *((cause.next_step, cause.next_code) for cause in diagnosis.cause_details),
        *((member.finding.next_command, member.finding.next_code) for member in view.list_included()),
    ]
    skipped = (NextStepCode.RECOVER, NextStepCode.WAIT)
    manual = ((text, kind) for text, kind in steps if text and kind not in skipped)
    step, code = next(manual, ("", NextStepCode.DIAGNOSE))
    # A manual step may end in "then: stressor recover".
    step = step.replace(_RECOVER, _DIAGNOSE)
    if cluster_view.list_unproven_members(view) and code is NextStepCode.DIAGNOSE:
        # Only a recovery that has made the long observation itself may kill an unresponsive member.
        return _DIAGNOSE if view.options.prove else cluster_view.PROVE_COMMAND
    unhealthy = [member for member in view.list_included() if member.finding.state is not MemberState.HEALTHY]
    if step or not unhealthy:
        return step or _DIAGNOSE
    member = min(unhealthy, key=lambda member: member.finding.state is MemberState.NO_LEADER)
    if not member.facts.is_restart_safe:
        return cluster_view.describe_safe_start_step(view, member)
    if member.finding.state is MemberState.DOWN and not member.is_down:
        return f"start etcd on {member.host} with the tool that manages it: stressor cannot. Then: {_DIAGNOSE}"
    return f"read etcd's log on {member.host}: {cluster_view.format_log_command(member)}"


def refuse_exhausted(view: ClusterView) -> RecoveryRefusal:
    """Refuse because no automatic step applies, or all that apply have been tried."""
    reasons = (*_describe_unhealthy_members(view), *list_obstacles(view))
    steps = (*cluster_view.build_manual_restart_steps(view), *_build_rejoin_steps(view))
    reasons = reasons or ("no automatic recovery step is left",)
    return RecoveryRefusal(reasons, choose_next_step(view), steps, code="no-step-left")


def list_obstacles(view: ClusterView) -> tuple[str, ...]:
    """Return the known causes, and what is missing before a member may be restarted."""
    return (*view.diagnosis.causes, *_explain_no_restart(view), *cluster_view.explain_missing_proof(view))


def _describe_unhealthy_members(view: ClusterView) -> Iterator[str]:
    for member in view.members:
        if member.finding.state is not MemberState.HEALTHY:
            yield ": ".join((member.host, member.finding.state, *member.finding.evidence[:1]))


def _explain_no_restart(view: ClusterView) -> Iterator[str]:
    for member in view.list_included():
        check = view.diagnosis.get_pause_check(member.host)
        if not member.facts.is_restart_safe:
            yield f"{member.host} is not restarted: {describe_restart_risk(member.facts)}"
        elif not view.diagnosis.can_restart_help(member.host):
            yield f"{member.host} is not restarted: a restart cannot help"
        elif is_kill_allowed(member.facts, member.finding) and isinstance(
            missing := verify_kill_target(member.facts), str
        ):
            yield f"{member.host} is not killed: {missing}"
        elif member.kill_target is not None and view.has_quorum and not check.is_safe:
            yield f"{member.host} is not restarted: {check.reason}"


def _build_rejoin_steps(view: ClusterView) -> tuple[ManualCommand, ...]:
    """How to join one host as a new member, if the others keep the quorum meanwhile."""
    for member in view.list_included():
        kinds = view.get_blocker_kinds(member)
        is_safe = view.has_quorum and view.diagnosis.get_pause_check(member.host).is_safe
        if kinds and kinds <= _NEEDS_NEW_MEMBER and is_safe and member.facts.distro not in VENDOR_COMMANDS:
            return replace_member.build_manual_replacement(view, member)
    return ()


def refuse_lost_majority(view: ClusterView, reasons: tuple[str, ...], code: str) -> RecoveryRefusal:
    """Print the restore (R6) only if it is needed and the operator has asked for it.

    It is needed when there is no quorum and too few voters are left for one. The operator asks with
    `--majority-gone` and the cluster's name.
    """
    options, survivor = view.options, restore.choose_survivor(view)
    steps = format_restore_steps(restore.plan_restore(view, survivor))
    is_requested = options.majority_gone and options.confirmed_cluster == options.cluster
    viable = restore.list_viable_voters(view)
    # The procedure keeps a lost host powered off, so its flags do not matter.
    remaining = [member for member in view.list_included() if not restore.is_lost(view, member)]
    unsafe = [member for member in remaining if not member.facts.is_restart_safe]
    unread = [member for member in view.list_included() if member.is_unread]
    next_step = choose_next_step(view)
    # A quorum that needs the vote of a member without the data is no reason to keep the cluster as it is.
    is_data_lost = view.diagnosis.data.remedy is DataRemedy.RESTORE
    if view.has_quorum and not is_data_lost:
        reasons += ("the quorum holds: do not restore or reset etcd",)
    elif len(viable) >= view.quorum_size and not is_data_lost:
        repair = f"{', '.join(viable)} can form a quorum: do not restore or reset etcd"
        reasons += (repair,) if is_requested else ()
    elif unsafe:
        # The procedure starts these members. And a member that only lacks a safe start may complete the quorum.
        for member in unsafe:
            reasons += (f"no restore is printed that starts {member.host}: {describe_restart_risk(member.facts)}",)
        next_step = cluster_view.describe_safe_start_step(view, unsafe[0])
    elif unread and is_requested:
        # The procedure would leave these hosts out, although they may hold the newest data.
        reasons += tuple(f"no restore is printed: {cluster_view.describe_unread_host(member)}" for member in unread)
        next_step = "check the load and the disks of these hosts, then repeat this command"
    elif steps and is_requested:
        return RecoveryRefusal(
            (*reasons, restore.describe_survivor(survivor), INSTRUCTIONS), manual_steps=steps, code=RESTORE_REQUIRED
        )
    elif steps:
        flags = f"--majority-gone --confirm {options.cluster}"
        reason = f"if the majority is permanently lost, {flags} prints the restore procedure"
        if any(member.facts.distro in VENDOR_COMMANDS for member in view.members):
            command = f"{_RECOVER} {flags}"
        else:
            command = shlex.join((*_RESTORE.split(), *format_set_aside_args(view.diagnosis.data.lost_hosts)))
            reason += f", and `{_RESTORE}` plans and checks it"
        reasons += (reason,)
        if is_data_lost:
            problem = "too few members have this cluster's data"
            if view.diagnosis.voters is None and "--host" in options.target_args:
                # The members that were not examined may have a quorum.
                problem = f"if the cluster has no other members, {problem}"
            next_step = f"{problem}. For the restore procedure: {command}"
    return RecoveryRefusal(reasons, next_step, cluster_view.build_manual_restart_steps(view), code=code)


def refuse_lost_data(view: ClusterView) -> RecoveryRefusal:
    """Refuse because too few voters have the cluster's data for a quorum."""
    data = view.diagnosis.data
    reasons = [
        f"the cluster's data is lost on {', '.join(data.lost_hosts)}, "
        f"and a quorum needs {view.quorum_size} of {view.voter_count} members",
        *list_obstacles(view),
    ]
    for member in view.members:
        if member.host == data.newest_host:
            reasons.append(f"{member.host} has the newest readable data, at revision {member.facts.data.revision}")
    refusal = refuse_lost_majority(view, tuple(reasons), "quorum-unattainable")
    if deleted := view.diagnosis.find_cause(CauseKind.DATA_DELETED):
        # A restore would stop the process that has the only copy of that member's data.
        return replace(refusal, next_command=deleted.next_step)
    return refusal


def refuse_vendor_managed(view: ClusterView, distro: Distro) -> RecoveryRefusal:
    """OpenShift and Talos: read-only commands, and the restore under the usual conditions."""
    reasons = (
        f"{distro} manages this etcd, so stressor changes nothing",
        *_describe_unhealthy_members(view),
        *view.diagnosis.causes,
    )
    refusal = refuse_lost_majority(view, reasons, "vendor-managed")
    if refusal.code == RESTORE_REQUIRED:
        return replace(refusal, manual_steps=(*VENDOR_COMMANDS[distro], *refusal.manual_steps))
    return replace(refusal, next_command=VENDOR_COMMANDS[distro][0].command, manual_steps=VENDOR_COMMANDS[distro])


def refuse_unstarted_voter(view: ClusterView, cause: Cause) -> RecoveryRefusal:
    """`member add` has raised the quorum above the number of members that ever ran."""
    member_id, survivor = format_member_id(cause.member_id or ""), restore.choose_survivor(view)
    reasons = (
        *view.diagnosis.causes,
        "no restart can help, and `etcdctl member remove` needs the quorum that is missing",
        f"option 1, no data at risk: start member {member_id} at its listed peer URL. If that "
        "address was a mistake, assign it to a host temporarily, and remove the member once the "
        "quorum is back",
        f"option 2: reset {survivor.host if survivor else 'a surviving member'} to a cluster of "
        f"one. It keeps its data and drops all other members. For this option, {INSTRUCTIONS}",
    )
    start = _describe_first_start(view, cause)
    reset = format_restore_steps(restore.plan_restore(view, survivor, survivor_only=True)) if survivor else ()
    steps = (
        ManualCommand(f"option 1, {start.where}", start.command),
        *(ManualCommand(f"option 2, step {step.where}", step.command) for step in reset),
    )
    return RecoveryRefusal(reasons, cause.next_step, steps, code="unstarted-voter")


def _describe_first_start(view: ClusterView, cause: Cause) -> ManualCommand:
    """The flags with which etcd joins as the member that was added."""
    entries = symptoms.get_member_list(member.facts for member in view.members) or ()
    added = next(entry for entry in entries if entry.member_id == cause.member_id)
    cluster = ",".join(
        f"{entry.name or f'new-{format_member_id(entry.member_id)}'}={url}"
        for entry in entries
        for url in entry.peer_urls
    )
    flags = (
        f"--name=new-{format_member_id(added.member_id)}",
        f"--initial-advertise-peer-urls={','.join(added.peer_urls)}",
        f"--initial-cluster={cluster}",
        "--initial-cluster-state=existing",
    )
    host = ", ".join(cause.hosts) or "the host with that address"
    where = f"{host}: start etcd with an empty data directory, peer certificates and these flags"
    return ManualCommand(where, shlex.join(flags))
