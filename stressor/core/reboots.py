"""Whether a host may be rebooted now, and whether it has come back.

A reboot takes a node, and perhaps a member of etcd, away on purpose. So all others have to be well
before it, by their own word: what nobody could see is an obstacle like what is ill.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.core.member import ClusterState, Diagnosis
from stressor.core.nodes import is_node, nodes_of
from stressor.core.quorum import etcd_hosts
from stressor.model import Host, Role


class Loader(StrEnum):
    """What keeps the kernel's arguments on a host."""

    GRUB = "grub"
    GRUBBY = "grubby"
    RPM_OSTREE = "rpm-ostree"


@dataclass(frozen=True, slots=True)
class Boot:
    """What a host says of itself. `boot_id` is new with each boot (random(4)). `psi`: whether its
    kernel measures pressure, by reading the files; `has_psi`: whether it was built with it; None:
    unknown. `loaders` are those whose program is there. `etcds` counts processes of that name."""

    boot_id: str
    psi: bool | None
    has_psi: bool | None = None
    root: bool = True
    systemd: bool = True
    loaders: frozenset[Loader] = frozenset()
    container: bool = False
    openshift: bool = False
    kubelet: bool = False
    etcds: int = 0


@dataclass(frozen=True, slots=True)
class Node:
    """A node by the API's word. `boot_id` is the boot in which its kubelet said that."""

    name: str
    boot_id: str
    ready: bool
    cordoned: bool = False
    control_plane: bool = False
    addresses: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Cluster:
    """One look at everything but the host itself. `hosts` are all of the inventory; `nodes` all of
    the API, or why it named none. `here` is the boot id of the machine that asks."""

    hosts: tuple[Host, ...]
    nodes: tuple[Node, ...] | str
    etcd: Diagnosis
    here: str = ""

    def node_of(self, boot: Boot) -> Node | None:
        """The node whose kubelet runs in this very boot. Names and addresses only suggest which
        one a host is, and to drain the wrong one is to reboot a full one."""
        found = [node for node in self.known if node.boot_id == boot.boot_id]
        return found[0] if len(found) == 1 else None

    @property
    def known(self) -> tuple[Node, ...]:
        """The nodes; none where the API did not answer."""
        return () if isinstance(self.nodes, str) else self.nodes


def in_turn(hosts: Sequence[Host]) -> tuple[Host, ...]:
    """Workers first: that a host does not come back is better found out on one of them."""
    return tuple(sorted(hosts, key=lambda host: bool(host.roles & {Role.CONTROL_PLANE, Role.ETCD})))


def ills(cluster: Cluster) -> Iterator[str]:
    """Why the cluster can spare nobody now. Of nodes, those of the inventory and of the control
    plane count: among thousands of others some is always away."""
    if isinstance(cluster.nodes, str):
        yield f"the API names no nodes: {cluster.nodes}"
    listed = {node.name for node in nodes_of(cluster.hosts, cluster.known).values()}
    for node in cluster.known:
        if not node.ready and (node.control_plane or node.name in listed):
            yield f"node {node.name} is not Ready"
    if cluster.etcd.cluster is not ClusterState.HEALTHY:
        yield f"etcd is not healthy ({cluster.etcd.cluster}): stressor diagnose"
        yield from (f"etcd: {cause}" for cause in cluster.etcd.causes)


def unfit(boots: Mapping[Host, Boot | str], loader: Loader) -> Iterator[str]:
    """Why the kernel's argument cannot be set on these hosts. A text says why one did not
    answer."""
    for host, boot in boots.items():
        whys = (boot,) if isinstance(boot, str) else _unfit(boot, loader)
        yield from (f"{host.name}: {why}" for why in whys)


def obstacles(host: Host, boot: Boot, cluster: Cluster) -> Iterator[str]:
    """Why this host must not be rebooted, even where the cluster is well."""
    whys = [*_as_node(host, boot, cluster), *_as_member(host, boot, cluster)]
    if boot.boot_id == cluster.here:
        whys.append("stressor itself runs there")
    return (f"{host.name}: {why}" for why in whys)


def not_back(node: Node | None, boot: Boot, cluster: Cluster) -> Iterator[str]:
    """What is still missing after the host of `node` (None: it is none) came up as `boot`. For 50 s
    after a node fell silent the API calls it Ready: only a word of the new boot counts."""
    now = cluster.node_of(boot)
    if node is not None and (now is None or now.name != node.name or not now.ready):
        yield f"node {node.name} has not said Ready since the reboot"
    yield from ills(cluster)


def _unfit(boot: Boot, loader: Loader) -> Iterator[str]:
    if boot.openshift:
        yield "OpenShift's operator keeps its kernel's arguments: --for openshift"
    elif boot.container:
        yield "it is a container, and has no kernel of its own"
    elif loader not in boot.loaders:
        there = " or ".join(f"--for {one}" for one in sorted(boot.loaders))
        yield f"it has no {loader}" + (f": {there}" if there else "")
    if not boot.root:
        yield "the login is not root: ansible_become"
    if not boot.systemd:
        yield "it has no systemd to reboot it"
    if boot.has_psi is False:
        yield "its kernel was built without PSI"
    elif boot.psi is None:
        yield "not known whether its kernel measures pressure: stressor psi status"


def _as_node(host: Host, boot: Boot, cluster: Cluster) -> Iterator[str]:
    node = cluster.node_of(boot)
    if node is None:
        if boot.kubelet or any(is_node(host, one.name, one.addresses) for one in cluster.known):
            yield "it seems to be a node, but no single one has its boot id: it cannot be drained"
        return
    if not node.ready:
        yield f"its node {node.name} is not Ready"
    if node.control_plane and Role.CONTROL_PLANE not in host.roles:
        yield "it is of the control plane, and the inventory does not say so"
    elif node.control_plane and sum(one.control_plane for one in cluster.known) == 1:
        yield "it is the only node of the control plane"


def _as_member(host: Host, boot: Boot, cluster: Cluster) -> Iterator[str]:
    member = host in etcd_hosts(cluster.hosts)
    if boot.etcds > member:
        yield "an etcd runs there whose quorum nobody here can see; if it is a pod, drain it first"
    pause = cluster.etcd.get_pause_check(host.name)
    if member and not pause.is_safe:
        yield f"etcd may lose its quorum: {pause.reason}"
