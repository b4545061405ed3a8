"""Ceph pools can share OSDs, and Ceph moves placement groups wherever the CRUSH rule allows. So two pools are disjoint
only if their rules cannot choose a common disk or machine."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from stressor.core.placement import Isolation, Verdict

NAMES_SHOWN = 6
VIRTUAL_DISK_NAMES = (
    *("qemu", "virtio", "vmware", "vbox", "msft", "microsoft", "virtual", "nutanix"),
    *("amazon", "google", "nvme_card"),
)
"""Parts of the ids of virtual disks. They may appear anywhere in VENDOR_MODEL_SERIAL: the vendor of
a SATA disk is `ATA`. Such an id does not identify a physical disk, and repeats across machines."""


@dataclass(frozen=True, slots=True)
class Pool:
    """A Ceph pool. `tiered`: another pool is its cache."""

    number: int
    rule: int
    groups: int
    tiered: bool = False


@dataclass(frozen=True, slots=True)
class Take:
    """The start of a CRUSH rule: a bucket, and optionally a device class."""

    bucket: str
    device_class: str | None = None


@dataclass(frozen=True, slots=True)
class Node:
    """A CRUSH bucket, or an OSD (id 0 or above, no children)."""

    name: str
    children: tuple[int, ...] = ()
    device_class: str | None = None


@dataclass(frozen=True, slots=True)
class Placed:
    """The placement groups of a pool that were reported, and the OSDs that they are on or are to
    move to. `complete` is False if a group has no OSD, or if the manager is not ready."""

    groups: int
    osds: frozenset[int]
    complete: bool = True


@dataclass(frozen=True, slots=True)
class Osd:
    """The machine and the physical disks of an OSD, its journal's included. Empty: unknown."""

    machine: str
    disks: frozenset[str]


@dataclass(frozen=True, slots=True)
class Ceph:
    """The state of a Ceph cluster. `placements` is by pool id. The field of a failed query is empty, and `errors` has
    its message."""

    fsid: str
    pools: Mapping[str, Pool]
    rules: Mapping[int, tuple[Take, ...]]
    tree: Mapping[int, Node]
    placed: Mapping[int, Placed]
    osds: Mapping[int, Osd]
    errors: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _Spread:
    """The OSDs that a pool uses now, and all that its CRUSH rule allows."""

    pool: str
    now: frozenset[int]
    may: frozenset[int]


def compare_pools(first: str, second: str, ceph: Ceph | None) -> Verdict:
    """Compare two pools. Whatever answers arrived can prove SHARED; DISJOINT needs all of them.
    `ceph` is None if the inventory names no Ceph cluster."""
    if first == second:
        return Verdict(Isolation.SHARED, f"both in Ceph pool {first}")
    if ceph is None:
        why = f"pools {first} and {second} cannot be compared: stressor_ceph_conf is not set"
        return Verdict(Isolation.UNKNOWN, why)
    if sharing := _find_sharing(first, second, ceph):
        return Verdict(Isolation.SHARED, sharing)
    if missing := _find_missing_answer(first, ceph) or _find_missing_answer(second, ceph):
        why = f"pools {first} and {second} cannot be compared: {missing}"
        return Verdict(Isolation.UNKNOWN, why, query_failed=True)
    spreads = (_spread(first, ceph), _spread(second, ceph))
    if unsupported := [spread for spread in spreads if isinstance(spread, str)]:
        return Verdict(Isolation.UNKNOWN, unsupported[0])
    here, there = (spread for spread in spreads if isinstance(spread, _Spread))
    if doubt := next(_doubts(here, there, ceph), None):
        return Verdict(Isolation.UNKNOWN, doubt)
    places = (f"pool {spread.pool} can only be on {_osds(spread.may)}" for spread in (here, there))
    return Verdict(Isolation.DISJOINT, f"by Ceph's CRUSH rules {', '.join(places)}")


def _find_sharing(first: str, second: str, ceph: Ceph) -> str | None:
    """Describe an OSD that both pools use now, or a disk that carries an OSD of each."""
    pools = f"pools {first} and {second}"
    first_osds, second_osds = _get_current_osds(first, ceph), _get_current_osds(second, ceph)
    if common := first_osds & second_osds:
        return f"{pools} are both on {_osds(common)} (ceph pg ls-by-pool {second})"
    if disks := _disks(first_osds, ceph) & _disks(second_osds, ceph):
        return f"{pools} have OSDs on one disk, {_names(sorted(disks))} (ceph osd metadata)"
    return None


def _get_current_osds(name: str, ceph: Ceph) -> frozenset[int]:
    pool = ceph.pools.get(name)
    placed = None if pool is None else ceph.placed.get(pool.number)
    return frozenset() if placed is None else placed.osds


def _find_missing_answer(name: str, ceph: Ceph) -> str | None:
    """Describe a failed query, or what the answers omit about the pool."""
    if ceph.errors:
        return next(iter(ceph.errors.values()))
    pool = ceph.pools.get(name)
    if pool is None:
        return f"this Ceph has no pool {name}"
    placed = ceph.placed.get(pool.number)
    if placed is None or not placed.complete or placed.groups < pool.groups:
        return f"not all placement groups of pool {name} were reported with their OSDs"
    if absent := placed.osds - ceph.osds.keys():
        return f"ceph osd metadata does not list {_osds(absent)}"
    return None


def _doubts(one: _Spread, other: _Spread, ceph: Ceph) -> Iterator[str]:
    """Yield the reasons why the pools may share hardware, now or later."""
    pools = f"pools {one.pool} and {other.pool}"
    if common := one.may & other.may:
        yield f"{pools} are separate now, but CRUSH may place both on {_osds(common)}"
    either = one.may | other.may
    if nameless := {osd for osd in either if not _known(ceph.osds.get(osd))}:
        yield f"{pools}: ceph osd metadata does not identify the disk behind {_osds(nameless)}"
    if disks := _disks(one.may, ceph) & _disks(other.may, ceph):
        yield f"{pools} are separate now, but both may move to {_names(sorted(disks))}"
    if machines := _machines(one.may, ceph) & _machines(other.may, ceph):
        found = _names(sorted(machines))
        yield f"{pools} have separate disks in the same machine, {found}, and share its controller"


def _known(osd: Osd | None) -> bool:
    if osd is None or not osd.machine or not osd.disks:
        return False
    return not any(map(_is_virtual, osd.disks))


def _is_virtual(disk: str) -> bool:
    return any(name in disk.lower() for name in VIRTUAL_DISK_NAMES)


def _disks(osds: Iterable[int], ceph: Ceph) -> set[str]:
    found = [ceph.osds[osd] for osd in osds if osd in ceph.osds]
    real = {disk for osd in found for disk in osd.disks if not _is_virtual(disk)}
    made_up = ((osd.machine, disk) for osd in found for disk in osd.disks if _is_virtual(disk))
    return real | {f"{disk} of {machine}" for machine, disk in made_up if machine}


def _machines(osds: frozenset[int], ceph: Ceph) -> set[str]:
    """Return host names from both the OSD metadata and the CRUSH buckets, because one machine can have two names after
    a rename or with containerised OSDs."""
    buckets = {node.name for node in ceph.tree.values() if osds.intersection(node.children)}
    return buckets | {ceph.osds[osd].machine for osd in osds if osd in ceph.osds}


def _spread(name: str, ceph: Ceph) -> _Spread | str:
    """The OSDs of a pool, or why they are not known."""
    pool = ceph.pools[name]
    if pool.tiered:
        return f"pool {name} has a cache tier, whose disks are not checked"
    placed = ceph.placed[pool.number]
    reach = [_reach(take, ceph) for take in ceph.rules.get(pool.rule, ())]
    if not reach or not all(reach):
        return f"CRUSH rule {pool.rule} of pool {name} could not be resolved to OSDs"
    return _Spread(name, placed.osds, placed.osds.union(*reach))


def _reach(take: Take, ceph: Ceph) -> frozenset[int]:
    """Return the OSDs under the bucket whose device class matches or is unknown."""
    seen = {number for number, node in ceph.tree.items() if node.name == take.bucket}
    left = list(seen)
    while left:
        number = left.pop()
        if number < 0 and number not in ceph.tree:
            return frozenset()  # The OSDs of a bucket that is not listed could be any.
        node = ceph.tree.get(number, Node(""))
        new = set(node.children) - seen
        seen |= new
        left += new
    wanted = (None, take.device_class)
    classes = {number: ceph.tree.get(number, Node("")).device_class for number in seen}
    return frozenset(
        number for number, found in classes.items() if number >= 0 and (take.device_class is None or found in wanted)
    )


def _osds(osds: Iterable[int]) -> str:
    return _names([f"osd.{osd}" for osd in sorted(osds)])


def _names(names: list[str]) -> str:
    more = len(names) - NAMES_SHOWN
    return ", ".join(names[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
