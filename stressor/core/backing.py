"""Answers from Ceph, Cinder and Nova refine what the hosts report. Any source can prove SHARED; only Ceph can prove
DISJOINT."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from itertools import product

from stressor.core import osds, placement
from stressor.core.osds import Ceph
from stressor.core.placement import Finding, Isolation, Mount, Place, Verdict

OF_OTHERS = ("/rbd", "/nbd", "/loop", "/drbd", "/ublk", "/session", "/rport-", "/nvme-fabrics")
"""Parts of the sysfs path of a device that the host created or reaches over a network (iSCSI, Fibre Channel)."""
FABRICS = ("tcp", "rdma", "fc", "loop")
"""NVMe transports that are not a local bus (`transport` in /sys/class/nvme)."""
POOL_LIST_HINT = "in stressor_ceph_pools, move pools that take no writes of load or etcd to `parents` or `other`"


@dataclass(frozen=True, slots=True)
class Disk:
    """A disk or volume. `data_pool` is the Ceph pool that takes its writes. `store` names a set of
    physical disks outside of Ceph's terms, such as a Cinder backend pool. Empty means unknown.
    `is_declared`: only the inventory names the pool, so it may be that of a parent image."""

    data_pool: str = ""
    store: str = ""
    is_declared: bool = False


@dataclass(frozen=True, slots=True)
class Backing:
    """The storage behind a host or a StorageClass.

    `disks` are alternatives: a path is on one of them, and which one is not known.
    `secondary_pools` hold parent images or metadata. They can rule out DISJOINT, but cannot prove
    SHARED. `gap` says why there may be more pools, and `query_failed` that a failure is the cause.
    """

    disks: tuple[Disk, ...] = ()
    secondary_pools: frozenset[str] = frozenset()
    gap: str = ""
    query_failed: bool = False

    @property
    def pools(self) -> frozenset[str]:
        """Every pool that is known to take part in I/O."""
        return self.secondary_pools | {disk.data_pool for disk in self.disks if disk.data_pool}


@dataclass(frozen=True, slots=True)
class Storage:
    """The answers of all storage systems. A host or class is absent, and `ceph` is None, if the
    inventory does not say where to query it."""

    hosts: Mapping[str, Backing] = field(default_factory=dict)
    classes: Mapping[str, Backing] = field(default_factory=dict)
    ceph: Ceph | None = None

    def behind(self, place: Place) -> Backing | None:
        """Return the storage behind `location`, if known."""
        if place.storage_class is not None:
            return self.classes.get(place.storage_class)
        return self.hosts.get(place.host)


def merge_backings(parts: Iterable[Backing]) -> Backing:
    """Combine alternatives. Of several gaps, that of a failed query is reported."""
    parts = tuple(parts)
    gaps = sorted((part for part in parts if part.gap), key=lambda part: not part.query_failed)
    return Backing(
        tuple(dict.fromkeys(disk for part in parts for disk in part.disks)),
        frozenset().union(*(part.secondary_pools for part in parts)),
        gaps[0].gap if gaps else "",
        any(part.query_failed for part in parts),
    )


def compare(
    load: Mapping[Place, Mount | None], etcd: Mapping[Place, Mount | None], storage: Storage
) -> tuple[Finding, ...]:
    """Compare the mounts, then refine each unknown pair with the answers of the storage systems."""
    findings = []
    pairs = product(load.items(), etcd.items())
    for finding, (here, there) in zip(placement.compare(load, etcd), pairs, strict=True):
        refined = _refine_finding(finding, *here, *there, storage)
        if (place := there[0]).discovered:
            refined = replace(refined, why=f"{refined.why}; etcd path: {place.path}")
        findings.append(refined)
    return tuple(findings)


def compare_backings(load: Backing, etcd: Backing, ceph: Ceph | None) -> Verdict:
    """SHARED if the writes share storage whichever disks are used, or every declared pool does.
    DISJOINT if nothing is missing and no pool of one side can share with a pool of the other."""
    by_pools = {pair: osds.compare_pools(*pair, ceph) for pair in product(sorted(load.pools), sorted(etcd.pools))}
    writes = [_compare_disks(*pair, by_pools) for pair in product(load.disks, etcd.disks)]
    shared = [verdict for verdict in writes if verdict.isolation is Isolation.SHARED]
    if shared and len(shared) == len(writes):
        return shared[0]
    if shared and _is_every_pool_shared(load, etcd, by_pools):
        why = f"every listed pool shares with the other host: {_join_reasons(shared, 'and')}"
        return Verdict(Isolation.SHARED, f"{why}; {POOL_LIST_HINT}")
    gaps = [
        Verdict(Isolation.UNKNOWN, f"{side}: {backing.gap or 'none is known'}", backing.query_failed)
        for side, backing in (("the load's disks", load), ("etcd's disks", etcd))
        if backing.gap or not backing.disks
    ]
    if failures := [verdict for verdict in (*gaps, *writes) if verdict.query_failed]:
        return failures[0]
    if shared:
        why = f"perhaps shared, depending on the disk: {_join_reasons(shared, 'or')}"
        if _has_pool_list(load) or _has_pool_list(etcd):
            why += f"; {POOL_LIST_HINT}"
        return Verdict(Isolation.UNKNOWN, why)
    for verdict in (*gaps, *writes, *by_pools.values()):
        if verdict.isolation is Isolation.SHARED:
            return Verdict(Isolation.UNKNOWN, f"parent images, metadata or other disks: {verdict.why}")
        if verdict.isolation is Isolation.UNKNOWN:
            return Verdict(Isolation.UNKNOWN, verdict.why)
    return writes[0]


def _join_reasons(verdicts: Iterable[Verdict], conjunction: str) -> str:
    return f"; {conjunction} ".join(list(dict.fromkeys(verdict.why for verdict in verdicts))[:2])


def _has_pool_list(backing: Backing) -> bool:
    return len(backing.disks) > 1 and all(disk.is_declared for disk in backing.disks)


def _is_every_pool_shared(load: Backing, etcd: Backing, by_pools: Mapping[tuple[str, str], Verdict]) -> bool:
    """Whether neither side has a pool to itself. A list in the inventory does not say which pool takes the writes, and
    its pools are usually in use together: `[vms, images]`."""
    if any(len(side.disks) > 1 and not _has_pool_list(side) for side in (load, etcd)):
        return False
    pairs = [pair for pair, verdict in by_pools.items() if verdict.isolation is Isolation.SHARED]
    return all(
        disk.data_pool in {pair[index] for pair in pairs}
        for index, side in enumerate((load, etcd))
        for disk in side.disks
    )


def _compare_disks(load: Disk, etcd: Disk, by_pools: Mapping[tuple[str, str], Verdict]) -> Verdict:
    if load.store and load.store == etcd.store:
        return Verdict(Isolation.SHARED, f"both on {load.store}")
    unknown = Verdict(Isolation.UNKNOWN, "the Ceph pool of a disk is not known")
    return by_pools.get((load.data_pool, etcd.data_pool), unknown)


def _refine_finding(
    finding: Finding,
    load_place: Place,
    load_mount: Mount | None,
    etcd_place: Place,
    etcd_mount: Mount | None,
    storage: Storage,
) -> Finding:
    if finding.isolation is not Isolation.UNKNOWN or finding.query_failed:
        return finding
    load, etcd = storage.behind(load_place), storage.behind(etcd_place)
    if load is None and (etcd is None or load_place.storage_class is not None):
        return finding
    if load is None or etcd is None:
        side = "the load's disks" if load is None else "etcd's disks"
        return replace(finding, why=f"{side}: no Ceph pool is named for them (stressor_ceph_pools)")
    if etcd_place.path is None:
        return finding
    verdict = compare_backings(load, etcd, storage.ceph)
    mounts = ((load_place, load_mount), (etcd_place, etcd_mount))
    unreadable = [_is_unreadable(*pair) for pair in mounts]
    if doubts := [doubt for pair in mounts if (doubt := _elsewhere(*pair))]:
        # A mount that could not be read may be on the host's own disks, where `verdict` holds.
        refused = verdict.isolation is Isolation.SHARED or verdict.query_failed
        return replace(finding, why=doubts[0], query_failed=refused and any(unreadable))
    return replace(finding, isolation=verdict.isolation, why=verdict.why, query_failed=verdict.query_failed)


def _is_unreadable(place: Place, mount: Mount | None) -> bool:
    """Whether the host did not report the mount, or the disks below its block device."""
    if place.storage_class is not None:
        return False
    return mount is None or (mount.source.startswith("/dev/") and not mount.below)


def _elsewhere(place: Place, mount: Mount | None) -> str:
    """Return why the location may not be on the host's own disks, or an empty string if it is."""
    if place.storage_class is not None:
        return ""
    if mount is None:
        return f"the mount on {place.host} could not be read"
    where = f"{mount.source} on {place.host}"
    if not mount.source.startswith("/dev/"):
        return f"{where} is not a local block device"
    if not mount.below:
        return f"lsblk does not report the disk behind {where}"
    far = (one for one in mount.below if one in FABRICS or any(part in one for part in OF_OTHERS))
    found = next(far, "")
    return found and f"{where} is not a local block device: it is backed by {found}"
