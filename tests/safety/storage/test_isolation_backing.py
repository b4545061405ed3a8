"""Isolation verdicts from host mounts combined with the answers of storage systems."""

import pytest

from stressor.base.model.hosts import Host, Inventory, Role
from stressor.safety.storage.isolation import (
    BackingDisk,
    Isolation,
    IsolationFinding,
    Mount,
    StorageBacking,
    StorageLocation,
    StorageTopology,
    compare_backings,
    compare_storage,
    decide_storage_load,
    list_etcd_locations,
)
from tests.support.ceph_state import CEPH

SHARED, DISJOINT, UNKNOWN = Isolation.SHARED, Isolation.DISJOINT, Isolation.UNKNOWN
VDA = "/sys/devices/pci0000:00/0000:00:04.0/virtio1/block/vda"
ROOT = Mount("252:1", "/dev/vda1", (f"{VDA}/vda1", VDA))
LOAD, ETCD, OTHER = StorageLocation("w1", "/scratch"), StorageLocation("cp1", "/etcd"), StorageLocation("mgmt", "/etcd")
CLASS = StorageLocation("w1", "/var/lib/kubelet", storage_class="fast")


def build_backing(*names: str, secondary: str = "") -> StorageBacking:
    return StorageBacking(tuple(map(BackingDisk, names)), frozenset(secondary.split()))


def compare_pair(
    storage: StorageTopology, load: StorageLocation = LOAD, mount: Mount | None = ROOT, etcd: Mount | None = ROOT
) -> IsolationFinding:
    (finding,) = compare_storage({load: mount}, {ETCD: etcd}, storage)
    return finding


def test_disjoint_needs_proof_from_ceph() -> None:
    assert compare_pair(StorageTopology()).isolation is UNKNOWN
    hosts = {"w1": build_backing("bench"), "cp1": build_backing("rancher")}
    assert compare_pair(StorageTopology(hosts, ceph=CEPH)).isolation is DISJOINT
    assert compare_pair(StorageTopology(hosts)).isolation is UNKNOWN


def test_two_pools_on_same_osds_are_shared() -> None:
    storage = StorageTopology({"w1": build_backing("vms"), "cp1": build_backing("rancher")}, ceph=CEPH)
    assert compare_pair(storage).isolation is SHARED


def test_same_device_stays_shared_whatever_ceph_reports() -> None:
    here = StorageLocation("cp1", "/scratch")
    storage = StorageTopology({"cp1": build_backing("bench")}, ceph=CEPH)
    assert compare_pair(storage, load=here).reason == "same device 252:1"


@pytest.mark.parametrize("source", ["nas:/pool", "tmpfs", "/dev/rbd0", "/dev/nbd1", "/dev/loop3", "/dev/fuse"])
def test_mount_on_non_local_source_is_unknown(source: str) -> None:
    storage = StorageTopology({"w1": build_backing("bench"), "cp1": build_backing("rancher")}, ceph=CEPH)
    elsewhere = Mount("0:40", source)
    assert compare_pair(storage, mount=elsewhere).isolation is UNKNOWN
    assert compare_pair(storage, etcd=elsewhere).isolation is UNKNOWN
    assert compare_pair(storage, mount=None).isolation is UNKNOWN


@pytest.mark.parametrize(
    "below",
    [
        "/sys/devices/rbd/0/block/rbd0",
        "/sys/devices/virtual/block/nbd0",
        "/sys/devices/platform/host3/session1/target3:0:0/3:0:0:1/block/sdb",
        "tcp",
    ],
)
def test_network_attached_disk_under_lvm_is_unknown(below: str) -> None:
    storage = StorageTopology({"w1": build_backing("bench"), "cp1": build_backing("rancher")}, ceph=CEPH)
    lvm = Mount("253:0", "/dev/mapper/vg-etcd", ("/sys/devices/virtual/block/dm-0", below))
    finding = compare_pair(storage, etcd=lvm)
    assert (finding.isolation, finding.reason) == (
        UNKNOWN,
        f"/dev/mapper/vg-etcd on cp1 is not a local block device: it is backed by {below}",
    )


def test_i4_device_with_unknown_backing_disk_is_unknown() -> None:
    storage = StorageTopology({"w1": build_backing("bench"), "cp1": build_backing("rancher")}, ceph=CEPH)
    finding = compare_pair(storage, mount=Mount("253:0", "/dev/mapper/vg-scratch"))
    assert (finding.isolation, finding.reason) == (
        UNKNOWN,
        "lsblk does not report the disk behind /dev/mapper/vg-scratch on w1",
    )


def test_storage_class_uses_its_pools_and_not_the_nodes() -> None:
    hosts = {"w1": build_backing("rancher"), "cp1": build_backing("rancher")}
    classes = {"fast": build_backing("bench")}
    assert compare_pair(StorageTopology(hosts, classes, CEPH), load=CLASS, mount=None).isolation is DISJOINT
    unresolved = compare_pair(StorageTopology(hosts, {}, CEPH), load=CLASS)
    assert (unresolved.isolation, "behind StorageClass fast" in unresolved.reason) == (UNKNOWN, True)


def test_same_non_ceph_store_is_shared_and_different_ones_unknown() -> None:
    def build_on_stores(*stores: str) -> StorageBacking:
        return StorageBacking(tuple(BackingDisk(store=store) for store in stores), gap="no Ceph pool")

    lvm = "Cinder's pool ctl@lvm#LVM of staging"
    same = compare_pair(StorageTopology({"w1": build_on_stores(lvm), "cp1": build_on_stores(lvm)}))
    assert (same.isolation, same.reason) == (SHARED, f"both on {lvm}")
    assert (
        compare_pair(StorageTopology({"w1": build_on_stores(lvm), "cp1": build_on_stores("another")})).isolation
        is UNKNOWN
    )
    assert (
        compare_pair(StorageTopology({"w1": build_on_stores(lvm, "another"), "cp1": build_on_stores(lvm)})).isolation
        is UNKNOWN
    )


def test_declared_pools_do_not_override_common_cinder_store() -> None:
    def build_on_stores(pool: str, *stores: str) -> StorageBacking:
        return StorageBacking(tuple(BackingDisk(pool, store) for store in stores))

    first_store, second_store = "Cinder's pool ctl@ceph#RBD of staging", "another"
    finding = compare_pair(
        StorageTopology(
            {"w1": build_on_stores("bench", first_store, second_store), "cp1": build_on_stores("rancher", first_store)},
            ceph=CEPH,
        )
    )
    assert (finding.isolation, finding.reason.endswith(f"both on {first_store}")) == (UNKNOWN, True)
    apart = StorageTopology(
        {"w1": build_on_stores("bench", second_store), "cp1": build_on_stores("rancher", first_store)}, ceph=CEPH
    )
    assert compare_pair(apart).isolation is DISJOINT


@pytest.mark.parametrize(
    ("load", "etcd", "expected"),
    [
        (build_backing("vms", secondary="bench"), build_backing("rancher", secondary="bench"), SHARED),
        (build_backing("vms", "rancher"), build_backing("rancher"), SHARED),
        (build_backing("bench"), build_backing("vms", "rancher"), DISJOINT),
        (build_backing("bench", "vms"), build_backing("rancher"), UNKNOWN),
        (build_backing("bench", secondary="vms"), build_backing("rancher"), UNKNOWN),
        (build_backing("bench", secondary="images"), build_backing("rancher"), UNKNOWN),
        (build_backing(), build_backing("rancher"), UNKNOWN),
    ],
)
def test_data_pools_prove_shared_and_all_pools_prove_disjoint(load, etcd, expected) -> None:
    assert compare_backings(load, etcd, CEPH).isolation is expected
    assert compare_backings(etcd, load, CEPH).isolation is expected


def test_i4_reason_names_the_missing_information() -> None:
    reason = compare_pair(StorageTopology({"w1": build_backing("bench")}, ceph=CEPH)).reason
    assert reason == "etcd's disks: no Ceph pool is named for them (stressor_ceph_pools)"
    failed = StorageBacking(gap="`openstack` ended with 1")
    reason = compare_pair(StorageTopology({"w1": failed, "cp1": build_backing("rancher")}, ceph=CEPH)).reason
    assert reason == "the load's disks: `openstack` ended with 1"


def test_one_etcd_with_unknown_storage_refuses_load() -> None:
    mgmt = Host("mgmt", (), frozenset({Role.BYSTANDER}))
    inventory = Inventory("c", (mgmt,))
    backings = {"w1": build_backing("bench"), "cp1": build_backing("rancher")}
    etcds = {ETCD: ROOT, OTHER: ROOT}

    def refusals(hosts: dict[str, StorageBacking]) -> tuple[str, ...]:
        pairs = compare_storage({LOAD: ROOT}, etcds, StorageTopology(hosts, ceph=CEPH))
        return decide_storage_load(pairs, inventory, unknown_reason=None).refusals

    (refusal,) = refusals(backings)
    assert "etcd on mgmt: unknown" in refusal
    assert refusals({**backings, "mgmt": build_backing("rancher")}) == ()
    (shared,) = refusals({**backings, "mgmt": build_backing("bench")})
    assert "etcd on mgmt: shared (both in Ceph pool bench)" in shared


def test_i11_storage_of_external_etcd_hosts_is_compared() -> None:
    hosts = (
        Host("cp1", (), frozenset({Role.CONTROL_PLANE})),
        Host("etcd1", (), frozenset({Role.ETCD})),
        Host("mgmt", (), frozenset({Role.BYSTANDER})),
    )
    assert list_etcd_locations(Inventory("c", hosts)) == (StorageLocation("etcd1", None), StorageLocation("mgmt", None))
