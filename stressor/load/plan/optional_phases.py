"""Decide whether an inventory has the hosts that an optional phase needs."""

from stressor.access.config.schema import PlacementEntry
from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.model.hosts import Inventory, Role
from stressor.load.plan.placement import PLACEMENT_ROLES, get_node_selection, list_available_hosts, list_hosts
from stressor.load.plan.workers_only import describe_unsupported_phase


def describe_missing_hosts(kind: str, placement: PlacementEntry, inventory: Inventory) -> str:
    """Return why the phase cannot be placed, or "". An unknown role or node name stays an error in the file."""
    selection = get_node_selection(placement, inventory)
    is_unsupported = describe_unsupported_phase(kind, inventory, has_turns=placement.turns is not None)
    if is_unsupported or (inventory.workers_only and selection.role == Role.CONTROL_PLANE):
        return "it needs the control plane, which the provider runs (workers-only mode)"
    if selection.role is None or selection.role not in PLACEMENT_ROLES:
        return ""
    available = len(list_available_hosts(selection.role, inventory, avoid_etcd=selection.avoid_etcd))
    listed = len(list_hosts(selection.role, inventory))
    needed = selection.count or (1 if placement.turns is None else 2)
    if available >= needed:
        return ""
    group = "control_plane" if selection.role == Role.CONTROL_PLANE else "workers"
    hosts = "1 host" if needed == 1 else f"{needed} hosts"
    if listed >= needed:
        excluded = describe_excluded_nodes(inventory.excluded_nodes)
        return f"it needs {hosts} of the group `{group}`, and {available} can take load: {excluded}"
    return f"it needs {hosts} in the inventory's group `{group}`, which has {listed}: add a node there"
