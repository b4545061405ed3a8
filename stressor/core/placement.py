"""Storage isolation: may this phase load this storage? Unknown counts as shared.

The outage that this product answers had two pools on the same two disks: a different guest device
proves nothing. So the answer here is never "isolated" from the guest's own view; only the storage's
own word or a written reason lifts *unknown*, and only a disposable lab lifts *shared*. Every etcd
has to be answered for: one that is shared or unknown forbids the load on its own.

A written reason does not cover a failed query, because the missing answer could be *shared* (I11).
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
    """What is known about load storage against the storage of any etcd that a run watches. DISJOINT
    is said only by the storage's own word (`core.backing`), and never by a guest's view."""

    DISJOINT = "disjoint"
    SHARED = "shared"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Mount:
    """What a path stands on, by the host's own word: the device number and the source that
    /proc/self/mountinfo names. Two mounts of one device, or of one named source, are shared.

    `below` has the paths in sysfs of the device and of all that it stands on (LVM, LUKS, md), and
    the transport of what is NVMe. Empty: it is no device, or nobody could tell."""

    device: str
    source: str
    below: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Place:
    """A path on a host. `path` None: nobody said where, which counts as unknown.

    `storage_class`: the volume comes from there. Its name says nothing of the disks behind it, and
    what the node's kubelet stands on says nothing either, so no mount is compared.

    `discovered`: an etcd on the host writes there, and the inventory does not name the path.
    """

    host: str
    path: str | None
    storage_class: str | None = None
    discovered: bool = False


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of comparing two pools, disks or hosts. `query_failed` is as in `Finding`."""

    isolation: Isolation
    why: str
    query_failed: bool = False


@dataclass(frozen=True, slots=True)
class Finding:
    """One pair of load storage and etcd, and what is known of it. `query_failed`: it is unknown
    because an answer is missing, and not because the answers leave it open."""

    load_host: str
    etcd_host: str
    isolation: Isolation
    why: str
    query_failed: bool = False


@dataclass(frozen=True, slots=True)
class Judgement:
    """Whether storage load may start: `refusals` forbid it, `notes` head the report."""

    refusals: tuple[str, ...]
    notes: tuple[str, ...]


def compare(load: Mapping[Place, Mount | None], etcd: Mapping[Place, Mount | None]) -> tuple[Finding, ...]:
    """Each load host's mount against each etcd's. A mount that could not be read is unknown, and so
    is a storage class, whatever mount was read for it."""
    return tuple(
        _compare_mounts(here, mount, there, other)
        if here.storage_class is None
        else _classed(here.host, here.storage_class, there.host)
        for here, mount in load.items()
        for there, other in etcd.items()
    )


def judge(findings: Iterable[Finding], inventory: Inventory, *, unknown_reason: str | None) -> Judgement:
    """What the findings mean here. `unknown_reason` is the operator's written reason why storage
    that cannot be compared is not shared; it never lifts a proven sharing or a failed query."""
    refusals, notes = list(bystander_flaws(inventory)), []
    for finding in findings:
        pair = f"storage of load on {finding.load_host} and of etcd on {finding.etcd_host}"
        text = f"{pair}: {finding.isolation} ({finding.why})"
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
    return Judgement(tuple(refusals), tuple(notes))


def apart(findings: Iterable[Finding]) -> Mapping[str, str]:
    """Each etcd's host, and how it is proven that no load of the run is on its disks. Nothing at
    all unless that holds for every pair: load that one etcd may feel is no witness for others."""
    found = tuple(findings)
    if any(one.isolation is not Isolation.DISJOINT for one in found):
        return {}
    return {one.etcd_host: one.why for one in found}


def proven_apart(note: str) -> bool:
    """Whether a note of `judge` tells of proof, and not of a rule that did not hold."""
    return note.partition(": ")[2].startswith(Isolation.DISJOINT)


def etcd_places(inventory: Inventory) -> tuple[Place, ...]:
    """Return the data directory of each etcd that may share storage. A missing path is unknown.

    Hosts with `stressor_etcd_none`, and the control plane of a cluster with external etcd, count
    only if they have an etcd variable. Preflight fails if an etcd runs on one of the others.
    """
    roles = {Role.BYSTANDER, Role.ETCD if inventory.with_role(Role.ETCD) else Role.CONTROL_PLANE}
    return tuple(
        Place(host.name, host.etcd_data_dir)
        for host in inventory.hosts
        if (host.roles & roles and not host.no_etcd_reason) or host.etcd_data_dir or host.etcd_metrics_url
    )


def touches_storage(suite: Suite, storage_kinds: frozenset[str]) -> bool:
    """Whether any phase of the suite writes to storage on purpose."""
    return any(phase.kind in storage_kinds for phase in suite.phases)


def bystander_flaws(inventory: Inventory) -> tuple[str, ...]:
    """Why storage load may not start whatever the hosts say: nobody has answered the question of
    bystanders. Empty when somebody has."""
    if inventory.with_role(Role.BYSTANDER) or inventory.bystanders_none_reason:
        return ()
    return (
        "no bystanders are listed: name the hosts of other clusters that may share storage, or "
        'write stressor_bystanders_none: "why there are none"',
    )


def _classed(load_host: str, storage_class: str, etcd_host: str) -> Finding:
    why = f"nobody has said which disks are behind StorageClass {storage_class}"
    return Finding(load_host, etcd_host, Isolation.UNKNOWN, why)


def _compare_mounts(load_place: Place, load: Mount | None, etcd_place: Place, etcd: Mount | None) -> Finding:
    load_host, etcd_host = load_place.host, etcd_place.host
    if load is not None and etcd_place.path is None:
        why = f"etcd_data_dir of {etcd_host} is not set, or does not exist there"
        return Finding(load_host, etcd_host, Isolation.UNKNOWN, why)
    if load is None or etcd is None:
        why = f"the mount on {load_host if load is None else etcd_host} could not be read"
        return Finding(load_host, etcd_host, Isolation.UNKNOWN, why, query_failed=True)
    if load_host == etcd_host and load.device == etcd.device:
        why = f"same device {load.device}"
        return Finding(load_host, etcd_host, Isolation.SHARED, why)
    if load.source == etcd.source and not load.source.startswith("/dev/"):
        why = f"same source {load.source} on both hosts"
        return Finding(load_host, etcd_host, Isolation.SHARED, why)
    why = "different guest devices may stand on the same disks"
    return Finding(load_host, etcd_host, Isolation.UNKNOWN, why)
