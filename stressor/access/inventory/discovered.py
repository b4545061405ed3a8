"""Fill in the etcd settings that an inventory leaves out from those discovered on its hosts."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from stressor.access.state.discovered_members import StoredMember
from stressor.base.common.discovered import strip_discovered
from stressor.base.common.framing import format_host_port
from stressor.base.common.metrics_url import is_tls_url
from stressor.base.model.hosts import Host, Inventory, Role

_WATCHED_ROLES = frozenset({Role.CONTROL_PLANE, Role.ETCD, Role.BYSTANDER})


def list_endpoints(host: Host) -> tuple[str, ...]:
    """Return the address and port of each SSH route."""
    return tuple(format_host_port(route.address, route.port) for route in host.routes)


def find_stored_member(host: Host, members: Mapping[str, StoredMember]) -> StoredMember | None:
    """Return the host's entry, unless it describes another machine."""
    member = members.get(host.name)
    if member is None or (host.routes and set(member.endpoints).isdisjoint(list_endpoints(host))):
        return None
    return member


def apply_discovered(inventory: Inventory, members: Mapping[str, StoredMember]) -> Inventory:
    """Return `inventory` with the stored values wherever it sets no variable."""
    declared = map(strip_discovered, inventory.hosts)
    return replace(inventory, hosts=tuple(_apply_to_host(host, find_stored_member(host, members)) for host in declared))


def _apply_to_host(host: Host, member: StoredMember | None) -> Host:
    if member is None or host.no_etcd_reason is not None:
        return host
    values: dict[str, Any] = {"etcd_data_dir": member.data_dir}
    # An etcd on a worker is no datastore of a cluster. It may be idle, and a gate fires if it sees no fsync.
    if host.roles & _WATCHED_ROLES or host.etcd_metrics_url is not None:
        values |= {"etcd_metrics_url": member.metrics_url, "election_timeout_s": member.election_timeout_s}
        if is_tls_url(host.etcd_metrics_url or member.metrics_url):
            values |= {"etcd_ca_file": member.ca_file, "etcd_cert_file": member.cert_file}
            values |= {"etcd_key_file": member.key_file, "lacks_tls_client": member.has_tls_client is False}
    missing = {name: value for name, value in values.items() if value and not getattr(host, name)}
    return replace(host, **missing, discovered_fields=tuple(missing))
