"""Ceph pools can share OSDs, and Ceph moves placement groups wherever the CRUSH rule allows. So two pools are disjoint
only if their rules cannot choose a common disk or machine."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from stressor.core.placement import Isolation, IsolationVerdict

MAX_NAMES_LISTED = 6
VIRTUAL_DISK_NAMES = (
    *("qemu", "virtio", "vmware", "vbox", "msft", "microsoft", "virtual", "nutanix"),
    *("amazon", "google", "nvme_card"),
)
"""Parts of the ids of virtual disks. They may appear anywhere in VENDOR_MODEL_SERIAL: the vendor of
a SATA disk is `ATA`. Such an id does not identify a physical disk, and repeats across machines."""


@dataclass(frozen=True, slots=True)
class CephPool:
    """A Ceph pool. `tiered`: another pool is its cache."""

    pool_id: int
    rule: int
    pg_count: int
    tiered: bool = False


@dataclass(frozen=True, slots=True)
class CrushTake:
    """The start of a CRUSH rule: a bucket, and optionally a device class."""

    bucket: str
    device_class: str | None = None


@dataclass(frozen=True, slots=True)
class CrushNode:
    """A CRUSH bucket, or an OSD (id 0 or above, no children)."""

    name: str
    children: tuple[int, ...] = ()
    device_class: str | None = None


@dataclass(frozen=True, slots=True)
class PoolPlacement:
    """The placement groups of a pool that were reported, and the OSDs that they are on or are to
    move to. `complete` is False if a group has no OSD, or if the manager is not ready."""

    pg_count: int
    osds: frozenset[int]
    complete: bool = True


@dataclass(frozen=True, slots=True)
class Osd:
    """The machine and the physical disks of an OSD, its journal's included. Empty: unknown."""

    machine: str
    disks: frozenset[str]


@dataclass(frozen=True, slots=True)
class CephState:
    """The state of a Ceph cluster. `placements` is by pool id. The field of a failed query is empty, and `errors` has
    its message."""

    fsid: str
    pools: Mapping[str, CephPool]
    rules: Mapping[int, tuple[CrushTake, ...]]
    tree: Mapping[int, CrushNode]
    placements: Mapping[int, PoolPlacement]
    osds: Mapping[int, Osd]
    errors: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _PoolOsds:
    """The OSDs that a pool uses now, and all that its CRUSH rule allows."""

    pool: str
    current: frozenset[int]
    possible: frozenset[int]


def compare_pools(first: str, second: str, ceph: CephState | None) -> IsolationVerdict:
    """Compare two pools. Whatever answers arrived can prove SHARED; DISJOINT needs all of them.
    `ceph` is None if the inventory names no Ceph cluster."""
    if first == second:
        return IsolationVerdict(Isolation.SHARED, f"both in Ceph pool {first}")
    if ceph is None:
        reason = f"pools {first} and {second} cannot be compared: stressor_ceph_conf is not set"
        return IsolationVerdict(Isolation.UNKNOWN, reason)
    if sharing := _find_sharing(first, second, ceph):
        return IsolationVerdict(Isolation.SHARED, sharing)
    if missing := _find_missing_answer(first, ceph) or _find_missing_answer(second, ceph):
        reason = f"pools {first} and {second} cannot be compared: {missing}"
        return IsolationVerdict(Isolation.UNKNOWN, reason, query_failed=True)
    resolved = (_resolve_pool_osds(first, ceph), _resolve_pool_osds(second, ceph))
    if unsupported := [pool_osds for pool_osds in resolved if isinstance(pool_osds, str)]:
        return IsolationVerdict(Isolation.UNKNOWN, unsupported[0])
    first_osds, second_osds = (pool_osds for pool_osds in resolved if isinstance(pool_osds, _PoolOsds))
    if risk := next(_find_sharing_risks(first_osds, second_osds, ceph), None):
        return IsolationVerdict(Isolation.UNKNOWN, risk)
    descriptions = (
        f"pool {pool_osds.pool} can only be on {_format_osds(pool_osds.possible)}"
        for pool_osds in (first_osds, second_osds)
    )
    return IsolationVerdict(Isolation.DISJOINT, f"by Ceph's CRUSH rules {', '.join(descriptions)}")


def _find_sharing(first: str, second: str, ceph: CephState) -> str | None:
    """Describe an OSD that both pools use now, or a disk that carries an OSD of each."""
    pools = f"pools {first} and {second}"
    first_osds, second_osds = _get_current_osds(first, ceph), _get_current_osds(second, ceph)
    if common := first_osds & second_osds:
        return f"{pools} are both on {_format_osds(common)} (ceph pg ls-by-pool {second})"
    if disks := _collect_disks(first_osds, ceph) & _collect_disks(second_osds, ceph):
        return f"{pools} have OSDs on one disk, {_format_names(sorted(disks))} (ceph osd metadata)"
    return None


def _get_current_osds(name: str, ceph: CephState) -> frozenset[int]:
    pool = ceph.pools.get(name)
    placement = None if pool is None else ceph.placements.get(pool.pool_id)
    return frozenset() if placement is None else placement.osds


def _find_missing_answer(name: str, ceph: CephState) -> str | None:
    """Describe a failed query, or what the answers omit about the pool."""
    if ceph.errors:
        return next(iter(ceph.errors.values()))
    pool = ceph.pools.get(name)
    if pool is None:
        return f"this Ceph has no pool {name}"
    placement = ceph.placements.get(pool.pool_id)
    if placement is None or not placement.complete or placement.pg_count < pool.pg_count:
        return f"not all placement groups of pool {name} were reported with their OSDs"
    if absent := placement.osds - ceph.osds.keys():
        return f"ceph osd metadata does not list {_format_osds(absent)}"
    return None


def _find_sharing_risks(first: _PoolOsds, second: _PoolOsds, ceph: CephState) -> Iterator[str]:
    """Yield the reasons why the pools may share hardware, now or later."""
    pools = f"pools {first.pool} and {second.pool}"
    if common := first.possible & second.possible:
        yield f"{pools} are separate now, but CRUSH may place both on {_format_osds(common)}"
    either = first.possible | second.possible
    if nameless := {osd for osd in either if not _has_physical_disk_ids(ceph.osds.get(osd))}:
        yield f"{pools}: ceph osd metadata does not identify the disk behind {_format_osds(nameless)}"
    if disks := _collect_disks(first.possible, ceph) & _collect_disks(second.possible, ceph):
        yield f"{pools} are separate now, but both may move to {_format_names(sorted(disks))}"
    if machines := _collect_machines(first.possible, ceph) & _collect_machines(second.possible, ceph):
        names = _format_names(sorted(machines))
        yield f"{pools} have separate disks in the same machine, {names}, and share its controller"


def _has_physical_disk_ids(osd: Osd | None) -> bool:
    if osd is None or not osd.machine or not osd.disks:
        return False
    return not any(map(_is_virtual, osd.disks))


def _is_virtual(disk: str) -> bool:
    return any(name in disk.lower() for name in VIRTUAL_DISK_NAMES)


def _collect_disks(osds: Iterable[int], ceph: CephState) -> set[str]:
    listed = [ceph.osds[osd] for osd in osds if osd in ceph.osds]
    real = {disk for osd in listed for disk in osd.disks if not _is_virtual(disk)}
    virtual = ((osd.machine, disk) for osd in listed for disk in osd.disks if _is_virtual(disk))
    return real | {f"{disk} of {machine}" for machine, disk in virtual if machine}


def _collect_machines(osds: frozenset[int], ceph: CephState) -> set[str]:
    """Return host names from both the OSD metadata and the CRUSH buckets, because one machine can have two names after
    a rename or with containerised OSDs."""
    buckets = {node.name for node in ceph.tree.values() if osds.intersection(node.children)}
    return buckets | {ceph.osds[osd].machine for osd in osds if osd in ceph.osds}


def _resolve_pool_osds(name: str, ceph: CephState) -> _PoolOsds | str:
    """The OSDs of a pool, or why they are not known."""
    pool = ceph.pools[name]
    if pool.tiered:
        return f"pool {name} has a cache tier, whose disks are not checked"
    placement = ceph.placements[pool.pool_id]
    reachable = [_find_reachable_osds(take, ceph) for take in ceph.rules.get(pool.rule, ())]
    if not reachable or not all(reachable):
        return f"CRUSH rule {pool.rule} of pool {name} could not be resolved to OSDs"
    return _PoolOsds(name, placement.osds, placement.osds.union(*reachable))


def _find_reachable_osds(take: CrushTake, ceph: CephState) -> frozenset[int]:
    """Return the OSDs under the bucket whose device class matches or is unknown."""
    seen = {number for number, node in ceph.tree.items() if node.name == take.bucket}
    pending = list(seen)
    while pending:
        number = pending.pop()
        if number < 0 and number not in ceph.tree:
            return frozenset()  # The OSDs of a bucket that is not listed could be any.
        node = ceph.tree.get(number, CrushNode(""))
        new = set(node.children) - seen
        seen |= new
        pending += new
    wanted = (None, take.device_class)
    classes = {number: ceph.tree.get(number, CrushNode("")).device_class for number in seen}
    return frozenset(
        number
        for number, device_class in classes.items()
        if number >= 0 and (take.device_class is None or device_class in wanted)
    )


def _format_osds(osds: Iterable[int]) -> str:
    return _format_names([f"osd.{osd}" for osd in sorted(osds)])


def _format_names(names: list[str]) -> str:
    more = len(names) - MAX_NAMES_LISTED
    return ", ".join(names[:MAX_NAMES_LISTED]) + (f" and {more} more" if more > 0 else "")
