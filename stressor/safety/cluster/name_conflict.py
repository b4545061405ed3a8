"""Decide whether an inventory describes the cluster that is stored under its name.

Pure. If two clusters shared a lifeline file, an abort would verify the hosts of one while the other has load.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from stressor.access.state.cluster_comparison import ClusterMatch, compare_clusters, list_member_routes
from stressor.access.state.lifeline import Lifeline
from stressor.base.common.checks import Check, CheckFinding
from stressor.base.model.hosts import Host, Inventory, Route
from stressor.safety.cluster.checks import NAME_CONFLICT_REMEDY, PIN_CHECK, check_cluster_uid, report_changed_uid


@dataclass(frozen=True, slots=True)
class ReportedCluster:
    """The cluster that the inventory's kubeconfig leads to, as its API reports it."""

    uid: str
    node_addresses: frozenset[str]


def select_cluster_uid(inventory: Inventory, reported: ReportedCluster | None) -> str | None:
    """Return the UID of the inventory's hosts, or None if it is unknown. `reported` is None without the API."""
    if reported is None:
        return inventory.cluster_uid
    if inventory.cluster_uid is not None:
        # If they differ, either the pin or the context is wrong.
        return reported.uid if reported.uid == inventory.cluster_uid else None
    # The current context may be any cluster's, and node names such as cp1 recur.
    has_own_context = bool(inventory.kubeconfig_path or inventory.context)
    if has_own_context or _has_node_address(inventory.hosts, reported):
        return reported.uid
    return None


def find_name_conflict(stored: Lifeline, inventory: Inventory, reported: ReportedCluster | None) -> CheckFinding | None:
    """Return why the inventory's hosts must not be written to `stored`, or None if they may."""
    uid = inventory.cluster_uid or select_cluster_uid(inventory, reported)
    match = compare_clusters(stored, uid, inventory.hosts, _is_same_destination)
    if match is ClusterMatch.SAME:
        return None
    if match is ClusterMatch.OTHER_UID:
        assert uid is not None
        assert stored.cluster_uid is not None
        if reported is not None and reported.uid != uid:
            return check_cluster_uid(reported.uid, uid)[0]
        return report_changed_uid(uid, stored.cluster_uid)

    # One of the UIDs is unknown, so only the hosts can show that the cluster is the same (I11).
    was_used = bool(stored.cluster_uid or stored.runs or stored.drills)
    if not was_used or not list_member_routes(stored.hosts):
        return None  # There is no tested route to lose.
    if reported is not None and reported.uid == uid and _has_node_address(stored.hosts, reported):
        return None
    text = f"the name {stored.cluster} may belong to another cluster: its lifeline file has no host of this inventory"
    remedy = NAME_CONFLICT_REMEDY
    if stored.cluster_uid is not None:
        remedy += f"; if only the hosts changed, set stressor_cluster_uid: {stored.cluster_uid}"
    return Check(PIN_CHECK).fail(text, remedy, code="cluster-hosts-changed")


def _has_node_address(hosts: Iterable[Host], reported: ReportedCluster) -> bool:
    return any(route.address in reported.node_addresses for route in list_member_routes(hosts))


def _is_same_destination(first: Route, second: Route) -> bool:
    """Host keys are no evidence, because machines that were cloned from one image can share them."""
    if (first.address, first.port) != (second.address, second.port):
        return False
    # Private addresses recur behind different jump hosts.
    if first.jumps and second.jumps:
        return first.jumps[-1].address == second.jumps[-1].address
    return True
