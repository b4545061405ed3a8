"""Classify the data that each etcd member holds, and decide what lost data calls for.

A wiped kubeadm member starts again with the old cluster ID, so the ID proves nothing. The UID of the namespace
kube-system identifies the data instead.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from stressor.safety.etcd.diagnose import log, symptoms
from stressor.safety.etcd.diagnose.membership import get_current_member_ids, is_split, is_unlisted, match_members
from stressor.safety.etcd.model.facts import DataDecision, DataKind, DataRemedy, MemberData, MemberFacts
from stressor.safety.etcd.model.readings import KeyValueHash

_REPEATED_BUS_ERRORS = 2
"""Counted in the log. The restart count covers the member's whole life, whatever the reasons were."""


def classify_members(facts: Sequence[MemberFacts], cluster_uid: str | None) -> tuple[MemberFacts, ...]:
    """Return the facts with each member's `data.kind`. Without `cluster_uid`, the members' UID counts if they agree.

    The responses of empty members and of other clusters are dropped, so classify a set of facts only once.
    """
    member_uids = {member.data.cluster_uid for member in facts if member.data.cluster_uid}
    expected_uid = cluster_uid or None
    if expected_uid is None and len(member_uids) == 1:
        (expected_uid,) = member_uids
    is_kubernetes = bool(cluster_uid or member_uids) or any(map(_is_api_datastore, facts))

    members = []
    for member in facts:
        kind = _classify_data(member, expected_uid, is_kubernetes)
        is_running_empty = kind is DataKind.EMPTY and bool(member.processes or member.status)
        data = replace(
            member.data,
            kind=kind,
            needs_set_aside=kind is DataKind.OTHER_CLUSTER or is_running_empty,
            is_origin_checked=bool(cluster_uid and member.data.cluster_uid),
        )
        members.append(_drop_foreign_responses(replace(member, data=data)))
    # Only now is it known whose quorum and hashes count.
    return tuple(_compare_with_peers(member, members) for member in members)


def _is_api_datastore(member: MemberFacts) -> bool:
    """Return whether the host's API server stores its objects in this etcd. One for events has no namespaces."""
    api_ports = {urlsplit(url).port for url in member.api_etcd_urls}
    return member.serves_api is True and (not api_ports or member.client_port in api_ports)


def _classify_data(member: MemberFacts, expected_uid: str | None, is_kubernetes: bool) -> DataKind:
    data = member.data
    if member.other_datastore is not None:
        return DataKind.UNKNOWN
    if expected_uid and data.cluster_uid and data.cluster_uid != expected_uid:
        return DataKind.OTHER_CLUSTER
    if is_kubernetes and data.revision and data.lacks_namespace:
        return DataKind.OTHER_CLUSTER
    if _has_empty_directory(member):
        return DataKind.EMPTY
    if describe_damage(member):
        return DataKind.DAMAGED
    # A stand-alone etcd may have no keys.
    if is_kubernetes and data.revision == 0:
        return DataKind.EMPTY
    if expected_uid and data.cluster_uid:
        return DataKind.THIS_CLUSTER
    return DataKind.UNKNOWN


def _has_responded(member: MemberFacts) -> bool:
    """A member without a usable gateway has no status. Its metrics still show that it has opened its data."""
    return bool(member.status or member.counters) or symptoms.has_linearizable_read(member)


def _has_file_evidence(member: MemberFacts) -> bool:
    """A member's responses outrank its files. A relative directory was searched for in the wrong location."""
    return not _has_responded(member) and (member.data_dir or "").startswith("/")


def is_serving_deleted_db(member: MemberFacts) -> bool:
    """Return whether etcd serves from an open, deleted file, which may be the only copy of the newest data."""
    return _has_responded(member) and member.has_db is False and (member.data_dir or "").startswith("/")


def _has_empty_directory(member: MemberFacts) -> bool:
    if not _has_file_evidence(member):
        return False
    if member.has_db is False:
        return not member.data.has_wal
    # etcd creates an empty db before it finds that it cannot join.
    return member.data.has_wal is False and member.data.revision == 0


def describe_damage(member: MemberFacts) -> str:
    """Return the damage that the member's own log or files prove, or an empty string."""
    if symptoms.has_linearizable_read(member):
        return ""
    if log.find_line(member, log.BAD_RAFT_LOG):
        return "its raft log lacks entries that it had acknowledged"
    # On a full disk, etcd also fails to open intact data.
    if (
        symptoms.is_running(member) is False
        and log.find_line(member, log.DAMAGED_DATA)
        and not log.is_disk_full(member)
    ):
        return "etcd cannot read its data"
    if not _has_file_evidence(member):
        return ""
    if member.data.is_db_damaged:
        return "its db is damaged"
    if member.has_db is False and member.data.has_wal:
        return "it has a WAL, but no db"
    # A unit may pass --wal-dir where it cannot be seen. There, etcd itself must have tried to start without a WAL.
    is_wal_dir_known = member.manifest is not None or log.find_line(member, log.STARTED_WITHOUT_WAL) is not None
    if member.data.has_wal is False and is_wal_dir_known:
        return "it has a db, but no WAL"
    return ""


def _drop_foreign_responses(member: MemberFacts) -> MemberFacts:
    """Drop the responses of an empty or foreign etcd: its quorum and member list are not this cluster's."""
    if member.data.kind not in (DataKind.EMPTY, DataKind.OTHER_CLUSTER) or member.is_learner:
        return member
    return replace(
        member,
        status=(),
        members=None,
        linearizable=(),
        serializable=(),
        health=None,
        counters=(),
        hashes=(),
        alarms=None,
    )


def _compare_with_peers(member: MemberFacts, facts: Sequence[MemberFacts]) -> MemberFacts:
    """Apply the rules that need a quorum of this cluster."""
    if not any(map(symptoms.has_linearizable_read, facts)) or is_split(facts):
        return member
    data = member.data
    if _is_receiving_data(member, facts):
        data = replace(data, kind=DataKind.UNKNOWN, needs_set_aside=False)
    elif _has_minority_hash(member, facts):
        data = replace(data, kind=DataKind.DAMAGED, needs_set_aside=True)
    elif not data.is_lost and has_repeated_bus_errors(member):
        # Without a quorum, this would lead to a restore, for which SIGBUS is no proof.
        data = replace(data, kind=DataKind.DAMAGED)
    return replace(member, data=data)


def _is_receiving_data(member: MemberFacts, facts: Sequence[MemberFacts]) -> bool:
    """A new learner is empty until the leader's snapshot has arrived. Replacing it would start that again."""
    return member.data.kind is DataKind.EMPTY and bool(member.processes) and _is_learner(member, facts)


def has_repeated_bus_errors(member: MemberFacts) -> bool:
    """Return whether etcd dies of SIGBUS although its unit restarts it. A storage outage causes a single one."""
    is_restarting = symptoms.is_running(member) is False and member.unit_state in ("active", "activating")
    is_repeated = log.count_lines(member, log.BUS_ERROR) >= _REPEATED_BUS_ERRORS
    return is_restarting and is_repeated and not log.is_disk_full(member)


def _has_minority_hash(member: MemberFacts, facts: Sequence[MemberFacts]) -> bool:
    """Return whether a majority of all voters, not only of those that were hashed, agrees on another hash."""
    divergent = symptoms.find_divergent_hashes(facts).get(member.host)
    if divergent is None:
        return False
    counts = Counter[KeyValueHash]()
    for voter in _list_voters(facts):
        counts.update(set(voter.hashes))
    quorum = _count_voters(facts) // 2 + 1
    for value, count in counts.items():
        is_comparable = (value.revision, value.compact_revision) == (divergent.revision, divergent.compact_revision)
        if is_comparable and value != divergent and count >= quorum:
            return True
    return False


def _is_learner(member: MemberFacts, facts: Sequence[MemberFacts]) -> bool:
    entry = match_members(facts).get(member.host)
    return member.is_learner if entry is None else entry.is_learner


def _is_removed(member: MemberFacts, facts: Sequence[MemberFacts]) -> bool:
    is_logged = not symptoms.has_linearizable_read(member) and log.find_line(member, log.REMOVED) is not None
    return is_logged or is_unlisted(member, facts)


def _has_lost_replica(member: MemberFacts, facts: Sequence[MemberFacts]) -> bool:
    """The cluster misses no data of a member that was removed, or that was added and has yet to start."""
    matches = match_members(facts)
    if member.host in matches:
        possible_entries = [matches[member.host]]
    else:
        possible_entries = [entry for entry in symptoms.get_member_list(facts) or () if entry not in matches.values()]
    is_unstarted = bool(possible_entries) and not any(entry.name for entry in possible_entries)
    return member.data.is_lost and not is_unstarted and not _is_removed(member, facts)


def _list_voters(facts: Sequence[MemberFacts]) -> list[MemberFacts]:
    return [member for member in facts if not _is_learner(member, facts) and not _is_removed(member, facts)]


def _count_voters(facts: Sequence[MemberFacts]) -> int:
    listed_count = sum(not entry.is_learner for entry in symptoms.get_member_list(facts) or ())
    return max(listed_count, len(_list_voters(facts)))


def _count_lost_voters(facts: Sequence[MemberFacts]) -> int:
    lost_hosts = {voter.host for voter in _list_voters(facts) if _has_lost_replica(voter, facts)}
    # A stale lifeline file lists retired hosts. Against a working quorum, only a host in its member list counts.
    if get_current_member_ids(facts):
        lost_hosts &= set(match_members(facts))
    return len(lost_hosts)


def _is_intact(data: MemberData) -> bool:
    """Encrypted namespaces hide the UID. Keys and a WAL without a sign of loss then count against a restore."""
    has_unidentified_keys = data.kind is DataKind.UNKNOWN and bool(data.revision and data.has_wal)
    return data.kind is DataKind.THIS_CLUSTER or has_unidentified_keys


def decide_data_remedy(facts: Sequence[MemberFacts]) -> DataDecision:
    """Decide between replacing the lost members and a restore. `facts` come from `classify_members`."""
    voters, voter_count = _list_voters(facts), _count_voters(facts)
    quorum = voter_count // 2 + 1
    lost_members = [member for member in facts if member.data.is_lost]
    lost_voter_count = _count_lost_voters(facts)
    # A voter that is unknown, or was not examined, may be intact. It counts against a restore (I11).
    if lost_voter_count and voter_count - lost_voter_count < quorum:
        remedy = DataRemedy.RESTORE
    elif any(member.replacing or _has_lost_replica(member, facts) for member in lost_members):
        remedy = DataRemedy.REPLACE
    else:
        remedy = DataRemedy.NONE

    readable = [member for member in facts if member.data.revision and member.data.kind is not DataKind.OTHER_CLUSTER]
    newest = max(readable, key=lambda member: (member.data.revision or 0, not member.data.is_lost), default=None)
    intact_count = sum(_is_intact(voter.data) for voter in voters)
    return DataDecision(
        remedy,
        lost_hosts=tuple(member.host for member in lost_members),
        set_aside_hosts=tuple(member.host for member in lost_members if member.data.needs_set_aside),
        newest_host=None if newest is None else newest.host,
        is_majority_intact=intact_count >= quorum,
    )
