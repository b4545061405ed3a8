"""Parse the JSON output of `ceph`, `rbd` and `openstack`, and the parameters of Ceph CSI volumes.

Every parser returns None for truncated or malformed output, because a partial list of disks would look like disjoint
storage. An error in one pool affects only that pool. The test fixtures list the source of each format.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Concatenate

from stressor.safety.storage.isolation import CephPool, CrushNode, CrushTake, Osd, PoolPlacement

NO_OSD = 2147483647
"""Marks a missing OSD in a set (CRUSH_ITEM_NONE)."""
_TIERS = ("tier_of", "read_tier", "write_tier")
_DATA_POOL, _JOURNAL_POOL = "rbd_default_data_pool", "rbd_journal_pool"
_STRING_OR_NON_FINITE = re.compile(r"""("[^"\\]*(?:\\.[^"\\]*)*"?)|-?\b(?:inf|nan)\b""")
"""Ceph 18 prints a bare `inf` or `nan` in a pool's read_balance, which is not valid JSON."""
_VIRTIO = "vd"
"""The device name prefix of virtio disks, whose ids the hypervisor assigns."""
_LOCAL_DISK_PATH = re.compile(r"(pci|platform)-[\w:.]+-(ata-[\d.]+|nvme-\d+)$")
"""The end of a local disk's link in /dev/disk/by-path (systemd's udev-builtin-path_id.c). On SAS and SCSI, an array's
first volume has the same path as a disk, so those prove nothing. NVMe over Fabrics has no bus or no link."""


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


def _accept_json[**P, T](parse: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[str, P], T | None]:
    """Let a parser of a JSON document take text. It returns None if the text is invalid or has another shape."""

    def parse_text(text: str, /, *args: P.args, **kwargs: P.kwargs) -> T | None:
        try:
            return parse(_load_json(text), *args, **kwargs)
        except AttributeError, LookupError, OverflowError, RecursionError, TypeError, ValueError:
            return None

    return parse_text


@_accept_json
def parse_fsid(document: Any) -> str:
    """Parse `ceph fsid`."""
    return str(document["fsid"])


@_accept_json
def parse_pools(document: Any) -> Mapping[str, CephPool]:
    """Parse `ceph osd pool ls detail`, by pool name."""
    return {str(entry["pool_name"]): _parse_pool(entry) for entry in document}


@_accept_json
def parse_crush_rules(document: Any) -> Mapping[int, tuple[CrushTake, ...]]:
    """Parse `ceph osd crush rule dump` for the `take` steps of each rule."""
    return {int(entry["rule_id"]): _parse_take_steps(entry["steps"]) for entry in document}


@_accept_json
def parse_osd_tree(document: Any) -> Mapping[int, CrushNode]:
    """Parse `ceph osd tree`, including stray OSDs."""
    return {int(entry["id"]): _parse_crush_node(entry) for entry in (*document["nodes"], *document.get("stray", ()))}


@_accept_json
def parse_placements(dump: Any) -> Mapping[int, PoolPlacement]:
    """Parse `ceph pg dump pgs_brief` or `ceph pg ls-by-pool POOL`, by pool id. No pool is complete until every OSD has
    reported to the manager."""
    return _group_by_pool(dump["pg_stats"], ready=bool(dump["pg_ready"]))


@_accept_json
def parse_osd_metadata(document: Any) -> Mapping[int, Osd]:
    """Parse `ceph osd metadata`."""
    return {int(entry["id"]): _parse_osd(entry) for entry in document}


@_accept_json
def parse_cluster_defaults(settings: Any) -> ImageDefaults | None:
    """Parse `ceph config dump` for the settings of all clients. Nothing else is kept, because the
    dump may contain passwords."""

    def collect(name: str) -> frozenset[str]:
        return frozenset(str(row["value"]) for row in settings if row["name"] == name) - {""}

    if not isinstance(settings, list):
        return None
    return ImageDefaults(collect(_DATA_POOL), collect(_JOURNAL_POOL))


@_accept_json
def parse_pool_defaults(settings: Any) -> ImageDefaults:
    """Parse `rbd config pool list POOL`, which always lists every setting."""
    rows = {row["name"]: row for row in settings}
    data, journal = (frozenset({str(rows[name]["value"])}) - {""} for name in (_DATA_POOL, _JOURNAL_POOL))
    return ImageDefaults(data, journal, enforced=rows[_DATA_POOL]["source"] == "pool")


@_accept_json
def parse_image_info(info: Any, pool: str) -> RbdImage:
    """Parse `rbd info` for an image in `pool`."""
    parent = info.get("parent")
    source = (str(parent["pool"]), str(parent["image"])) if parent else None
    return RbdImage(str(info.get("data_pool") or pool), source, _find_limitation(info))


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
    non_local = tuple(_describe_non_local_devices(devices, str(document.get("device_paths", ""))))
    return Osd(str(document.get("hostname", "")), frozenset(ids if is_complete else ()), non_local)


def _describe_non_local_devices(devices: Iterable[str], device_paths: str) -> Iterator[str]:
    """Ceph lists the disks below LVM and multipath devices, and leaves a disk without a link out of `device_paths`."""
    paths = dict(entry.partition("=")[::2] for entry in device_paths.split(","))
    for device in devices:
        if device not in paths:
            yield f"no path for {device}"
        elif not _LOCAL_DISK_PATH.search(paths[device]):
            yield paths[device]


def _parse_disk_id(entry: str) -> str:
    """Return the id in DEVICE=ID."""
    device, _, disk_id = entry.partition("=")
    return f"virtio-{disk_id}" if disk_id and device.startswith(_VIRTIO) else disk_id


# Ceph CSI. StorageClass parameters and `volumeAttributes` use the same names (ceph-csi's
# examples/rbd/storageclass.yaml, and its docs on static volumes).

RBD_DRIVER = "rbd.csi.ceph.com"
"""Rook prefixes it with its operator's namespace."""


@dataclass(frozen=True, slots=True)
class PoolChoice:
    """A pool in which an image may be, and its data pool if one is named."""

    pool: str
    data_pool: str = ""


@dataclass(frozen=True, slots=True)
class CsiVolume:
    """A volume in exactly one of `choices`. `cluster_id` is the driver's name for the Ceph
    cluster, often its fsid. `image` is empty if the volume does not exist yet."""

    cluster_id: str
    choices: tuple[PoolChoice, ...]
    image: str = ""
    namespace: str = ""


def parse_persistent_volume(driver: str, attributes: Mapping[str, str], handle: str) -> CsiVolume | None:
    """Parse a PersistentVolume. None if its pool or image is not named. The image of a static
    volume is its `handle`."""
    volume = parse_storage_class(driver, attributes)
    static = attributes.get("staticVolume", "").lower() == "true"
    image = attributes.get("imageName") or (handle if static else "")
    if volume is None or not image or not attributes.get("pool"):
        return None
    # The driver records the chosen topology pool as `pool`, which is the first choice.
    namespace = attributes.get("radosNamespace", "")
    return replace(volume, choices=volume.choices[:1], image=image, namespace=namespace)


def parse_storage_class(driver: str, attributes: Mapping[str, str]) -> CsiVolume | None:
    """Parse the parameters of a StorageClass. None if it is not RBD, or names no pool."""
    if driver != RBD_DRIVER and not driver.endswith(f".{RBD_DRIVER}"):
        return None
    try:
        choices = _parse_choices(attributes)
    except KeyError, TypeError, ValueError, RecursionError:
        return None
    if not choices or not attributes.get("clusterID"):
        return None
    return CsiVolume(attributes["clusterID"], choices)


def _parse_choices(attributes: Mapping[str, str]) -> tuple[PoolChoice, ...]:
    """With `topologyConstrainedPools`, the pool depends on the node."""
    pairs = [(attributes.get("pool") or "", attributes.get("dataPool") or "")]
    for entry in json.loads(attributes.get("topologyConstrainedPools") or "[]"):
        pairs.append((entry["poolName"], entry.get("dataPool") or ""))
    if not all(isinstance(name, str) for pair in pairs for name in pair):
        raise TypeError("a pool name is not a string")
    return tuple(PoolChoice(pool, data_pool) for pool, data_pool in pairs if pool)


# OpenStack. Nova's `hostId` is hashed with the project, so it is comparable only within one project.
# `hypervisor_hostname` is comparable across a cloud, but needs more permissions.

BOOTED_FROM_VOLUME = "N/A (booted from volume)"
"""What the client prints as the image of such a server."""
NOVA_API_VERSION = "2.47"
"""The first Nova API version that includes the flavor's disks with the server."""
MIN_CLIENT_VERSION = "6.6"
"""Of python-openstackclient. Up to 6.3 its list of backend pools has no `Capabilities` column."""


@dataclass(frozen=True, slots=True)
class NovaServer:
    """A Nova server. `hypervisors` has its hypervisor's name in each scope where names are comparable. `volumes` are
    Cinder ids. `has_local_disks`: Nova also provides disks; None if unknown."""

    hypervisors: Mapping[str, str] = field(default_factory=dict)
    volumes: tuple[str, ...] = ()
    has_local_disks: bool | None = None


@dataclass(frozen=True, slots=True)
class CinderVolume:
    """A Cinder volume. `backend` is HOST@BACKEND#POOL, visible only to administrators. `image` is its RBD name."""

    backend: str
    image: str


@dataclass(frozen=True, slots=True)
class RbdPool:
    """The Ceph cluster and pool behind a Cinder backend."""

    fsid: str
    pool: str


@_accept_json
def parse_server(document: Any, cloud: str) -> NovaServer:
    """Parse `openstack server show ID` from `cloud`."""
    volumes = tuple(str(attachment["id"]) for attachment in document["volumes_attached"])
    return NovaServer(dict(_parse_hypervisors(document, cloud)), volumes, _has_local_disks(document))


@_accept_json
def parse_volume(document: Any) -> CinderVolume:
    """Parse `openstack volume show ID`. A migrated volume keeps the name of its copy."""
    volume_id = document.get("os-vol-mig-status-attr:name_id") or document["id"]
    return CinderVolume(str(document.get("os-vol-host-attr:host") or ""), f"volume-{volume_id}")


@_accept_json
def parse_rbd_backends(rows: Any) -> Mapping[str, RbdPool | None]:
    """Parse `openstack volume backend pool list --long`, by the name that volumes refer to. A
    backend that is not Ceph maps to None. One that does not report where it is is left out."""
    backends = dict[str, RbdPool | None]()
    for row in rows:
        name, capabilities = str(row["Name"]), row["Capabilities"] or {}
        protocol = str(capabilities.get("storage_protocol") or "").lower()
        if protocol and protocol != "ceph":
            backends[name] = None
        elif protocol and (pool := _parse_location(capabilities)):
            backends[name] = pool
    return backends


@_accept_json
def is_from_old_client(rows: Any) -> bool:
    """Return whether a list of backend pools lacks the `Capabilities` column."""
    return any(row["Name"] and "Capabilities" not in row for row in rows)


def _parse_hypervisors(document: Mapping[str, Any], cloud: str) -> Mapping[str, str]:
    project = document.get("project_id") or document.get("tenant_id")
    by_scope = {
        f"project {project}": document["hostId"] if project else None,
        f"cloud {cloud}": document.get("OS-EXT-SRV-ATTR:hypervisor_hostname"),
    }
    return {scope: str(name) for scope, name in by_scope.items() if name}


def _has_local_disks(document: Mapping[str, Any]) -> bool | None:
    flavor = document["flavor"]
    if document["image"] != BOOTED_FROM_VOLUME:
        return True
    if not isinstance(flavor, Mapping) or not {"ephemeral", "swap"} <= flavor.keys():
        return None
    return bool(flavor["ephemeral"] or flavor["swap"])


def _parse_location(capabilities: Mapping[str, Any]) -> RbdPool | None:
    """Parse CLUSTER:CONF:FSID:USER:POOL, as Cinder's RBD driver writes it."""
    parts = str(capabilities.get("location_info")).split(":")
    return RbdPool(parts[2], parts[4]) if len(parts) == 5 else None
