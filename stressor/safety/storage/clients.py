"""Read-only queries through the operator's `ceph`, `rbd` and `openstack` commands."""

import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from stressor.access.ssh.process import run_child
from stressor.access.ssh.query import run_on_hosts
from stressor.base.common.concurrency import Deadline
from stressor.base.common.supervisor import build_supervised_argv
from stressor.base.model.hosts import Host
from stressor.safety.storage import parse
from stressor.safety.storage.isolation import BackingDisk, CephState, StorageBacking
from stressor.safety.storage.parse import CinderVolume, NovaServer, RbdPool

# The clients run as local child processes, without a shell, and are killed at the deadline. They read their own
# configuration and secrets. Their stderr is discarded, because it may quote a configuration line.


class StorageQueryError(Exception):
    """A storage client returned no usable answer."""


def run_client_query[T](argv: Sequence[str], parse_output: Callable[[str], T | None], deadline: Deadline) -> T:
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

        def get_result[T](name: str, query: Future[T], empty: T) -> T:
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
        defaults, gap = cluster.data_pools | local.data_pools, ""
        if data_pool:
            choices = frozenset({data_pool})
        elif local.enforced:
            choices = local.data_pools or frozenset({pool})
        else:
            choices = defaults | {pool}
            # The driver's own ceph.conf cannot be read from here. Only the two settings above override it.
            gap = (
                f"the CSI driver's ceph.conf may send the writes of pool {pool} to another pool: use a StorageClass"
                f" with dataPool, or run `rbd config pool set {pool} rbd_default_data_pool {pool}`"
            )
        pools = defaults | cluster.journal_pools | local.journal_pools | {pool}
        return StorageBacking(tuple(BackingDisk(choice) for choice in sorted(choices)), pools - choices, gap)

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

    def _query_ceph[T](self, parse_output: Callable[[str], T | None], *args: str) -> T:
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
    return run_on_hosts(partial(_query_server, deadline=deadline), named, OPENSTACK_CONCURRENCY)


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
