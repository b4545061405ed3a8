"""Decide whether a host may be rebooted and whether it is back, and build the host commands for that.

A reboot deliberately removes a node and perhaps an etcd member, so all others must report healthy first. An unknown
state blocks the reboot just as an unhealthy one does.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.controller.quorum import list_etcd_hosts
from stressor.etcd.model import ClusterState, Diagnosis
from stressor.kube.nodes import is_same_node, match_nodes
from stressor.model import Host, Role


class BootLoader(StrEnum):
    """The tool that manages a host's kernel arguments."""

    GRUB = "grub"
    GRUBBY = "grubby"
    RPM_OSTREE = "rpm-ostree"


@dataclass(frozen=True, slots=True)
class BootState:
    """The state of a host in its current boot. None means unknown.

    `boot_id` changes with each boot (random(4)). `psi` is whether the pressure files can be read, and `has_psi` whether
    the kernel was built with PSI. `loaders` are those installed. `etcd_count` counts etcd processes.
    """

    boot_id: str
    psi: bool | None
    has_psi: bool | None = None
    root: bool = True
    systemd: bool = True
    loaders: frozenset[BootLoader] = frozenset()
    container: bool = False
    openshift: bool = False
    kubelet: bool = False
    etcd_count: int = 0


@dataclass(frozen=True, slots=True)
class NodeBootStatus:
    """A node as the API reports it. `boot_id` is the boot in which its kubelet last reported."""

    name: str
    boot_id: str
    ready: bool
    cordoned: bool = False
    control_plane: bool = False
    addresses: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RebootClusterView:
    """The cluster state for a reboot decision.

    `hosts` is the whole inventory. `nodes` are all nodes, or the reason why they could not be listed. `local_boot_id`
    is that of the machine that runs stressor.
    """

    hosts: tuple[Host, ...]
    nodes: tuple[NodeBootStatus, ...] | str
    etcd: Diagnosis
    local_boot_id: str = ""

    def find_node(self, boot: BootState) -> NodeBootStatus | None:
        """Return the node whose kubelet runs in this boot.

        Names and addresses can mislead, and draining the wrong node means rebooting one that still has its pods.
        """
        matches = [node for node in self.listed_nodes if node.boot_id == boot.boot_id]
        return matches[0] if len(matches) == 1 else None

    @property
    def listed_nodes(self) -> tuple[NodeBootStatus, ...]:
        """The nodes, or none if the API did not respond."""
        return () if isinstance(self.nodes, str) else self.nodes


def order_for_reboot(hosts: Sequence[Host]) -> tuple[Host, ...]:
    """Put workers first: a host that fails to come back does less harm there."""
    return tuple(sorted(hosts, key=lambda host: bool(host.roles & {Role.CONTROL_PLANE, Role.ETCD})))


def find_cluster_problems(cluster: RebootClusterView) -> Iterator[str]:
    """Yield the reasons why no host may be rebooted now.

    Only inventory and control-plane nodes count: among thousands of others, one is always down.
    """
    if isinstance(cluster.nodes, str):
        yield f"cannot list nodes: {cluster.nodes}"
    listed = {node.name for node in match_nodes(cluster.hosts, cluster.listed_nodes).values()}
    for node in cluster.listed_nodes:
        if not node.ready and (node.control_plane or node.name in listed):
            yield f"node {node.name} is not Ready"
    if cluster.etcd.cluster is not ClusterState.HEALTHY:
        yield f"etcd is not healthy ({cluster.etcd.cluster}): run stressor diagnose"
        yield from (f"etcd: {cause}" for cause in cluster.etcd.causes)


def find_unsupported_hosts(boots: Mapping[Host, BootState | str], loader: BootLoader) -> Iterator[str]:
    """Yield the reasons why the kernel argument cannot be set. A string in `boots` is a probe error."""
    for host, boot in boots.items():
        reasons = (boot,) if isinstance(boot, str) else _check_host_support(boot, loader)
        yield from (f"{host.name}: {reason}" for reason in reasons)


def find_reboot_blockers(host: Host, boot: BootState, cluster: RebootClusterView) -> Iterator[str]:
    """Return the reasons why this host must not be rebooted, even in a healthy cluster."""
    reasons = [*_check_node_blockers(host, boot, cluster), *_check_etcd_blockers(host, boot, cluster)]
    if boot.boot_id == cluster.local_boot_id:
        reasons.append("stressor itself is running on this host")
    return (f"{host.name}: {reason}" for reason in reasons)


def find_pending_recovery(node: NodeBootStatus | None, boot: BootState, cluster: RebootClusterView) -> Iterator[str]:
    """Yield what has not recovered since the host of `node` (None if it is not a node) came up as `boot`.

    The API reports a silent node as Ready for 50 s, so only a status from the new boot counts.
    """
    current = cluster.find_node(boot)
    if node is not None and (current is None or current.name != node.name or not current.ready):
        yield f"node {node.name} has not reported Ready since the reboot"
    yield from find_cluster_problems(cluster)


def _check_host_support(boot: BootState, loader: BootLoader) -> Iterator[str]:
    if boot.openshift:
        yield "OpenShift's operator manages its kernel arguments: use --for openshift"
    elif boot.container:
        yield "it is a container and shares another host's kernel"
    elif loader not in boot.loaders:
        alternatives = " or ".join(f"--for {installed}" for installed in sorted(boot.loaders))
        yield f"it has no {loader}" + (f": use {alternatives}" if alternatives else "")
    if not boot.root:
        yield "the SSH user is not root: set ansible_become"
    if not boot.systemd:
        yield "it has no systemd to reboot it"
    if boot.has_psi is False:
        yield "its kernel was built without PSI"
    elif boot.psi is None:
        yield "cannot tell whether PSI is enabled: run stressor psi status"


def _check_node_blockers(host: Host, boot: BootState, cluster: RebootClusterView) -> Iterator[str]:
    node = cluster.find_node(boot)
    if node is None:
        if boot.kubelet or any(is_same_node(host, other.name, other.addresses) for other in cluster.listed_nodes):
            yield "it seems to be a node, but its boot ID does not match exactly one, so it cannot be drained"
        return
    if not node.ready:
        yield f"its node {node.name} is not Ready"
    if node.control_plane and Role.CONTROL_PLANE not in host.roles:
        yield "it is a control-plane node, but not in the inventory's control-plane group"
    elif node.control_plane and sum(other.control_plane for other in cluster.listed_nodes) == 1:
        yield "it is the only control-plane node"


def _check_etcd_blockers(host: Host, boot: BootState, cluster: RebootClusterView) -> Iterator[str]:
    is_member = host in list_etcd_hosts(cluster.hosts)
    if boot.etcd_count > is_member:
        yield "it runs an etcd whose quorum stressor cannot check; if that is a pod, drain it first"
    pause = cluster.etcd.get_pause_check(host.name)
    if is_member and not pause.is_safe:
        yield f"etcd may lose its quorum: {pause.reason}"
