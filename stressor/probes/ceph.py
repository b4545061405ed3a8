"""Parse the JSON output of `ceph`, `rbd` and `openstack`, and the parameters of Ceph CSI volumes.

Every parser returns None for truncated or malformed output, because a partial list of disks would look like disjoint
storage. An error in one pool affects only that pool. The test fixtures list the source of each format.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar

from stressor.core.osds import Node, Osd, Placed, Pool, Take

NO_OSD = 2147483647
"""Marks a missing OSD in a set (CRUSH_ITEM_NONE)."""
_TIERS = ("tier_of", "read_tier", "write_tier")
_DATA_POOL, _JOURNAL_POOL = "rbd_default_data_pool", "rbd_journal_pool"
_STRING_OR_NON_FINITE = re.compile(r"""("[^"\\]*(?:\\.[^"\\]*)*"?)|-?\b(?:inf|nan)\b""")
"""Ceph 18 prints a bare `inf` or `nan` in a pool's read_balance, which is not valid JSON."""
_VIRTIO = "vd"
"""The device name prefix of virtio disks, whose ids the hypervisor assigns."""
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Image:
    """An RBD image. `data_pool` takes its writes. Blocks that were never written are read from
    `parent`, a pool and an image name. `limitation` says why it may use other pools, too."""

    data_pool: str
    parent: tuple[str, str] | None = None
    limitation: str = ""


@dataclass(frozen=True, slots=True)
class ImageDefaults:
    """The pools that Ceph's settings may assign to a new image. `enforced`: the data pool is set on
    the image's pool, which overrides the settings of every client."""

    data_pools: frozenset[str] = frozenset()
    journal_pools: frozenset[str] = frozenset()
    enforced: bool = False


def read(text: str, parse: Callable[[Any], T]) -> T | None:
    """Apply `parse` to a JSON document. Return None if it is invalid or has another shape."""
    try:
        return parse(_load_json(text))
    except (AttributeError, LookupError, OverflowError, RecursionError, TypeError, ValueError):
        return None


def fsid(text: str) -> str | None:
    """Parse `ceph fsid`."""
    return read(text, lambda found: str(found["fsid"]))


def pools(text: str) -> Mapping[str, Pool] | None:
    """Parse `ceph osd pool ls detail`, by pool name."""
    return read(text, lambda found: {str(one["pool_name"]): _pool(one) for one in found})


def rules(text: str) -> Mapping[int, tuple[Take, ...]] | None:
    """Parse `ceph osd crush rule dump` for the `take` steps of each rule."""
    return read(text, lambda found: {int(one["rule_id"]): _takes(one["steps"]) for one in found})


def tree(text: str) -> Mapping[int, Node] | None:
    """Parse `ceph osd tree`, including stray OSDs."""

    def parse(found: Any) -> Mapping[int, Node]:
        return {int(one["id"]): _node(one) for one in (*found["nodes"], *found.get("stray", ()))}

    return read(text, parse)


def placed(text: str) -> Mapping[int, Placed] | None:
    """Parse `ceph pg dump pgs_brief` or `ceph pg ls-by-pool POOL`, by pool id. No pool is complete until every OSD has
    reported to the manager."""
    return read(text, lambda dump: _group_by_pool(dump["pg_stats"], ready=bool(dump["pg_ready"])))


def osds(text: str) -> Mapping[int, Osd] | None:
    """Parse `ceph osd metadata`."""
    return read(text, lambda found: {int(one["id"]): _osd(one) for one in found})


def parse_cluster_defaults(text: str) -> ImageDefaults | None:
    """Parse `ceph config dump` for the settings of all clients. Nothing else is kept, because the
    dump may contain passwords."""

    def parse(settings: Any) -> ImageDefaults | None:
        def collect(name: str) -> frozenset[str]:
            return frozenset(str(row["value"]) for row in settings if row["name"] == name) - {""}

        if not isinstance(settings, list):
            return None
        return ImageDefaults(collect(_DATA_POOL), collect(_JOURNAL_POOL))

    return read(text, parse)


def parse_pool_defaults(text: str) -> ImageDefaults | None:
    """Parse `rbd config pool list POOL`, which always lists every setting."""

    def parse(settings: Any) -> ImageDefaults:
        rows = {row["name"]: row for row in settings}
        data, journal = (frozenset({str(rows[name]["value"])}) - {""} for name in (_DATA_POOL, _JOURNAL_POOL))
        return ImageDefaults(data, journal, enforced=rows[_DATA_POOL]["source"] == "pool")

    return read(text, parse)


def image(text: str, pool: str) -> Image | None:
    """Parse `rbd info` for an image in `pool`."""

    def parse(info: Any) -> Image:
        parent = info.get("parent")
        source = (str(parent["pool"]), str(parent["image"])) if parent else None
        return Image(str(info.get("data_pool") or pool), source, _find_limitation(info))

    return read(text, parse)


def _load_json(text: str) -> Any:
    try:
        return json.loads(text)
    except json.JSONDecodeError:
        return json.loads(_STRING_OR_NON_FINITE.sub(lambda match: match[1] or "null", text))


def _find_limitation(info: Mapping[str, Any]) -> str:
    parent = info.get("parent") or {}
    # Only `rbd status` names the source of a migration, and a read-only user may not run it.
    if "migrating" in info["features"]:
        return "is being migrated, and its data may still be in the source pool"
    if "journal" in info:
        return "has a journal, which may be in another pool"
    if parent.get("trash") or parent.get("pool_namespace"):
        return "has a parent in the trash or in a namespace"
    return ""


def _pool(found: Mapping[str, Any]) -> Pool:
    tiered = bool(found["tiers"]) or any(found[tier] >= 0 for tier in _TIERS)
    number = found["pool_id"] if "pool_id" in found else found["pool"]
    return Pool(int(number), int(found["crush_rule"]), int(found["pg_num"]), tiered)


def _takes(steps: Iterable[Mapping[str, Any]]) -> tuple[Take, ...]:
    """A device class has a shadow tree, named like `default~ssd`."""
    names = (str(step["item_name"]).partition("~") for step in steps if step["op"] == "take")
    return tuple(Take(bucket, device_class or None) for bucket, _, device_class in names)


def _node(found: Mapping[str, Any]) -> Node:
    children = tuple(int(child) for child in found.get("children", ()))
    return Node(str(found["name"]), children, found.get("device_class"))


def _group_by_pool(groups: Iterable[Mapping[str, Any]], *, ready: bool) -> Mapping[int, Placed]:
    osd_sets = defaultdict[int, list[frozenset[int]]](list)
    for group in groups:
        pool_id = int(str(group["pgid"]).partition(".")[0])
        osd_sets[pool_id].append(frozenset(map(int, (*group["acting"], *group["up"]))) - {NO_OSD})
    return {
        pool_id: Placed(len(sets), frozenset().union(*sets), complete=ready and all(sets))
        for pool_id, sets in osd_sets.items()
    }


def _osd(found: Mapping[str, Any]) -> Osd:
    """The disks are known only if every device has an id: `sda=MODEL_SERIAL,nvme0n1=…`."""
    devices = [one for one in str(found.get("devices", "")).split(",") if one]
    ids = [_disk(one) for one in str(found.get("device_ids", "")).split(",") if one]
    whole = len(ids) == len(devices) and all(ids)
    return Osd(str(found.get("hostname", "")), frozenset(ids if whole else ()))


def _disk(found: str) -> str:
    """Return the id in DEVICE=ID."""
    device, _, number = found.partition("=")
    return f"virtio-{number}" if number and device.startswith(_VIRTIO) else number
