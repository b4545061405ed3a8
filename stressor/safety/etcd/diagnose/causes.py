"""Causes of an etcd outage, as data for the diagnosis and the recovery planner.

A member's state says how it behaves. A cause says why, and what the operator has to do. The table
of causes is in docs/etcd-diagnosis.md.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from stressor.safety.etcd.diagnose import log, symptoms
from stressor.safety.etcd.diagnose.member_data import describe_damage, has_repeated_bus_errors, is_serving_deleted_db
from stressor.safety.etcd.diagnose.membership import (
    HostPair,
    find_list_mismatches,
    get_current_member_ids,
    get_voter_ids,
    is_split,
    is_unlisted,
    match_members,
)
from stressor.safety.etcd.diagnose.rules import describe_lock_owner, describe_other_data, format_utc_time
from stressor.safety.etcd.model.diagnosis import Cause, CauseKind, MemberState
from stressor.safety.etcd.model.facts import DataKind, MemberFacts
from stressor.safety.etcd.model.member_ids import format_member_id
from stressor.safety.etcd.model.readings import RESET_FLAG_REMEDY, Alarm, ListedMember, describe_reset_flags
from stressor.safety.etcd.versions import describe_version, is_older

CRASH_LOOP_RESTARTS = 3
"""Reboots and upgrades also count as restarts, so one or two are not significant."""

_REPLACE_MEMBER = "replace the member on {host} (`stressor docs etcd-recovery`); a restart does not help"
_AFTER_QUORUM = "once the quorum is back, "
"""etcd changes its member list only with a quorum. Without one, the request times out."""
_FATAL_LOG_CAUSES = (
    (log.WRONG_CLUSTER, CauseKind.CANNOT_JOIN, "etcd cannot join the cluster"),
    (log.BAD_CONFIGURATION, CauseKind.BAD_CONFIGURATION, "etcd rejects its configuration"),
)


def find_causes(
    facts: Sequence[MemberFacts],
    states: Mapping[str, MemberState],
    down_paths: Mapping[HostPair, Sequence[str]],
    now_unix_s: float,
) -> tuple[Cause, ...]:
    """Return all causes in the facts. `states` has each member's state by host."""
    matches = match_members(facts)
    causes: list[Cause] = []
    # In a split, the correct member list is unknown.
    if not is_split(facts):
        causes += _find_member_list_causes(facts, states, matches)
        causes += _find_disagreements(facts, matches)
    causes += _find_duplicate_ids(facts)
    has_quorum = any(map(symptoms.has_linearizable_read, facts))
    for member in facts:
        state = states[member.host]
        causes += _find_reset_flags(member)
        if state is MemberState.NO_ETCD:
            causes += _find_voter_without_etcd(member, matches)
            continue
        cause = _find_membership_cause(member, facts, matches) or _find_start_failure(member, state, has_quorum)
        cause = cause or _find_crash_loop(member, state, facts)
        causes += [] if cause is None else [cause]
        causes += _find_expired_certificates(member, state, now_unix_s)
        causes += _find_instability(member)
    causes += (_describe_down_path(hosts, evidence) for hosts, evidence in down_paths.items())
    causes += (*_find_alarms(facts), *_find_rejected_clients(facts))
    return tuple(dict.fromkeys(causes))


def _find_member_list_causes(
    facts: Sequence[MemberFacts], states: Mapping[str, MemberState], matches: Mapping[str, ListedMember]
) -> Iterator[Cause]:
    host_by_id = {entry.member_id: host for host, entry in matches.items()}
    # A host that could not be queried may run any of the members that have no match.
    has_unidentified_host = any(not m.status and m.host not in matches for m in facts)
    for entry in symptoms.get_member_list(facts) or ():
        hosts = (host_by_id[entry.member_id],) if entry.member_id in host_by_id else ()
        name = f"member {format_member_id(entry.member_id)}"
        if entry.is_learner:
            message = f"{name} ({entry.name or 'not started'}) is a learner: no vote"
            yield Cause(CauseKind.LEARNER, message, hosts, entry.member_id)
        elif not entry.name:
            yield _describe_unstarted_voter(entry, hosts, facts, states)
        elif not hosts:
            problem = "could not be queried" if has_unidentified_host else "was not queried"
            step = f"add the host of {entry.name} to the inventory, or pass it with --host"
            message = f"{name} ({entry.name}) is a voter and {problem}"
            step = "" if has_unidentified_host else step
            yield Cause(CauseKind.VOTER_NOT_QUERIED, message, (), entry.member_id, step)


def _describe_unstarted_voter(
    entry: ListedMember, hosts: tuple[str, ...], facts: Sequence[MemberFacts], states: Mapping[str, MemberState]
) -> Cause:
    voters = [listed for listed in symptoms.get_member_list(facts) or () if not listed.is_learner]
    started_count, quorum = sum(bool(voter.name) for voter in voters), len(voters) // 2 + 1
    hex_id, urls = format_member_id(entry.member_id), ", ".join(entry.peer_urls) or "no address"
    message = f"member {hex_id} ({urls}) counts as a voter and never started"
    start = f"start the new member at {urls} with --initial-cluster-state=existing"
    has_quorum = any(map(symptoms.has_linearizable_read, facts))
    if started_count < quorum and not has_quorum:
        survivor = max(facts, key=lambda member: (bool(member.status) and not member.is_learner, member.raft_index))
        step = (
            f"no restart can help. Either {start}; or reset {survivor.host} to a cluster of one, "
            "which drops all other members (`stressor docs etcd-restore`)"
        )
        kind, message = CauseKind.MEMBER_ADD_TOOK_QUORUM, f"{message}, and took the quorum"
        return Cause(kind, message, hosts, entry.member_id, step)
    waiting_count = sum(state is MemberState.NO_LEADER for state in states.values())
    if not has_quorum and started_count < 2 * waiting_count <= len(voters):
        message += ", and took the quorum"
    step = f"{start}, or remove it: `etcdctl member remove {hex_id}`"
    step += "" if has_quorum else " (needs a quorum)"
    return Cause(CauseKind.UNSTARTED_VOTER, message, hosts, entry.member_id, step)


def _find_disagreements(facts: Sequence[MemberFacts], matches: Mapping[str, ListedMember]) -> Iterator[Cause]:
    """Report members that contradict each other about who votes."""
    messages = []
    for first, second in find_list_mismatches(facts)[:1]:
        disputed_ids = sorted(map(format_member_id, get_voter_ids(first) ^ get_voter_ids(second)))
        messages.append(
            f"{first.host} and {second.host} have different member lists: only one of them has "
            f"{', '.join(disputed_ids)} as a voter"
        )
    for member in facts:
        is_listed_as_voter = member.host in matches and not matches[member.host].is_learner
        if is_listed_as_voter and member.is_learner:
            messages.append(f"{member.host} is listed as a voter, but reports that it is a learner")
    step = (
        "let any membership change finish, then run `stressor diagnose`. If this remains, compare "
        "`etcdctl member list` on each member"
    )
    return (Cause(CauseKind.MEMBER_LIST_MISMATCH, message, (), None, step) for message in messages)


def _find_duplicate_ids(facts: Sequence[MemberFacts]) -> Iterator[Cause]:
    for member_id, count in Counter(member.reported_id for member in facts).items():
        if member_id is not None and count > 1:
            hosts = tuple(member.host for member in facts if member.reported_id == member_id)
            message = f"{' and '.join(hosts)} report the same id, {format_member_id(member_id)}"
            step = "check whether these are one host, or whether a data directory was copied"
            yield Cause(CauseKind.DUPLICATE_MEMBER_ID, message, hosts, member_id, step)


def _find_reset_flags(member: MemberFacts) -> Iterator[Cause]:
    if member.reset_flags:
        host, flags = member.host, describe_reset_flags(member.reset_flags)
        message = f"{host} has {flags}: its next start would remove all other members"
        step = f"do not restart {host} with --{member.reset_flags[0].name}: {RESET_FLAG_REMEDY}"
        yield Cause(CauseKind.FORCE_NEW_CLUSTER, message, (host,), None, step)


def _find_voter_without_etcd(member: MemberFacts, matches: Mapping[str, ListedMember]) -> Iterator[Cause]:
    """A k3s server that has lost etcd's data, and is not configured to join, starts on SQLite."""
    if member.host in matches:
        message = f"{member.host} is in the member list, but its k3s uses {member.other_datastore} and runs no etcd"
        step = f"stop k3s on {member.host}. Mount its etcd data again, or rejoin it (`stressor docs etcd-recovery`)"
        yield Cause(CauseKind.EMPTY_DATA_DIR, message, (member.host,), None, step)


def _find_membership_cause(
    member: MemberFacts, facts: Sequence[MemberFacts], matches: Mapping[str, ListedMember]
) -> Cause | None:
    """Report a host whose member is no longer in the cluster."""
    host, member_id = member.host, member.reported_id
    if symptoms.has_linearizable_read(member) and host in matches:
        return None
    listed_ids = get_current_member_ids(facts)
    if listed_ids and member.replacing and member.replacing.member_id not in listed_ids:
        message = f"{host}: the replacement of its member was interrupted"
        step = "stressor recover --yes"
        return Cause(CauseKind.REPLACEMENT_INTERRUPTED, message, (host,), member_id, step)
    condition = "" if any(map(symptoms.has_linearizable_read, facts)) else _AFTER_QUORUM
    step = (
        f"no restart brings {host} back: {condition}move its data directory aside and join it as a new "
        "member (`stressor docs etcd-recovery`), or take it out of the inventory"
    )
    if log.find_line(member, log.REMOVED):
        message = f"{host} was removed from the cluster, according to its log"
    elif is_unlisted(member, facts):
        message = f"{host} is not in the member list: it was removed, or never joined"
    else:
        return None
    return Cause(CauseKind.MEMBER_REMOVED, message, (host,), member_id, step)


def _find_start_failure(member: MemberFacts, state: MemberState, has_quorum: bool) -> Cause | None:
    """Report why a member would fail after a restart."""
    host = member.host
    if state is MemberState.BLOCKED:
        message = f"{host} is blocked: {describe_lock_owner(member)}"
        step = f"on {host}, see what `ps -fp {member.lock_owner}` is and stop it; etcd then starts"
        return Cause(CauseKind.DB_LOCKED, message, (host,), None, step, member.lock_owner)
    if is_serving_deleted_db(member):
        message = f"{host} still serves, but its db in {member.data_dir} was deleted. etcd will exit soon"
        return Cause(CauseKind.DATA_DELETED, message, (host,), None, "stressor etcd snapshot, then: stressor diagnose")
    # These two states already name the damage.
    is_described = member.data.kind is DataKind.DAMAGED and state in (MemberState.BAD_RAFT_LOG, MemberState.CORRUPT)
    # Before the log: a wiped member also logs that it cannot join, although its flags are right.
    if member.data.is_lost and not is_described:
        return _describe_lost_data(member, has_quorum)
    # Also for a wedged member: its process may be newer than the program that a restart would run.
    if cause := _find_old_version(member, state):
        return cause
    if state is not MemberState.DOWN:
        return None
    if log.is_disk_full(member):
        message = f"{host}: the file system of {member.data_dir} is full"
        step = f"free at least {log.MIN_FREE_BYTES // 2**20} MiB on {host}, then: stressor diagnose"
        return Cause(CauseKind.DISK_FULL, message, (host,), None, step)
    for pattern, kind, problem in _FATAL_LOG_CAUSES:
        if log.find_line(member, pattern):
            step = f"correct etcd's flags on {host} as its log line says, then start it"
            return Cause(kind, f"{host}: {problem}", (host,), None, step)
    return None


def _find_old_version(member: MemberFacts, state: MemberState) -> Cause | None:
    """Report a member whose program cannot open its data, as after a manifest was rolled back."""
    host, installed, stored = member.host, member.installed_version, member.data.version
    if is_older(installed, stored):
        needed = describe_version(stored)
        message = f"{host} has {describe_version(installed)} installed, which is older than its data from {needed}"
    elif state is MemberState.DOWN and log.find_line(member, log.VERSION_TOO_OLD):
        needed = describe_version(stored) if stored else "the etcd release that its log line names"
        message = f"{host}: its etcd is older than its data or its cluster"
    else:
        return None
    step = f"install {needed} on {host}; no restart helps before that. Then: stressor diagnose"
    return Cause(CauseKind.VERSION_TOO_OLD, message, (host,), None, step)


def _describe_lost_data(member: MemberFacts, has_quorum: bool) -> Cause:
    host, data = member.host, member.data
    condition = "" if has_quorum else _AFTER_QUORUM
    replacement = condition + _REPLACE_MEMBER.format(host=host)
    if data.kind is DataKind.DAMAGED:
        problem = describe_damage(member) or "its data differs from the majority's"
        if has_repeated_bus_errors(member):
            problem = "etcd keeps dying of SIGBUS: its db is truncated, or its disk cannot read it"
        return Cause(CauseKind.DAMAGED_DATA, f"{host}: {problem}", (host,), None, replacement)
    if data.needs_set_aside:
        message = (
            f"{host} does not hold this cluster's data: {describe_other_data(member)}. If its data was lost, set it "
            "aside. If the cluster was rebuilt on purpose: `stressor preflight --replace-cluster`"
        )
        return Cause(CauseKind.OTHER_DATA, message, (host,), None, replacement)
    directory = member.data_dir
    if member.pod_data_dir is not None:
        directory = f"{directory} ({member.pod_data_dir} in the pod)"
    problem = "holds only an empty db" if member.has_db else "is empty or missing"
    message = f"{host}: the data directory {directory} {problem}. If its disk is only unmounted, mount it again"
    step = (
        f"do not just start {host}: it may form a new cluster. Mount its data again, or "
        f"{condition}join it as a new member (`stressor docs etcd-recovery`)"
    )
    return Cause(CauseKind.EMPTY_DATA_DIR, message, (host,), None, step)


def _find_crash_loop(member: MemberFacts, state: MemberState, facts: Sequence[MemberFacts]) -> Cause | None:
    """Report a member that its unit keeps restarting without success.

    Without a quorum k3s also exits in a loop, and stops doing so when its peers are back.
    """
    is_restarting = (
        state is MemberState.DOWN
        and member.unit_state in ("active", "activating")
        and (member.restarts or 0) >= CRASH_LOOP_RESTARTS
    )
    has_quorum = any(map(symptoms.has_linearizable_read, facts))
    if not (is_restarting and has_quorum and log.has_crashed(member)):
        return None
    message = f"{member.host} is in a crash loop: {member.restarts} restarts, and a fatal error"
    step = f"fix the error in the log line of {member.host}; its unit keeps restarting it"
    return Cause(CauseKind.CRASH_LOOP, message, (member.host,), None, step)


def _find_expired_certificates(member: MemberFacts, state: MemberState, now_unix_s: float) -> Iterator[Cause]:
    is_in_use = state is MemberState.CERTIFICATE_EXPIRED
    kind = CauseKind.CERTIFICATE_EXPIRED if is_in_use else CauseKind.CERTIFICATE_FILE_EXPIRED
    step = f"rotate the certificates of {member.host}; no restart helps" if is_in_use else ""
    for certificate in member.certificates:
        if certificate.ends_unix_s <= now_unix_s:
            expiry = f"{certificate.where} expired {format_utc_time(certificate.ends_unix_s)}"
            yield Cause(kind, f"{member.host}: {expiry}: rotate it", (member.host,), None, step)


def _find_instability(member: MemberFacts) -> Iterator[Cause]:
    host, age_s = member.host, member.age_s
    if late_count := symptoms.count_late_heartbeats(member):
        span_s = member.counters[-1].at_s - member.counters[0].at_s
        message = (
            f"{host} failed to send {late_count} heartbeats on time within {span_s:.0f} s, "
            "which can start an election. Check its disk and CPU"
        )
        yield Cause(CauseKind.LATE_HEARTBEATS, message, (host,))
    is_recent = age_s is not None and age_s < symptoms.MAX_STARTUP_S
    if is_recent and (member.restarts or 0) >= CRASH_LOOP_RESTARTS:
        message = (
            f"{host} may be in a crash loop: {member.restarts} restarts, the last one "
            f"{age_s:.0f} s ago. Read the log of its previous run"
        )
        yield Cause(CauseKind.RECENT_RESTARTS, message, (host,))


def _describe_down_path(hosts: HostPair, evidence: Sequence[str]) -> Cause:
    between = f"between {hosts[0]} and {hosts[1]}"
    message = f"network partition: the peer path {between} is down ({'; '.join(evidence)})"
    step = f"check firewall, routes, MTU and peer certificates {between}; no restart helps"
    return Cause(CauseKind.PEER_PATH_DOWN, message, hosts, None, step)


def _find_alarms(facts: Sequence[MemberFacts]) -> Iterator[Cause]:
    """An alarm applies to the whole cluster, even if the member that raised it is gone."""
    for member_id, alarm in (pair for member in facts for pair in member.alarms or ()):
        if alarm is Alarm.NOSPACE:
            yield Cause(CauseKind.QUOTA_FULL, "the quota is full: compact, defragment, disarm")
        else:
            subject = "the cluster" if member_id == "0" else f"member {format_member_id(member_id)}"
            yield Cause(CauseKind.CORRUPT_ALARM, f"CORRUPT alarm for {subject}", (), member_id)


def _find_rejected_clients(facts: Sequence[MemberFacts]) -> Iterator[Cause]:
    counts = {member.host: log.count_rejected_clients(member) for member in facts}
    total = sum(counts.values(), Counter[tuple[str, str]]())
    for (address, reason), count in sorted(total.items()):
        hosts = tuple(host for host in counts if (address, reason) in counts[host])
        message = (
            f"client {address} is rejected by {', '.join(hosts)}: {reason} "
            f"(rejections in the recent log: {count}). Check that client's certificate"
        )
        yield Cause(CauseKind.CLIENT_REJECTED, message, hosts)
