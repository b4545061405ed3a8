"""Where a volume of Ceph's CSI driver is: by its StorageClass, or by the volume that exists.

The parameters of a class and the `volumeAttributes` of its volumes have the same names: ceph-csi's
examples/rbd/storageclass.yaml, and its docs on static volumes.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace

RBD_DRIVER = "rbd.csi.ceph.com"
"""Rook puts the namespace of its operator in front."""


@dataclass(frozen=True, slots=True)
class CsiVolume:
    """The pools of one Ceph that a volume may be in, data pools included. `cluster_id` is whatever
    the driver's configuration calls that Ceph, often its fsid. `image` is empty for one that is yet
    to be made."""

    cluster_id: str
    pools: frozenset[str]
    image: str = ""


def made_volume(driver: str, attributes: Mapping[str, str], handle: str) -> CsiVolume | None:
    """A volume that exists. Its image says where the data are, so None where that is not named. One
    that somebody made by hand is called as the volume's `handle`."""
    found = rbd_volume(driver, attributes)
    if found is None or found.image:
        return found
    static = attributes.get("staticVolume", "").lower() == "true"
    return replace(found, image=handle) if static and handle else None


def rbd_volume(driver: str, attributes: Mapping[str, str]) -> CsiVolume | None:
    """What a class, or a volume of one, says itself. None where it is no RBD image, or does not say
    where it is."""
    if driver != RBD_DRIVER and not driver.endswith(f".{RBD_DRIVER}"):
        return None
    try:
        pools = _pools(attributes)
    except (KeyError, TypeError, ValueError, RecursionError):
        return None
    if not all(isinstance(pool, str) for pool in pools):
        return None
    if not pools or not attributes.get("clusterID"):
        return None
    return CsiVolume(attributes["clusterID"], pools, attributes.get("imageName", ""))


def _pools(attributes: Mapping[str, str]) -> frozenset[str]:
    """A class may leave it to the node which of its `topologyConstrainedPools` is taken."""
    named = [(attributes.get("pool"), attributes.get("dataPool"))]
    for one in json.loads(attributes.get("topologyConstrainedPools") or "[]"):
        named.append((one["poolName"], one.get("dataPool")))
    return frozenset(pool for pools in named for pool in pools if pool)
