"""Find the Ceph pools and OpenStack volumes behind hosts and storage classes."""

from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from stressor.access.ssh.query import run_on_hosts
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Host, Inventory
from stressor.safety.storage.clients import (
    OPENSTACK_CONCURRENCY,
    CephClient,
    OpenStackClient,
    StorageQueryError,
    query_servers,
)
from stressor.safety.storage.isolation import BackingDisk, CephState, StorageBacking, StorageTopology, merge_backings
from stressor.safety.storage.parse import CinderVolume, CsiVolume, NovaServer, RbdPool

# Ceph, Nova and Cinder are queried only for what the inventory names. A failed query is recorded in the result beside
# the answers that did arrive.

STORAGE_QUERY_TIMEOUT_S = 60.0
"""For all queries together. Each `openstack` call uses a core for two seconds."""
VolumesByClass = Mapping[str, tuple[CsiVolume | None, ...]]
"""The volumes that a claim may get, by StorageClass. None is a volume that is not on Ceph RBD."""
_Backends = Mapping[str, RbdPool | None] | str
"""Cinder's backend pools, or the error of the query."""


def query_storage(
    inventory: Inventory, volumes: VolumesByClass, timeout_s: float = STORAGE_QUERY_TIMEOUT_S
) -> StorageTopology:
    """Return the storage behind each class, and each host with Ceph pools or a server id."""
    deadline = Deadline.after(timeout_s)
    hosts = [host for host in inventory.hosts if host.ceph_pools or host.openstack_server]
    with ThreadPoolExecutor(1, thread_name_prefix="storage") as pool:
        servers = pool.submit(query_servers, hosts, deadline)
        cluster = None
        if inventory.ceph_conf_path is not None:
            client = CephClient(inventory.ceph_conf_path, inventory.ceph_user, deadline)
            # A hanging manager must leave time for the queries about volumes.
            state = replace(client, deadline=Deadline.after(timeout_s / 2)).read_cluster()
            cluster = _CephCluster(client, state, inventory.ceph_cluster_id)
    return StorageTopology(
        _resolve_hosts(hosts, servers.result(), cluster, deadline),
        {} if cluster is None else {n: cluster.resolve_class(v) for n, v in volumes.items()},
        None if cluster is None else cluster.state,
    )


@dataclass(frozen=True, slots=True)
class _CephCluster:
    """The Ceph cluster of the inventory. `csi_id` is the CSI driver's name for it."""

    client: CephClient
    state: CephState
    csi_id: str | None

    def resolve_class(self, volumes: Iterable[CsiVolume | None]) -> StorageBacking:
        return merge_backings(map(self._resolve_csi_volume, volumes))

    def resolve_cinder_volume(self, volume: CinderVolume, backends: _Backends) -> StorageBacking:
        if isinstance(backends, str):
            return _build_failed(backends)
        if volume.backend not in backends:
            return _build_failed(f"Cinder did not report where backend {volume.backend} is")
        location = backends[volume.backend]
        if location is None:
            return _build_unlocated(f"Cinder backend {volume.backend} is not Ceph")
        if "fsid" in self.state.errors:
            return _build_failed(self.state.errors["fsid"])
        if location.fsid != self.state.fsid:
            return _build_unlocated(f"Cinder backend {volume.backend} is in another Ceph cluster")
        return self.client.resolve_image(location.pool, volume.image)

    def _resolve_csi_volume(self, volume: CsiVolume | None) -> StorageBacking:
        if volume is None:
            return _build_unlocated("the class or one of its volumes is not Ceph RBD, or names no pool")
        if volume.cluster_id not in (self.csi_id, self.state.fsid):
            if "fsid" in self.state.errors:
                return _build_failed(self.state.errors["fsid"])
            return _build_unlocated(
                f"clusterID {volume.cluster_id} is not the fsid {self.state.fsid}: if it is the"
                " same cluster, set stressor_ceph_cluster_id"
            )
        return merge_backings(
            self.client.resolve_image(choice.pool, volume.image, volume.namespace)
            if volume.image
            else self.client.resolve_new_image(choice.pool, choice.data_pool)
            for choice in volume.choices
        )


def _resolve_hosts(
    hosts: list[Host], servers: Mapping[str, NovaServer | str], cluster: _CephCluster | None, deadline: Deadline
) -> Mapping[str, StorageBacking]:
    clouds = {host.openstack_cloud for host in hosts if host.openstack_server}
    backends = {name: _list_backends(OpenStackClient(name, deadline)) for name in clouds if name and cluster}

    def resolve_host(host: Host) -> StorageBacking:
        disks = tuple(BackingDisk(pool, is_declared=True) for pool in host.ceph_pools)
        declared = StorageBacking(disks, frozenset(host.ceph_secondary_pools))
        server = servers.get(host.name)
        if server is None:
            return declared
        if isinstance(server, str):
            return _fill_disks(_build_failed(server), declared)
        cloud = OpenStackClient(host.openstack_cloud or "", deadline)
        parts = [
            _resolve_volume(volume_id, cloud, cluster, backends.get(cloud.name, {}), declared)
            for volume_id in server.volumes
        ]
        if server.has_local_disks is not False or not parts:
            parts.append(_resolve_local_disks(server, declared))
        # Declared pools that Cinder does not confirm still rule out DISJOINT.
        return merge_backings((*parts, StorageBacking(secondary_pools=declared.pools)))

    return run_on_hosts(resolve_host, hosts, OPENSTACK_CONCURRENCY)


def _list_backends(cloud: OpenStackClient) -> _Backends:
    try:
        return cloud.list_backend_pools()
    except StorageQueryError as error:
        return str(error)


def _resolve_volume(
    volume_id: str, cloud: OpenStackClient, cluster: _CephCluster | None, backends: _Backends, declared: StorageBacking
) -> StorageBacking:
    try:
        volume = cloud.get_volume(volume_id)
    except StorageQueryError as error:
        return _fill_disks(_build_failed(str(error)), declared)
    if not volume.backend:
        reason = (
            f"Cinder shows a volume's backend only to an administrator of {cloud.name}: use such"
            " an account, or remove stressor_openstack_server"
        )
        return _fill_disks(_build_failed(reason), declared)
    if cluster is None:
        backing = _fill_disks(_build_unlocated("stressor_ceph_conf is not set"), declared)
    else:
        backing = cluster.resolve_cinder_volume(volume, backends)
        backing = _fill_disks(backing, declared) if backing.query_failed else backing
    return _set_store(backing, f"Cinder's pool {volume.backend} of {cloud.name}")


def _resolve_local_disks(server: NovaServer, declared: StorageBacking) -> StorageBacking:
    """Return the disks that Nova itself provides. Only the inventory can name their pools."""
    if server.has_local_disks is None:
        reason = "Nova did not report whether the server has ephemeral or swap disks"
        return _fill_disks(_build_failed(reason), declared)
    if not server.hypervisors:
        return _fill_disks(_build_failed("Nova did not report the server's hypervisor"), declared)
    unnamed = _build_unlocated("Nova does not report the pools of its local disks: set stressor_ceph_pools")
    scope, hypervisor = min(server.hypervisors.items())
    store = f"Nova's disks on hypervisor {hypervisor} ({scope})"
    return _set_store(declared if declared.disks else unnamed, store)


def _build_unlocated(reason: str) -> StorageBacking:
    """Return a disk that the answers do not locate."""
    return StorageBacking((BackingDisk(),), gap=reason)


def _build_failed(error: str) -> StorageBacking:
    return StorageBacking((BackingDisk(),), gap=error, query_failed=True)


def _fill_disks(backing: StorageBacking, declared: StorageBacking) -> StorageBacking:
    """Replace a disk that was not located with the inventory's pools. They can prove SHARED, while the gap still rules
    out DISJOINT."""
    if backing.pools or not declared.disks:
        return backing
    return replace(backing, disks=declared.disks, secondary_pools=declared.secondary_pools)


def _set_store(backing: StorageBacking, store: str) -> StorageBacking:
    return replace(backing, disks=tuple(replace(disk, store=store) for disk in backing.disks))
