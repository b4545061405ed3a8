"""Select the nodes of a phase, and validate its tolerations: the API server's rules, plus a ban on unsafe ones."""

import re
from collections.abc import Iterable, Iterator, Sequence

from stressor.access.config.schema import NodeSelectionEntry, PlacementEntry
from stressor.access.kube.taints import EFFECTS, NODE_CONDITION_PREFIX, find_blocking_taints, is_node_condition
from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.common.text import format_count, format_name_list
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import NodeChoice, NodeRule, RampRange
from stressor.base.model.signals import Toleration
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.controller.traits import LoadOrigin
from stressor.load.plan.workers_only import describe_unsupported_phase

ANY_ROLE = "any"
LOAD_ROLES = (Role.CONTROL_PLANE, Role.WORKER)
"""Roles that can run load. Bystanders belong to other clusters and never do."""
PLACEMENT_ROLES = (*LOAD_ROLES, ANY_ROLE)


def list_hosts(role: str, inventory: Inventory) -> tuple[Host, ...]:
    """The hosts that one of PLACEMENT_ROLES stands for, in inventory order."""
    roles = LOAD_ROLES if role == ANY_ROLE else (Role(role),)
    return tuple(host for host in inventory.hosts if host.roles.intersection(roles))


def list_available_hosts(role: str, inventory: Inventory, *, avoid_etcd: bool = False) -> tuple[Host, ...]:
    """The hosts of a role that are not excluded. Tainted workers count, because a phase can tolerate them."""
    hosts = list_hosts(role, inventory)
    excluded = {node.name for node in inventory.excluded_nodes if not node.taints}
    available = tuple(host for host in hosts if host.name not in excluded)
    has_excluded_worker = any(host.name in excluded and not _is_possible_etcd_host(host) for host in hosts)
    if avoid_etcd and has_excluded_worker:
        # Load that is meant for workers must not move to an etcd host because a worker is broken (I11).
        return tuple(host for host in available if not _is_possible_etcd_host(host))
    return available


def get_node_selection(placement: PlacementEntry, inventory: Inventory | None) -> NodeSelectionEntry:
    """Return the selection that applies to this cluster."""
    is_workers_only = inventory is not None and inventory.workers_only
    return placement.workers_only if is_workers_only and placement.workers_only is not None else placement


def select_nodes(
    placement: NodeSelectionEntry, inventory: Inventory | None, tolerations: Sequence[Toleration], origin: LoadOrigin
) -> tuple[str, ...]:
    """The names of the hosts that carry the load. A role selects none without an inventory."""
    if placement.nodes is not None:
        return tuple(placement.nodes)
    if inventory is None or placement.role is None:
        return ()
    hosts = list_available_hosts(placement.role, inventory, avoid_etcd=placement.avoid_etcd)
    servers = _list_serving_hosts(hosts, inventory, origin)
    # If too few hosts can serve the load, keep the others, so that the plan's validation names what they lack.
    if len(servers) >= (placement.count or 1):
        hosts = servers
    if placement.avoid_etcd:
        hosts = _prefer_hosts_without_etcd(hosts, placement.count)
    hosts = _pass_over_tainted_workers(hosts, placement, inventory, tolerations)
    return tuple(host.name for host in hosts[: placement.count or placement.max_count])


def _list_serving_hosts(hosts: tuple[Host, ...], inventory: Inventory, origin: LoadOrigin) -> tuple[Host, ...]:
    """A server of RKE2 or k3s may run only etcd, or everything but etcd."""
    if origin is LoadOrigin.API_REQUESTS:
        return tuple(host for host in hosts if host.apiserver_url)
    if origin is LoadOrigin.ETCD_CLIENT:
        members = list_etcd_hosts(inventory.hosts)
        return tuple(host for host in hosts if host in members)
    return hosts


def _pass_over_tainted_workers(
    hosts: tuple[Host, ...], placement: NodeSelectionEntry, inventory: Inventory, tolerations: Sequence[Toleration]
) -> tuple[Host, ...]:
    """Drop the workers with other taints. If too few hosts remain, keep them, so that preflight names the taint."""
    tainted = {node.name for node in inventory.excluded_nodes if find_blocking_taints(node.taints, tolerations)}
    if not any(host.name in tainted for host in hosts):
        return hosts
    usable = tuple(host for host in hosts if host.name not in tainted)
    if placement.avoid_etcd:
        # A taint can mark a broken worker, and that must not move its load to an etcd host (I11).
        usable = tuple(host for host in usable if not _is_possible_etcd_host(host))
    return usable if len(usable) >= (placement.count or 1) else hosts


def build_node_choice(
    placement: NodeSelectionEntry,
    inventory: Inventory | None,
    tolerations: Sequence[Toleration],
    origin: LoadOrigin,
    *,
    is_fill: bool,
) -> NodeChoice | None:
    """Return the hosts among which `etcd_leader` or `smallest` chooses, or those that a fill of one node may use."""
    if inventory is None:
        return None
    if not (placement.etcd_leader or placement.smallest):
        if not is_fill or placement.role is None or (placement.count or placement.max_count) != 1:
            return None
        unlimited = placement.model_copy(update={"count": None, "max_count": None})
        return NodeChoice(NodeRule.FIRST_WITH_ROOM, select_nodes(unlimited, inventory, tolerations, origin))
    candidates = select_nodes(placement.model_copy(update={"count": None}), inventory, tolerations, origin)
    return NodeChoice(NodeRule.ETCD_LEADER if placement.etcd_leader else NodeRule.SMALLEST, candidates)


def select_control_plane_nodes(
    placement: PlacementEntry, inventory: Inventory | None, nodes: Sequence[str]
) -> tuple[str, ...]:
    """The control-plane hosts that the placement asks for by role or by name. Their Jobs tolerate
    the control-plane taints. `role: worker` asks for none, even if a worker has both roles."""
    if inventory is None or placement.role == Role.WORKER:
        return ()
    control_plane = {host.name for host in inventory.list_hosts_with_role(Role.CONTROL_PLANE)}
    return tuple(name for name in nodes if name in control_plane)


def list_possible_etcd_hosts(nodes: Sequence[str], hosts: Iterable[Host]) -> tuple[str, ...]:
    """Those of `nodes` that may run an etcd member."""
    names = {host.name for host in hosts if _is_possible_etcd_host(host)}
    return tuple(node for node in nodes if node in names)


def limit_to_one_etcd_host(nodes: Sequence[str], inventory: Inventory) -> tuple[str, ...]:
    """Drop every etcd host but the first, so that a saturated member leaves the quorum intact."""
    dropped = list_possible_etcd_hosts(nodes, inventory.hosts)[1:]
    return tuple(node for node in nodes if node not in dropped)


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


_NAME = re.compile(r"[A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?")
_NAME_RULE = "at most 63 letters, digits, `-`, `_` and `.`, with a letter or digit at each end"
_DNS_SUBDOMAIN = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_MAX_PREFIX_LENGTH = 253


def validate_toleration(toleration: Toleration) -> Iterator[tuple[str, str]]:
    """Yield the field and the message of each error."""
    key, value = toleration.key, toleration.value
    if not key:
        yield "key", "a toleration without a `key` would tolerate every taint: add the taint's key"
    elif is_node_condition(key):
        message = f"`{key}` cannot be tolerated: {NODE_CONDITION_PREFIX}* taints mark a node that"
        yield "key", f"{message} is unhealthy or cordoned. Fix the node, or place load elsewhere"
    elif not _is_qualified_name(key):
        yield "key", f"`key` is `{key}`: use an optional DNS prefix and `/`, then {_NAME_RULE}"
    if toleration.operator not in ("", "Equal", "Exists"):
        yield "operator", f"`operator` is `{toleration.operator}`: use Equal or Exists"
    if value and toleration.operator == "Exists":
        yield "value", "`operator: Exists` matches any value: remove `value`, or use Equal"
    elif value and not _NAME.fullmatch(value):
        yield "value", f"`value` is `{value}`: use {_NAME_RULE}"
    if toleration.effect not in ("", *EFFECTS):
        yield "effect", f"`effect` is `{toleration.effect}`: use one of {', '.join(EFFECTS)}"


def _is_qualified_name(key: str) -> bool:
    prefix, slash, name = key.rpartition("/")
    if slash and not (len(prefix) <= _MAX_PREFIX_LENGTH and _DNS_SUBDOMAIN.fullmatch(prefix)):
        return False
    return bool(_NAME.fullmatch(name))


def validate_ramp_hosts(ramp: RampRange, nodes: Sequence[str], hosts: Iterable[Host]) -> Iterator[str]:
    """Yield an error if the ramp would load several etcd hosts without being allowed to."""
    etcd_hosts = list_possible_etcd_hosts(nodes, hosts)
    if len(etcd_hosts) > 1 and not ramp.allows_all_etcd_hosts:
        yield (
            f"the ramp would load {len(etcd_hosts)} etcd hosts at once ({format_name_list(etcd_hosts)}), which can "
            "cost the quorum: place it on one of them, or set `all_etcd_hosts: true` under `ramp`"
        )


def describe_missing_hosts(kind: str, placement: PlacementEntry, inventory: Inventory) -> str:
    """Return why an optional phase cannot be placed, or "". An unknown role or node name stays an error in the file."""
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
    hosts = format_count(needed, "host")
    if listed >= needed:
        excluded = describe_excluded_nodes(inventory.excluded_nodes)
        return f"it needs {hosts} of the group `{group}`, and {available} can take load: {excluded}"
    return f"it needs {hosts} in the inventory's group `{group}`, which has {listed}: add a node there"
