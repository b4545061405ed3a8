"""Checks that the API server belongs to the inventory's cluster, and that nodes and inventory agree.

Context names and addresses get reused, but the UID of the kube-system namespace identifies a cluster for life. Pinning
it in the inventory prevents a wrong context from sending load to another cluster.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import is_same_node, is_windows_node, match_nodes
from stressor.base.common.bystanders import describe_bystander_remedy
from stressor.base.common.checks import Check, CheckFinding, CheckLevel
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.engine.controller.etcd_coverage import is_watched, suggest_variables

PIN_CHECK = "pin"
_PIN = Check(PIN_CHECK)
PIN_REMEDY = "check stressor_kubeconfig, stressor_context and the API server address"
NAME_CONFLICT_REMEDY = (
    "for a second cluster, set another stressor_cluster in its inventory;"
    " for a rebuilt cluster, run `stressor preflight --replace-cluster`"
)


def report_changed_uid(uid: str, remembered: str) -> CheckFinding:
    """Report that the cluster's name already belongs to the cluster with the UID `remembered`."""
    text = f"wrong cluster: UID is {uid}, but earlier runs used {remembered} under this name"
    remedy = f"{PIN_REMEDY}; {NAME_CONFLICT_REMEDY}"
    return _PIN.fail(text, remedy, code="cluster-uid-changed")


def check_cluster_uid(
    actual: str | None, pinned: str | None, problem: str = "", *, remembered: str | None = None
) -> tuple[CheckFinding, ...]:
    """Compare the cluster's UID with the pinned one, and with the one that is remembered under its name.

    `actual` is None if the API did not answer; `problem` gives the reason. A different or unknown UID fails. An
    unpinned UID warns.
    """
    if not actual:
        reason = problem or "the API returned no UID for kube-system"
        return (_PIN.fail_unknown(reason, PIN_REMEDY, code="cluster-uid-unknown"),)
    if pinned in (None, actual) and remembered is not None and remembered != actual:
        return (report_changed_uid(actual, remembered),)
    if pinned is None:
        text, remedy = f"cluster UID {actual} is not pinned", f"set stressor_cluster_uid: {actual}"
        return (_PIN.warn(text, remedy, code="cluster-uid-not-pinned"),)
    if actual != pinned:
        text = f"wrong cluster: UID is {actual}, but the inventory pins {pinned}"
        return (_PIN.fail(text, PIN_REMEDY, code="cluster-uid-mismatch"),)
    return (_PIN.ok(f"cluster UID matches the pinned UID {actual}"),)


NEWEST_TESTED_MINOR_VERSION = 37
"""Of Kubernetes: the newest on which the experiment `versions` has passed."""
NODES_CHECK = "nodes"
_NODES = Check(NODES_CHECK)
BYSTANDERS_CHECK = "bystanders"
_BYSTANDERS = Check(BYSTANDERS_CHECK)


@dataclass(frozen=True, slots=True)
class ClusterNode:
    """A Kubernetes node. `control_plane` includes etcd-only nodes. `ready` is None if unknown."""

    name: str
    addresses: tuple[str, ...]
    control_plane: bool
    ready: bool | None
    is_windows: bool = False
    problem_conditions: tuple[str, ...] = ()


def to_cluster_node(node: NodeFacts) -> ClusterNode:
    is_control_plane, is_windows = node.is_control_plane_or_etcd, is_windows_node(node)
    return ClusterNode(node.name, node.addresses, is_control_plane, node.ready, is_windows, node.problem_conditions)


def check_nodes(
    inventory: Inventory, nodes: Sequence[ClusterNode], unused_workers: Collection[str] = ()
) -> tuple[CheckFinding, ...]:
    """Compare the cluster's nodes with the inventory.

    An unlisted control-plane node fails, because it is not monitored and abort cannot reach it. A listed node that is
    not in the cluster or not Ready fails, because load would never start on it. Unlisted workers and `unused_workers`
    only warn. In workers-only mode, any control-plane or etcd node fails: an etcd that can be watched must be watched.
    """
    if not nodes:
        reason, remedy = "the API lists no nodes", "kubectl get nodes"
        return (_NODES.fail_unknown(reason, remedy, code="no-nodes"),)
    if inventory.workers_only and (names := [node.name for node in nodes if node.control_plane]):
        text = f"stressor_workers_only is set, but the API lists control-plane or etcd nodes: {', '.join(names)}"
        remedy = "remove stressor_workers_only and list these nodes in the group control_plane, so that etcd is watched"
        return (_NODES.fail(text, remedy, code="workers-only-has-control-plane"),)
    findings = (
        *_find_unlisted_nodes(inventory, nodes),
        *_find_hosts_not_in_cluster(inventory, nodes, unused_workers),
        *_find_unusable_nodes(inventory, nodes, unused_workers),
    )
    linux_count = sum(not node.is_windows for node in nodes)
    text = f"all {linux_count} {'' if linux_count == len(nodes) else 'Linux '}nodes are in the inventory and Ready"
    return findings or (_NODES.ok(text),)


def check_kubernetes_version(versions: Iterable[str]) -> tuple[CheckFinding, ...]:
    """Warn once if the API server or a kubelet is newer than every tested release."""
    matches = (re.match(r"v?1\.(\d{1,4})\.", version) for version in versions)
    newest = max((int(match[1]) for match in matches if match), default=0)
    if newest <= NEWEST_TESTED_MINOR_VERSION:
        return ()
    text = f"Kubernetes 1.{newest} is newer than 1.{NEWEST_TESTED_MINOR_VERSION}, the newest tested release"
    remedy = "start with `stressor run smoke`"
    return (_NODES.warn(text, remedy, code="kubernetes-version-untested"),)


def _find_unlisted_nodes(inventory: Inventory, nodes: Sequence[ClusterNode]) -> Iterator[CheckFinding]:
    for node in nodes:
        hosts = [host for host in inventory.hosts if is_same_node(host, node.name, node.addresses)]
        if node.control_plane and not any(Role.CONTROL_PLANE in h.roles for h in hosts):
            where = "the group control_plane" if hosts else "the inventory"
            text = f"control-plane node {node.name} is not in {where}"
            remedy = f"add {node.name} to the group control_plane"
            yield _NODES.fail(text, remedy, code="control-plane-node-not-listed")
        elif not hosts and not node.is_windows:
            text, remedy = f"node {node.name} is not in the inventory", f"add {node.name} to the group workers"
            yield _NODES.warn(text, remedy, code="node-not-listed")


def _find_hosts_not_in_cluster(
    inventory: Inventory, nodes: Sequence[ClusterNode], unused_workers: Collection[str]
) -> Iterator[CheckFinding]:
    for host in inventory.hosts:
        node_roles = host.roles & {Role.CONTROL_PLANE, Role.WORKER}
        if node_roles and not any(is_same_node(host, m.name, m.addresses) for m in nodes):
            text = "no node in this cluster has this host's name or address"
            remedy = "move it to the group bystanders (another cluster's host) or etcd (not a node)"
            if host.roles == {Role.WORKER}:
                remedy = f"if it has left the cluster, run `stressor init --refresh`; otherwise {remedy}"
            level = CheckLevel.WARN if host.name in unused_workers else CheckLevel.FAIL
            yield _NODES.report(level, text, remedy, host.name, code="host-not-a-node")


def _find_unusable_nodes(
    inventory: Inventory, nodes: Sequence[ClusterNode], unused_workers: Collection[str]
) -> Iterator[CheckFinding]:
    used_hosts = [host for host in inventory.hosts if host.name not in unused_workers]
    used_names = {node.name for node in match_nodes(used_hosts, nodes).values()}
    for node in nodes:
        is_used = node.control_plane or node.name in used_names
        level = CheckLevel.FAIL if is_used else CheckLevel.WARN
        remedy = f"`kubectl describe node {node.name}`"
        if node.is_windows and is_used:
            text = f"node {node.name} runs Windows, which can run neither a guard nor the load image"
            yield _NODES.report(level, text, "place the load on Linux nodes", code="node-is-windows")
        if not node.ready:
            # Ready is Unknown once the kubelet stops posting its status. That is an answer, and no missing reading.
            cause = ": its kubelet posts no status" if node.ready is None else ""
            yield _NODES.report(level, f"node {node.name} is not ready{cause}", remedy, code="node-not-ready")
        if node.problem_conditions:
            text = f"node {node.name} has {' and '.join(node.problem_conditions)}"
            yield _NODES.warn(text, remedy, code="node-pressure")


def check_bystanders(inventory: Inventory, *, required: bool = False) -> tuple[CheckFinding, ...]:
    """Check that the inventory declares which other clusters' hosts may share disks or hypervisors with this one.

    With `required` (load that runs for hours), a missing declaration fails instead of warning.
    """
    bystanders = inventory.list_hosts_with_role(Role.BYSTANDER)
    if bystanders:
        return tuple(_evaluate_listed_bystanders(bystanders))
    if inventory.bystanders_none_reason:
        text = f"none: {inventory.bystanders_none_reason}"
        return (_BYSTANDERS.ok(text),)
    text = "no bystanders are configured (hosts of other clusters that may share storage)"
    remedy = describe_bystander_remedy(inventory.source_path)
    level = CheckLevel.FAIL if required else CheckLevel.WARN
    return (_BYSTANDERS.report(level, text, remedy, code="bystanders-not-configured"),)


def _evaluate_listed_bystanders(bystanders: Sequence[Host]) -> Iterator[CheckFinding]:
    """Report the inventory's view. The `etcd-metrics` check compares it with each host."""
    watched = [host.name for host in bystanders if is_watched(host)]
    if watched:
        yield _BYSTANDERS.ok(f"watched: {', '.join(watched)}")
    for host in bystanders:
        if host.no_etcd_reason is not None:
            text = f"{host.name} is declared to have no etcd: {host.no_etcd_reason}"
            yield _BYSTANDERS.ok(text)
        elif not is_watched(host):
            text = f"no gate reads the etcd of {host.name}: it has no usable etcd_metrics_url"
            yield _BYSTANDERS.fail(text, suggest_variables(host), code="bystander-etcd-not-watched")
