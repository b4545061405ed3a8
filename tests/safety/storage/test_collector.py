"""Ceph, Nova and Cinder queries, against fake client programs."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.model.hosts import Host, Inventory
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.workloads.network.collector import query_hypervisors
from stressor.safety.storage.collector import query_storage
from stressor.safety.storage.isolation import (
    BackingDisk,
    Isolation,
    Mount,
    StorageBacking,
    StorageLocation,
    StorageTopology,
    compare_storage,
)
from stressor.safety.storage.parse import CsiVolume, PoolChoice
from tests.support.fake_storage_clients import CEPH, FIXTURES, FSID, OPENSTACK, RBD, install_fake_programs

SERVER = "0a1b2c3d-1111-4222-8333-444455556666"
BENCH = Host("w1", (), ceph_pools=("bench",))
RANCHER = Host("mgmt", (), ceph_pools=("rancher",))
NOVA = Host("cp1", (), openstack_server=SERVER, openstack_cloud="staging")
STORE = "Cinder's pool ctl@ceph#RBD of staging"
IN_BENCH = (PoolChoice("bench"),)


def build_inventory(*hosts: Host, conf: str | None = "/etc/ceph/ceph.conf") -> Inventory:
    return Inventory("c", hosts, ceph_conf_path=conf, ceph_user="reader")


def compare_hosts(storage: StorageTopology, load: str, etcd: str) -> tuple[Isolation, str]:
    root = Mount("252:1", "/dev/vda1", ("/sys/devices/virtio1/block/vda",))
    (finding,) = compare_storage({StorageLocation(load, "/d"): root}, {StorageLocation(etcd, "/e"): root}, storage)
    return finding.isolation, finding.reason


def test_nothing_is_queried_unless_inventory_names_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=OPENSTACK)
    assert query_storage(build_inventory(Host("cp1", ()), conf=None), {}) == StorageTopology()
    assert calls.read_text() == ""


def test_ceph_is_queried_with_fixed_command_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = install_fake_programs(tmp_path, monkeypatch, ceph=CEPH)
    storage = query_storage(build_inventory(BENCH, RANCHER), {})
    assert compare_hosts(storage, "w1", "mgmt")[0] is Isolation.DISJOINT
    lines = calls.read_text().splitlines()
    login = "ceph --conf=/etc/ceph/ceph.conf --id=reader --connect-timeout=10 --format=json"
    assert f"{login} osd tree" in lines
    assert len(lines) == 6


@pytest.mark.slow
def test_cinder_volume_resolves_to_its_pool_and_parent_pools(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=OPENSTACK)
    storage = query_storage(build_inventory(NOVA, BENCH), {})
    parents = frozenset({"images", "images-ec"})
    assert storage.hosts["cp1"] == StorageBacking((BackingDisk("volumes", STORE),), parents)


def test_same_cinder_backend_is_shared_without_ceph(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, openstack=OPENSTACK)
    storage = query_storage(build_inventory(NOVA, replace(NOVA, name="w1"), conf=None), {})
    assert compare_hosts(storage, "w1", "cp1") == (Isolation.SHARED, f"both on {STORE}")


def build_server_script(folder: Path, **change: object) -> str:
    """Return a fake `openstack` script that serves a modified server."""
    server = json.loads((FIXTURES / "openstack" / "server.json").read_text())
    (folder / "server.json").write_text(json.dumps(server | change))
    return f'case "$*" in *" server show "*) cat "{folder}/server.json"; exit ;; esac\n{OPENSTACK}'


def test_nova_local_disks_on_one_hypervisor_are_shared(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    local = build_server_script(tmp_path, image="debian-12 (c3f6c1b8)", volumes_attached=[])
    install_fake_programs(tmp_path, monkeypatch, openstack=local)
    storage = query_storage(build_inventory(NOVA, replace(NOVA, name="w1"), conf=None), {})
    isolation, reason = compare_hosts(storage, "w1", "cp1")
    assert isolation is Isolation.SHARED
    assert reason == "both on Nova's disks on hypervisor compute1.example.org (cloud staging)"


@pytest.mark.slow
def test_declared_pools_are_used_for_nova_local_disks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    local = build_server_script(tmp_path, image="debian-12 (c3f6c1b8)", volumes_attached=[])
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, openstack=local)
    undeclared = query_storage(build_inventory(NOVA, BENCH), {})
    assert compare_hosts(undeclared, "w1", "cp1") == (
        Isolation.UNKNOWN,
        "etcd's disks: Nova does not report the pools of its local disks: set stressor_ceph_pools",
    )
    declared = query_storage(build_inventory(replace(NOVA, ceph_pools=("vms",)), BENCH), {})
    assert compare_hosts(declared, "w1", "cp1")[0] is Isolation.DISJOINT


@pytest.mark.slow
def test_declared_and_discovered_pools_both_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=OPENSTACK)
    declared = query_storage(build_inventory(replace(NOVA, ceph_pools=("bench",))), {}).hosts["cp1"]
    assert declared.pools == {"bench", "volumes", "images", "images-ec"}


@pytest.mark.slow
def test_cinder_pool_counts_when_image_is_unreadable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    failing_parent = f'case "$*" in *--pool=images*) exit 1 ;; esac\n{RBD}'
    for folder, rbd, expected in (("all", "exit 1", {"volumes"}), ("parent", failing_parent, {"volumes", "images"})):
        (tmp_path / folder).mkdir()
        install_fake_programs(tmp_path / folder, monkeypatch, ceph=CEPH, rbd=rbd, openstack=OPENSTACK)
        declared = query_storage(build_inventory(replace(NOVA, ceph_pools=("bench",))), {}).hosts["cp1"]
        assert declared.pools == {"bench"} | expected


def test_i4_journaled_image_leaves_a_gap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    image = json.loads((FIXTURES / "ceph" / "clone.json").read_text()) | {"journal": "5e2c"}
    (tmp_path / "image.json").write_text(json.dumps(image | {"data_pool": "volumes-ec"}))
    rbd = f'cat "{tmp_path}/image.json"'
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=rbd, openstack=OPENSTACK)
    undeclared = query_storage(build_inventory(NOVA), {}).hosts["cp1"]
    assert ("has a journal" in undeclared.gap, undeclared.query_failed) == (True, False)
    declared = query_storage(build_inventory(replace(NOVA, ceph_pools=("bench",))), {}).hosts["cp1"]
    assert (declared.pools, declared.gap) == ({"bench", "volumes", "volumes-ec", "images"}, undeclared.gap)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"Capabilities": {"storage_protocol": "iSCSI"}}, "Cinder backend ctl@ceph#RBD is not Ceph"),
        (
            {"Capabilities": {"storage_protocol": "ceph", "location_info": "c:f:0000:u:volumes"}},
            "Cinder backend ctl@ceph#RBD is in another Ceph cluster",
        ),
    ],
)
def test_declared_pools_do_not_override_foreign_backend(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: dict[str, object], reason: str
) -> None:
    (pool,) = json.loads((FIXTURES / "openstack" / "backend-pools.json").read_text())
    (tmp_path / "pools.json").write_text(json.dumps([pool | change]))
    moved = f'case "$*" in *" pool list "*) cat "{tmp_path}/pools.json"; exit ;; esac\n{OPENSTACK}'
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=moved)
    storage = query_storage(build_inventory(replace(NOVA, ceph_pools=("vms",)), BENCH), {})
    assert compare_hosts(storage, "w1", "cp1") == (Isolation.UNKNOWN, f"etcd's disks: {reason}")


def test_non_admin_cinder_account_is_a_failed_query(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hidden = 'case "$*" in *\' volume show \'*) echo \'{"id": "70a07aa6"}\'; exit ;; esac\n'
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=hidden + OPENSTACK)
    backing = query_storage(build_inventory(NOVA), {}).hosts["cp1"]
    assert ("only to an administrator of staging" in backing.gap, backing.query_failed) == (True, True)


@pytest.mark.parametrize("query", ["server show", "volume show", "volume backend pool list"])
def test_i11_after_a_failed_openstack_query_declared_pools_prove_only_shared(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, query: str
) -> None:
    failing = f'case "$*" in *" {query} "*) exit 1 ;; esac\n{OPENSTACK}'
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=failing)
    hosts = (replace(NOVA, name=pool, ceph_pools=(pool,)) for pool in ("bench", "vms"))
    storage = query_storage(build_inventory(*hosts, RANCHER), {})
    isolation, reason = compare_hosts(storage, "bench", "mgmt")
    assert (isolation, query in reason) == (Isolation.UNKNOWN, True)
    assert compare_hosts(storage, "vms", "mgmt")[0] is Isolation.SHARED


def test_an_old_openstack_client_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    old = """case "$*" in *" pool list "*) echo '[{"Name": "ctl@ceph#RBD"}]'; exit ;; esac\n"""
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=old + OPENSTACK)
    storage = query_storage(build_inventory(replace(NOVA, ceph_pools=("bench",)), RANCHER), {})
    isolation, reason = compare_hosts(storage, "cp1", "mgmt")
    assert (isolation, "python-openstackclient 6.6 or newer" in reason) == (Isolation.UNKNOWN, True)


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("exit 1", "`ceph` exited with status 1"),
        ("echo '{}'", "truncated or unexpected output from: ceph "),
        ("", "truncated or unexpected output from: ceph "),
    ],
)
def test_i4_failed_or_malformed_ceph_output_is_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, reason: str
) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=script)
    isolation, actual_reason = compare_hosts(query_storage(build_inventory(BENCH, RANCHER), {}), "w1", "mgmt")
    assert (isolation, reason in actual_reason) == (Isolation.UNKNOWN, True), actual_reason


def test_i4_hanging_ceph_query_is_recorded_as_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=f"case $* in *metadata) exec sleep 9;; esac\n{CEPH}")
    errors = query_storage(build_inventory(BENCH), {}, timeout_s=0.2).ceph.errors
    assert errors["osds"] == "`ceph` timed out"


def test_missing_clients_leave_storage_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch)
    storage = query_storage(build_inventory(NOVA, BENCH), {})
    assert "`ceph` could not be started" in storage.ceph.errors["pools"]
    assert "`openstack` could not be started" in compare_hosts(storage, "w1", "cp1")[1]


@pytest.mark.slow
def test_storage_class_resolves_only_in_the_queried_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    config = 'case "$*" in *" config dump") cat "$fixtures/ceph/config.json"; exit ;; esac\n'
    install_fake_programs(tmp_path, monkeypatch, ceph=config + CEPH, rbd=RBD)
    pool = (PoolChoice("bench", "bench"),)
    classes = {
        "own": (CsiVolume(FSID, pool),),
        "rook": (CsiVolume("rook-ceph", pool),),
        "other": (CsiVolume("elsewhere", pool),),
        "mixed": (CsiVolume(FSID, pool), None),
        "kept": (CsiVolume(FSID, (PoolChoice("volumes"),), "volume-70a07aa6"),),
        "empty": (),
    }
    with_cluster_id = replace(build_inventory(), ceph_cluster_id="rook-ceph")
    backings = query_storage(with_cluster_id, classes).classes
    pools = {name: set() if backing.gap else backing.pools for name, backing in backings.items()}
    to_be_made = {"bench", "images-ec"}
    assert pools == {
        "own": to_be_made,
        "rook": to_be_made,
        "other": frozenset(),
        "mixed": frozenset(),
        "kept": frozenset({"volumes", "images", "images-ec"}),
        "empty": frozenset(),
    }
    assert "clusterID elsewhere" in backings["other"].gap


def test_i4_class_without_a_data_pool_is_unknown_and_names_the_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD)
    backing = query_storage(build_inventory(), {"fast": (CsiVolume(FSID, IN_BENCH),)}).classes["fast"]
    assert "`rbd config pool set bench rbd_default_data_pool bench`" in backing.gap
    assert not backing.query_failed


def test_i4_failed_config_dump_leaves_new_volumes_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A default data pool may differ from the pool that the class names."""
    install_fake_programs(tmp_path, monkeypatch, ceph=f"case $* in *config*dump) exit 13;; esac\n{CEPH}")
    backing = query_storage(build_inventory(), {"fast": (CsiVolume(FSID, IN_BENCH),)}).classes["fast"]
    assert (backing.query_failed, "config dump" in backing.gap) == (True, True)


@pytest.mark.slow
def test_pool_level_default_data_pool_is_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """rbd config pool set bench rbd_default_data_pool rancher"""
    settings = json.loads((FIXTURES / "ceph" / "pool-config.json").read_text())
    settings[1] |= {"value": "rancher", "source": "pool"}
    (tmp_path / "own.json").write_text(json.dumps(settings))
    rbd = f'case "$*" in *" config pool list --format=json bench") cat "{tmp_path}/own.json" ;; esac'
    install_fake_programs(tmp_path, monkeypatch, ceph=CEPH, rbd=rbd)
    fast = {"fast": (CsiVolume(FSID, IN_BENCH),)}
    assert query_storage(build_inventory(), fast).classes["fast"] == StorageBacking(
        (BackingDisk("rancher"),), frozenset({"bench"})
    )
    (tmp_path / "silent").mkdir()
    install_fake_programs(tmp_path / "silent", monkeypatch, ceph=CEPH, rbd="exit 2")
    assert query_storage(build_inventory(), fast).classes["fast"].query_failed


def test_hypervisors_are_queried_only_for_network_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = install_fake_programs(tmp_path, monkeypatch, openstack=OPENSTACK)
    plan = make_plan(make_step(kind="network", nodes=("cp1", "w1"), params={}))
    unnamed = replace(NOVA, name="w1", openstack_cloud=None)
    warnings = list[str]()
    hypervisors = query_hypervisors(plan, (NOVA, unnamed, replace(NOVA, name="w2")), warnings.append)
    assert hypervisors["cp1"]["cloud staging"] == "compute1.example.org"
    assert warnings == ["NOTE  the hypervisor of w1 is unknown: stressor_openstack_cloud is not set"]
    assert len(calls.read_text().splitlines()) == 1
    assert query_hypervisors(make_plan(make_step(kind="cpu", nodes=("cp1",))), (NOVA,), warnings.append) == {}
