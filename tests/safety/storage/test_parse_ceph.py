"""Parsing Ceph's output. Partial output gives None."""

import json
from collections.abc import Callable
from typing import Any

import pytest

from stressor.safety.storage import parse as storage_parse
from stressor.safety.storage.isolation import (
    CephPool,
    CrushNode,
    CrushTake,
    Isolation,
    Osd,
    PoolPlacement,
    compare_pools,
)
from stressor.safety.storage.parse import ImageDefaults, RbdImage
from tests.support.ceph_state import with_osd
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "ceph"


def read_fixture(name: str) -> str:
    return (FIXTURES / f"{name}.json").read_text()


def edit_fixture(name: str, edit: Callable[[Any], object]) -> str:
    parsed = json.loads(read_fixture(name))
    edit(parsed)
    return json.dumps(parsed)


PARSERS: dict[str, Callable[[str], object]] = {
    "fsid": storage_parse.parse_fsid,
    "pools": storage_parse.parse_pools,
    "rules": storage_parse.parse_crush_rules,
    "tree": storage_parse.parse_osd_tree,
    "pgs": storage_parse.parse_placements,
    "osds": storage_parse.parse_osd_metadata,
    "config": storage_parse.parse_cluster_defaults,
    "pool-config": storage_parse.parse_pool_defaults,
    "clone": lambda output: storage_parse.parse_image_info(output, "volumes"),
}


def test_pools_and_crush_rules_are_parsed() -> None:
    pools, rules = (
        storage_parse.parse_pools(read_fixture("pools")),
        storage_parse.parse_crush_rules(read_fixture("rules")),
    )
    assert pools is not None
    assert rules is not None
    assert pools["bench"] == CephPool(3, 2, 4)
    assert rules == {
        0: (CrushTake("default"),),
        1: (CrushTake("default", "hdd"),),
        2: (CrushTake("default", "ssd"),),
        3: (CrushTake("empty"),),
    }


@pytest.mark.parametrize("change", [{"tiers": [9]}, {"read_tier": 9}, {"tier_of": 9}])
def test_pool_with_cache_tier_is_marked(change: dict[str, object]) -> None:
    pools = storage_parse.parse_pools(edit_fixture("pools", lambda parsed: parsed[0].update(change)))
    assert pools is not None
    assert [name for name, pool in pools.items() if pool.tiered] == ["vms"]


def test_the_tree_has_buckets_and_osds() -> None:
    tree = storage_parse.parse_osd_tree(read_fixture("tree"))
    assert tree is not None
    assert tree[-1] == CrushNode("default", (-7, -5, -3))
    assert tree[4] == CrushNode("osd.4", (), "ssd")


def test_placement_groups_are_counted_by_pool() -> None:
    placed = storage_parse.parse_placements(read_fixture("pgs"))
    assert placed is not None
    assert placed[2] == PoolPlacement(4, frozenset({0, 1}))
    assert placed[3] == PoolPlacement(4, frozenset({2, 3, 4}))


def test_up_set_counts_and_missing_osd_does_not() -> None:
    def move(parsed: Any) -> None:
        parsed["pg_stats"][0] |= {"up": [0, 3], "acting": [0, 2147483647]}

    placed = storage_parse.parse_placements(edit_fixture("pgs", move))
    assert placed is not None
    assert placed[1].osds == {0, 1, 3}


def test_i11_no_pool_is_complete_until_the_manager_is_ready() -> None:
    placed = storage_parse.parse_placements(edit_fixture("pgs", lambda dump: dump.update(pg_ready=False)))
    assert placed[1] == PoolPlacement(4, frozenset({0, 1}), complete=False)
    assert not any(pool.complete for pool in placed.values())


def test_i11_a_group_without_osds_affects_only_its_pool() -> None:
    lost = {"up": [], "acting": [], "state": "unknown"}
    placed = storage_parse.parse_placements(edit_fixture("pgs", lambda dump: dump["pg_stats"][0].update(lost)))
    assert placed[1] == PoolPlacement(4, frozenset({0, 1}), complete=False)
    assert placed[2].complete


@pytest.mark.parametrize("number", ["inf", "-inf", "nan", "-nan"])
def test_bare_non_finite_numbers_are_read(number: str) -> None:
    balance = f'"read_balance": {{"score_acting": {number}, "scores":[{number}]}}, "auid"'
    output = read_fixture("pools").replace('"auid"', balance).replace('"vms"', '"inf \\" nan"')
    pools = storage_parse.parse_pools(output)
    assert pools['inf " nan'] == CephPool(1, 1, 4)
    assert pools["bench"] == CephPool(3, 2, 4)


def test_an_osd_has_its_machine_and_its_disks() -> None:
    osds = storage_parse.parse_osd_metadata(read_fixture("osds"))
    assert osds is not None
    assert osds[4] == Osd("ceph3", frozenset({"INTEL_SSDPE2KX020T8_PHLJ0003"}))


def test_i4_one_device_without_an_id_makes_an_osds_disks_unknown() -> None:
    osds = storage_parse.parse_osd_metadata(
        edit_fixture("osds", lambda parsed: parsed[0].update(devices="nvme1n1,sda"))
    )
    assert osds is not None
    assert osds[0].disks == frozenset()


def test_virtio_disk_id_is_marked_virtual() -> None:
    """The hypervisor assigns its id."""
    virtual = {"devices": "vdd,vde", "device_ids": "vdd=e8d89e2f-ffc6-4988-9,vde=2926ff77-7491"}
    osds = storage_parse.parse_osd_metadata(edit_fixture("osds", lambda parsed: parsed[0].update(virtual)))
    assert osds is not None
    assert osds[0].disks == {"virtio-e8d89e2f-ffc6-4988-9", "virtio-2926ff77-7491"}


DISK = "SEAGATE_ST8000NM0075_ZA1"
HBA = "pci-0000:3b:00.0"


def compare_with_devices(number: int, disk_id: str, *paths: str):
    """Compare two pools on separate machines, after giving one OSD a device for each path. An empty one has no link."""
    names = [f"sd{letter}" for letter in "bcd"[: len(paths)]]
    links = (f"{name}=/dev/disk/by-path/{path}" for name, path in zip(names, paths, strict=True) if path)
    devices = {
        "devices": ",".join(names),
        "device_ids": ",".join(f"{name}={disk_id}" for name in names),
        "device_paths": ",".join(links),
    }
    osds = storage_parse.parse_osd_metadata(edit_fixture("osds", lambda parsed: parsed[number].update(devices)))
    return compare_pools("bench", "rancher", with_osd(number, osds[number]))


@pytest.mark.parametrize(
    ("disk_id", "paths"),
    [
        (DISK, [f"{HBA}-ata-3"]),
        (DISK, [f"{HBA}-ata-3.0"]),
        (DISK, ["platform-40000000.sata-ata-1"]),
        (DISK, [f"{HBA}-nvme-1"]),
        (DISK, [f"{HBA}-pci-10000:01:00.0-nvme-1"]),  # Intel VMD
    ],
)
def test_local_disks_of_separate_machines_are_disjoint(disk_id: str, paths: list[str]) -> None:
    assert compare_with_devices(3, disk_id, *paths).isolation is Isolation.DISJOINT


@pytest.mark.parametrize("number", [0, 3], ids=["etcd", "load"])
@pytest.mark.parametrize(
    ("disk_id", "paths"),
    [
        (DISK, [f"{HBA}-fc-0x500507680b215660-lun-0", f"{HBA}-fc-0x500507680b225661-lun-0"]),
        (DISK, ["ip-192.0.2.5:3260-iscsi-iqn.2003-01.org.example:ata-1-lun-0"]),
        (DISK, [f"{HBA}-sas-0x500c0ff29a1b2400-lun-2"]),
        (DISK, [f"{HBA}-scsi-0:0:0:1"]),
        (DISK, [f"{HBA}-scsi-0:2:0:1"]),  # An array behind a Smart Array controller
        (DISK, ["nvme-53"]),  # NVMe over Fabrics
        (DISK, [""]),
        (DISK, [f"{HBA}-nvme-1", ""]),
        (DISK, [f"{HBA}-sas-phy4-lun-0"]),
        (DISK, [f"{HBA}-sas-0x5000cca2917a4f39-lun-0"]),
        (DISK, [f"{HBA}-sas-exp0x500304801f5a1e3f-phy7-lun-0", f"{HBA}-sas-exp0x500304801f5a1e7f-phy7-lun-0"]),
        (DISK, [f"{HBA}-usb-0:1:1.0-scsi-0:0:0:0"]),
        ("AVAGO_HW-SAS3408_008a5bb4bcfb2472", [f"{HBA}-scsi-0:2:2:0"]),
        ("HP_LOGICAL_VOLUME_PDNLH0BRH8", [f"{HBA}-scsi-0:1:0:3"]),
        ("SEAGATE_5565_00c0ff5112a4", [f"{HBA}-sas-0x500c0ff29a1b2400-lun-0"]),
        ("DELL_Shared_PERC8_00a1b2c3", [f"{HBA}-scsi-0:2:1:0"]),
        ("DellEMC_ME5_00c0ff64a1b2", [f"{HBA}-sas-0x500c0ff29a1b2400-lun-0"]),
        ("PURE_FlashArray_6B1A2C3D", [f"{HBA}-scsi-0:0:1:0"]),  # Passed through by a hypervisor
    ],
)
def test_i4_osd_that_may_be_on_a_san_is_unknown(number: int, disk_id: str, paths: list[str]) -> None:
    verdict = compare_with_devices(number, disk_id, *paths)
    assert (verdict.isolation, verdict.query_failed) == (Isolation.UNKNOWN, False)
    assert f"osd.{number} may be on a SAN" in verdict.reason


def test_default_data_pool_is_read_from_config_dump() -> None:
    assert storage_parse.parse_cluster_defaults(read_fixture("config")) == ImageDefaults(frozenset({"images-ec"}))
    assert storage_parse.parse_cluster_defaults("[]") == ImageDefaults()
    assert storage_parse.parse_cluster_defaults("{}") is None


def test_a_data_pool_that_is_set_on_a_pool_is_enforced() -> None:
    assert storage_parse.parse_pool_defaults(read_fixture("pool-config")) == ImageDefaults()
    output = edit_fixture("pool-config", lambda rows: rows[1].update(value="ec", source="pool"))
    assert storage_parse.parse_pool_defaults(output) == ImageDefaults(frozenset({"ec"}), enforced=True)
    assert storage_parse.parse_pool_defaults("[]") is None


def test_an_image_is_written_in_its_data_pool_and_reads_its_parent() -> None:
    parent = ("images", "c3f6c1b8-2d0f-4a52-9a3f-0f0c5d1e7a11")
    assert storage_parse.parse_image_info(read_fixture("clone"), "volumes") == RbdImage("volumes", parent)
    assert storage_parse.parse_image_info(read_fixture("image"), "images") == RbdImage("images-ec")


@pytest.mark.parametrize(
    "change",
    [
        {"parent": {"pool": "images", "image": "i", "pool_namespace": "tenant", "trash": False}},
        {"parent": {"pool": "images", "image": "i", "pool_namespace": "", "trash": True}},
        {"journal": "5e2c7a9f1b3d"},
        {"features": ["layering", "migrating"]},
    ],
)
def test_i4_image_that_may_use_other_pools_has_limitation(change: object) -> None:
    """A parent's name may be ambiguous, and a journal may be in another pool."""
    parsed = storage_parse.parse_image_info(edit_fixture("clone", lambda parsed: parsed.update(change)), "volumes")
    assert parsed is not None
    assert parsed.limitation


@pytest.mark.parametrize("name", PARSERS)
def test_i4_truncated_or_malformed_output_is_none(name: str) -> None:
    complete = read_fixture(name)
    assert PARSERS[name](complete) is not None
    for output in ("", "null", "3", "[3]", '"x"', '{"nodes": 1}', complete[: len(complete) // 2], "[" * 9999):
        assert PARSERS[name](output) is None, output[:20]
