"""Storage isolation for `preflight` and `run`, with fake host and Ceph programs."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.checks import isolation
from stressor.checks.base import Level
from stressor.cli.isolation import ask, storage_load, volumes
from stressor.model import Host, Inventory, ParamValue, Phase, Role, Suite, Transport
from stressor.probes.csi import CsiVolume, PoolChoice
from stressor.testing.kube import FakeKube, MemoryApi
from tests.engine.clients import CEPH, install, make_host_root

DISKS = {"findmnt": 'echo "252:1 /dev/vda1"', "lsblk": "echo vda1; echo vda"}


@pytest.fixture(autouse=True)
def host_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    make_host_root(tmp_path, monkeypatch)


def host(name: str, role: Role, *pools: str) -> Host:
    return Host(
        name,
        (),
        frozenset({role}),
        transport=Transport.LOCAL,
        etcd_data_dir=None if role is Role.WORKER else "/",
        ceph_pools=pools,
    )


def inventory(*hosts: Host) -> Inventory:
    return Inventory("c", hosts, ceph_conf_path="/etc/ceph/ceph.conf")


def load(**params: ParamValue) -> Suite:
    return Suite("s", 3.0, (Phase("p", "disk", ("w1",), 10.0, 60.0, params=params),))


HOSTS = (
    host("w1", Role.WORKER, "bench"),
    host("cp1", Role.CONTROL_PLANE, "vms"),
    host("mgmt", Role.BYSTANDER, "rancher"),
)


def told(hosts: Inventory) -> list[tuple[Level, str]]:
    pairs = ask(storage_load(load()), hosts, None).pairs
    found = isolation.judge(pairs, hosts, needed=True, unknown_reason=None)
    return [(one.level, one.text) for one in found]


def test_storage_load_may_start_where_ceph_answers_for_every_etcd(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install(tmp_path, monkeypatch, ceph=CEPH, **DISKS)
    apart = "by Ceph's CRUSH rules pool bench can only be on osd.2, osd.3, osd.4, pool"
    assert told(inventory(*HOSTS)) == [
        (
            Level.PASS,
            f"load on w1, etcd on {etcd}: disjoint ({apart} {pool} can only be on osd.0, osd.1)",
        )
        for etcd, pool in (("cp1", "vms"), ("mgmt", "rancher"))
    ]
    assert ask(storage_load(load()), inventory(*HOSTS), None).judgement.refusals == ()


def test_one_neighbour_of_which_nothing_is_known_forbids_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(tmp_path, monkeypatch, ceph=CEPH, **DISKS)
    silent = inventory(*HOSTS[:2], replace(HOSTS[2], ceph_pools=()))
    assert [level for level, _ in told(silent)] == [Level.PASS, Level.FAIL]
    (refusal,) = ask(storage_load(load()), silent, None).judgement.refusals
    assert "etcd on mgmt: unknown" in refusal


def test_field_report_003_would_have_been_refused_whatever_its_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install(tmp_path, monkeypatch, ceph=CEPH, **DISKS)
    seed = inventory(replace(HOSTS[0], ceph_pools=("vms",)), *HOSTS[1:])
    judged = ask(storage_load(load()), seed, "two pools").judgement
    assert len(judged.refusals) == 2
    assert "pools vms and rancher are both on osd.0, osd.1" in judged.refusals[1]


def test_a_class_is_where_its_volumes_are_made_or_wait_for_a_claim() -> None:
    api = MemoryApi()
    rbd = {"clusterID": "rook-ceph", "pool": "bench"}
    for name, driver, parameters in (
        ("fast", "rbd.csi.ceph.com", rbd),
        ("static", "kubernetes.io/no-provisioner", {}),
        ("cinder", "cinder.csi.openstack.org", {"type": "ceph"}),
    ):
        made = {"metadata": {"name": name}, "provisioner": driver, "parameters": parameters}
        api.add("/apis/storage.k8s.io/v1/storageclasses", {"kind": "StorageClass", **made})
    by_hand = {**rbd, "staticVolume": "true"}
    csi = {"driver": "rbd.csi.ceph.com", "volumeHandle": "v", "volumeAttributes": by_hand}
    spec = {"storageClassName": "static", "csi": csi}
    volume = {"metadata": {"name": "pv"}, "spec": spec, "status": {"phase": "Available"}}
    api.add("/api/v1/persistentvolumes", {"kind": "PersistentVolume", **volume})
    pool = (PoolChoice("bench"),)
    assert volumes(("fast", "static", "cinder", "gone"), FakeKube(api)) == {
        "fast": (CsiVolume("rook-ceph", pool),),
        "static": (CsiVolume("rook-ceph", pool, "v"),),
        "cinder": (None,),
        "gone": (None,),
    }


def test_i4_without_an_api_a_class_is_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(tmp_path, monkeypatch, ceph=CEPH, **DISKS)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    found = ask(storage_load(load(storage_class="fast")), inventory(*HOSTS), "a reason")
    assert len(found.judgement.refusals) == 2
    assert "the Kubernetes API did not list StorageClasses" in found.judgement.refusals[0]
