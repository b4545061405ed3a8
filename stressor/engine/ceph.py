"""Read-only Ceph queries through the operator's `ceph` and `rbd`."""

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from stressor.core.backing import Backing, Disk
from stressor.core.osds import Ceph
from stressor.engine.own_clients import Silent, ask
from stressor.probes import ceph as probe
from stressor.remote.deadline import Deadline

CONNECT_S = 10
"""By default `ceph` waits 300 s for unresponsive monitors (client_mount_timeout)."""
IMAGES_MOST = 16
"""Cinder limits a chain of clones to five (rbd_max_clone_depth)."""
AT_ONCE = 3
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class CephClient:
    """Runs `ceph` and `rbd` until `deadline`. `conf` is the path of a ceph.conf. `user` is a client name without
    `client.`, or None for the default."""

    conf: str
    user: str | None
    deadline: Deadline

    def read_cluster(self) -> Ceph:
        """Query pools, rules and OSDs. A failed query does not discard the other answers."""
        with ThreadPoolExecutor(AT_ONCE, thread_name_prefix="ceph") as pool:
            fsid = pool.submit(self._ask, probe.fsid, "fsid")
            pools = pool.submit(self._ask, probe.pools, "osd", "pool", "ls", "detail")
            placed = pool.submit(self._ask, probe.placed, "pg", "dump", "pgs_brief")
            rules = pool.submit(self._ask, probe.rules, "osd", "crush", "rule", "dump")
            tree = pool.submit(self._ask, probe.tree, "osd", "tree")
            osds = pool.submit(self._ask, probe.osds, "osd", "metadata")
        errors = dict[str, str]()

        def get_result(name: str, query: Future[T], empty: T) -> T:
            try:
                return query.result()
            except Silent as error:
                errors[name] = str(error)
                return empty

        return Ceph(
            get_result("fsid", fsid, ""),
            get_result("pools", pools, {}),
            get_result("rules", rules, {}),
            get_result("tree", tree, {}),
            get_result("placed", placed, {}),
            get_result("osds", osds, {}),
            errors,
        )

    def resolve_image(self, pool: str, name: str, namespace: str = "") -> Backing:
        """Return the pool that takes an image's writes, and the pools of its header and parents.
        If the image cannot be read, its own pool counts as its data pool."""
        data_pool, pools = "", {pool}
        gap, failed = f"image {name} has more than {IMAGES_MOST} ancestors", False
        for _ in range(IMAGES_MOST):
            try:
                image = self._read_image(pool, name, namespace)
            except Silent as error:
                data_pool, gap, failed = data_pool or pool, str(error), True
                break
            data_pool = data_pool or image.data_pool
            pools |= {image.data_pool, image.parent[0] if image.parent else pool}
            if image.limitation or image.parent is None:
                gap = image.limitation and f"image {pool}/{name} {image.limitation}"
                break
            (pool, name), namespace = image.parent, ""
        return Backing((Disk(data_pool),), frozenset(pools - {data_pool}), gap, failed)

    def resolve_new_image(self, pool: str, data_pool: str) -> Backing:
        """Return where an image would be that is created in `pool`, with `data_pool` if not empty.
        Otherwise a setting of the pool or of any client may assign a data pool."""
        try:
            cluster = self._ask(probe.parse_cluster_defaults, "config", "dump")
            local = self._read_pool_defaults(pool)
        except Silent as error:
            return Backing((Disk(data_pool or pool),), frozenset({pool}), str(error), True)
        defaults = cluster.data_pools | local.data_pools
        if data_pool:
            choices = frozenset({data_pool})
        elif local.enforced:
            choices = local.data_pools or frozenset({pool})
        else:
            choices = defaults | {pool}
        pools = defaults | cluster.journal_pools | local.journal_pools | {pool}
        return Backing(tuple(Disk(choice) for choice in sorted(choices)), pools - choices)

    def _read_pool_defaults(self, pool: str) -> probe.ImageDefaults:
        if pool.startswith("-"):
            raise Silent(f"`rbd` would parse the pool name {pool} as an option")
        argv = ("rbd", *self._login(), "config", "pool", "list", "--format=json", pool)
        return ask(argv, probe.parse_pool_defaults, self.deadline)

    def _read_image(self, pool: str, name: str, namespace: str) -> probe.Image:
        scope = (f"--namespace={namespace}",) if namespace else ()
        spec = (f"--pool={pool}", *scope, f"--image={name}", "--format=json")
        argv = ("rbd", *self._login(), "info", *spec)
        return ask(argv, partial(probe.image, pool=pool), self.deadline)

    def _ask(self, parse: Callable[[str], T | None], *words: str) -> T:
        argv = ("ceph", *self._login(), f"--connect-timeout={CONNECT_S}", "--format=json", *words)
        return ask(argv, parse, self.deadline)

    def _login(self) -> tuple[str, ...]:
        return (f"--conf={self.conf}", *(() if self.user is None else (f"--id={self.user}",)))
