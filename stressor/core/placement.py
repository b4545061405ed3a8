"""Decide whether load storage is isolated from etcd's storage. Unknown counts as shared.

Different guest devices, and even different pools, can be on the same disks, so the guest's view never proves isolation.
Only the storage system or a written reason overrides UNKNOWN, and only a disposable cluster overrides SHARED. A single
etcd that is shared or unknown forbids the load.

A written reason does not cover a failed query, because the missing answer could be SHARED (I11).
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor.model import Inventory, Role, Suite

FAILED_QUERY_HINT = (
    "fix the failed query and try again; --accept-unknown-storage does not cover it, because the"
    " missing answer could be shared. If it cannot be fixed, see docs/phases/disk.md"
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
    """Whether storage load may start: `refusals` forbid it, `notes` head the report."""

    refusals: tuple[str, ...]
    notes: tuple[str, ...]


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
    for finding in findings:
        pair = f"storage of load on {finding.load_host} and of etcd on {finding.etcd_host}"
        text = f"{pair}: {finding.isolation} ({finding.reason})"
        if finding.isolation is Isolation.DISJOINT:
            notes.append(text)
        elif inventory.disposable:
            notes.append(f"{text}; allowed because the inventory says disposable: true")
        elif finding.query_failed:
            refusals.append(f"{text}; {FAILED_QUERY_HINT}")
        elif finding.isolation is Isolation.UNKNOWN and unknown_reason:
            notes.append(f"{text}; allowed by the operator: {unknown_reason}")
        else:
            refusals.append(text)
    return StorageLoadDecision(tuple(refusals), tuple(notes))


def collect_isolation_proofs(findings: Iterable[IsolationFinding]) -> Mapping[str, str]:
    """Return the proof of isolation by etcd host, or nothing unless every pair is disjoint."""
    all_findings = tuple(findings)
    if any(finding.isolation is not Isolation.DISJOINT for finding in all_findings):
        return {}
    return {finding.etcd_host: finding.reason for finding in all_findings}


def is_isolation_proof(note: str) -> bool:
    """Whether a note from `decide_storage_load` reports proven isolation rather than an override."""
    return note.partition(": ")[2].startswith(Isolation.DISJOINT)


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
    """Whether any phase of the suite writes to storage on purpose."""
    return any(phase.kind in storage_kinds for phase in suite.phases)


def check_bystanders_declared(inventory: Inventory) -> tuple[str, ...]:
    """Return a refusal unless the inventory lists bystanders or says why there are none."""
    if inventory.list_hosts_with_role(Role.BYSTANDER) or inventory.bystanders_none_reason:
        return ()
    return (
        "no bystanders are listed: name the hosts of other clusters that may share storage, or "
        'write stressor_bystanders_none: "why there are none"',
    )


def _build_storage_class_finding(load_host: str, storage_class: str, etcd_host: str) -> IsolationFinding:
    reason = f"the disks behind StorageClass {storage_class} are unknown"
    return IsolationFinding(load_host, etcd_host, Isolation.UNKNOWN, reason)


def _compare_mount_pair(
    load_location: StorageLocation, load: Mount | None, etcd_location: StorageLocation, etcd: Mount | None
) -> IsolationFinding:
    load_host, etcd_host = load_location.host, etcd_location.host
    if load is not None and etcd_location.path is None:
        reason = f"etcd_data_dir of {etcd_host} is not set, or does not exist there"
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
