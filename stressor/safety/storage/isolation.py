"""Decide whether load storage is isolated from etcd's storage. Unknown counts as shared.

Different guest devices, and even different pools, can be on the same disks, so the guest's view never proves isolation.
Only the storage system or a written reason overrides UNKNOWN, and only a disposable cluster overrides SHARED. A single
etcd that is shared or unknown forbids the load.

A written reason does not cover a failed query, because the missing answer could be SHARED (I11).

The comparison has three levels, in the order of this file: mounts, Ceph pools, and the disks behind a host or a
StorageClass.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import product

from stressor.base.common.bystanders import describe_bystander_remedy
from stressor.base.common.text import format_name_list
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.plans import Suite

FAILED_QUERY_HINT = (
    "fix the failed query and try again; --accept-unknown-storage does not cover it, because the"
    " missing answer could be shared. If it cannot be fixed, see `stressor docs storage`"
)


class Isolation(StrEnum):
    """How load storage relates to an etcd's storage. Only the storage system can prove DISJOINT."""

    DISJOINT = "disjoint"
    SHARED = "shared"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Mount:
    """The device number and source of a mount, from /proc/self/mountinfo. Equal ones are shared.

    `below` has the sysfs paths of the device and its underlying devices (LVM, LUKS, md), and the NVMe transport. It is
    empty if there is no block device, or it could not be read.
    """

    device: str
    source: str
    below: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class StorageLocation:
    """A path on a host. A `path` of None is not configured, and counts as unknown.

    With `storage_class`, no mount is compared: the node's mounts say nothing about the class's disks. `discovered`: an
    etcd on the host writes there, and the inventory does not name the path.
    """

    host: str
    path: str | None
    storage_class: str | None = None
    discovered: bool = False


@dataclass(frozen=True, slots=True)
class IsolationVerdict:
    """The result of comparing two pools, disks or hosts. `query_failed` is as in `IsolationFinding`."""

    isolation: Isolation
    reason: str
    query_failed: bool = False


@dataclass(frozen=True, slots=True)
class IsolationFinding:
    """The isolation of one pair of load storage and etcd. `query_failed`: it is unknown because an answer is missing,
    not because the answers are inconclusive."""

    load_host: str
    etcd_host: str
    isolation: Isolation
    reason: str
    query_failed: bool = False


@dataclass(frozen=True, slots=True)
class StorageLoadDecision:
    """Whether storage load may start: `refusals` forbid it, `notes` head the report.

    `overrides` has the reason for each pair that is allowed without proof of isolation.
    """

    refusals: tuple[str, ...]
    notes: tuple[str, ...]
    overrides: tuple[str, ...] = ()


def compare_mounts(
    load: Mapping[StorageLocation, Mount | None], etcd: Mapping[StorageLocation, Mount | None]
) -> tuple[IsolationFinding, ...]:
    """Compare each load mount with each etcd mount. An unreadable mount or a StorageClass is unknown."""
    return tuple(
        _compare_mount_pair(load_location, mount, etcd_location, etcd_mount)
        if load_location.storage_class is None
        else _build_storage_class_finding(load_location.host, load_location.storage_class, etcd_location.host)
        for load_location, mount in load.items()
        for etcd_location, etcd_mount in etcd.items()
    )


def decide_storage_load(
    findings: Iterable[IsolationFinding], inventory: Inventory, *, unknown_reason: str | None
) -> StorageLoadDecision:
    """Decide whether storage load may start. `unknown_reason` is the operator's written reason why storage that cannot
    be compared is not shared. It never overrides proven sharing or a failed query."""
    refusals, notes = list(check_bystanders_declared(inventory)), []
    overrides = []
    for finding in findings:
        pair = f"storage of load on {finding.load_host} and of etcd on {finding.etcd_host}"
        text = f"{pair}: {finding.isolation} ({finding.reason})"
        if finding.isolation is Isolation.DISJOINT:
            notes.append(text)
        elif inventory.disposable:
            reason = "allowed because the inventory says disposable: true"
            notes.append(f"{text}; {reason}")
            overrides.append(reason)
        elif finding.query_failed:
            refusals.append(f"{text}; {FAILED_QUERY_HINT}")
        elif finding.isolation is Isolation.UNKNOWN and unknown_reason:
            reason = f"allowed by the operator: {unknown_reason}"
            notes.append(f"{text}; {reason}")
            overrides.append(reason)
        else:
            refusals.append(text)
    return StorageLoadDecision(tuple(refusals), tuple(notes), tuple(overrides))


def collect_isolation_proofs(findings: Iterable[IsolationFinding]) -> Mapping[str, str]:
    """Return the proof of isolation by etcd host, or nothing unless every pair is disjoint."""
    all_findings = tuple(findings)
    if any(finding.isolation is not Isolation.DISJOINT for finding in all_findings):
        return {}
    return {finding.etcd_host: finding.reason for finding in all_findings}


def list_etcd_locations(inventory: Inventory) -> tuple[StorageLocation, ...]:
    """Return the data directory of each etcd that may share storage. A missing path is unknown.

    Hosts with `stressor_etcd_none`, and the control plane of a cluster with external etcd, count
    only if they have an etcd variable. Preflight fails if an etcd runs on one of the others.
    """
    roles = {Role.BYSTANDER, Role.ETCD if inventory.list_hosts_with_role(Role.ETCD) else Role.CONTROL_PLANE}
    return tuple(
        StorageLocation(host.name, host.etcd_data_dir)
        for host in inventory.hosts
        if (host.roles & roles and not host.no_etcd_reason) or host.etcd_data_dir or host.etcd_metrics_url
    )


def touches_storage(suite: Suite, storage_kinds: frozenset[str]) -> bool:
    """Return whether any phase of the suite writes to storage on purpose."""
    return any(phase.kind in storage_kinds for phase in suite.phases)


def check_bystanders_declared(inventory: Inventory) -> tuple[str, ...]:
    """Return a refusal unless the inventory lists bystanders or says why there are none."""
    if inventory.list_hosts_with_role(Role.BYSTANDER) or inventory.bystanders_none_reason:
        return ()
    remedy = describe_bystander_remedy(inventory.source_path)
    return (f"no bystanders are listed (etcd hosts of other clusters that may share storage): {remedy}",)


def _build_storage_class_finding(load_host: str, storage_class: str, etcd_host: str) -> IsolationFinding:
    reason = f"the disks behind StorageClass {storage_class} are unknown"
    return IsolationFinding(load_host, etcd_host, Isolation.UNKNOWN, reason)


def _compare_mount_pair(
    load_location: StorageLocation, load: Mount | None, etcd_location: StorageLocation, etcd: Mount | None
) -> IsolationFinding:
    load_host, etcd_host = load_location.host, etcd_location.host
    if load is not None and etcd_location.path is None:
        reason = (
            f"etcd_data_dir of {etcd_host} is not set, or does not exist there (without etcd, set stressor_etcd_none)"
        )
        return IsolationFinding(load_host, etcd_host, Isolation.UNKNOWN, reason)
    if load is None or etcd is None:
        reason = f"the mount on {load_host if load is None else etcd_host} could not be read"
        return IsolationFinding(load_host, etcd_host, Isolation.UNKNOWN, reason, query_failed=True)
    if load_host == etcd_host and load.device == etcd.device:
        reason = f"same device {load.device}"
        return IsolationFinding(load_host, etcd_host, Isolation.SHARED, reason)
    if load.source == etcd.source and not load.source.startswith("/dev/"):
        reason = f"same source {load.source} on both hosts"
        return IsolationFinding(load_host, etcd_host, Isolation.SHARED, reason)
    reason = "different guest devices may be backed by the same disks"
    return IsolationFinding(load_host, etcd_host, Isolation.UNKNOWN, reason)


# Ceph pools can share OSDs, and Ceph moves placement groups wherever the CRUSH rule allows. So two pools are disjoint
# only if their rules cannot choose a common disk or machine.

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
    """The machine and the physical disks of an OSD, its journal's included. Empty: unknown.

    `non_local_devices` describes each device that is not shown to belong to this machine alone.
    """

    machine: str
    disks: frozenset[str]
    non_local_devices: tuple[str, ...] = ()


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
        return f"{pools} have OSDs on one disk, {format_name_list(sorted(disks))} (ceph osd metadata)"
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
    # Each volume of an array has its own id, although they share its disks and controllers.
    for osd in sorted(either & ceph.osds.keys()):
        for device in ceph.osds[osd].non_local_devices:
            yield f"{pools}: osd.{osd} may be on a SAN or shared controller: ceph osd metadata shows {device}"
    if disks := _collect_disks(first.possible, ceph) & _collect_disks(second.possible, ceph):
        yield f"{pools} are separate now, but both may move to {format_name_list(sorted(disks))}"
    if machines := _collect_machines(first.possible, ceph) & _collect_machines(second.possible, ceph):
        names = format_name_list(sorted(machines))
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
    return format_name_list([f"osd.{osd}" for osd in sorted(osds)])


# Answers from Ceph, Cinder and Nova refine what the hosts report. Any source can prove SHARED; only Ceph can prove
# DISJOINT.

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
    for finding, (load_item, etcd_item) in zip(compare_mounts(load, etcd), pairs, strict=True):
        refined = _refine_finding(finding, *load_item, *etcd_item, storage)
        if (location := etcd_item[0]).discovered:
            refined = replace(refined, reason=f"{refined.reason}; etcd path: {location.path}")
        findings.append(refined)
    return tuple(findings)


def compare_backings(load: StorageBacking, etcd: StorageBacking, ceph: CephState | None) -> IsolationVerdict:
    """SHARED if the writes share storage whichever disks are used, or every declared pool does.
    DISJOINT if nothing is missing and no pool of one side can share with a pool of the other."""
    by_pools = {pair: compare_pools(*pair, ceph) for pair in product(sorted(load.pools), sorted(etcd.pools))}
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
    """Return whether the host did not report the mount, or the disks below its block device."""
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
