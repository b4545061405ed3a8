"""Notes for a plan on the limits that differ between etcd members."""

from collections.abc import Iterator

from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Trip
from stressor.engine.controller.election_timeout import get_discovered_timeout_s
from stressor.safety.guard.protocol import format_etcd_source


def describe_member_limits(plan: Plan, inventory: Inventory) -> tuple[str, ...]:
    """Name the members with their own election timeout, and those whose guards cannot enforce the fsync limit."""
    names_by_note: dict[str, list[str]] = {}
    guarded = set(plan.guarded)
    for host in inventory.hosts:
        for note in _list_notes(plan, host) if host.name in guarded else ():
            names_by_note.setdefault(note, []).append(host.name)
    return tuple(f"{', '.join(names)}: {note}" for note, names in names_by_note.items())


def _list_notes(plan: Plan, host: Host) -> Iterator[str]:
    if (timeout_s := plan.member_timeouts_s.get(host.name)) is not None:
        if host.election_timeout_s is None:
            reason = "etcd's default, until stressor preflight has read the real one"
        else:
            reason = "stressor_election_timeout" if get_discovered_timeout_s(host) is None else "discovered"
        yield f"limits use an election timeout of {timeout_s:g} s ({reason}), not {plan.election_timeout_s:g} s"
    if host.etcd_ca_file is None or not any(limit.trip is Trip.ETCD_FSYNC for limit in plan.limits):
        return
    if host.lacks_tls_client:
        yield "the guard cannot enforce etcd_fsync, because the host has no TLS client; install curl. The gates apply"
    elif format_etcd_source(host) is None:
        yield "the guard cannot enforce etcd_fsync, because it cannot use the certificates' paths. The gates apply"
