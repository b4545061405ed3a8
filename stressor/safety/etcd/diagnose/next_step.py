"""Choose the operator's next step, for each etcd member and for the cluster.

Each state has a default step. A fault that a restart cannot remove replaces it, so that `stressor recover` is suggested
only where it has something to do. `recover.advice` then checks that suggestion against the recovery planner.
"""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.membership import has_conflicting_uids
from stressor.safety.etcd.model.diagnosis import (
    Cause,
    CauseKind,
    ClusterState,
    Diagnosis,
    MemberFinding,
    MemberState,
    NextStepCode,
)
from stressor.safety.etcd.model.facts import DataRemedy, MemberFacts, format_set_aside_args

_RESTARTABLE = frozenset(
    {
        MemberState.DOWN,
        MemberState.LATENT_LOG_PIPE,
        MemberState.LEFTOVER_TWIN,
        MemberState.WEDGED,
        MemberState.WEDGED_DISK,
        MemberState.WEDGED_LOG_PIPE,
        MemberState.WEDGED_STOPPED,
        MemberState.WEDGED_UNPROVEN,
    }
)
_WAITING_FOR_PEERS = frozenset({MemberState.NO_LEADER, MemberState.STARTING, MemberState.PARTITIONED})
_PASSIVE = _WAITING_FOR_PEERS | {MemberState.HEALTHY, MemberState.UNKNOWN, MemberState.NO_ETCD}
"""The step of a member in one of these states comes after that of any other."""
_KEEPS_DEFAULT_STEP = frozenset({MemberState.SPLIT, MemberState.CORRUPT, MemberState.NOSPACE, MemberState.SLOW})
_NEEDS_QUORUM = frozenset({CauseKind.DAMAGED_DATA, CauseKind.OTHER_DATA, CauseKind.MEMBER_REMOVED})
"""The step of these causes changes the member list."""
_LOST_DATA = frozenset({CauseKind.EMPTY_DATA_DIR, CauseKind.DAMAGED_DATA, CauseKind.OTHER_DATA})
_SET_CLUSTER_UID = (
    "the members hold different Kubernetes clusters. Set stressor_cluster_uid in the inventory to the right UID of "
    "kube-system, and diagnose again with --inventory"
)
_DEFAULT_STEPS: Mapping[MemberState, str] = {
    MemberState.HEALTHY: "",
    MemberState.DOWN: "stressor recover",
    MemberState.STARTING: "wait, and start its peers: stressor recover",
    MemberState.BLOCKED: "stop the process that holds the db lock on {host}",
    MemberState.PARTITIONED: "check the network between the members; no restart helps",
    MemberState.WEDGED: "stressor recover --prove",
    MemberState.WEDGED_STOPPED: "stressor recover",
    MemberState.WEDGED_LOG_PIPE: "stressor recover",
    MemberState.LATENT_LOG_PIPE: "stressor recover",
    MemberState.WEDGED_DISK: "restore the storage of {host}, then: stressor recover",
    MemberState.WEDGED_UNPROVEN: "stressor diagnose --prove",
    MemberState.SLOW: "do not restart it; stop the load: stressor abort",
    MemberState.NO_LEADER: "stressor recover",
    MemberState.NOSPACE: "stressor recover",
    MemberState.CORRUPT: "freeze changes; replace this member manually",
    MemberState.BAD_RAFT_LOG: "stressor recover --yes",
    MemberState.OTHER_DATA: "replace the member on {host} (`stressor docs etcd-recovery`)",
    MemberState.CERTIFICATE_EXPIRED: "rotate the certificates of {host}; no restart helps",
    MemberState.CLOCK_SKEW: "set the clock of {host} (NTP); do not restart it",
    MemberState.SPLIT: "compare the member lists; run no automatic recovery",
    MemberState.LEFTOVER_TWIN: "stressor recover",
    MemberState.UNSTARTED: "remove it manually: etcdctl member remove",
    MemberState.NO_ETCD: "if other hosts run this cluster's etcd, list those in the inventory group etcd",
    MemberState.UNKNOWN: "fix access to {host} (SSH, sudo, etcd certificates), then: stressor diagnose",
}
_DEFAULT_CODES: Mapping[MemberState, NextStepCode] = {
    MemberState.DOWN: NextStepCode.RECOVER,
    MemberState.STARTING: NextStepCode.WAIT,
    MemberState.WEDGED: NextStepCode.RECOVER,
    MemberState.WEDGED_STOPPED: NextStepCode.RECOVER,
    MemberState.WEDGED_LOG_PIPE: NextStepCode.RECOVER,
    MemberState.LATENT_LOG_PIPE: NextStepCode.RECOVER,
    MemberState.WEDGED_UNPROVEN: NextStepCode.DIAGNOSE,
    MemberState.NO_LEADER: NextStepCode.RECOVER,
    MemberState.NOSPACE: NextStepCode.RECOVER,
    MemberState.BAD_RAFT_LOG: NextStepCode.RECOVER,
    MemberState.LEFTOVER_TWIN: NextStepCode.RECOVER,
}
"""The code of each default step that is not manual work."""
_CLUSTER_STEPS: Mapping[ClusterState, str] = {
    ClusterState.HEALTHY: "",
    ClusterState.SPLIT: "compare the member lists; run no automatic recovery",
    ClusterState.CORRUPT: "freeze changes; compare hashes at one revision",
    ClusterState.NO_ETCD: "check the datastore with its own tools; stressor diagnoses only etcd",
}
_STATES_BY_URGENCY = (
    MemberState.SPLIT,
    MemberState.CORRUPT,
    MemberState.CERTIFICATE_EXPIRED,
    MemberState.CLOCK_SKEW,
    MemberState.WEDGED_DISK,
    MemberState.SLOW,
    MemberState.WEDGED_STOPPED,
    MemberState.WEDGED_LOG_PIPE,
    MemberState.LATENT_LOG_PIPE,
    MemberState.WEDGED,
    MemberState.LEFTOVER_TWIN,
    MemberState.DOWN,
    MemberState.BLOCKED,
    MemberState.PARTITIONED,
    MemberState.NOSPACE,
    MemberState.BAD_RAFT_LOG,
    MemberState.OTHER_DATA,
    MemberState.UNSTARTED,
    MemberState.WEDGED_UNPROVEN,
    MemberState.STARTING,
    MemberState.NO_LEADER,
    MemberState.UNKNOWN,
    MemberState.NO_ETCD,
    MemberState.HEALTHY,
)
"""Priority order: faults that would defeat a restart, then members to kill or start, then those that follow."""


def get_default_step(state: MemberState, host: str) -> str:
    """Return the step for a member in `state` when no cause is known."""
    return _DEFAULT_STEPS[state].format(host=host)


def add_next_steps(diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> Diagnosis:
    """Return the diagnosis with the next step of each member and of the cluster."""
    member_steps = (_choose_member_step(finding, diagnosis, facts) for finding in diagnosis.members)
    findings = tuple(
        replace(finding, next_command=text, next_code=code)
        for finding, (text, code) in zip(diagnosis.members, member_steps, strict=True)
    )
    # What a recovery can repair comes before manual work, unless the quorum needs that work.
    needs_manual_work = _is_quorum_blocked(diagnosis)
    has_quorum = any(map(symptoms.has_linearizable_read, facts))

    def rank_finding(finding: MemberFinding) -> tuple[bool, bool, bool, int]:
        must_wait = not has_quorum and _needs_quorum(finding, diagnosis)
        is_restartable = finding.state in _RESTARTABLE
        is_deferred = diagnosis.can_restart_help(finding.host) == needs_manual_work
        urgency = _STATES_BY_URGENCY.index(finding.state)
        return (must_wait, finding.state in _PASSIVE, is_restartable and is_deferred, urgency)

    steps = [(finding.next_command, finding.next_code) for finding in sorted(findings, key=rank_finding)]
    steps += [(cause.next_step, cause.next_code) for cause in diagnosis.cause_details]
    text, code = next((step for step in steps if step[0]), ("", NextStepCode.MANUAL))
    # Also with a quorum: that one depends on the vote of a member without the data.
    if diagnosis.data.remedy is DataRemedy.RESTORE:
        text, code = _choose_data_step(diagnosis)
    # Before any repair: data in a deleted file is gone once its etcd stops.
    if deleted := diagnosis.find_cause(CauseKind.DATA_DELETED):
        text, code = deleted.next_step, deleted.next_code
    if diagnosis.cluster in _CLUSTER_STEPS:
        text, code = _CLUSTER_STEPS[diagnosis.cluster], NextStepCode.MANUAL
    if has_conflicting_uids(facts):
        uids = [f"{member.host} has {member.data.cluster_uid}" for member in facts if member.data.cluster_uid]
        text = f"{_SET_CLUSTER_UID}: {', '.join(uids)}"
    return replace(diagnosis, members=findings, next_command=text, next_code=code)


def _needs_quorum(finding: MemberFinding, diagnosis: Diagnosis) -> bool:
    """Return whether the member comes back only by a change of the member list."""
    kinds = {cause.kind for cause in diagnosis.get_restart_blockers(finding.host)}
    return finding.state is MemberState.BAD_RAFT_LOG or bool(kinds & _NEEDS_QUORUM)


def _choose_data_step(diagnosis: Diagnosis) -> tuple[str, NextStepCode]:
    """Return the command that replaces the lost members, or restores the cluster."""
    # All lost hosts are named: a member in a crash loop may be running again when the operator types the command.
    options = shlex.join(format_set_aside_args(diagnosis.data.lost_hosts))
    if diagnosis.data.remedy is DataRemedy.RESTORE:
        return f"stressor etcd restore {options}", NextStepCode.RESTORE
    return f"stressor recover --yes {options}", NextStepCode.RECOVER


def add_restore_condition(diagnosis: Diagnosis) -> Diagnosis:
    """Make a restore conditional, for hosts that may be only some of the members. The others may have a quorum."""
    if diagnosis.next_code is not NextStepCode.RESTORE or diagnosis.voters is not None:
        return diagnosis
    text = (
        f"the data of {', '.join(diagnosis.data.lost_hosts)} is lost, and no member can be replaced without a quorum. "
        "If the cluster has no other members, restore etcd from a surviving member or a snapshot "
        "(`stressor docs etcd-restore`)"
    )
    findings = []
    for finding in diagnosis.members:
        is_restore = finding.next_code is NextStepCode.RESTORE
        findings.append(replace(finding, next_command=text, next_code=NextStepCode.MANUAL) if is_restore else finding)
    return replace(diagnosis, members=tuple(findings), next_command=text, next_code=NextStepCode.MANUAL)


def _is_quorum_blocked(diagnosis: Diagnosis) -> bool:
    """Return whether the quorum stays lost even if every member that can be restarted is."""
    blocked = {
        cause.hosts or cause.member_id
        for cause in diagnosis.cause_details
        if cause.is_fault and cause.next_step and cause.kind is not CauseKind.PEER_PATH_DOWN
    }
    voter_count = max(diagnosis.voters or 0, len(diagnosis.members))
    return diagnosis.cluster is ClusterState.NO_QUORUM and 2 * len(blocked) >= voter_count


def _choose_member_step(
    finding: MemberFinding, diagnosis: Diagnosis, facts: Sequence[MemberFacts]
) -> tuple[str, NextStepCode]:
    default = finding.next_command, _DEFAULT_CODES.get(finding.state, NextStepCode.MANUAL)
    if finding.state in _KEEPS_DEFAULT_STEP:
        return default
    causes = diagnosis.get_restart_blockers(finding.host)
    # Any other fault, such as a reset flag or a locked db, must be repaired first.
    if diagnosis.cluster is not ClusterState.SPLIT and all(cause.kind in _LOST_DATA for cause in causes):
        is_lost = diagnosis.data.remedy is DataRemedy.REPLACE and finding.host in diagnosis.data.lost_hosts
        can_replace = is_lost and any(map(symptoms.has_linearizable_read, facts))
        if can_replace or diagnosis.data.remedy is DataRemedy.RESTORE:
            return _choose_data_step(diagnosis)
    if not causes and finding.state in _WAITING_FOR_PEERS and not _can_recover(diagnosis, facts):
        if diagnosis.cluster is ClusterState.NO_QUORUM:
            causes = _list_quorum_obstacles(diagnosis)
        if finding.state is MemberState.NO_LEADER:
            default = _describe_step_without_leader(diagnosis)
    return next(((cause.next_step, cause.next_code) for cause in causes if cause.next_step), default)


def _list_quorum_obstacles(diagnosis: Diagnosis) -> tuple[Cause, ...]:
    """Return the faults whose repair may bring the quorum back. Those that need a quorum are a last resort."""
    faults = [cause for cause in diagnosis.cause_details if cause.is_fault]
    repairable = tuple(cause for cause in faults if cause.kind not in _NEEDS_QUORUM)
    may_return = any(finding.state in (MemberState.UNKNOWN, MemberState.STARTING) for finding in diagnosis.members)
    may_return = may_return or any(cause.kind is CauseKind.VOTER_NOT_QUERIED for cause in diagnosis.cause_details)
    return repairable if repairable or may_return else tuple(faults)


def _can_recover(diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> bool:
    """Return whether a recovery has a member to restart, or a stopped unit to start."""
    stopped = {member.host for member in facts if member.unit_state in ("inactive", "failed")}
    return any(
        diagnosis.can_restart_help(finding.host)
        for finding in diagnosis.members
        if finding.state in _RESTARTABLE or finding.host in stopped
    )


def _describe_step_without_leader(diagnosis: Diagnosis) -> tuple[str, NextStepCode]:
    states = {finding.host: finding.state for finding in diagnosis.members}
    if MemberState.STARTING in states.values():
        return "wait for the members that are starting, then: stressor diagnose", NextStepCode.WAIT
    missing = [host for host, state in states.items() if state is MemberState.UNKNOWN]
    if missing or any(c.kind is CauseKind.VOTER_NOT_QUERIED for c in diagnosis.cause_details):
        return (
            f"bring back {', '.join(missing) or 'the other voters'}, then run `stressor diagnose`. "
            "If the majority is permanently lost, see `stressor docs etcd-restore`"
        ), NextStepCode.MANUAL
    return "check the network between the members, then: stressor diagnose", NextStepCode.MANUAL
