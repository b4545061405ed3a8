"""Locating Ceph CSI volumes."""

import pytest

from stressor.probes.csi import CsiVolume, PoolChoice, made_volume, rbd_volume

CLASS = {"clusterID": "rook-ceph", "pool": "replicapool", "imageFeatures": "layering"}
ZONES = '[{"poolName": "a", "domainSegments": []}, {"poolName": "b", "dataPool": "b-ec"}]'


@pytest.mark.parametrize("driver", ["rbd.csi.ceph.com", "rook-ceph.rbd.csi.ceph.com"])
def test_a_class_names_its_pool_and_that_of_its_data(driver: str) -> None:
    assert rbd_volume(driver, CLASS) == CsiVolume("rook-ceph", (PoolChoice("replicapool"),))
    erasure = {**CLASS, "dataPool": "ec"}
    assert rbd_volume(driver, erasure) == CsiVolume("rook-ceph", (PoolChoice("replicapool", "ec"),))


def test_an_existing_volume_is_in_the_pool_that_was_chosen() -> None:
    attributes = {"imageName": "v", "radosNamespace": "ns", "topologyConstrainedPools": ZONES}
    volume = made_volume("rbd.csi.ceph.com", CLASS | attributes, "0001-0009")
    assert volume == CsiVolume("rook-ceph", (PoolChoice("replicapool"),), "v", "ns")


def test_an_image_that_somebody_made_is_named_by_the_volumes_handle() -> None:
    """See ceph-csi's docs/static-pvc.md."""
    static = {**CLASS, "staticVolume": "true"}
    pools = (PoolChoice("replicapool"),)
    found = made_volume("rbd.csi.ceph.com", static, "by-hand")
    assert found == CsiVolume("rook-ceph", pools, "by-hand")
    dynamic = made_volume("rbd.csi.ceph.com", {**CLASS, "imageName": "csi-vol-1"}, "0001-0009")
    assert dynamic == CsiVolume("rook-ceph", pools, "csi-vol-1")


def test_i4_a_volume_that_does_not_name_its_image_is_unknown() -> None:
    assert made_volume("rbd.csi.ceph.com", CLASS, "0001-0009") is None
    assert made_volume("rbd.csi.ceph.com", {**CLASS, "staticVolume": "true"}, "") is None


def test_where_the_node_chooses_the_pool_each_of_them_counts() -> None:
    found = rbd_volume("rbd.csi.ceph.com", {"clusterID": "x", "topologyConstrainedPools": ZONES})
    assert found == CsiVolume("x", (PoolChoice("a"), PoolChoice("b", "b-ec")))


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
def test_i4_anything_else_is_unknown(driver: str, attributes: dict[str, str]) -> None:
    assert rbd_volume(driver, attributes) is None
