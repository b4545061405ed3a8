"""Storage isolation: unknown counts as shared."""

from dataclasses import replace

import pytest

from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import Phase, Suite
from stressor.safety.storage.isolation import (
    Isolation,
    IsolationFinding,
    Mount,
    StorageLocation,
    collect_isolation_proofs,
    compare_mounts,
    decide_storage_load,
    list_etcd_locations,
    touches_storage,
)

SDA, SDB = Mount("8:1", "/dev/sda1"), Mount("8:17", "/dev/sdb1")
NFS = Mount("0:40", "nas:/pool")
BYSTANDER = Host("mgmt", (), frozenset({Role.BYSTANDER}))
WITH_BYSTANDER = Inventory("c", (BYSTANDER,))
SHARED = IsolationFinding("n1", "cp", Isolation.SHARED, "same device")
UNKNOWN = IsolationFinding("n1", "cp", Isolation.UNKNOWN, "two pools, perhaps the same disks")


def compare_pair(load: Mount | None, etcd: Mount | None, etcd_host: str = "cp") -> Isolation:
    (finding,) = compare_mounts({StorageLocation("n1", "/d"): load}, {StorageLocation(etcd_host, "/e"): etcd})
    return finding.isolation


@pytest.mark.parametrize(
    ("load", "etcd", "etcd_host", "isolation"),
    [
        (SDA, SDA, "n1", Isolation.SHARED),
        (SDA, SDB, "n1", Isolation.UNKNOWN),
        (SDA, SDA, "cp", Isolation.UNKNOWN),
        (NFS, NFS, "cp", Isolation.SHARED),
        (None, SDA, "cp", Isolation.UNKNOWN),
        (SDA, None, "cp", Isolation.UNKNOWN),
    ],
)
def test_mounts_alone_never_prove_disjoint(
    load: Mount | None, etcd: Mount | None, etcd_host: str, isolation: Isolation
) -> None:
    assert compare_pair(load, etcd, etcd_host) is isolation


def test_every_pair_is_compared() -> None:
    pairs = compare_mounts(
        {StorageLocation("n1", "/d"): SDA, StorageLocation("n2", "/d"): SDA},
        {StorageLocation("cp", "/e"): SDA, StorageLocation("mgmt", "/e"): SDB},
    )
    assert len({(f.load_host, f.etcd_host) for f in pairs}) == 4


def test_unknown_blocks_until_a_reason_is_written() -> None:
    assert decide_storage_load([UNKNOWN], WITH_BYSTANDER, unknown_reason=None).refusals
    assert decide_storage_load([UNKNOWN], WITH_BYSTANDER, unknown_reason="").refusals
    decision = decide_storage_load([UNKNOWN], WITH_BYSTANDER, unknown_reason="other room")
    assert (decision.refusals, "other room" in decision.notes[0]) == ((), True)


def test_shared_blocks_whatever_the_reason() -> None:
    assert decide_storage_load([SHARED], WITH_BYSTANDER, unknown_reason="trust me").refusals


def test_disposable_inventory_allows_shared_and_unknown_with_notes() -> None:
    decision = decide_storage_load([SHARED, UNKNOWN], replace(WITH_BYSTANDER, disposable=True), unknown_reason=None)
    assert (decision.refusals, len(decision.notes)) == ((), 2)


def test_disjoint_pair_is_noted_and_does_not_cover_other_pairs() -> None:
    proven = IsolationFinding("n1", "mgmt", Isolation.DISJOINT, "by Ceph's CRUSH rules")
    decision = decide_storage_load([proven], WITH_BYSTANDER, unknown_reason=None)
    assert (decision.refusals, len(decision.notes)) == ((), 1)
    assert decision.notes[0].endswith("disjoint (by Ceph's CRUSH rules)")
    assert len(decide_storage_load([proven, UNKNOWN], WITH_BYSTANDER, unknown_reason=None).refusals) == 1
    assert len(decide_storage_load([proven, SHARED], WITH_BYSTANDER, unknown_reason="trust me").refusals) == 1


def test_proofs_are_returned_only_if_every_pair_is_disjoint() -> None:
    proof = [IsolationFinding("n1", etcd, Isolation.DISJOINT, "by Ceph") for etcd in ("cp", "mgmt")]
    assert collect_isolation_proofs(proof) == {"cp": "by Ceph", "mgmt": "by Ceph"}
    assert (
        collect_isolation_proofs([*proof, UNKNOWN])
        == collect_isolation_proofs([*proof, SHARED])
        == collect_isolation_proofs([])
        == {}
    )


def test_undeclared_bystanders_refuse_even_disposable_cluster() -> None:
    undeclared = Inventory("c", (), disposable=True)
    assert "bystanders" in decide_storage_load([], undeclared, unknown_reason=None).refusals[0]
    declared = replace(undeclared, bystanders_none_reason="one machine, one cluster")
    assert decide_storage_load([], declared, unknown_reason=None).refusals == ()


def test_a_suite_touches_storage_if_any_phase_does() -> None:
    cpu, disk = (Phase(k, k, ("n1",), 1.0, 2.0) for k in ("cpu", "disk"))
    kinds = frozenset({"disk", "soak"})
    assert touches_storage(Suite("s", 0.0, (cpu, disk)), kinds)
    assert not touches_storage(Suite("s", 0.0, (cpu,)), kinds)


def test_etcd_without_data_dir_is_listed_with_unknown_path() -> None:
    hosts = (
        Host("cp", (), frozenset({Role.CONTROL_PLANE})),
        Host("other", (), frozenset({Role.BYSTANDER}), etcd_data_dir="/e"),
        Host("w", (), frozenset({Role.WORKER})),
    )
    locations = list_etcd_locations(Inventory("c", hosts))
    assert locations == (StorageLocation("cp", None), StorageLocation("other", "/e"))


def test_storage_class_is_unknown_whatever_the_kubelet_mount() -> None:
    volume = StorageLocation("n1", "/var/lib/kubelet", storage_class="fast")
    for kubelet in (SDA, SDB, NFS, None):
        (finding,) = compare_mounts({volume: kubelet}, {StorageLocation("n1", "/e"): SDA})
        assert finding.isolation is Isolation.UNKNOWN
        assert "StorageClass fast" in finding.reason
    assert decide_storage_load([finding], WITH_BYSTANDER, unknown_reason=None).refusals
    assert decide_storage_load([finding], WITH_BYSTANDER, unknown_reason="its own array").refusals == ()
