"""Whether two Ceph pools are shared, disjoint or unknown."""

from dataclasses import replace

import pytest

from stressor.core.osds import Ceph, Node, Osd, Placed, Pool, Take, compare_pools
from stressor.core.placement import Isolation, Verdict
from tests.core.cephs import CEPH, with_osd

SHARED, DISJOINT, UNKNOWN = Isolation.SHARED, Isolation.DISJOINT, Isolation.UNKNOWN


def judged(first: str, second: str, ceph: Ceph | None = CEPH) -> Verdict:
    return compare_pools(first, second, ceph)


def test_field_report_003_two_pools_on_the_same_two_disks_are_shared() -> None:
    found = judged("vms", "rancher")
    assert found.isolation is SHARED
    assert found.why == ("pools vms and rancher are both on osd.0, osd.1 (ceph pg ls-by-pool rancher)")


def test_pools_whose_rules_have_no_disk_and_no_machine_in_common_are_apart() -> None:
    found = judged("bench", "rancher")
    assert found.isolation is DISJOINT
    assert found.why == (
        "by Ceph's CRUSH rules pool bench can only be on osd.2, osd.3, osd.4, pool rancher can only be on osd.0, osd.1"
    )


def test_one_pool_is_shared_with_itself_whatever_ceph_says() -> None:
    assert judged("vms", "vms", None) == Verdict(SHARED, "both in Ceph pool vms")


def test_pools_that_are_apart_today_may_be_moved_together() -> None:
    found = judged("images", "bench")
    assert found.isolation is UNKNOWN
    assert "CRUSH may place both on osd.2, osd.3, osd.4" in found.why


def test_two_osds_on_one_disk_are_one_disk() -> None:
    """For example as partitions, or with their journals on one SSD."""
    journal = Osd("ceph3", frozenset({"ST2000_4", "ST2000_0"}))
    found = judged("bench", "rancher", with_osd(4, journal))
    assert found.isolation is SHARED
    assert "on one disk, ST2000_0 (ceph osd metadata)" in found.why


def test_a_common_disk_that_neither_has_come_to_yet_is_no_proof_of_either() -> None:
    found = judged("bench", "rancher", with_osd(3, Osd("ceph2", frozenset({"ST2000_0"}))))
    assert (found.isolation, "both may move to ST2000_0" in found.why) == (UNKNOWN, True)


def test_disks_of_their_own_in_one_machine_are_not_apart() -> None:
    found = judged("bench", "rancher", with_osd(3, Osd("ceph1", frozenset({"ST2000_3"}))))
    assert (found.isolation, "in the same machine, ceph1" in found.why) == (UNKNOWN, True)


@pytest.mark.parametrize(
    "osd",
    [
        Osd("ceph2", frozenset()),
        Osd("", frozenset({"ST2000_3"})),
        Osd("ceph2", frozenset({"QEMU_QEMU_HARDDISK_drive-scsi1"})),
    ],
)
def test_i4_an_osd_whose_disk_nobody_knows_proves_nothing(osd: Osd) -> None:
    found = judged("bench", "rancher", with_osd(3, osd))
    assert (found.isolation, "disk behind osd.3" in found.why) == (UNKNOWN, True)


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
def test_i4_a_volume_of_a_cloud_is_no_disk_that_anybody_knows(disk: str) -> None:
    found = judged("bench", "rancher", with_osd(3, Osd("ceph2", frozenset({disk}))))
    assert (found.isolation, "disk behind osd.3" in found.why) == (UNKNOWN, True)


def test_two_osds_on_one_made_up_disk_of_one_machine_are_on_one_disk() -> None:
    made_up = Osd("ceph1", frozenset({"QEMU_QEMU_HARDDISK_drive-scsi1"}))
    ceph = replace(CEPH, osds={**CEPH.osds, 0: made_up, 4: made_up})
    found = judged("bench", "rancher", ceph)
    assert (found.isolation, "HARDDISK_drive-scsi1 of ceph1" in found.why) == (SHARED, True)


@pytest.mark.parametrize("disk", ["QEMU_QEMU_HARDDISK_drive-scsi1", "ATA_QEMU_HARDDISK_QM00001"])
def test_the_same_id_of_a_made_up_disk_on_two_machines_is_no_sharing(disk: str) -> None:
    made_up = frozenset({disk})
    ceph = replace(CEPH, osds={n: replace(osd, disks=made_up) for n, osd in CEPH.osds.items()})
    assert judged("bench", "rancher", ceph).isolation is UNKNOWN


@pytest.mark.parametrize(
    ("change", "expected_text"),
    [
        ({"pools": {"rancher": CEPH.pools["rancher"]}}, "has no pool bench"),
        ({"pools": {**CEPH.pools, "bench": Pool(3, 2, 4, tiered=True)}}, "has a cache tier"),
        ({"placed": {2: CEPH.placed[2]}}, "placement groups of pool bench"),
        (
            {"placed": {**CEPH.placed, 3: Placed(3, frozenset({2}))}},
            "placement groups of pool bench",
        ),
        ({"rules": {1: CEPH.rules[1]}}, "CRUSH rule 2 of pool bench"),
        ({"rules": {**CEPH.rules, 2: (Take("gone"),)}}, "CRUSH rule 2 of pool bench"),
        (
            {"rules": {**CEPH.rules, 2: (*CEPH.rules[2], Take("gone"))}},
            "CRUSH rule 2 of pool bench",
        ),
        ({"osds": {}}, "ceph osd metadata does not list osd.2, osd.4"),
        ({"tree": {n: node for n, node in CEPH.tree.items() if n != -5}}, "CRUSH rule 2"),
    ],
)
def test_i4_every_gap_is_unknown_and_named(change: dict[str, object], words: str) -> None:
    found = judged("bench", "rancher", replace(CEPH, **change))  # type: ignore[arg-type]
    assert (found.isolation, words in found.why) == (UNKNOWN, True), found.why


def test_an_osd_without_a_class_may_be_of_any() -> None:
    tree = {**CEPH.tree, 0: Node("osd.0")}
    assert judged("bench", "rancher", replace(CEPH, tree=tree)).isolation is UNKNOWN


def test_two_roots_of_the_crush_map_are_apart_only_if_their_machines_are() -> None:
    """For example, the SSDs of the same machines may have a separate root."""
    flash = {-11: Node("flash", (-12,)), -12: Node("ceph3-flash", (4,))}
    split = replace(
        CEPH,
        tree={**CEPH.tree, **flash},
        rules={**CEPH.rules, 2: (Take("flash"),)},
        placed={**CEPH.placed, 3: Placed(4, frozenset({4}))},
    )
    assert judged("bench", "rancher", split).isolation is DISJOINT
    beside = {**CEPH.osds, 4: Osd("ceph1", frozenset({"ST2000_4"}))}
    found = judged("bench", "rancher", replace(split, osds=beside))
    assert (found.isolation, "in the same machine, ceph1" in found.why) == (UNKNOWN, True)


def test_two_classes_of_disks_in_the_same_machines_are_not_apart() -> None:
    mixed = {n: replace(osd, machine="ceph1") for n, osd in CEPH.osds.items()}
    found = judged("bench", "rancher", replace(CEPH, osds=mixed))
    assert (found.isolation, "share its controller" in found.why) == (UNKNOWN, True)


def test_a_machine_that_its_osds_name_differently_is_known_by_its_bucket() -> None:
    """A container may have a different host name, and a machine may have been renamed."""
    tree = {**CEPH.tree, -3: Node("ceph1", (0, 1, 3)), -5: Node("ceph2", (2,))}
    found = judged("bench", "rancher", replace(CEPH, tree=tree))
    assert (found.isolation, "in the same machine, ceph1" in found.why) == (UNKNOWN, True)


@pytest.mark.parametrize(
    "change",
    [
        {"rules": {}, "tree": {}, "osds": {}, "errors": {"tree": "timed out"}},
        {"placed": {**CEPH.placed, 1: Placed(4, frozenset({0}), complete=False)}},
        {"pools": {**CEPH.pools, "vms": Pool(1, 1, 4, tiered=True)}},
    ],
)
def test_i11_pools_and_placement_groups_suffice_to_prove_sharing(change) -> None:
    assert judged("vms", "rancher", replace(CEPH, **change)).isolation is SHARED


def test_i11_disjoint_needs_every_answer() -> None:
    verdict = judged("bench", "rancher", replace(CEPH, errors={"fsid": "timed out"}))
    assert verdict == Verdict(UNKNOWN, "pools bench and rancher cannot be compared: timed out", True)


def test_a_ceph_that_is_not_configured_is_no_failed_query() -> None:
    verdict = judged("bench", "rancher", None)
    assert (verdict.isolation, verdict.query_failed) == (UNKNOWN, False)


def test_many_osds_are_counted() -> None:
    tree = {-1: Node("default", tuple(range(9))), **{n: Node(f"osd.{n}") for n in range(9)}}
    wide = Placed(4, frozenset(range(9)))
    ceph = replace(CEPH, tree=tree, placed={1: wide, 2: wide})
    assert "osd.5 and 3 more" in judged("vms", "rancher", ceph).why
