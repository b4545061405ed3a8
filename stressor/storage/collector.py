"""Collect the storage behind load and etcd: mounts over SSH, and pools and volumes from Ceph and OpenStack."""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal, TypeVar

from stressor.common.concurrency import Deadline
from stressor.common.supervisor import build_supervised_argv
from stressor.model import Host, Inventory
from stressor.ssh.base import Completed, Remote
from stressor.ssh.process import run_child
from stressor.storage import parse
from stressor.storage.isolation import (
    BackingDisk,
    CephState,
    Mount,
    StorageBacking,
    StorageLocation,
    StorageTopology,
    merge_backings,
)
from stressor.storage.mounts import build_mounts_command, parse_mounts
from stressor.storage.parse import CinderVolume, CsiVolume, NovaServer, RbdPool

READ_DEADLINE_S = 15.0
T = TypeVar("T")
_Records = list[tuple[str, Mount | None]]


def read_load_mounts(
    locations: Iterable[StorageLocation], hosts: Iterable[Host], connect: Callable[[Host], Remote]
) -> dict[StorageLocation, Mount | None]:
    """Return the mount of each location, or None if it could not be read."""
    answers = _query_hosts("load", locations, hosts, connect)
    return {location: records[0][1] if records else None for location, records in answers.items()}


def read_etcd_mounts(
    locations: Iterable[StorageLocation], hosts: Iterable[Host], connect: Callable[[Host], Remote]
) -> dict[StorageLocation, Mount | None]:
    """Return the mount of each data directory, and of every other file system that holds an etcd's WAL or database on
    these hosts. None: it could not be read."""
    answers = _query_hosts("etcd", locations, hosts, connect)
    return dict(item for answer in answers.items() for item in _list_etcd_locations(*answer))


def _list_etcd_locations(
    location: StorageLocation, records: _Records | None
) -> Iterator[tuple[StorageLocation, Mount | None]]:
    if records is None:
        # Without etcd_data_dir, the search for running members is the query that failed.
        yield replace(location, path=location.path or "/proc"), None
        return
    devices, paths = set[str](), set[str]()
    if records and records[0][0] == location.path:
        (path, mount), *records = records
        yield location, mount
        devices.update([mount.device] if mount else [])
        paths.add(path)
    else:
        yield replace(location, path=None), None
    for path, mount in records:
        if mount is None or mount.device not in devices:
            # In different mount namespaces, the same path may be on different file systems.
            name = f"{path} ({mount.source if mount else 'unreadable'})" if path in paths else path
            yield StorageLocation(location.host, name, discovered=True), mount
            devices.update([mount.device] if mount else [])
            paths.add(name)


def _query_hosts(
    kind: Literal["load", "etcd"],
    locations: Iterable[StorageLocation],
    hosts: Iterable[Host],
    connect: Callable[[Host], Remote],
) -> dict[StorageLocation, _Records | None]:
    hosts_by_name = {host.name: host for host in hosts}

    def query(location: StorageLocation) -> _Records | None:
        if location.host not in hosts_by_name:
            return None
        with closing(connect(hosts_by_name[location.host])) as remote:
            outcome = remote.run(build_mounts_command(kind, location.path), deadline_s=READ_DEADLINE_S)
        if not isinstance(outcome, Completed) or outcome.returncode != 0:
            return None
        return parse_mounts(outcome.stdout.decode("utf-8", "replace"))

    unique = tuple(dict.fromkeys(locations))
    with ThreadPoolExecutor(max_workers=32) as pool:
        return dict(zip(unique, pool.map(query, unique), strict=True))


# The clients run as local child processes, without a shell, and are killed at the deadline. They read their own
# configuration and secrets. Their stderr is discarded, because it may quote a configuration line.


class StorageQueryError(Exception):
    """A storage client returned no usable answer."""


def run_client_query(argv: Sequence[str], parse_output: Callable[[str], T | None], deadline: Deadline) -> T:
    """Run a client and parse its output. Raise StorageQueryError if it is missing, fails, times out or prints something
    unexpected."""
    program = argv[0]
    try:
        process = run_child(build_supervised_argv(argv), b"", deadline)
    except OSError as error:
        raise StorageQueryError(f"`{program}` could not be started: {error.strerror}") from error
    if process.returncode is None:
        raise StorageQueryError(f"`{program}` timed out")
    if process.returncode != 0:
        raise StorageQueryError(
            f"`{program}` exited with status {process.returncode}; to see why, run: {shlex.join(argv)}"
        )
    parsed = parse_output(process.stdout.decode("utf-8", "replace"))
    if parsed is None:
        raise StorageQueryError(f"truncated or unexpected output from: {shlex.join(argv)}")
    return parsed


# Read-only Ceph queries through the operator's `ceph` and `rbd`.

CEPH_CONNECT_TIMEOUT_S = 10
"""By default `ceph` waits 300 s for unresponsive monitors (client_mount_timeout)."""
MAX_CLONE_DEPTH = 16
"""Cinder limits a chain of clones to five (rbd_max_clone_depth)."""
CEPH_CONCURRENCY = 3


@dataclass(frozen=True, slots=True)
class CephClient:
    """Runs `ceph` and `rbd` until `deadline`. `conf` is the path of a ceph.conf. `user` is a client name without
    `client.`, or None for the default."""

    conf: str
    user: str | None
    deadline: Deadline

    def read_cluster(self) -> CephState:
        """Query pools, rules and OSDs. A failed query does not discard the other answers."""
        with ThreadPoolExecutor(CEPH_CONCURRENCY, thread_name_prefix="ceph") as pool:
            fsid = pool.submit(self._query_ceph, parse.parse_fsid, "fsid")
            pools = pool.submit(self._query_ceph, parse.parse_pools, "osd", "pool", "ls", "detail")
            placements = pool.submit(self._query_ceph, parse.parse_placements, "pg", "dump", "pgs_brief")
            rules = pool.submit(self._query_ceph, parse.parse_crush_rules, "osd", "crush", "rule", "dump")
            tree = pool.submit(self._query_ceph, parse.parse_osd_tree, "osd", "tree")
            osds = pool.submit(self._query_ceph, parse.parse_osd_metadata, "osd", "metadata")
        errors = dict[str, str]()

        def get_result(name: str, query: Future[T], empty: T) -> T:
            try:
                return query.result()
            except StorageQueryError as error:
                errors[name] = str(error)
                return empty

        return CephState(
            get_result("fsid", fsid, ""),
            get_result("pools", pools, {}),
            get_result("rules", rules, {}),
            get_result("tree", tree, {}),
            get_result("placed", placements, {}),
            get_result("osds", osds, {}),
            errors,
        )

    def resolve_image(self, pool: str, name: str, namespace: str = "") -> StorageBacking:
        """Return the pool that takes an image's writes, and the pools of its header and parents.
        If the image cannot be read, its own pool counts as its data pool."""
        data_pool, pools = "", {pool}
        gap, failed = f"image {name} has more than {MAX_CLONE_DEPTH} ancestors", False
        for _ in range(MAX_CLONE_DEPTH):
            try:
                image = self._read_image(pool, name, namespace)
            except StorageQueryError as error:
                data_pool, gap, failed = data_pool or pool, str(error), True
                break
            data_pool = data_pool or image.data_pool
            pools |= {image.data_pool, image.parent[0] if image.parent else pool}
            if image.limitation or image.parent is None:
                gap = image.limitation and f"image {pool}/{name} {image.limitation}"
                break
            (pool, name), namespace = image.parent, ""
        return StorageBacking((BackingDisk(data_pool),), frozenset(pools - {data_pool}), gap, failed)

    def resolve_new_image(self, pool: str, data_pool: str) -> StorageBacking:
        """Return where an image would be that is created in `pool`, with `data_pool` if not empty.
        Otherwise a setting of the pool or of any client may assign a data pool."""
        try:
            cluster = self._query_ceph(parse.parse_cluster_defaults, "config", "dump")
            local = self._read_pool_defaults(pool)
        except StorageQueryError as error:
            return StorageBacking((BackingDisk(data_pool or pool),), frozenset({pool}), str(error), True)
        defaults = cluster.data_pools | local.data_pools
        if data_pool:
            choices = frozenset({data_pool})
        elif local.enforced:
            choices = local.data_pools or frozenset({pool})
        else:
            choices = defaults | {pool}
        pools = defaults | cluster.journal_pools | local.journal_pools | {pool}
        return StorageBacking(tuple(BackingDisk(choice) for choice in sorted(choices)), pools - choices)

    def _read_pool_defaults(self, pool: str) -> parse.ImageDefaults:
        if pool.startswith("-"):
            raise StorageQueryError(f"`rbd` would parse the pool name {pool} as an option")
        argv = ("rbd", *self._build_auth_args(), "config", "pool", "list", "--format=json", pool)
        return run_client_query(argv, parse.parse_pool_defaults, self.deadline)

    def _read_image(self, pool: str, name: str, namespace: str) -> parse.RbdImage:
        scope = (f"--namespace={namespace}",) if namespace else ()
        spec = (f"--pool={pool}", *scope, f"--image={name}", "--format=json")
        argv = ("rbd", *self._build_auth_args(), "info", *spec)
        return run_client_query(argv, partial(parse.parse_image_info, pool=pool), self.deadline)

    def _query_ceph(self, parse_output: Callable[[str], T | None], *args: str) -> T:
        argv = ("ceph", *self._build_auth_args(), f"--connect-timeout={CEPH_CONNECT_TIMEOUT_S}", "--format=json", *args)
        return run_client_query(argv, parse_output, self.deadline)

    def _build_auth_args(self) -> tuple[str, ...]:
        return (f"--conf={self.conf}", *(() if self.user is None else (f"--id={self.user}",)))


# Nova and Cinder queries through the operator's `openstack`.

OPENSTACK_CONCURRENCY = 4
"""Each call starts a Python process, which uses a core for a second or two."""


@dataclass(frozen=True, slots=True)
class OpenStackClient:
    """Queries one entry of clouds.yaml until `deadline`. Every query may raise StorageQueryError."""

    name: str
    deadline: Deadline

    def get_server(self, server_id: str) -> NovaServer:
        """Query Nova for a server."""
        args = (f"--os-compute-api-version={parse.NOVA_API_VERSION}", "server", "show", "-f", "json", server_id)
        return run_client_query(self._build_command(*args), partial(parse.parse_server, cloud=self.name), self.deadline)

    def get_volume(self, volume_id: str) -> CinderVolume:
        """Query Cinder for a volume."""
        args = ("volume", "show", "-f", "json", volume_id)
        return run_client_query(self._build_command(*args), parse.parse_volume, self.deadline)

    def list_backend_pools(self) -> Mapping[str, RbdPool | None]:
        """Return Cinder's backend pools. This needs the admin role."""
        args = ("volume", "backend", "pool", "list", "--long", "-f", "json")
        return run_client_query(self._build_command(*args), _parse_backend_pools, self.deadline)

    def _build_command(self, *args: str) -> tuple[str, ...]:
        return ("openstack", f"--os-cloud={self.name}", *args)


def query_servers(hosts: Iterable[Host], deadline: Deadline) -> Mapping[str, NovaServer | str]:
    """Return the server, or an error message, for each host that has a server id in the inventory."""
    named = [host for host in hosts if host.openstack_server]
    with ThreadPoolExecutor(OPENSTACK_CONCURRENCY, thread_name_prefix="nova") as pool:
        results = pool.map(partial(_query_server, deadline=deadline), named)
        return {host.name: server for host, server in zip(named, results, strict=True)}


def _parse_backend_pools(text: str) -> Mapping[str, RbdPool | None] | None:
    if parse.is_from_old_client(text):
        raise StorageQueryError(
            "`openstack volume backend pool list --long` printed no Capabilities column: install"
            f" python-openstackclient {parse.MIN_CLIENT_VERSION} or newer"
        )
    return parse.parse_rbd_backends(text)


def _query_server(host: Host, deadline: Deadline) -> NovaServer | str:
    if host.openstack_cloud is None or host.openstack_server is None:
        return "stressor_openstack_cloud is not set"
    try:
        return OpenStackClient(host.openstack_cloud, deadline).get_server(host.openstack_server)
    except StorageQueryError as error:
        return str(error)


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

    with ThreadPoolExecutor(OPENSTACK_CONCURRENCY, thread_name_prefix="cinder") as pool:
        return dict(zip((host.name for host in hosts), pool.map(resolve_host, hosts), strict=True))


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
