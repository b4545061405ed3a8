"""Ceph CSI. StorageClass parameters and `volumeAttributes` use the same names (ceph-csi's
examples/rbd/storageclass.yaml, and its docs on static volumes)."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace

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
    except (KeyError, TypeError, ValueError, RecursionError):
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
