"""Facts of all members in, one state per member out, and a verdict on top.

A member's state is the first row of the table that its facts prove. Rows that allow a kill need a
positive sign from the kernel or three silences of full length while peers progress; a quiet log, or
any one signal, is never enough. What is not known is not excluded: then the state is "unknown", or
"wedged, not yet proven". Why each row reads as it does: docs/diagnosis.md.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType

from stressor.core import symptoms as s
from stressor.core.causes import find_causes
from stressor.core.member import (
    Cause,
    CauseKind,
    ClusterState,
    Diagnosis,
    MemberFacts,
    MemberFinding,
    MemberState,
)
from stressor.core.member_ids import format_member_id
from stressor.core.membership import check_pause
from stressor.core.peer_paths import find_down_paths
from stressor.core.rows import ROWS, Found, Look, describe_counters, unknown

WEDGED = frozenset(
    {
        MemberState.WEDGED,
        MemberState.WEDGED_STOPPED,
        MemberState.WEDGED_LOG_PIPE,
        MemberState.WEDGED_DISK,
    }
)
"""Proven to be of no use until somebody acts."""
SERVING = frozenset(
    {
        MemberState.HEALTHY,
        MemberState.SLOW,
        MemberState.NOSPACE,
        MemberState.CLOCK_SKEW,
        MemberState.LATENT_LOG_PIPE,
        MemberState.CORRUPT,
    }
)
"""These count for the quorum: they replicate, whatever else is wrong with them."""
_RESTARTABLE = WEDGED | {MemberState.DOWN, MemberState.LEFTOVER_TWIN, MemberState.WEDGED_UNPROVEN}
_WAITING_FOR_PEERS = frozenset(
    {MemberState.NO_LEADER, MemberState.STARTING, MemberState.PARTITIONED}
)
_PASSIVE = _WAITING_FOR_PEERS | {MemberState.HEALTHY, MemberState.UNKNOWN}
"""The next step of a member in one of these states comes after that of any other."""
_NEEDS_OWN_STEP = frozenset(
    {MemberState.SPLIT, MemberState.CORRUPT, MemberState.NOSPACE, MemberState.SLOW}
)
"""No cause replaces the next step of these states."""


def diagnose(facts: Sequence[MemberFacts], *, now_unix_s: float) -> Diagnosis:
    """The diagnosis of one cluster from the facts of all its hosts that are known. `now_unix_s` is
    the asker's clock; whether a certificate has ended, those of the members say."""
    now_unix_s += _middle([one.clock_offset_s for one in facts])
    odd = s.odd_hashes(facts)
    skews = _skews(facts)
    split = len(s.clusters(facts)) > 1 or s.disjoint(facts)
    down_paths = {} if split else find_down_paths(facts)
    findings = []
    for own in facts:
        peers = tuple(one for one in facts if one is not own)
        hash_text = f"{odd[own.host].hash} at {odd[own.host].revision}" if own.host in odd else ""
        look = Look(own, peers, now_unix_s, hash_text, skews.get(own.host), tuple(down_paths))
        findings.append(_finding(look, split=split))
    members = s.listed(facts)
    states = {finding.host: finding.state for finding in findings}
    causes = find_causes(facts, states, down_paths, now_unix_s)
    voters = None if members is None else sum(not one.is_learner for one in members)
    diagnosis = Diagnosis(
        _cluster(findings, facts, voters, causes, split=split),
        tuple(findings),
        voters,
        tuple(cause.message for cause in causes),
        "",
        causes,
        tuple(check_pause(facts, member.host, tuple(down_paths)) for member in facts),
    )
    return _add_next_steps(diagnosis)


def _add_next_steps(diagnosis: Diagnosis) -> Diagnosis:
    """Choose the next step for each member and for the cluster, now that the causes are known."""
    findings = tuple(
        replace(finding, next_command=_choose_member_step(finding, diagnosis))
        for finding in diagnosis.members
    )
    by_urgency = sorted(
        findings,
        key=lambda finding: (
            # What a recovery can repair comes before what needs manual work.
            finding.state in _RESTARTABLE and not diagnosis.can_restart_help(finding.host),
            _URGENT.index(finding.state),
        ),
    )
    steps = [finding.next_command for finding in by_urgency if finding.state not in _PASSIVE]
    steps += [finding.next_command for finding in by_urgency]
    steps += [cause.next_step for cause in diagnosis.cause_details]
    step = _NEXT_OF_CLUSTER.get(diagnosis.cluster, next(filter(None, steps), ""))
    return replace(diagnosis, members=findings, next_command=step)


def _choose_member_step(finding: MemberFinding, diagnosis: Diagnosis) -> str:
    if finding.state in _NEEDS_OWN_STEP:
        return finding.next_command
    blockers = diagnosis.get_restart_blockers(finding.host)
    if not blockers and finding.state in _WAITING_FOR_PEERS:
        can_recover = any(
            peer.state in _RESTARTABLE and diagnosis.can_restart_help(peer.host)
            for peer in diagnosis.members
        )
        faults = tuple(cause for cause in diagnosis.cause_details if cause.is_fault)
        is_waiting = diagnosis.cluster is ClusterState.NO_QUORUM and not can_recover
        blockers = faults if is_waiting else ()
    return next((cause.next_step for cause in blockers if cause.next_step), finding.next_command)


def _finding(look: Look, *, split: bool) -> MemberFinding:
    if split and look.own.status:
        named = (
            f"cluster {format_member_id(look.own.status[-1].cluster_id)}: the members do not agree"
        )
        found = Found(MemberState.SPLIT, (named,))
    else:
        found = next((hit for row in ROWS if (hit := row(look)) is not None), unknown(look))
    command = found.next_command or _NEXT[found.state].format(host=look.own.host)
    evidence = (*found.evidence, *describe_counters(look.own, found.state))
    return MemberFinding(look.own.host, found.state, evidence, found.signs, command, found.excluded)


def _skews(facts: Sequence[MemberFacts]) -> dict[str, float]:
    """How far each clock is from the median of all: the asker's own may be the wrong one. Of two it
    says which."""
    known = {one.host: one.clock_offset_s for one in facts if one.clock_offset_s is not None}
    middle = _middle(list(known.values()))
    return {host: offset_s - middle for host, offset_s in known.items()} if len(known) > 1 else {}


def _middle(offsets_s: Sequence[float | None]) -> float:
    """The median of the clocks; the asker's, 0, decides between two, and stands against one."""
    known = [one for one in offsets_s if one is not None]
    ranked = sorted([*known, 0.0] if len(known) == 2 else known)
    return ranked[(len(ranked) - 1) // 2] if len(ranked) > 1 else 0.0


def _cluster(
    findings: Sequence[MemberFinding],
    facts: Sequence[MemberFacts],
    voters: int | None,
    causes: Sequence[Cause],
    *,
    split: bool,
) -> ClusterState:
    states = [one.state for one in findings]
    kinds = {cause.kind for cause in causes}
    if split:
        return ClusterState.SPLIT
    if MemberState.CORRUPT in states or CauseKind.CORRUPT_ALARM in kinds:
        return ClusterState.CORRUPT
    if any(s.linearizable_answers(one) for one in facts):
        if MemberState.NOSPACE in states:
            return ClusterState.READ_ONLY
        has_fault = any(cause.is_fault for cause in causes)
        if has_fault or any(state is not MemberState.HEALTHY for state in states):
            return ClusterState.DEGRADED
        asked = voters is not None and CauseKind.VOTER_NOT_QUERIED not in kinds
        return ClusterState.HEALTHY if asked else ClusterState.UNKNOWN
    if MemberState.NO_LEADER in states or CauseKind.MEMBER_ADD_TOOK_QUORUM in kinds:
        return ClusterState.NO_QUORUM
    total = len(findings) if voters is None else voters
    lost = sum(state not in SERVING and state is not MemberState.UNKNOWN for state in states)
    return ClusterState.NO_QUORUM if 2 * (total - lost) <= total and lost else ClusterState.UNKNOWN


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
