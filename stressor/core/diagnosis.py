from collections.abc import Sequence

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
from stressor.core.membership import check_pause, is_split
from stressor.core.next_step import add_next_steps, get_default_step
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
"""States in which a member is proven not to recover without intervention."""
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
"""States that count for the quorum: the member still replicates."""


def diagnose(facts: Sequence[MemberFacts], *, now_unix_s: float) -> Diagnosis:
    """Diagnose a cluster from the facts of all its known hosts.

    `now_unix_s` is the local time. Certificates are checked against the median of the members' clocks.
    """
    now_unix_s += _middle([one.clock_offset_s for one in facts])
    odd = s.odd_hashes(facts)
    skews = _skews(facts)
    split = is_split(facts)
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
    return add_next_steps(diagnosis, facts)


def _finding(look: Look, *, split: bool) -> MemberFinding:
    if split and look.own.status:
        named = f"cluster {format_member_id(look.own.status[-1].cluster_id)}: the members disagree"
        entries = ", ".join(
            f"{format_member_id(entry.member_id)} ({entry.name or 'not started'})" for entry in look.own.members or ()
        )
        found = Found(MemberState.SPLIT, (named, f"its member list: {entries or 'unknown'}"))
    else:
        found = next((hit for row in ROWS if (hit := row(look)) is not None), unknown(look))
    command = found.next_command or get_default_step(found.state, look.own.host)
    evidence = (*found.evidence, *describe_counters(look.own, found.state))
    return MemberFinding(look.own.host, found.state, evidence, found.signs, command, found.excluded)


def _skews(facts: Sequence[MemberFacts]) -> dict[str, float]:
    """Return each clock's offset from the median, because the local clock may be the wrong one."""
    known = {one.host: one.clock_offset_s for one in facts if one.clock_offset_s is not None}
    middle = _middle(list(known.values()))
    return {host: offset_s - middle for host, offset_s in known.items()} if len(known) > 1 else {}


def _middle(offsets_s: Sequence[float | None]) -> float:
    """Return the median clock offset. The local clock (0) breaks a tie of two and overrides a single one."""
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
    learners = {host for cause in causes if cause.kind is CauseKind.LEARNER for host in cause.hosts}
    voter_states = (finding.state for finding in findings if finding.host not in learners)
    lost = sum(state not in SERVING and state is not MemberState.UNKNOWN for state in voter_states)
    return ClusterState.NO_QUORUM if 2 * (total - lost) <= total and lost else ClusterState.UNKNOWN
