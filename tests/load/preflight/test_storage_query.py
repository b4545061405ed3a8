"""Storage isolation for `preflight` and `run`, with fake host and Ceph programs."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.common.checks import CheckLevel
from stressor.base.model.hosts import Host, Inventory, Role, Transport
from stressor.base.model.plans import ParamValue, Phase, Suite
from stressor.load.preflight.checks import storage
from stressor.load.preflight.cluster_collector import list_load_locations, locate_class_volumes, query_storage_isolation
from stressor.safety.storage.parse import CsiVolume, PoolChoice
from tests.support.fake_kube import FakeKube, MemoryApi
from tests.support.fake_storage_clients import CEPH, install_fake_programs, make_host_root

DISKS = {"findmnt": 'echo "252:1 /dev/vda1"', "lsblk": "echo vda1; echo vda"}


@pytest.fixture(autouse=True)
def host_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    make_host_root(tmp_path, monkeypatch)


def make_host(name: str, role: Role, *pools: str) -> Host:
    return Host(
        name,
        (),
        frozenset({role}),
        transport=Transport.LOCAL,
        etcd_data_dir=None if role is Role.WORKER else "/",
        ceph_pools=pools,
    )


def make_inventory(*hosts: Host) -> Inventory:
    return Inventory("c", hosts, ceph_conf_path="/etc/ceph/ceph.conf")


def make_disk_suite(**params: ParamValue) -> Suite:
    return Suite("s", 3.0, (Phase("p", "disk", ("w1",), 10.0, 60.0, params=params),))


HOSTS = (
    make_host("w1", Role.WORKER, "bench"),
    make_host("cp1", Role.CONTROL_PLANE, "vms"),
    make_host("mgmt", Role.BYSTANDER, "rancher"),
)


def check_isolation(hosts: Inventory) -> list[tuple[CheckLevel, str]]:
    pairs = query_storage_isolation(list_load_locations(make_disk_suite()), hosts, None).pairs
    findings = storage.check_storage_isolation(pairs, hosts, needed=True, unknown_reason=None)
    return [(finding.level, finding.text) for finding in findings]


@pytest.mark.slow
def test_storage_load_is_allowed_if_ceph_shows_all_etcds_disjoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, **DISKS)
    apart = "by Ceph's CRUSH rules pool bench can only be on osd.2, osd.3, osd.4, pool"
    assert check_isolation(make_inventory(*HOSTS)) == [
        (CheckLevel.PASS, f"load on w1, etcd on {etcd}: disjoint ({apart} {pool} can only be on osd.0, osd.1)")
        for etcd, pool in (("cp1", "vms"), ("mgmt", "rancher"))
    ]
    assert (
        query_storage_isolation(list_load_locations(make_disk_suite()), make_inventory(*HOSTS), None).decision.refusals
        == ()
    )


@pytest.mark.slow
def test_bystander_with_unknown_storage_forbids_storage_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, **DISKS)
    silent = make_inventory(*HOSTS[:2], replace(HOSTS[2], ceph_pools=()))
    assert [level for level, _ in check_isolation(silent)] == [CheckLevel.PASS, CheckLevel.FAIL]
    (refusal,) = query_storage_isolation(list_load_locations(make_disk_suite()), silent, None).decision.refusals
    assert "etcd on mgmt: unknown" in refusal


def test_pools_on_shared_osds_are_refused_despite_a_reason(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, **DISKS)
    seed = make_inventory(replace(HOSTS[0], ceph_pools=("vms",)), *HOSTS[1:])
    decision = query_storage_isolation(list_load_locations(make_disk_suite()), seed, "two pools").decision
    assert len(decision.refusals) == 2
    assert "pools vms and rancher are both on osd.0, osd.1" in decision.refusals[1]


def test_class_resolves_to_provisioned_and_unclaimed_volumes() -> None:
    api = MemoryApi()
    rbd = {"clusterID": "rook-ceph", "pool": "bench"}
    for name, driver, parameters in (
        ("fast", "rbd.csi.ceph.com", rbd),
        ("static", "kubernetes.io/no-provisioner", {}),
        ("cinder", "cinder.csi.openstack.org", {"type": "ceph"}),
    ):
        manifest = {"metadata": {"name": name}, "provisioner": driver, "parameters": parameters}
        api.add_object("/apis/storage.k8s.io/v1/storageclasses", {"kind": "StorageClass", **manifest})
    static_attributes = {**rbd, "staticVolume": "true"}
    csi = {"driver": "rbd.csi.ceph.com", "volumeHandle": "v", "volumeAttributes": static_attributes}
    spec = {"storageClassName": "static", "csi": csi}
    volume = {"metadata": {"name": "pv"}, "spec": spec, "status": {"phase": "Available"}}
    api.add_object("/api/v1/persistentvolumes", {"kind": "PersistentVolume", **volume})
    pool = (PoolChoice("bench"),)
    assert locate_class_volumes(("fast", "static", "cinder", "gone"), FakeKube(api)) == {
        "fast": (CsiVolume("rook-ceph", pool),),
        "static": (CsiVolume("rook-ceph", pool, "v"),),
        "cinder": (None,),
        "gone": (None,),
    }


def test_i4_without_an_api_a_class_is_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, **DISKS)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    result = query_storage_isolation(
        list_load_locations(make_disk_suite(storage_class="fast")), make_inventory(*HOSTS), "a reason"
    )
    assert len(result.decision.refusals) == 2
    assert "the Kubernetes API did not list StorageClasses" in result.decision.refusals[0]
