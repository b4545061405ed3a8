"""Match hosts to etcd members, and decide whether a member may be paused.

Quorum is counted by member id. A count of hosts is not enough: a host can run a learner, a removed member, or the same
member as another host.
"""

from collections.abc import Mapping, Sequence
from itertools import combinations
from urllib.parse import urlsplit

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.model.diagnosis import PauseCheck
from stressor.safety.etcd.model.facts import DataKind, MemberFacts
from stressor.safety.etcd.model.readings import ListedMember

HostPair = tuple[str, str]


def get_voter_ids(member: MemberFacts) -> frozenset[str]:
    """Return the ids of the voters in this member's own member list."""
    return frozenset(entry.member_id for entry in member.members or () if not entry.is_learner)


def find_list_mismatches(facts: Sequence[MemberFacts]) -> list[tuple[MemberFacts, MemberFacts]]:
    """Return the pairs of members that both have a quorum and list different voters."""
    serving = [m for m in facts if m.members and symptoms.has_linearizable_read(m)]
    return [(a, b) for a, b in combinations(serving, 2) if get_voter_ids(a) != get_voter_ids(b)]


def is_split(facts: Sequence[MemberFacts]) -> bool:
    """Return whether the members belong to more than one cluster.

    A member that was reset with `--force-new-cluster` keeps its cluster id. It is recognized by
    serving under another leader, with other voters.
    """
    if has_conflicting_uids(facts):
        return True
    has_two_quorums = any(
        len({member.status[-1].leader for member in pair if member.status} - {None}) == 2
        for pair in find_list_mismatches(facts)
    )
    return has_two_quorums or len(symptoms.list_cluster_ids(facts)) > 1 or symptoms.has_disjoint_member_lists(facts)


def has_conflicting_uids(facts: Sequence[MemberFacts]) -> bool:
    """Return whether the members hold different Kubernetes clusters, and it is unknown which is the right one."""
    uids = {member.data.cluster_uid for member in facts if member.data.kind is not DataKind.OTHER_CLUSTER}
    return len(uids - {None}) > 1


def get_current_member_ids(facts: Sequence[MemberFacts]) -> frozenset[str]:
    """Return the ids in the member list, or none. Only a member with a quorum is known to have the current list."""
    if is_split(facts):
        return frozenset()
    entries = symptoms.get_member_list(filter(symptoms.has_linearizable_read, facts))
    return frozenset(entry.member_id for entry in entries or ())


def is_unlisted(member: MemberFacts, facts: Sequence[MemberFacts]) -> bool:
    """Return whether the current member list is known, and has no entry for this host."""
    listed_ids = get_current_member_ids(facts)
    if not listed_ids:
        return False
    if member.reported_id is not None:
        return member.reported_id not in listed_ids
    other_ids = {entry.member_id for host, entry in match_members(facts).items() if host != member.host}
    return symptoms.is_running(member) is not None and listed_ids <= other_ids


def match_members(facts: Sequence[MemberFacts]) -> dict[str, ListedMember]:
    """Map each host to its entry in the newest member list. No entry is used twice.

    A member that reports its id is matched by that id only. Any other is matched by its `--name`,
    then by an address of its host, then by its host's name. Hosts without a match are left out.
    """
    unmatched = list(symptoms.get_member_list(facts) or ())
    matches: dict[str, ListedMember] = {}
    for has_match in (_has_same_id, _has_same_name, _has_same_address, _has_host_name):
        for member in facts:
            if member.host in matches or (member.status and has_match is not _has_same_id):
                continue
            entries = [entry for entry in unmatched if has_match(member, entry)]
            if len(entries) == 1:
                matches[member.host] = entries[0]
                unmatched.remove(entries[0])
    return matches


def _has_same_id(member: MemberFacts, entry: ListedMember) -> bool:
    return member.reported_id == entry.member_id


def _has_same_name(member: MemberFacts, entry: ListedMember) -> bool:
    return member.member_name == entry.name


def _has_same_address(member: MemberFacts, entry: ListedMember) -> bool:
    addresses = {_parse_hostname(url) for url in (*entry.peer_urls, *entry.client_urls)}
    return bool(addresses & set(member.addresses))


def _has_host_name(member: MemberFacts, entry: ListedMember) -> bool:
    return member.host == entry.name


def _parse_hostname(url: str) -> str | None:
    try:
        return urlsplit(url).hostname
    except ValueError:
        return None


def describe_restart_risk(member: MemberFacts) -> str:
    """Return why `member.is_restart_safe` is false."""
    if member.reset_flags:
        return f"it would start with --{member.reset_flags[0].name} and remove all other members"
    return "the files that start it could not be read, so it may start as a new cluster"


def check_pause(facts: Sequence[MemberFacts], host: str, down_paths: Sequence[HostPair] = ()) -> PauseCheck:
    """Decide whether the quorum survives while the member on `host` is stopped or busy.

    The other voters must be a majority, must each have served a linearizable read, and must reach
    each other. Callers read the result from `Diagnosis.get_pause_check`.
    """
    if is_split(facts):
        return PauseCheck(host, False, "the members belong to different clusters")
    for member in facts:
        # A pause can end in a restart: by the reboot itself, or by a liveness probe that fails meanwhile.
        if member.host == host and not member.is_restart_safe:
            return PauseCheck(host, False, describe_restart_risk(member))
    serving = [member.host for member in facts if symptoms.has_linearizable_read(member) and not member.is_learner]
    if symptoms.get_member_list(facts) is None:
        if host in serving:
            return PauseCheck(host, False, "the member list could not be read")
        # Recovery must be able to kill a wedged member when only /health is available.
        voter_count = len(facts)
    else:
        matches = match_members(facts)
        serving = [name for name in serving if name in matches and not matches[name].is_learner]
        voter_count = _count_voters(facts, matches)
    quorum = voter_count // 2 + 1
    remaining = _count_connected([name for name in serving if name != host], down_paths)
    reason = f"{remaining} of {voter_count} voters would be left serving, and quorum needs {quorum}"
    is_too_small = len(serving) == voter_count == quorum
    return PauseCheck(host, remaining >= quorum, reason, is_too_small)


def _count_voters(facts: Sequence[MemberFacts], matches: Mapping[str, ListedMember]) -> int:
    """Count every voter that an up-to-date member lists: membership may be changing right now."""
    lists = [symptoms.get_member_list(facts) or ()]
    lists += [
        member.members or () for member in facts if member.host in matches and symptoms.has_linearizable_read(member)
    ]
    return len({entry.member_id for entries in lists for entry in entries if not entry.is_learner})


def _count_connected(hosts: Sequence[str], down_paths: Sequence[HostPair]) -> int:
    """Return the size of the largest group of `hosts` with no broken path inside it."""
    for size in range(len(hosts), 0, -1):
        for group in combinations(hosts, size):
            if not any(set(path) <= set(group) for path in down_paths):
                return size
    return 0
