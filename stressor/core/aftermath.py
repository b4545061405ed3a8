from collections.abc import Iterable, Sequence

from stressor.core import symptoms as s
from stressor.core.member import MemberFacts
from stressor.core.member_ids import format_member_id
from stressor.core.scene import quorum


def complaints(before: Sequence[MemberFacts], after: Sequence[MemberFacts]) -> tuple[str, ...]:
    """Return the problems after a recovery: a lost quorum, or a change to something that must not change.

    Values that either observation lacks are not compared.
    """
    told = ["no member serves a linearizable read"] if quorum(after) is False else []
    told += _changed("the cluster id", s.clusters(before), s.clusters(after))
    told += _changed("the member list", _members(before), _members(after))
    told += [f"the data of {host} differs from the others'" for host in s.odd_hashes(after)]
    # Only a member that serves linearizable reads has every acknowledged write.
    was, now = _revision(before), _revision(filter(s.linearizable_answers, after))
    told += [f"writes were lost: the revision went back from {was} to {now}"] if 0 < now < was else []
    leaders = {one.status[-1].leader for one in after if one.status} - {None}
    if len(leaders) > 1:
        told.append(f"the members report {len(leaders)} leaders")
    return tuple(told)


def elections(earlier: Sequence[MemberFacts], later: Sequence[MemberFacts]) -> int:
    """Count the raft terms between two observations."""
    first, last = _term(earlier), _term(later)
    return 0 if first is None or last is None else max(0, last - first)


def _changed(what: str, before: frozenset[str], after: frozenset[str]) -> list[str]:
    if not before or not after or before == after:
        return []
    new, old = (", ".join(sorted(map(format_member_id, ids))) for ids in (after, before))
    return [f"{what} changed from {old} to {new}"]


def _members(facts: Sequence[MemberFacts]) -> frozenset[str]:
    return frozenset(row.member_id for row in s.listed(facts) or ())


def _revision(facts: Iterable[MemberFacts]) -> int:
    """Return the highest revision of any member; 0 if unknown."""
    return max((own.status[-1].revision for own in facts if own.status), default=0)


def _term(facts: Sequence[MemberFacts]) -> int | None:
    return max((one.status[-1].raft_term for one in facts if one.status), default=None)
