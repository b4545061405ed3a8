from collections.abc import Sequence

from stressor.config.schema import PlacementEntry
from stressor.model import Host, Inventory, Role

ANY_ROLE = "any"
LOAD_ROLES = (Role.CONTROL_PLANE, Role.WORKER)
"""Roles that can run load. Bystanders belong to other clusters and never do."""
PLACEMENT_ROLES = (*LOAD_ROLES, ANY_ROLE)


def list_hosts(role: str, inventory: Inventory) -> tuple[Host, ...]:
    """The hosts that one of PLACEMENT_ROLES stands for, in inventory order."""
    roles = LOAD_ROLES if role == ANY_ROLE else (Role(role),)
    return tuple(host for host in inventory.hosts if host.roles.intersection(roles))


def select_nodes(placement: PlacementEntry, inventory: Inventory | None) -> tuple[str, ...]:
    """The names of the hosts that carry the load. A role selects none without an inventory."""
    if placement.nodes is not None:
        return tuple(placement.nodes)
    if inventory is None or placement.role is None:
        return ()
    hosts = list_hosts(placement.role, inventory)
    if placement.avoid_etcd:
        hosts = _prefer_hosts_without_etcd(hosts, placement.count)
    return tuple(host.name for host in hosts[: placement.count or placement.max_count])


def select_control_plane_nodes(placement: PlacementEntry, inventory: Inventory | None) -> tuple[str, ...]:
    """The control-plane hosts that the placement asks for by role or by name. Their Jobs tolerate
    the control-plane taints. `role: worker` asks for none, even if a worker has both roles."""
    if inventory is None or placement.role == Role.WORKER:
        return ()
    control_plane = {host.name for host in inventory.list_hosts_with_role(Role.CONTROL_PLANE)}
    return tuple(name for name in select_nodes(placement, inventory) if name in control_plane)


def _prefer_hosts_without_etcd(hosts: Sequence[Host], count: int | None) -> tuple[Host, ...]:
    """etcd hosts are used only to reach an exact `count`, or when there is no other host."""
    preferred = tuple(host for host in hosts if not _is_possible_etcd_host(host))
    if preferred and count is None:
        return preferred
    return (*preferred, *filter(_is_possible_etcd_host, hosts))


def _is_possible_etcd_host(host: Host) -> bool:
    """Broader than the quorum's list of etcd hosts: if unsure, keep load away from the host."""
    roles = host.roles & {Role.CONTROL_PLANE, Role.ETCD}
    return bool(roles or host.etcd_data_dir or host.etcd_metrics_url)
