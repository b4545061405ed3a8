"""`--without` accepts an inventory host name, a member name or a member id; each member counts once. An ambiguous name
is refused, because excluding the wrong member could cost the quorum."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from stressor.core import symptoms
from stressor.core.member import MemberFacts
from stressor.core.member_ids import format_member_id, parse_member_id
from stressor.core.membership import match_members


@dataclass(frozen=True, slots=True)
class GivenUp:
    """The result of `--without`: inventory hosts, ids of members whose host is unknown, and an error per
    invalid name."""

    hosts: frozenset[str] = frozenset()
    others: frozenset[str] = frozenset()
    mistakes: tuple[str, ...] = ()

    @property
    def count(self) -> int:
        return len(self.hosts) + len(self.others)


def given_up(facts: Sequence[MemberFacts], names: Iterable[str]) -> GivenUp:
    """Resolve host names, member names and hex or decimal ids."""
    rows = {row.member_id: row for own in facts for row in own.members or ()}
    known = _map_hosts_to_ids(facts)
    hosts, others, mistakes = set[str](), set[str](), list[str]()
    for name in sorted(names):
        ids = {row.member_id for row in rows.values() if row.name and row.name == name}
        # A host may be called "b" or "22". Its name is not read as an id.
        if not ids and all(own.host != name for own in facts):
            ids = rows.keys() & parse_member_id(name)
        meant = {own.host for own in facts if own.host == name} | {
            host for host, ident in known.items() if ident in ids
        }
        lost = ids - set(known.values())
        # A member whose host is unknown may be on any host whose member is unknown.
        strangers = [own.host for own in facts if own.host not in known] if lost else []
        if len(ids) > 1:
            choices = " or ".join(sorted(f"0x{format_member_id(member_id)}" for member_id in ids))
            mistakes.append(f"--without {name} matches {len(ids)} members: write {choices}")
        elif len(meant) == 1 and not (lost and meant <= set(known)):
            hosts |= meant
        elif not meant and lost and not strangers:
            others |= lost
        elif not meant and not lost:
            mistakes.append(f"--without {name}: no host and no member has that name or id")
        else:
            who = ", ".join(sorted({*meant, *strangers}))
            mistakes.append(f"--without {name} may mean {who}: name the host, or the member's id")
    return GivenUp(frozenset(hosts), frozenset(others), tuple(mistakes))


def _map_hosts_to_ids(facts: Sequence[MemberFacts]) -> dict[str, str]:
    """Return each host's member id. If one unresponsive host and one member are left over, they match."""
    ids = {host: entry.member_id for host, entry in match_members(facts).items()}
    ids |= {member.host: member.status[-1].member_id for member in facts if member.status}
    hosts = [member.host for member in facts if member.host not in ids]
    entries = [entry for entry in symptoms.listed(facts) or () if entry.member_id not in ids.values()]
    if len(hosts) == 1 and len(entries) == 1:
        ids[hosts[0]] = entries[0].member_id
    return ids
