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

from stressor.core.osds import CephPool, CrushNode, CrushTake, Osd, PoolPlacement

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
class RbdImage:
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


def parse_json(text: str, parse: Callable[[Any], T]) -> T | None:
    """Apply `parse` to a JSON document. Return None if it is invalid or has another shape."""
    try:
        return parse(_load_json(text))
    except (AttributeError, LookupError, OverflowError, RecursionError, TypeError, ValueError):
        return None


def parse_fsid(text: str) -> str | None:
    """Parse `ceph fsid`."""
    return parse_json(text, lambda document: str(document["fsid"]))


def parse_pools(text: str) -> Mapping[str, CephPool] | None:
    """Parse `ceph osd pool ls detail`, by pool name."""
    return parse_json(text, lambda document: {str(entry["pool_name"]): _parse_pool(entry) for entry in document})


def parse_crush_rules(text: str) -> Mapping[int, tuple[CrushTake, ...]] | None:
    """Parse `ceph osd crush rule dump` for the `take` steps of each rule."""
    return parse_json(
        text, lambda document: {int(entry["rule_id"]): _parse_take_steps(entry["steps"]) for entry in document}
    )


def parse_osd_tree(text: str) -> Mapping[int, CrushNode] | None:
    """Parse `ceph osd tree`, including stray OSDs."""

    def parse(document: Any) -> Mapping[int, CrushNode]:
        return {
            int(entry["id"]): _parse_crush_node(entry) for entry in (*document["nodes"], *document.get("stray", ()))
        }

    return parse_json(text, parse)


def parse_placements(text: str) -> Mapping[int, PoolPlacement] | None:
    """Parse `ceph pg dump pgs_brief` or `ceph pg ls-by-pool POOL`, by pool id. No pool is complete until every OSD has
    reported to the manager."""
    return parse_json(text, lambda dump: _group_by_pool(dump["pg_stats"], ready=bool(dump["pg_ready"])))


def parse_osd_metadata(text: str) -> Mapping[int, Osd] | None:
    """Parse `ceph osd metadata`."""
    return parse_json(text, lambda document: {int(entry["id"]): _parse_osd(entry) for entry in document})


def parse_cluster_defaults(text: str) -> ImageDefaults | None:
    """Parse `ceph config dump` for the settings of all clients. Nothing else is kept, because the
    dump may contain passwords."""

    def parse(settings: Any) -> ImageDefaults | None:
        def collect(name: str) -> frozenset[str]:
            return frozenset(str(row["value"]) for row in settings if row["name"] == name) - {""}

        if not isinstance(settings, list):
            return None
        return ImageDefaults(collect(_DATA_POOL), collect(_JOURNAL_POOL))

    return parse_json(text, parse)


def parse_pool_defaults(text: str) -> ImageDefaults | None:
    """Parse `rbd config pool list POOL`, which always lists every setting."""

    def parse(settings: Any) -> ImageDefaults:
        rows = {row["name"]: row for row in settings}
        data, journal = (frozenset({str(rows[name]["value"])}) - {""} for name in (_DATA_POOL, _JOURNAL_POOL))
        return ImageDefaults(data, journal, enforced=rows[_DATA_POOL]["source"] == "pool")

    return parse_json(text, parse)


def parse_image_info(text: str, pool: str) -> RbdImage | None:
    """Parse `rbd info` for an image in `pool`."""

    def parse(info: Any) -> RbdImage:
        parent = info.get("parent")
        source = (str(parent["pool"]), str(parent["image"])) if parent else None
        return RbdImage(str(info.get("data_pool") or pool), source, _find_limitation(info))

    return parse_json(text, parse)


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


def _parse_pool(document: Mapping[str, Any]) -> CephPool:
    tiered = bool(document["tiers"]) or any(document[tier] >= 0 for tier in _TIERS)
    pool_id = document["pool_id"] if "pool_id" in document else document["pool"]
    return CephPool(int(pool_id), int(document["crush_rule"]), int(document["pg_num"]), tiered)


def _parse_take_steps(steps: Iterable[Mapping[str, Any]]) -> tuple[CrushTake, ...]:
    """A device class has a shadow tree, named like `default~ssd`."""
    names = (str(step["item_name"]).partition("~") for step in steps if step["op"] == "take")
    return tuple(CrushTake(bucket, device_class or None) for bucket, _, device_class in names)


def _parse_crush_node(document: Mapping[str, Any]) -> CrushNode:
    children = tuple(int(child) for child in document.get("children", ()))
    return CrushNode(str(document["name"]), children, document.get("device_class"))


def _group_by_pool(groups: Iterable[Mapping[str, Any]], *, ready: bool) -> Mapping[int, PoolPlacement]:
    osd_sets = defaultdict[int, list[frozenset[int]]](list)
    for group in groups:
        pool_id = int(str(group["pgid"]).partition(".")[0])
        osd_sets[pool_id].append(frozenset(map(int, (*group["acting"], *group["up"]))) - {NO_OSD})
    return {
        pool_id: PoolPlacement(len(sets), frozenset().union(*sets), complete=ready and all(sets))
        for pool_id, sets in osd_sets.items()
    }


def _parse_osd(document: Mapping[str, Any]) -> Osd:
    """The disks are known only if every device has an id: `sda=MODEL_SERIAL,nvme0n1=…`."""
    devices = [entry for entry in str(document.get("devices", "")).split(",") if entry]
    ids = [_parse_disk_id(entry) for entry in str(document.get("device_ids", "")).split(",") if entry]
    is_complete = len(ids) == len(devices) and all(ids)
    return Osd(str(document.get("hostname", "")), frozenset(ids if is_complete else ()))


def _parse_disk_id(entry: str) -> str:
    """Return the id in DEVICE=ID."""
    device, _, disk_id = entry.partition("=")
    return f"virtio-{disk_id}" if disk_id and device.startswith(_VIRTIO) else disk_id
