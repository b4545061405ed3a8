"""Find network paths that are down between running etcd members.

Two sources are used: etcd's per-peer metrics, and a member that stays without a leader while the leader works. Neither
sends any traffic between hosts.
"""

from collections.abc import Iterator, Sequence
from itertools import permutations

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.membership import HostPair, match_members
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import ListedMember, PeerLink


def find_down_paths(facts: Sequence[MemberFacts]) -> dict[HostPair, tuple[str, ...]]:
    """Return the evidence for each pair of hosts whose members do not reach each other.

    A member that is down, wedged or slow also loses its peers. That is its own state and
    not a network fault, so only members that work are considered.
    """
    matches = match_members(facts)
    working = [member for member in facts if member.host in matches and _is_working(member)]
    paths: dict[HostPair, tuple[str, ...]] = {}
    for member, peer in permutations(working, 2):
        evidence = tuple(_describe_failures(member, peer, matches[peer.host].member_id))
        if evidence:
            pair = (min(member.host, peer.host), max(member.host, peer.host))
            paths[pair] = (*paths.get(pair, ()), *evidence)
    return paths


def list_disconnected_peers(member: MemberFacts) -> tuple[ListedMember, ...]:
    """Return the entries of its member list to which the member reports no connection."""
    peers = [entry for entry in member.members or () if member.reported_id not in (None, entry.member_id)]
    return tuple(peer for peer in peers if _is_disconnected(member, peer.member_id))


def _is_working(member: MemberFacts) -> bool:
    if symptoms.has_linearizable_read(member):
        return True
    is_stuck = symptoms.list_stuck_threads(member) or symptoms.count_read_timeouts(member)
    is_slow = symptoms.has_slow_disk(member) or symptoms.is_runnable(member)
    return len(member.status) > 1 and not is_stuck and not is_slow


def _describe_failures(member: MemberFacts, peer: MemberFacts, peer_id: str) -> Iterator[str]:
    if _is_disconnected(member, peer_id):
        yield f"{member.host} reports no connection to {peer.host}"
    if _is_missing_heartbeats(member, peer):
        yield f"{member.host} has no leader while {peer.host} leads"


def _is_disconnected(member: MemberFacts, peer_id: str) -> bool:
    """Require two scrapes: a peer that has just started is inactive in the first one."""
    links = [
        next((link for link in scrape.peers if link.member_id == peer_id), PeerLink(peer_id))
        for scrape in member.counters
    ]
    if len(links) < 2 or any(link.is_active for link in links):
        return False
    # etcd has no gauge for a peer that it has never reached, so a missing one counts as well,
    # provided that this version exports the gauge at all.
    has_gauges = all(any(link.is_active is not None for link in scrape.peers) for scrape in member.counters)
    has_new_failures = (links[-1].send_failures or 0) > (links[0].send_failures or 0)
    return has_gauges or has_new_failures


def _is_missing_heartbeats(member: MemberFacts, leader: MemberFacts) -> bool:
    """A leader sends several heartbeats between two status requests, and one would be enough."""
    if len(member.status) < 2 or len(leader.status) < 2:
        return False
    if any(status.leader is not None for status in member.status):
        return False
    if any(status.leader != leader.reported_id for status in leader.status):
        return False
    # A deposed leader that is stuck keeps reporting itself as leader of an old term.
    is_current = leader.status[-1].raft_term >= member.status[-1].raft_term
    return symptoms.has_linearizable_read(leader) or (is_current and symptoms.is_progressing(leader))
