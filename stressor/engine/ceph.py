"""Read-only Ceph queries through the operator's `ceph` and `rbd`."""

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from stressor.common.concurrency import Deadline
from stressor.core.backing import BackingDisk, StorageBacking
from stressor.core.osds import CephState
from stressor.engine.own_clients import StorageQueryError, run_client_query
from stressor.probes import ceph as probe

CEPH_CONNECT_TIMEOUT_S = 10
"""By default `ceph` waits 300 s for unresponsive monitors (client_mount_timeout)."""
MAX_CLONE_DEPTH = 16
"""Cinder limits a chain of clones to five (rbd_max_clone_depth)."""
CEPH_CONCURRENCY = 3
T = TypeVar("T")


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
            fsid = pool.submit(self._query_ceph, probe.parse_fsid, "fsid")
            pools = pool.submit(self._query_ceph, probe.parse_pools, "osd", "pool", "ls", "detail")
            placements = pool.submit(self._query_ceph, probe.parse_placements, "pg", "dump", "pgs_brief")
            rules = pool.submit(self._query_ceph, probe.parse_crush_rules, "osd", "crush", "rule", "dump")
            tree = pool.submit(self._query_ceph, probe.parse_osd_tree, "osd", "tree")
            osds = pool.submit(self._query_ceph, probe.parse_osd_metadata, "osd", "metadata")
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
            cluster = self._query_ceph(probe.parse_cluster_defaults, "config", "dump")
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

    def _read_pool_defaults(self, pool: str) -> probe.ImageDefaults:
        if pool.startswith("-"):
            raise StorageQueryError(f"`rbd` would parse the pool name {pool} as an option")
        argv = ("rbd", *self._build_auth_args(), "config", "pool", "list", "--format=json", pool)
        return run_client_query(argv, probe.parse_pool_defaults, self.deadline)

    def _read_image(self, pool: str, name: str, namespace: str) -> probe.RbdImage:
        scope = (f"--namespace={namespace}",) if namespace else ()
        spec = (f"--pool={pool}", *scope, f"--image={name}", "--format=json")
        argv = ("rbd", *self._build_auth_args(), "info", *spec)
        return run_client_query(argv, partial(probe.parse_image_info, pool=pool), self.deadline)

    def _query_ceph(self, parse: Callable[[str], T | None], *args: str) -> T:
        argv = ("ceph", *self._build_auth_args(), f"--connect-timeout={CEPH_CONNECT_TIMEOUT_S}", "--format=json", *args)
        return run_client_query(argv, parse, self.deadline)

    def _build_auth_args(self) -> tuple[str, ...]:
        return (f"--conf={self.conf}", *(() if self.user is None else (f"--id={self.user}",)))
