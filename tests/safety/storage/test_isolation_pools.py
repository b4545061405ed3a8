"""Whether two Ceph pools are shared, disjoint or unknown."""

from dataclasses import replace

import pytest

from stressor.safety.storage.isolation import (
    CephPool,
    CephState,
    CrushNode,
    CrushTake,
    Isolation,
    IsolationVerdict,
    Osd,
    PoolPlacement,
    compare_pools,
)
from tests.support.ceph_state import CEPH, with_osd

SHARED, DISJOINT, UNKNOWN = Isolation.SHARED, Isolation.DISJOINT, Isolation.UNKNOWN


def compare_test_pools(first: str, second: str, ceph: CephState | None = CEPH) -> IsolationVerdict:
    return compare_pools(first, second, ceph)


def test_pools_on_same_osds_are_shared() -> None:
    verdict = compare_test_pools("vms", "rancher")
    assert verdict.isolation is SHARED
    assert verdict.reason == ("pools vms and rancher are both on osd.0, osd.1 (ceph pg ls-by-pool rancher)")


def test_pools_without_common_disk_or_machine_are_disjoint() -> None:
    verdict = compare_test_pools("bench", "rancher")
    assert verdict.isolation is DISJOINT
    assert verdict.reason == (
        "by Ceph's CRUSH rules pool bench can only be on osd.2, osd.3, osd.4, pool rancher can only be on osd.0, osd.1"
    )


def test_same_pool_is_shared_without_ceph_query() -> None:
    assert compare_test_pools("vms", "vms", None) == IsolationVerdict(SHARED, "both in Ceph pool vms")


def test_pools_whose_rules_overlap_are_unknown() -> None:
    verdict = compare_test_pools("images", "bench")
    assert verdict.isolation is UNKNOWN
    assert "CRUSH may place both on osd.2, osd.3, osd.4" in verdict.reason


def test_two_osds_on_one_disk_are_shared() -> None:
    """For example as partitions, or with their journals on one SSD."""
    journal = Osd("ceph3", frozenset({"ST2000_4", "ST2000_0"}))
    verdict = compare_test_pools("bench", "rancher", with_osd(4, journal))
    assert verdict.isolation is SHARED
    assert "on one disk, ST2000_0 (ceph osd metadata)" in verdict.reason


def test_common_disk_not_yet_in_use_is_unknown() -> None:
    verdict = compare_test_pools("bench", "rancher", with_osd(3, Osd("ceph2", frozenset({"ST2000_0"}))))
    assert (verdict.isolation, "both may move to ST2000_0" in verdict.reason) == (UNKNOWN, True)


def test_separate_disks_in_one_machine_are_unknown() -> None:
    verdict = compare_test_pools("bench", "rancher", with_osd(3, Osd("ceph1", frozenset({"ST2000_3"}))))
    assert (verdict.isolation, "in the same machine, ceph1" in verdict.reason) == (UNKNOWN, True)


@pytest.mark.parametrize(
    "osd",
    [
        Osd("ceph2", frozenset()),
        Osd("", frozenset({"ST2000_3"})),
        Osd("ceph2", frozenset({"QEMU_QEMU_HARDDISK_drive-scsi1"})),
    ],
)
def test_i4_osd_with_unidentified_disk_is_unknown(osd: Osd) -> None:
    verdict = compare_test_pools("bench", "rancher", with_osd(3, osd))
    assert (verdict.isolation, "disk behind osd.3" in verdict.reason) == (UNKNOWN, True)


@pytest.mark.parametrize(
    "disk",
    [
        "virtio-b4eaf39c-b561-4269-1",
        "Amazon_Elastic_Block_Store_vol0a1",
        "Google_PersistentDisk_a",
        "ATA_QEMU_HARDDISK_QM00001",
        "ATA_VBOX_HARDDISK_VB1a2b",
        "ata_VMWARE_Virtual_SATA_Hard_Drive_01",
        "0QEMU_QEMU_HARDDISK_drive-scsi0",
    ],
)
def test_i4_osd_on_virtual_disk_is_unknown(disk: str) -> None:
    verdict = compare_test_pools("bench", "rancher", with_osd(3, Osd("ceph2", frozenset({disk}))))
    assert (verdict.isolation, "disk behind osd.3" in verdict.reason) == (UNKNOWN, True)


def test_same_virtual_disk_on_one_machine_is_shared() -> None:
    virtual = Osd("ceph1", frozenset({"QEMU_QEMU_HARDDISK_drive-scsi1"}))
    ceph = replace(CEPH, osds={**CEPH.osds, 0: virtual, 4: virtual})
    verdict = compare_test_pools("bench", "rancher", ceph)
    assert (verdict.isolation, "HARDDISK_drive-scsi1 of ceph1" in verdict.reason) == (SHARED, True)


@pytest.mark.parametrize("disk", ["QEMU_QEMU_HARDDISK_drive-scsi1", "ATA_QEMU_HARDDISK_QM00001"])
def test_same_virtual_disk_id_on_two_machines_is_unknown(disk: str) -> None:
    virtual = frozenset({disk})
    ceph = replace(CEPH, osds={n: replace(osd, disks=virtual) for n, osd in CEPH.osds.items()})
    assert compare_test_pools("bench", "rancher", ceph).isolation is UNKNOWN


@pytest.mark.parametrize(
    ("change", "expected_text"),
    [
        ({"pools": {"rancher": CEPH.pools["rancher"]}}, "has no pool bench"),
        ({"pools": {**CEPH.pools, "bench": CephPool(3, 2, 4, tiered=True)}}, "has a cache tier"),
        ({"placements": {2: CEPH.placements[2]}}, "placement groups of pool bench"),
        ({"placements": {**CEPH.placements, 3: PoolPlacement(3, frozenset({2}))}}, "placement groups of pool bench"),
        ({"rules": {1: CEPH.rules[1]}}, "CRUSH rule 2 of pool bench"),
        ({"rules": {**CEPH.rules, 2: (CrushTake("gone"),)}}, "CRUSH rule 2 of pool bench"),
        ({"rules": {**CEPH.rules, 2: (*CEPH.rules[2], CrushTake("gone"))}}, "CRUSH rule 2 of pool bench"),
        ({"osds": {}}, "ceph osd metadata does not list osd.2, osd.4"),
        ({"tree": {n: node for n, node in CEPH.tree.items() if n != -5}}, "CRUSH rule 2"),
    ],
)
def test_i4_each_missing_answer_is_unknown_with_reason(change: dict[str, object], expected_text: str) -> None:
    verdict = compare_test_pools("bench", "rancher", replace(CEPH, **change))  # type: ignore[arg-type]
    assert (verdict.isolation, expected_text in verdict.reason) == (UNKNOWN, True), verdict.reason


def test_osd_without_device_class_makes_result_unknown() -> None:
    tree = {**CEPH.tree, 0: CrushNode("osd.0")}
    assert compare_test_pools("bench", "rancher", replace(CEPH, tree=tree)).isolation is UNKNOWN


def test_separate_crush_roots_are_disjoint_only_on_separate_machines() -> None:
    """For example, the SSDs of the same machines may have a separate root."""
    flash = {-11: CrushNode("flash", (-12,)), -12: CrushNode("ceph3-flash", (4,))}
    split = replace(
        CEPH,
        tree={**CEPH.tree, **flash},
        rules={**CEPH.rules, 2: (CrushTake("flash"),)},
        placements={**CEPH.placements, 3: PoolPlacement(4, frozenset({4}))},
    )
    assert compare_test_pools("bench", "rancher", split).isolation is DISJOINT
    beside = {**CEPH.osds, 4: Osd("ceph1", frozenset({"ST2000_4"}))}
    verdict = compare_test_pools("bench", "rancher", replace(split, osds=beside))
    assert (verdict.isolation, "in the same machine, ceph1" in verdict.reason) == (UNKNOWN, True)


def test_two_device_classes_in_same_machines_are_unknown() -> None:
    mixed = {n: replace(osd, machine="ceph1") for n, osd in CEPH.osds.items()}
    verdict = compare_test_pools("bench", "rancher", replace(CEPH, osds=mixed))
    assert (verdict.isolation, "share its controller" in verdict.reason) == (UNKNOWN, True)


def test_machine_with_two_names_is_identified_by_crush_bucket() -> None:
    """A container may have a different host name, and a machine may have been renamed."""
    tree = {**CEPH.tree, -3: CrushNode("ceph1", (0, 1, 3)), -5: CrushNode("ceph2", (2,))}
    verdict = compare_test_pools("bench", "rancher", replace(CEPH, tree=tree))
    assert (verdict.isolation, "in the same machine, ceph1" in verdict.reason) == (UNKNOWN, True)


@pytest.mark.parametrize(
    "change",
    [
        {"rules": {}, "tree": {}, "osds": {}, "errors": {"tree": "timed out"}},
        {"placements": {**CEPH.placements, 1: PoolPlacement(4, frozenset({0}), complete=False)}},
        {"pools": {**CEPH.pools, "vms": CephPool(1, 1, 4, tiered=True)}},
    ],
)
def test_i11_pools_and_placement_groups_suffice_to_prove_sharing(change) -> None:
    assert compare_test_pools("vms", "rancher", replace(CEPH, **change)).isolation is SHARED


def test_i11_disjoint_needs_every_answer() -> None:
    verdict = compare_test_pools("bench", "rancher", replace(CEPH, errors={"fsid": "timed out"}))
    assert verdict == IsolationVerdict(UNKNOWN, "pools bench and rancher cannot be compared: timed out", True)


def test_a_ceph_that_is_not_configured_is_no_failed_query() -> None:
    verdict = compare_test_pools("bench", "rancher", None)
    assert (verdict.isolation, verdict.query_failed) == (UNKNOWN, False)


def test_long_osd_list_is_truncated_with_count() -> None:
    tree = {-1: CrushNode("default", tuple(range(9))), **{n: CrushNode(f"osd.{n}") for n in range(9)}}
    wide = PoolPlacement(4, frozenset(range(9)))
    ceph = replace(CEPH, tree=tree, placements={1: wide, 2: wide})
    assert "osd.5 and 3 more" in compare_test_pools("vms", "rancher", ceph).reason
