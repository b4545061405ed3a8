from collections.abc import Iterable, Sequence

from stressor.core import symptoms as s
from stressor.core.member import MemberFacts
from stressor.core.member_ids import format_member_id
from stressor.core.scene import evaluate_quorum


def find_recovery_problems(before: Sequence[MemberFacts], after: Sequence[MemberFacts]) -> tuple[str, ...]:
    """Return the problems after a recovery: a lost quorum, or a change to something that must not change.

    Values that either observation lacks are not compared.
    """
    problems = ["no member serves a linearizable read"] if evaluate_quorum(after) is False else []
    problems += _describe_id_change("the cluster id", s.list_cluster_ids(before), s.list_cluster_ids(after))
    problems += _describe_id_change("the member list", _list_member_ids(before), _list_member_ids(after))
    problems += [f"the data of {host} differs from the others'" for host in s.find_divergent_hashes(after)]
    # Only a member that serves linearizable reads has every acknowledged write.
    was, now = _get_max_revision(before), _get_max_revision(filter(s.has_linearizable_read, after))
    problems += [f"writes were lost: the revision went back from {was} to {now}"] if 0 < now < was else []
    leaders = {member.status[-1].leader for member in after if member.status} - {None}
    if len(leaders) > 1:
        problems.append(f"the members report {len(leaders)} leaders")
    return tuple(problems)


def count_elections(earlier: Sequence[MemberFacts], later: Sequence[MemberFacts]) -> int:
    """Count the raft terms between two observations."""
    first, last = _get_max_term(earlier), _get_max_term(later)
    return 0 if first is None or last is None else max(0, last - first)


def _describe_id_change(subject: str, before: frozenset[str], after: frozenset[str]) -> list[str]:
    if not before or not after or before == after:
        return []
    new, old = (", ".join(sorted(map(format_member_id, ids))) for ids in (after, before))
    return [f"{subject} changed from {old} to {new}"]


def _list_member_ids(facts: Sequence[MemberFacts]) -> frozenset[str]:
    return frozenset(row.member_id for row in s.get_member_list(facts) or ())


def _get_max_revision(facts: Iterable[MemberFacts]) -> int:
    """Return the highest revision of any member; 0 if unknown."""
    return max((member.status[-1].revision for member in facts if member.status), default=0)


def _get_max_term(facts: Sequence[MemberFacts]) -> int | None:
    return max((member.status[-1].raft_term for member in facts if member.status), default=None)
