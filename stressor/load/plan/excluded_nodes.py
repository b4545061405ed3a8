"""Decide which nodes placement by role passes over, and which workers cannot block a plan. No I/O.

An excluded host stays in the inventory and in the lifeline file. Its state in the API says nothing about its
processes, so a plain abort still needs a proof from it (I5).
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from stressor.access.config.yaml_loader import did_you_mean
from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import has_node_role, is_windows_node, match_nodes
from stressor.access.kube.taints import CORDON, find_blocking_taints, is_node_condition
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import ExcludedNode, ExclusionReason, Host, Inventory, Role
from stressor.base.model.plans import Plan, Suite


def is_plain_worker(host: Host) -> bool:
    """Return whether the host matters to a run only if it carries load: it has no other role, and no known etcd."""
    return host.roles == {Role.WORKER} and host.etcd_metrics_url is None


def find_exclusion_reason(node: NodeFacts) -> ExclusionReason | None:
    """Return why no load pod can run on the node, whatever it tolerates."""
    if is_windows_node(node):
        return ExclusionReason.WINDOWS
    if node.ready is not True:
        return ExclusionReason.NOT_READY
    taints = find_blocking_taints(node.taints, (), cordoned=node.unschedulable)
    if CORDON in taints:
        return ExclusionReason.CORDONED
    if any(is_node_condition(taint.key) for taint in taints):
        return ExclusionReason.NODE_CONDITION
    return None


def find_unavailable_workers(inventory: Inventory, nodes: Sequence[NodeFacts]) -> tuple[ExcludedNode, ...]:
    """Return the workers that cannot take load now. Those that the inventory lacks have their node's name."""
    node_by_host = match_nodes(inventory.hosts, nodes)
    if not node_by_host:
        # This is more likely another cluster than one that every host has left. Preflight refuses it and says why.
        return ()
    unavailable = []
    for host in filter(is_plain_worker, inventory.hosts):
        node = node_by_host.get(host.name)
        reason = ExclusionReason.DEPARTED if node is None else find_exclusion_reason(node)
        if reason is not None:
            unavailable.append(ExcludedNode(host.name, reason))
        elif node is not None and (taints := find_blocking_taints(node.taints, ())):
            unavailable.append(ExcludedNode(host.name, ExclusionReason.TAINTED, taints))
    listed_names = {node.name for node in node_by_host.values()}
    for node in nodes:
        reason = find_exclusion_reason(node)
        if reason is not None and node.name not in listed_names and not node.is_control_plane_or_etcd:
            unavailable.append(ExcludedNode(node.name, reason))
    return tuple(unavailable)


def exclude_nodes(inventory: Inventory, names: Sequence[str], others: Iterable[ExcludedNode] = ()) -> Inventory:
    """Exclude the hosts in `names` (--exclude-node) and `others`. Raises ConfigError for an unknown name."""
    node_names = [host.name for host in inventory.hosts if has_node_role(host)]
    errors = [
        f"--exclude-node: {inventory.source_path} has no control-plane or worker host `{name}`"
        f"{did_you_mean(name, node_names)}"
        for name in names
        if name not in node_names
    ]
    if errors:
        raise ConfigError(tuple(errors))
    by_name = {name: ExcludedNode(name, ExclusionReason.OPERATOR) for name in names}
    for node in others:
        # A phase can tolerate a taint, so a taint must not hide another reason.
        if node.name not in by_name or by_name[node.name].taints:
            by_name[node.name] = node
    return replace(inventory, excluded_nodes=tuple(by_name.values()))


def list_operator_exclusions(nodes: Iterable[ExcludedNode]) -> tuple[str, ...]:
    """Return the values of --exclude-node."""
    return tuple(node.name for node in nodes if node.reason is ExclusionReason.OPERATOR)


def reject_excluded_placements(suite: Suite, inventory: Inventory) -> None:
    """Raise ConfigError if a phase names a node that the operator also excluded. Neither wish may be dropped."""
    excluded = list_operator_exclusions(inventory.excluded_nodes)
    errors = []
    for phase in suite.phases:
        for node in phase.nodes:
            if node in excluded:
                errors.append(
                    f"{suite.source_path}: phase {phase.name} names `{node}`, which --exclude-node excludes:"
                    " change its `nodes`, or leave the phase out with --phases"
                )
    if errors:
        raise ConfigError(tuple(errors))


def list_passed_over_nodes(inventory: Inventory, loaded: Collection[str]) -> tuple[ExcludedNode, ...]:
    """Return the excluded nodes that get no load. A node that a phase names keeps its load, and blocks the run."""
    return tuple(node for node in inventory.excluded_nodes if node.name not in loaded)


def list_unused_workers(inventory: Inventory, plan: Plan | None, suite: Suite | None = None) -> frozenset[str]:
    """Return the workers that are neither loaded nor guarded. Without a plan, any that is not excluded may be.

    `suite` adds the hosts of the deferred phases, so that a run does not start if its follow-up would be refused.
    """
    workers = {host.name for host in inventory.hosts if is_plain_worker(host)}
    if plan is None:
        return frozenset(workers & {node.name for node in inventory.excluded_nodes if not node.taints})
    used = set(plan.guarded)
    for phase in () if suite is None else suite.phases:
        used.update(phase.nodes)
    return frozenset(workers - used)
