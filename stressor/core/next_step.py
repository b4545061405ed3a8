"""What the operator should do next, for each etcd member and for the cluster.

Each state has a default step. A fault that a restart cannot remove replaces it, so that
`stressor recover` is suggested only where it has something to do.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType

from stressor.core.member import (
    CauseKind,
    ClusterState,
    Diagnosis,
    MemberFacts,
    MemberFinding,
    MemberState,
)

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
_PASSIVE = _WAITING_FOR_PEERS | {MemberState.HEALTHY, MemberState.UNKNOWN}
"""The step of a member in one of these states comes after that of any other."""
_KEEPS_DEFAULT_STEP = frozenset({MemberState.SPLIT, MemberState.CORRUPT, MemberState.NOSPACE, MemberState.SLOW})
_NEXT: Mapping[MemberState, str] = MappingProxyType(
    {
        MemberState.HEALTHY: "",
        MemberState.DOWN: "stressor recover",
        MemberState.STARTING: "wait, and start its peers: stressor recover",
        MemberState.BLOCKED: "stop the process that holds the db lock on {host}",
        MemberState.PARTITIONED: "check the network between the members; no restart helps",
        MemberState.WEDGED: "stressor recover --prove",
        MemberState.WEDGED_STOPPED: "stressor recover",
        MemberState.WEDGED_LOG_PIPE: "stressor recover",
        MemberState.LATENT_LOG_PIPE: "stressor recover",
        MemberState.WEDGED_DISK: "give {host} its storage back, then: stressor recover",
        MemberState.WEDGED_UNPROVEN: "stressor diagnose --prove",
        MemberState.SLOW: "take the load away: stressor abort; never restart it",
        MemberState.NO_LEADER: "stressor recover",
        MemberState.NOSPACE: "stressor recover",
        MemberState.CORRUPT: "freeze changes; replace this member by hand",
        MemberState.BAD_RAFT_LOG: "stressor recover --yes",
        MemberState.CERTIFICATE_EXPIRED: "rotate the certificates of {host}; no restart helps",
        MemberState.CLOCK_SKEW: "set the clock of {host} (NTP); do not restart it",
        MemberState.SPLIT: "do nothing by machine: compare the member lists",
        MemberState.LEFTOVER_TWIN: "stressor recover",
        MemberState.UNSTARTED: "etcdctl member remove, by hand",
        MemberState.UNKNOWN: "see why {host} does not tell, then: stressor diagnose",
    }
)
_NEXT_OF_CLUSTER: Mapping[ClusterState, str] = MappingProxyType(
    {
        ClusterState.HEALTHY: "",
        ClusterState.SPLIT: "compare the member lists; nothing may be automatic",
        ClusterState.CORRUPT: "freeze changes; compare hashes at one revision",
    }
)
_URGENT = (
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
    MemberState.UNSTARTED,
    MemberState.WEDGED_UNPROVEN,
    MemberState.STARTING,
    MemberState.NO_LEADER,
    MemberState.UNKNOWN,
    MemberState.HEALTHY,
)
"""Whose need comes first: what a restart would walk back into, then what can be ended or started,
then what heals with that."""


def get_default_step(state: MemberState, host: str) -> str:
    """Return the step for a member in `state` when no cause is known."""
    return _NEXT[state].format(host=host)


def add_next_steps(diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> Diagnosis:
    """Return the diagnosis with the next step of each member and of the cluster."""
    findings = tuple(
        replace(finding, next_command=_choose_member_step(finding, diagnosis, facts)) for finding in diagnosis.members
    )
    # What a recovery can repair comes before manual work, unless the quorum needs that work.
    needs_manual_work = _is_quorum_blocked(diagnosis)

    def rank(finding: MemberFinding) -> tuple[bool, bool, int]:
        is_restartable = finding.state in _RESTARTABLE
        is_deferred = diagnosis.can_restart_help(finding.host) == needs_manual_work
        return (
            finding.state in _PASSIVE,
            is_restartable and is_deferred,
            _URGENT.index(finding.state),
        )

    steps = [finding.next_command for finding in sorted(findings, key=rank)]
    steps += [cause.next_step for cause in diagnosis.cause_details]
    step = _NEXT_OF_CLUSTER.get(diagnosis.cluster, next(filter(None, steps), ""))
    return replace(diagnosis, members=findings, next_command=step)


def _is_quorum_blocked(diagnosis: Diagnosis) -> bool:
    """Return whether the quorum stays lost even if every member that can be restarted is."""
    blocked = {
        cause.hosts or cause.member_id
        for cause in diagnosis.cause_details
        if cause.is_fault and cause.next_step and cause.kind is not CauseKind.PEER_PATH_DOWN
    }
    voter_count = max(diagnosis.voters or 0, len(diagnosis.members))
    return diagnosis.cluster is ClusterState.NO_QUORUM and 2 * len(blocked) >= voter_count


def _choose_member_step(finding: MemberFinding, diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> str:
    if finding.state in _KEEPS_DEFAULT_STEP:
        return finding.next_command
    causes = diagnosis.get_restart_blockers(finding.host)
    default = finding.next_command
    if not causes and finding.state in _WAITING_FOR_PEERS and not _can_recover(diagnosis, facts):
        if diagnosis.cluster is ClusterState.NO_QUORUM:
            causes = tuple(cause for cause in diagnosis.cause_details if cause.is_fault)
        if finding.state is MemberState.NO_LEADER:
            default = _describe_step_without_leader(diagnosis)
    return next((cause.next_step for cause in causes if cause.next_step), default)


def _can_recover(diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> bool:
    """Return whether a recovery has a member to restart, or a stopped unit to start."""
    stopped = {member.host for member in facts if member.unit_state in ("inactive", "failed")}
    return any(
        diagnosis.can_restart_help(finding.host)
        for finding in diagnosis.members
        if finding.state in _RESTARTABLE or finding.host in stopped
    )


def _describe_step_without_leader(diagnosis: Diagnosis) -> str:
    states = {finding.host: finding.state for finding in diagnosis.members}
    if MemberState.STARTING in states.values():
        return "wait for the members that are starting, then: stressor diagnose"
    missing = [host for host, state in states.items() if state is MemberState.UNKNOWN]
    if missing or any(c.kind is CauseKind.VOTER_NOT_QUERIED for c in diagnosis.cause_details):
        return (
            f"bring back {', '.join(missing) or 'the other voters'}, then: stressor diagnose. "
            "If the majority is gone for good, see docs/recovery.md"
        )
    return "check the network between the members, then: stressor diagnose"
