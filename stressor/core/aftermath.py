"""Is it still the same etcd after a recovery, and does it stay well? Facts in, complaints out."""

from collections.abc import Iterable, Sequence

from stressor.core import symptoms as s
from stressor.core.member import MemberFacts
from stressor.core.member_ids import format_member_id
from stressor.core.scene import quorum


def complaints(before: Sequence[MemberFacts], after: Sequence[MemberFacts]) -> tuple[str, ...]:
    """What must not differ between a look before a recovery and one after it, and does; and a
    quorum that is lost. What either look did not show is not compared, and is no complaint."""
    told = ["no linearizable read is answered"] if quorum(after) is False else []
    told += _changed("the cluster's id", s.clusters(before), s.clusters(after))
    told += _changed("the member list", _members(before), _members(after))
    told += [f"the data of {host} differs from the others'" for host in s.odd_hashes(after)]
    # Only who serves reads through the quorum knows all that was acknowledged.
    was, now = _revision(before), _revision(filter(s.linearizable_answers, after))
    told += [f"writes are lost: revision {now}, it was {was}"] if 0 < now < was else []
    leaders = {one.status[-1].leader for one in after if one.status} - {None}
    if len(leaders) > 1:
        told.append(f"the members name {len(leaders)} leaders")
    return tuple(told)


def elections(earlier: Sequence[MemberFacts], later: Sequence[MemberFacts]) -> int:
    """How many terms have passed between two looks: each is an election."""
    first, last = _term(earlier), _term(later)
    return 0 if first is None or last is None else max(0, last - first)


def _changed(what: str, before: frozenset[str], after: frozenset[str]) -> list[str]:
    if not before or not after or before == after:
        return []
    new, old = (", ".join(sorted(map(format_member_id, ids))) for ids in (after, before))
    return [f"{what} is another: {new}, not {old}"]


def _members(facts: Sequence[MemberFacts]) -> frozenset[str]:
    return frozenset(row.member_id for row in s.listed(facts) or ())


def _revision(facts: Iterable[MemberFacts]) -> int:
    """The newest that any of them has applied; 0 where none is known."""
    return max((own.status[-1].revision for own in facts if own.status), default=0)


def _term(facts: Sequence[MemberFacts]) -> int | None:
    return max((one.status[-1].raft_term for one in facts if one.status), default=None)
