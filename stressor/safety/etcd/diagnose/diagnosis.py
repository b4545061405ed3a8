"""Diagnose an etcd cluster from its members' facts: a state for each member and for the cluster, and the causes."""

from collections.abc import Sequence

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.causes import find_causes
from stressor.safety.etcd.diagnose.member_data import decide_data_remedy
from stressor.safety.etcd.diagnose.membership import check_pause, is_split
from stressor.safety.etcd.diagnose.next_step import add_next_steps, get_default_step
from stressor.safety.etcd.diagnose.peer_paths import find_down_paths
from stressor.safety.etcd.diagnose.rules import (
    RuleInput,
    RuleMatch,
    describe_counters,
    match_rules,
)
from stressor.safety.etcd.model.diagnosis import Cause, CauseKind, ClusterState, Diagnosis, MemberFinding, MemberState
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.member_ids import format_member_id

WEDGED_STATES = frozenset(
    {MemberState.WEDGED, MemberState.WEDGED_STOPPED, MemberState.WEDGED_LOG_PIPE, MemberState.WEDGED_DISK}
)
"""States in which a member is proven not to recover without intervention."""
SERVING_STATES = frozenset(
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


def diagnose_cluster(facts: Sequence[MemberFacts], *, now_unix_s: float) -> Diagnosis:
    """Diagnose a cluster from the facts of all its known hosts, after `classify_members`.

    `now_unix_s` is the local time. Certificates are checked against the median of the members' clocks.
    """
    now_unix_s += _compute_median_offset([member.clock_offset_s for member in facts])
    divergent_hashes = symptoms.find_divergent_hashes(facts)
    skews = _compute_clock_skews(facts)
    split = is_split(facts)
    down_paths = {} if split else find_down_paths(facts)
    findings = []
    for member in facts:
        peers = tuple(peer for peer in facts if peer is not member)
        divergent = divergent_hashes.get(member.host)
        hash_text = "" if divergent is None else f"{divergent.hash} at {divergent.revision}"
        context = RuleInput(member, peers, now_unix_s, hash_text, skews.get(member.host), tuple(down_paths))
        findings.append(_diagnose_member(context, split=split))
    members = symptoms.get_member_list(facts)
    states = {finding.host: finding.state for finding in findings}
    causes = find_causes(facts, states, down_paths, now_unix_s)
    voters = None if members is None else sum(not entry.is_learner for entry in members)
    diagnosis = Diagnosis(
        _classify_cluster(findings, facts, voters, causes, split=split),
        tuple(findings),
        voters,
        tuple(cause.message for cause in causes),
        "",
        causes,
        tuple(check_pause(facts, member.host, tuple(down_paths)) for member in facts),
        data=decide_data_remedy(facts),
    )
    return add_next_steps(diagnosis, facts)


def _diagnose_member(context: RuleInput, *, split: bool) -> MemberFinding:
    if split and context.member.status:
        summary = f"cluster {format_member_id(context.member.status[-1].cluster_id)}: the members disagree"
        entries = ", ".join(
            f"{format_member_id(entry.member_id)} ({entry.name or 'not started'})"
            for entry in context.member.members or ()
        )
        result = RuleMatch(MemberState.SPLIT, (summary, f"its member list: {entries or 'unknown'}"))
    else:
        result = match_rules(context)
    command = result.next_command or get_default_step(result.state, context.member.host)
    evidence = (*result.evidence, *describe_counters(context.member, result.state))
    return MemberFinding(context.member.host, result.state, evidence, result.kill_evidence, command, result.excluded)


def _compute_clock_skews(facts: Sequence[MemberFacts]) -> dict[str, float]:
    """Return each clock's offset from the median, because the local clock may be the wrong one."""
    offsets_s = {member.host: member.clock_offset_s for member in facts if member.clock_offset_s is not None}
    median_s = _compute_median_offset(list(offsets_s.values()))
    return {host: offset_s - median_s for host, offset_s in offsets_s.items()} if len(offsets_s) > 1 else {}


def _compute_median_offset(offsets_s: Sequence[float | None]) -> float:
    """Return the median clock offset. The local clock (0) breaks a tie of two and overrides a single one."""
    known = [offset_s for offset_s in offsets_s if offset_s is not None]
    ranked = sorted([*known, 0.0] if len(known) == 2 else known)
    return ranked[(len(ranked) - 1) // 2] if len(ranked) > 1 else 0.0


def _classify_cluster(
    findings: Sequence[MemberFinding],
    facts: Sequence[MemberFacts],
    voters: int | None,
    causes: Sequence[Cause],
    *,
    split: bool,
) -> ClusterState:
    states = [member.state for member in findings]
    kinds = {cause.kind for cause in causes}
    if split:
        return ClusterState.SPLIT
    if set(states) == {MemberState.NO_ETCD}:
        return ClusterState.NO_ETCD
    if MemberState.CORRUPT in states or CauseKind.CORRUPT_ALARM in kinds:
        return ClusterState.CORRUPT
    if any(symptoms.has_linearizable_read(member) for member in facts):
        if MemberState.NOSPACE in states:
            return ClusterState.READ_ONLY
        has_fault = any(cause.is_fault for cause in causes)
        if has_fault or any(state is not MemberState.HEALTHY for state in states):
            return ClusterState.DEGRADED
        is_complete = voters is not None and CauseKind.VOTER_NOT_QUERIED not in kinds
        return ClusterState.HEALTHY if is_complete else ClusterState.UNKNOWN
    if MemberState.NO_LEADER in states or CauseKind.MEMBER_ADD_TOOK_QUORUM in kinds:
        return ClusterState.NO_QUORUM
    total = len(findings) if voters is None else voters
    learners = {host for cause in causes if cause.kind is CauseKind.LEARNER for host in cause.hosts}
    voter_states = (finding.state for finding in findings if finding.host not in learners)
    not_lost = SERVING_STATES | {MemberState.UNKNOWN, MemberState.NO_ETCD}
    lost = sum(state not in not_lost for state in voter_states)
    return ClusterState.NO_QUORUM if 2 * (total - lost) <= total and lost else ClusterState.UNKNOWN
