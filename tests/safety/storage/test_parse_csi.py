"""Locating Ceph CSI volumes."""

import pytest

from stressor.safety.storage.parse import CsiVolume, PoolChoice, parse_persistent_volume, parse_storage_class

CLASS = {"clusterID": "rook-ceph", "pool": "replicapool", "imageFeatures": "layering"}
ZONES = '[{"poolName": "a", "domainSegments": []}, {"poolName": "b", "dataPool": "b-ec"}]'


@pytest.mark.parametrize("driver", ["rbd.csi.ceph.com", "rook-ceph.rbd.csi.ceph.com"])
def test_storage_class_gives_pool_and_data_pool(driver: str) -> None:
    assert parse_storage_class(driver, CLASS) == CsiVolume("rook-ceph", (PoolChoice("replicapool"),))
    erasure = {**CLASS, "dataPool": "ec"}
    assert parse_storage_class(driver, erasure) == CsiVolume("rook-ceph", (PoolChoice("replicapool", "ec"),))


def test_an_existing_volume_is_in_the_pool_that_was_chosen() -> None:
    attributes = {"imageName": "v", "radosNamespace": "ns", "topologyConstrainedPools": ZONES}
    volume = parse_persistent_volume("rbd.csi.ceph.com", CLASS | attributes, "0001-0009")
    assert volume == CsiVolume("rook-ceph", (PoolChoice("replicapool"),), "v", "ns")


def test_static_volume_image_is_its_handle() -> None:
    """See ceph-csi's docs/static-pvc.md."""
    static = {**CLASS, "staticVolume": "true"}
    pools = (PoolChoice("replicapool"),)
    volume = parse_persistent_volume("rbd.csi.ceph.com", static, "by-hand")
    assert volume == CsiVolume("rook-ceph", pools, "by-hand")
    dynamic = parse_persistent_volume("rbd.csi.ceph.com", {**CLASS, "imageName": "csi-vol-1"}, "0001-0009")
    assert dynamic == CsiVolume("rook-ceph", pools, "csi-vol-1")


def test_i4_a_volume_that_does_not_name_its_image_is_unknown() -> None:
    assert parse_persistent_volume("rbd.csi.ceph.com", CLASS, "0001-0009") is None
    assert parse_persistent_volume("rbd.csi.ceph.com", {**CLASS, "staticVolume": "true"}, "") is None


def test_every_topology_constrained_pool_is_a_choice() -> None:
    volume = parse_storage_class("rbd.csi.ceph.com", {"clusterID": "x", "topologyConstrainedPools": ZONES})
    assert volume == CsiVolume("x", (PoolChoice("a"), PoolChoice("b", "b-ec")))


@pytest.mark.parametrize(
    ("driver", "attributes"),
    [
        ("cinder.csi.openstack.org", CLASS),
        ("cephfs.csi.ceph.com", CLASS),
        ("evil-rbd.csi.ceph.com", CLASS),
        ("rbd.csi.ceph.com", {"clusterID": "x"}),
        ("rbd.csi.ceph.com", {"pool": "x"}),
        ("rbd.csi.ceph.com", {**CLASS, "topologyConstrainedPools": "- poolName: a"}),
    ],
)
def test_i4_other_driver_or_incomplete_class_is_unknown(driver: str, attributes: dict[str, str]) -> None:
    assert parse_storage_class(driver, attributes) is None
