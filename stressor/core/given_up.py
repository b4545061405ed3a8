"""`--without` accepts an inventory host name, a member name or a member id; each member counts once. An ambiguous name
is refused, because excluding the wrong member could cost the quorum."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from stressor.core import symptoms
from stressor.core.member import MemberFacts
from stressor.core.member_ids import format_member_id, parse_member_id
from stressor.core.membership import match_members


@dataclass(frozen=True, slots=True)
class ExcludedMembers:
    """The result of `--without`: inventory hosts, ids of members whose host is unknown, and an error per
    invalid name."""

    hosts: frozenset[str] = frozenset()
    member_ids: frozenset[str] = frozenset()
    errors: tuple[str, ...] = ()

    @property
    def count(self) -> int:
        return len(self.hosts) + len(self.member_ids)


def resolve_exclusions(facts: Sequence[MemberFacts], names: Iterable[str]) -> ExcludedMembers:
    """Resolve host names, member names and hex or decimal ids."""
    rows = {row.member_id: row for member in facts for row in member.members or ()}
    ids_by_host = _map_hosts_to_ids(facts)
    hosts, hostless_ids, errors = set[str](), set[str](), list[str]()
    for name in sorted(names):
        ids = {row.member_id for row in rows.values() if row.name and row.name == name}
        # A host may be called "b" or "22". Its name is not read as an id.
        if not ids and all(member.host != name for member in facts):
            ids = rows.keys() & parse_member_id(name)
        matched_hosts = {member.host for member in facts if member.host == name} | {
            host for host, ident in ids_by_host.items() if ident in ids
        }
        unmatched_ids = ids - set(ids_by_host.values())
        # A member whose host is unknown may be on any host whose member is unknown.
        unidentified_hosts = (
            [member.host for member in facts if member.host not in ids_by_host] if unmatched_ids else []
        )
        if len(ids) > 1:
            choices = " or ".join(sorted(f"0x{format_member_id(member_id)}" for member_id in ids))
            errors.append(f"--without {name} matches {len(ids)} members: write {choices}")
        elif len(matched_hosts) == 1 and not (unmatched_ids and matched_hosts <= set(ids_by_host)):
            hosts |= matched_hosts
        elif not matched_hosts and unmatched_ids and not unidentified_hosts:
            hostless_ids |= unmatched_ids
        elif not matched_hosts and not unmatched_ids:
            errors.append(f"--without {name}: no host and no member has that name or id")
        else:
            candidates = ", ".join(sorted({*matched_hosts, *unidentified_hosts}))
            errors.append(f"--without {name} may mean {candidates}: name the host, or the member's id")
    return ExcludedMembers(frozenset(hosts), frozenset(hostless_ids), tuple(errors))


def _map_hosts_to_ids(facts: Sequence[MemberFacts]) -> dict[str, str]:
    """Return each host's member id. If one unresponsive host and one member are left over, they match."""
    ids = {host: entry.member_id for host, entry in match_members(facts).items()}
    ids |= {member.host: member.status[-1].member_id for member in facts if member.status}
    hosts = [member.host for member in facts if member.host not in ids]
    entries = [entry for entry in symptoms.get_member_list(facts) or () if entry.member_id not in ids.values()]
    if len(hosts) == 1 and len(entries) == 1:
        ids[hosts[0]] = entries[0].member_id
    return ids
