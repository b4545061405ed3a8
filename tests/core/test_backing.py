"""Isolation verdicts from host mounts combined with the answers of storage systems."""

import pytest

from stressor.core.backing import Backing, Disk, Storage, compare, compare_backings
from stressor.core.placement import Finding, Isolation, Mount, Place, etcd_places, judge
from stressor.model import Host, Inventory, Role
from tests.core.cephs import CEPH

SHARED, DISJOINT, UNKNOWN = Isolation.SHARED, Isolation.DISJOINT, Isolation.UNKNOWN
VDA = "/sys/devices/pci0000:00/0000:00:04.0/virtio1/block/vda"
ROOT = Mount("252:1", "/dev/vda1", (f"{VDA}/vda1", VDA))
LOAD, ETCD, OTHER = Place("w1", "/scratch"), Place("cp1", "/etcd"), Place("mgmt", "/etcd")
CLASS = Place("w1", "/var/lib/kubelet", storage_class="fast")


def pools(*names: str, secondary: str = "") -> Backing:
    return Backing(tuple(map(Disk, names)), frozenset(secondary.split()))


def found(storage: Storage, load: Place = LOAD, mount: Mount | None = ROOT, etcd: Mount | None = ROOT) -> Finding:
    (one,) = compare({load: mount}, {ETCD: etcd}, storage)
    return one


def test_only_storage_itself_says_disjoint() -> None:
    assert found(Storage()).isolation is UNKNOWN
    told = {"w1": pools("bench"), "cp1": pools("rancher")}
    assert found(Storage(told, ceph=CEPH)).isolation is DISJOINT
    assert found(Storage(told)).isolation is UNKNOWN


def test_field_report_003_ceph_tells_that_two_pools_are_two_disks() -> None:
    storage = Storage({"w1": pools("vms"), "cp1": pools("rancher")}, ceph=CEPH)
    assert found(storage).isolation is SHARED


def test_what_the_host_knows_to_be_shared_stays_so() -> None:
    here = Place("cp1", "/scratch")
    storage = Storage({"cp1": pools("bench")}, ceph=CEPH)
    assert found(storage, load=here).why == "same device 252:1"


@pytest.mark.parametrize("source", ["nas:/pool", "tmpfs", "/dev/rbd0", "/dev/nbd1", "/dev/loop3", "/dev/fuse"])
def test_what_is_on_no_disk_of_the_host_is_not_where_its_disks_are(source: str) -> None:
    storage = Storage({"w1": pools("bench"), "cp1": pools("rancher")}, ceph=CEPH)
    elsewhere = Mount("0:40", source)
    assert found(storage, mount=elsewhere).isolation is UNKNOWN
    assert found(storage, etcd=elsewhere).isolation is UNKNOWN
    assert found(storage, mount=None).isolation is UNKNOWN


@pytest.mark.parametrize(
    "below",
    [
        "/sys/devices/rbd/0/block/rbd0",
        "/sys/devices/virtual/block/nbd0",
        "/sys/devices/platform/host3/session1/target3:0:0/3:0:0:1/block/sdb",
        "tcp",
    ],
)
def test_a_disk_that_the_host_attached_itself_is_none_of_its_own_below_lvm_either(
    below: str,
) -> None:
    storage = Storage({"w1": pools("bench"), "cp1": pools("rancher")}, ceph=CEPH)
    lvm = Mount("253:0", "/dev/mapper/vg-etcd", ("/sys/devices/virtual/block/dm-0", below))
    said = found(storage, etcd=lvm)
    assert (said.isolation, said.why) == (
        UNKNOWN,
        f"/dev/mapper/vg-etcd on cp1 is not a local block device: it is backed by {below}",
    )


def test_i4_a_device_of_which_nobody_knows_what_is_below_proves_nothing() -> None:
    storage = Storage({"w1": pools("bench"), "cp1": pools("rancher")}, ceph=CEPH)
    said = found(storage, mount=Mount("253:0", "/dev/mapper/vg-scratch"))
    assert (said.isolation, said.why) == (
        UNKNOWN,
        "lsblk does not report the disk behind /dev/mapper/vg-scratch on w1",
    )


def test_a_storage_class_is_where_its_volumes_are_and_not_where_the_kubelet_is() -> None:
    hosts = {"w1": pools("rancher"), "cp1": pools("rancher")}
    classes = {"fast": pools("bench")}
    assert found(Storage(hosts, classes, CEPH), load=CLASS, mount=None).isolation is DISJOINT
    unsaid = found(Storage(hosts, {}, CEPH), load=CLASS)
    assert (unsaid.isolation, "behind StorageClass fast" in unsaid.why) == (UNKNOWN, True)


def test_one_store_of_another_kind_is_shared_and_two_are_unknown() -> None:
    def on(*stores: str) -> Backing:
        return Backing(tuple(Disk(store=store) for store in stores), gap="no Ceph pool")

    lvm = "Cinder's pool ctl@lvm#LVM of staging"
    same = found(Storage({"w1": on(lvm), "cp1": on(lvm)}))
    assert (same.isolation, same.why) == (SHARED, f"both on {lvm}")
    assert found(Storage({"w1": on(lvm), "cp1": on("another")})).isolation is UNKNOWN
    assert found(Storage({"w1": on(lvm, "another"), "cp1": on(lvm)})).isolation is UNKNOWN


def test_pools_named_by_hand_do_not_part_what_cinder_has_on_one_store() -> None:
    def on(pool: str, *stores: str) -> Backing:
        return Backing(tuple(Disk(pool, store) for store in stores))

    one, two = "Cinder's pool ctl@ceph#RBD of staging", "another"
    said = found(Storage({"w1": on("bench", one, two), "cp1": on("rancher", one)}, ceph=CEPH))
    assert (said.isolation, said.why.endswith(f"both on {one}")) == (UNKNOWN, True)
    apart = Storage({"w1": on("bench", two), "cp1": on("rancher", one)}, ceph=CEPH)
    assert found(apart).isolation is DISJOINT


@pytest.mark.parametrize(
    ("load", "etcd", "expected"),
    [
        (pools("vms", secondary="bench"), pools("rancher", secondary="bench"), SHARED),
        (pools("vms", "rancher"), pools("rancher"), SHARED),
        (pools("bench"), pools("vms", "rancher"), DISJOINT),
        (pools("bench", "vms"), pools("rancher"), UNKNOWN),
        (pools("bench", secondary="vms"), pools("rancher"), UNKNOWN),
        (pools("bench", secondary="images"), pools("rancher"), UNKNOWN),
        (pools(), pools("rancher"), UNKNOWN),
    ],
)
def test_data_pools_prove_shared_and_all_pools_prove_disjoint(load, etcd, expected) -> None:
    assert compare_backings(load, etcd, CEPH).isolation is expected
    assert compare_backings(etcd, load, CEPH).isolation is expected


def test_i4_what_is_missing_is_named() -> None:
    said = found(Storage({"w1": pools("bench")}, ceph=CEPH)).why
    assert said == "etcd's disks: no Ceph pool is named for them (stressor_ceph_pools)"
    silent = Backing(gap="`openstack` ended with 1")
    said = found(Storage({"w1": silent, "cp1": pools("rancher")}, ceph=CEPH)).why
    assert said == "the load's disks: `openstack` ended with 1"


def test_one_etcd_that_nobody_answers_for_forbids_the_load() -> None:
    mgmt = Host("mgmt", (), frozenset({Role.BYSTANDER}))
    inventory = Inventory("c", (mgmt,))
    known = {"w1": pools("bench"), "cp1": pools("rancher")}
    etcds = {ETCD: ROOT, OTHER: ROOT}

    def refusals(hosts: dict[str, Backing]) -> tuple[str, ...]:
        pairs = compare({LOAD: ROOT}, etcds, Storage(hosts, ceph=CEPH))
        return judge(pairs, inventory, unknown_reason=None).refusals

    (one,) = refusals(known)
    assert "etcd on mgmt: unknown" in one
    assert refusals({**known, "mgmt": pools("rancher")}) == ()
    (shared,) = refusals({**known, "mgmt": pools("bench")})
    assert "etcd on mgmt: shared (both in Ceph pool bench)" in shared


def test_i11_storage_of_external_etcd_hosts_is_compared() -> None:
    hosts = (
        Host("cp1", (), frozenset({Role.CONTROL_PLANE})),
        Host("etcd1", (), frozenset({Role.ETCD})),
        Host("mgmt", (), frozenset({Role.BYSTANDER})),
    )
    assert etcd_places(Inventory("c", hosts)) == (Place("etcd1", None), Place("mgmt", None))
