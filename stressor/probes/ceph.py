"""What a Ceph says of its pools and disks, as `ceph -f json` and `rbd --format json` print it.

Every parser gives None for whatever is cut, malformed or not yet whole: a part of the truth about
disks reads like disks that are apart. Where each shape comes from: tests/probes/fixtures/ceph.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar

from stressor.core.osds import Node, Osd, Placed, Pool, Take

NO_OSD = 2147483647
"""Stands in a set of OSDs where one is missing (CRUSH_ITEM_NONE)."""
_TIERS = ("tier_of", "read_tier", "write_tier")
_DEFAULT_POOLS = ("rbd_default_data_pool", "rbd_journal_pool")
_VIRTIO = "vd"
"""How Linux calls disks of virtio. Their ids are what the hypervisor was told to say."""
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Image:
    """An RBD image. `pools` take its writes; what was never written is read from `parent`, a pool
    and an image's name. `whole` is False where it stands in more than can be followed: its parent
    is in the trash or in a namespace, or it has a journal, of which the pool is not told."""

    pools: frozenset[str]
    parent: tuple[str, str] | None = None
    whole: bool = True


def read(text: str, parse: Callable[[Any], T]) -> T | None:
    """What `parse` makes of the JSON document; None where it is none, or of another shape."""
    try:
        return parse(json.loads(text))
    except (AttributeError, LookupError, OverflowError, RecursionError, TypeError, ValueError):
        return None


def fsid(text: str) -> str | None:
    """Which Ceph it is: `ceph fsid`."""
    return read(text, lambda found: str(found["fsid"]))


def pools(text: str) -> Mapping[str, Pool] | None:
    """`ceph osd pool ls detail`, by name."""
    return read(text, lambda found: {str(one["pool_name"]): _pool(one) for one in found})


def rules(text: str) -> Mapping[int, tuple[Take, ...]] | None:
    """`ceph osd crush rule dump`: where each rule begins to choose."""
    return read(text, lambda found: {int(one["rule_id"]): _takes(one["steps"]) for one in found})


def tree(text: str) -> Mapping[int, Node] | None:
    """`ceph osd tree`, OSDs outside of it included."""

    def parse(found: Any) -> Mapping[int, Node]:
        return {int(one["id"]): _node(one) for one in (*found["nodes"], *found.get("stray", ()))}

    return read(text, parse)


def placed(text: str) -> Mapping[int, Placed] | None:
    """`ceph pg dump pgs_brief`, or `ceph pg ls-by-pool POOL`, by the pool's number. None also while
    the manager has not heard from every OSD since it was started."""
    return read(text, lambda found: _placed(found["pg_stats"]) if found["pg_ready"] else None)


def osds(text: str) -> Mapping[int, Osd] | None:
    """`ceph osd metadata`."""
    return read(text, lambda found: {int(one["id"]): _osd(one) for one in found})


def default_data_pools(text: str) -> frozenset[str] | None:
    """`ceph config dump`: where new images of any client keep their data, or their journal, if
    nobody says it. All else is passed over, for there are passwords in it."""

    def parse(found: Any) -> frozenset[str]:
        named = (one["value"] for one in found if one["name"] in _DEFAULT_POOLS)
        return frozenset(str(pool) for pool in named if pool)

    return read(text, parse)


def own_data_pools(text: str) -> frozenset[str] | None:
    """`rbd config pool list POOL`: the same for new images in one pool, which may have settings of
    its own. It always lists all of them."""

    def parse(found: Any) -> frozenset[str]:
        told = {one["name"]: str(one["value"]) for one in found}
        return frozenset(told[name] for name in _DEFAULT_POOLS) - {""}

    return read(text, parse)


def image(text: str, pool: str) -> Image | None:
    """`rbd info` of an image in `pool`."""

    def parse(found: Any) -> Image:
        parent, data_pool = found.get("parent") or {}, found.get("data_pool")
        whence = (str(parent["pool"]), str(parent["image"])) if parent else None
        hidden = "journal" in found or parent.get("trash") or parent.get("pool_namespace")
        found["block_name_prefix"]  # Every image has one.
        return Image(frozenset({pool, str(data_pool or pool)}), whence, whole=not hidden)

    return read(text, parse)


def _pool(found: Mapping[str, Any]) -> Pool:
    tiered = bool(found["tiers"]) or any(found[tier] >= 0 for tier in _TIERS)
    number = found["pool_id"] if "pool_id" in found else found["pool"]
    return Pool(int(number), int(found["crush_rule"]), int(found["pg_num"]), tiered)


def _takes(steps: Iterable[Mapping[str, Any]]) -> tuple[Take, ...]:
    """A class of disks has a shadow of the whole tree, called `default~ssd`."""
    names = (str(step["item_name"]).partition("~") for step in steps if step["op"] == "take")
    return tuple(Take(bucket, device_class or None) for bucket, _, device_class in names)


def _node(found: Mapping[str, Any]) -> Node:
    children = tuple(int(child) for child in found.get("children", ()))
    return Node(str(found["name"]), children, found.get("device_class"))


def _placed(groups: Iterable[Mapping[str, Any]]) -> Mapping[int, Placed] | None:
    """None where one is nowhere: nobody has said yet where it is."""
    found = defaultdict[int, list[frozenset[int]]](list)
    for group in groups:
        on = frozenset(map(int, (*group["acting"], *group["up"]))) - {NO_OSD}
        if not on:
            return None
        found[int(str(group["pgid"]).partition(".")[0])].append(on)
    return {pool: Placed(len(sets), frozenset().union(*sets)) for pool, sets in found.items()}


def _osd(found: Mapping[str, Any]) -> Osd:
    """Its disks are known only where each device has an id: `sda=MODEL_SERIAL,nvme0n1=…`."""
    devices = [one for one in str(found.get("devices", "")).split(",") if one]
    ids = [_disk(one) for one in str(found.get("device_ids", "")).split(",") if one]
    whole = len(ids) == len(devices) and all(ids)
    return Osd(str(found.get("hostname", "")), frozenset(ids if whole else ()))


def _disk(found: str) -> str:
    """The id in DEVICE=ID."""
    device, _, number = found.partition("=")
    return f"virtio-{number}" if number and device.startswith(_VIRTIO) else number
