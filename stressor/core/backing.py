"""Answers from Ceph, Cinder and Nova refine what the hosts report. Any source can prove SHARED; only Ceph can prove
DISJOINT."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from itertools import product

from stressor.core import osds, placement
from stressor.core.osds import CephState
from stressor.core.placement import Isolation, IsolationFinding, IsolationVerdict, Mount, StorageLocation

NON_LOCAL_DEVICE_MARKERS = ("/rbd", "/nbd", "/loop", "/drbd", "/ublk", "/session", "/rport-", "/nvme-fabrics")
"""Parts of the sysfs path of a device that the host created or reaches over a network (iSCSI, Fibre Channel)."""
NVME_FABRIC_TRANSPORTS = ("tcp", "rdma", "fc", "loop")
"""NVMe transports that are not a local bus (`transport` in /sys/class/nvme)."""
POOL_LIST_HINT = "in stressor_ceph_pools, move pools that take no writes of load or etcd to `parents` or `other`"


@dataclass(frozen=True, slots=True)
class BackingDisk:
    """A disk or volume. `data_pool` is the Ceph pool that takes its writes. `store` names a set of
    physical disks outside of Ceph's terms, such as a Cinder backend pool. Empty means unknown.
    `is_declared`: only the inventory names the pool, so it may be that of a parent image."""

    data_pool: str = ""
    store: str = ""
    is_declared: bool = False


@dataclass(frozen=True, slots=True)
class StorageBacking:
    """The storage behind a host or a StorageClass.

    `disks` are alternatives: a path is on one of them, and which one is not known.
    `secondary_pools` hold parent images or metadata. They can rule out DISJOINT, but cannot prove
    SHARED. `gap` says why there may be more pools, and `query_failed` that a failure is the cause.
    """

    disks: tuple[BackingDisk, ...] = ()
    secondary_pools: frozenset[str] = frozenset()
    gap: str = ""
    query_failed: bool = False

    @property
    def pools(self) -> frozenset[str]:
        """Every pool that is known to take part in I/O."""
        return self.secondary_pools | {disk.data_pool for disk in self.disks if disk.data_pool}


@dataclass(frozen=True, slots=True)
class StorageTopology:
    """The answers of all storage systems. A host or class is absent, and `ceph` is None, if the
    inventory does not say where to query it."""

    hosts: Mapping[str, StorageBacking] = field(default_factory=dict)
    classes: Mapping[str, StorageBacking] = field(default_factory=dict)
    ceph: CephState | None = None

    def get_backing(self, location: StorageLocation) -> StorageBacking | None:
        """Return the storage behind `location`, if known."""
        if location.storage_class is not None:
            return self.classes.get(location.storage_class)
        return self.hosts.get(location.host)


def merge_backings(parts: Iterable[StorageBacking]) -> StorageBacking:
    """Combine alternatives. Of several gaps, that of a failed query is reported."""
    parts = tuple(parts)
    gaps = sorted((part for part in parts if part.gap), key=lambda part: not part.query_failed)
    return StorageBacking(
        tuple(dict.fromkeys(disk for part in parts for disk in part.disks)),
        frozenset().union(*(part.secondary_pools for part in parts)),
        gaps[0].gap if gaps else "",
        any(part.query_failed for part in parts),
    )


def compare_storage(
    load: Mapping[StorageLocation, Mount | None], etcd: Mapping[StorageLocation, Mount | None], storage: StorageTopology
) -> tuple[IsolationFinding, ...]:
    """Compare the mounts, then refine each unknown pair with the answers of the storage systems."""
    findings = []
    pairs = product(load.items(), etcd.items())
    for finding, (load_item, etcd_item) in zip(placement.compare_mounts(load, etcd), pairs, strict=True):
        refined = _refine_finding(finding, *load_item, *etcd_item, storage)
        if (location := etcd_item[0]).discovered:
            refined = replace(refined, reason=f"{refined.reason}; etcd path: {location.path}")
        findings.append(refined)
    return tuple(findings)


def compare_backings(load: StorageBacking, etcd: StorageBacking, ceph: CephState | None) -> IsolationVerdict:
    """SHARED if the writes share storage whichever disks are used, or every declared pool does.
    DISJOINT if nothing is missing and no pool of one side can share with a pool of the other."""
    by_pools = {pair: osds.compare_pools(*pair, ceph) for pair in product(sorted(load.pools), sorted(etcd.pools))}
    writes = [_compare_disks(*pair, by_pools) for pair in product(load.disks, etcd.disks)]
    shared = [verdict for verdict in writes if verdict.isolation is Isolation.SHARED]
    if shared and len(shared) == len(writes):
        return shared[0]
    if shared and _is_every_pool_shared(load, etcd, by_pools):
        reason = f"every listed pool shares with the other host: {_join_reasons(shared, 'and')}"
        return IsolationVerdict(Isolation.SHARED, f"{reason}; {POOL_LIST_HINT}")
    gaps = [
        IsolationVerdict(Isolation.UNKNOWN, f"{side}: {backing.gap or 'none is known'}", backing.query_failed)
        for side, backing in (("the load's disks", load), ("etcd's disks", etcd))
        if backing.gap or not backing.disks
    ]
    if failures := [verdict for verdict in (*gaps, *writes) if verdict.query_failed]:
        return failures[0]
    if shared:
        reason = f"perhaps shared, depending on the disk: {_join_reasons(shared, 'or')}"
        if _has_pool_list(load) or _has_pool_list(etcd):
            reason += f"; {POOL_LIST_HINT}"
        return IsolationVerdict(Isolation.UNKNOWN, reason)
    for verdict in (*gaps, *writes, *by_pools.values()):
        if verdict.isolation is Isolation.SHARED:
            return IsolationVerdict(Isolation.UNKNOWN, f"parent images, metadata or other disks: {verdict.reason}")
        if verdict.isolation is Isolation.UNKNOWN:
            return IsolationVerdict(Isolation.UNKNOWN, verdict.reason)
    return writes[0]


def _join_reasons(verdicts: Iterable[IsolationVerdict], conjunction: str) -> str:
    return f"; {conjunction} ".join(list(dict.fromkeys(verdict.reason for verdict in verdicts))[:2])


def _has_pool_list(backing: StorageBacking) -> bool:
    return len(backing.disks) > 1 and all(disk.is_declared for disk in backing.disks)


def _is_every_pool_shared(
    load: StorageBacking, etcd: StorageBacking, by_pools: Mapping[tuple[str, str], IsolationVerdict]
) -> bool:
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


def _compare_disks(
    load: BackingDisk, etcd: BackingDisk, by_pools: Mapping[tuple[str, str], IsolationVerdict]
) -> IsolationVerdict:
    if load.store and load.store == etcd.store:
        return IsolationVerdict(Isolation.SHARED, f"both on {load.store}")
    unknown = IsolationVerdict(Isolation.UNKNOWN, "the Ceph pool of a disk is not known")
    return by_pools.get((load.data_pool, etcd.data_pool), unknown)


def _refine_finding(
    finding: IsolationFinding,
    load_location: StorageLocation,
    load_mount: Mount | None,
    etcd_location: StorageLocation,
    etcd_mount: Mount | None,
    storage: StorageTopology,
) -> IsolationFinding:
    if finding.isolation is not Isolation.UNKNOWN or finding.query_failed:
        return finding
    load, etcd = storage.get_backing(load_location), storage.get_backing(etcd_location)
    if load is None and (etcd is None or load_location.storage_class is not None):
        return finding
    if load is None or etcd is None:
        side = "the load's disks" if load is None else "etcd's disks"
        return replace(finding, reason=f"{side}: no Ceph pool is named for them (stressor_ceph_pools)")
    if etcd_location.path is None:
        return finding
    verdict = compare_backings(load, etcd, storage.ceph)
    mounts = ((load_location, load_mount), (etcd_location, etcd_mount))
    unreadable = [_is_unreadable(*pair) for pair in mounts]
    if reasons := [reason for pair in mounts if (reason := _explain_non_local_mount(*pair))]:
        # A mount that could not be read may be on the host's own disks, where `verdict` holds.
        refused = verdict.isolation is Isolation.SHARED or verdict.query_failed
        return replace(finding, reason=reasons[0], query_failed=refused and any(unreadable))
    return replace(finding, isolation=verdict.isolation, reason=verdict.reason, query_failed=verdict.query_failed)


def _is_unreadable(location: StorageLocation, mount: Mount | None) -> bool:
    """Whether the host did not report the mount, or the disks below its block device."""
    if location.storage_class is not None:
        return False
    return mount is None or (mount.source.startswith("/dev/") and not mount.below)


def _explain_non_local_mount(location: StorageLocation, mount: Mount | None) -> str:
    """Return why the location may not be on the host's own disks, or an empty string if it is."""
    if location.storage_class is not None:
        return ""
    if mount is None:
        return f"the mount on {location.host} could not be read"
    where = f"{mount.source} on {location.host}"
    if not mount.source.startswith("/dev/"):
        return f"{where} is not a local block device"
    if not mount.below:
        return f"lsblk does not report the disk behind {where}"
    non_local = (
        device
        for device in mount.below
        if device in NVME_FABRIC_TRANSPORTS or any(part in device for part in NON_LOCAL_DEVICE_MARKERS)
    )
    first = next(non_local, "")
    return first and f"{where} is not a local block device: it is backed by {first}"
