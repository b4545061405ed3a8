"""Ceph, Nova and Cinder queries, against fake client programs."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.core.backing import Backing, Disk, Storage, compare
from stressor.core.placement import Isolation, Mount, Place
from stressor.engine.backing import ask
from stressor.engine.openstack import seats
from stressor.model import Host, Inventory
from stressor.probes.csi import CsiVolume, PoolChoice
from stressor.testing.story import a_plan, one_step
from tests.engine.clients import CEPH, FIXTURES, FSID, OPENSTACK, RBD, install

SERVER = "0a1b2c3d-1111-4222-8333-444455556666"
BENCH = Host("w1", (), ceph_pools=("bench",))
RANCHER = Host("mgmt", (), ceph_pools=("rancher",))
NOVA = Host("cp1", (), openstack_server=SERVER, openstack_cloud="staging")
STORE = "Cinder's pool ctl@ceph#RBD of staging"
IN_BENCH = (PoolChoice("bench"),)


def inventory(*hosts: Host, conf: str | None = "/etc/ceph/ceph.conf") -> Inventory:
    return Inventory("c", hosts, ceph_conf_path=conf, ceph_user="reader")


def pair(storage: Storage, load: str, etcd: str) -> tuple[Isolation, str]:
    root = Mount("252:1", "/dev/vda1", ("/sys/devices/virtio1/block/vda",))
    (found,) = compare({Place(load, "/d"): root}, {Place(etcd, "/e"): root}, storage)
    return found.isolation, found.why


def test_nothing_is_asked_that_the_inventory_does_not_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = install(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=OPENSTACK)
    assert ask(inventory(Host("cp1", ()), conf=None), {}) == Storage()
    assert calls.read_text() == ""


def test_ceph_is_asked_with_a_fixed_command_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = install(tmp_path, monkeypatch, ceph=CEPH)
    storage = ask(inventory(BENCH, RANCHER), {})
    assert pair(storage, "w1", "mgmt")[0] is Isolation.DISJOINT
    lines = calls.read_text().splitlines()
    login = "ceph --conf=/etc/ceph/ceph.conf --id=reader --connect-timeout=10 --format=json"
    assert f"{login} osd tree" in lines
    assert len(lines) == 6


def test_a_volume_of_cinder_is_in_its_pool_and_reads_the_image_that_it_came_from(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=OPENSTACK)
    storage = ask(inventory(NOVA, BENCH), {})
    parents = frozenset({"images", "images-ec"})
    assert storage.hosts["cp1"] == Backing((Disk("volumes", STORE),), parents)


def test_one_pool_of_cinder_is_shared_whether_it_is_cephs_or_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install(tmp_path, monkeypatch, openstack=OPENSTACK)
    storage = ask(inventory(NOVA, replace(NOVA, name="w1"), conf=None), {})
    assert pair(storage, "w1", "cp1") == (Isolation.SHARED, f"both on {STORE}")


def edited_server(folder: Path, **change: object) -> str:
    """Return a fake `openstack` script that serves a modified server."""
    whole = json.loads((FIXTURES / "openstack" / "server.json").read_text())
    (folder / "server.json").write_text(json.dumps(whole | change))
    return f'case "$*" in *" server show "*) cat "{folder}/server.json"; exit ;; esac\n{OPENSTACK}'


def test_disks_of_novas_own_are_shared_by_servers_on_one_hypervisor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    local = edited_server(tmp_path, image="debian-12 (c3f6c1b8)", volumes_attached=[])
    install(tmp_path, monkeypatch, openstack=local)
    storage = ask(inventory(NOVA, replace(NOVA, name="w1"), conf=None), {})
    isolation, why = pair(storage, "w1", "cp1")
    assert isolation is Isolation.SHARED
    assert why == "both on Nova's disks on hypervisor compute1.example.org (cloud staging)"


def test_the_inventorys_word_for_pools_is_taken_where_nova_has_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    local = edited_server(tmp_path, image="debian-12 (c3f6c1b8)", volumes_attached=[])
    install(tmp_path, monkeypatch, ceph=CEPH, openstack=local)
    unsaid = ask(inventory(NOVA, BENCH), {})
    assert pair(unsaid, "w1", "cp1") == (
        Isolation.UNKNOWN,
        "etcd's disks: Nova does not report the pools of its local disks: set stressor_ceph_pools",
    )
    said = ask(inventory(replace(NOVA, ceph_pools=("vms",)), BENCH), {})
    assert pair(said, "w1", "cp1")[0] is Isolation.DISJOINT


def test_a_volume_that_is_not_where_the_inventory_has_it_counts_at_both_places(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=OPENSTACK)
    said = ask(inventory(replace(NOVA, ceph_pools=("bench",))), {}).hosts["cp1"]
    assert said.pools == {"bench", "volumes", "images", "images-ec"}


def test_a_pool_that_cinder_names_counts_though_its_image_cannot_be_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = f'case "$*" in *--pool=images*) exit 1 ;; esac\n{RBD}'
    for folder, rbd, known in (
        ("all", "exit 1", {"volumes"}),
        ("parent", own, {"volumes", "images"}),
    ):
        (tmp_path / folder).mkdir()
        install(tmp_path / folder, monkeypatch, ceph=CEPH, rbd=rbd, openstack=OPENSTACK)
        said = ask(inventory(replace(NOVA, ceph_pools=("bench",))), {}).hosts["cp1"]
        assert said.pools == {"bench"} | known


def test_i4_an_image_with_a_journal_is_not_known_by_its_pools_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = json.loads((FIXTURES / "ceph" / "clone.json").read_text()) | {"journal": "5e2c"}
    (tmp_path / "image.json").write_text(json.dumps(image | {"data_pool": "volumes-ec"}))
    rbd = f'cat "{tmp_path}/image.json"'
    install(tmp_path, monkeypatch, ceph=CEPH, rbd=rbd, openstack=OPENSTACK)
    unsaid = ask(inventory(NOVA), {}).hosts["cp1"]
    assert ("has a journal" in unsaid.gap, unsaid.query_failed) == (True, False)
    said = ask(inventory(replace(NOVA, ceph_pools=("bench",))), {}).hosts["cp1"]
    assert (said.pools, said.gap) == ({"bench", "volumes", "volumes-ec", "images"}, unsaid.gap)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (
            {"Capabilities": {"storage_protocol": "iSCSI"}},
            "Cinder backend ctl@ceph#RBD is not Ceph",
        ),
        (
            {"Capabilities": {"storage_protocol": "ceph", "location_info": "c:f:0000:u:volumes"}},
            "Cinder backend ctl@ceph#RBD is in another Ceph cluster",
        ),
    ],
)
def test_no_word_of_the_inventory_stands_against_a_volume_elsewhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: dict[str, object], why: str
) -> None:
    (pool,) = json.loads((FIXTURES / "openstack" / "backend-pools.json").read_text())
    (tmp_path / "pools.json").write_text(json.dumps([pool | change]))
    moved = f'case "$*" in *" pool list "*) cat "{tmp_path}/pools.json"; exit ;; esac\n{OPENSTACK}'
    install(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=moved)
    storage = ask(inventory(replace(NOVA, ceph_pools=("vms",)), BENCH), {})
    assert pair(storage, "w1", "cp1") == (Isolation.UNKNOWN, f"etcd's disks: {why}")


def test_who_is_no_administrator_is_told_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hidden = 'case "$*" in *\' volume show \'*) echo \'{"id": "70a07aa6"}\'; exit ;; esac\n'
    install(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=hidden + OPENSTACK)
    backing = ask(inventory(NOVA), {}).hosts["cp1"]
    assert ("only to an administrator of staging" in backing.gap, backing.query_failed) == (
        True,
        True,
    )


@pytest.mark.parametrize("query", ["server show", "volume show", "volume backend pool list"])
def test_i11_after_a_failed_openstack_query_declared_pools_prove_only_shared(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, query: str
) -> None:
    failing = f'case "$*" in *" {query} "*) exit 1 ;; esac\n{OPENSTACK}'
    install(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=failing)
    hosts = (replace(NOVA, name=pool, ceph_pools=(pool,)) for pool in ("bench", "vms"))
    storage = ask(inventory(*hosts, RANCHER), {})
    isolation, why = pair(storage, "bench", "mgmt")
    assert (isolation, query in why) == (Isolation.UNKNOWN, True)
    assert pair(storage, "vms", "mgmt")[0] is Isolation.SHARED


def test_an_old_openstack_client_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    old = """case "$*" in *" pool list "*) echo '[{"Name": "ctl@ceph#RBD"}]'; exit ;; esac\n"""
    install(tmp_path, monkeypatch, ceph=CEPH, rbd=RBD, openstack=old + OPENSTACK)
    storage = ask(inventory(replace(NOVA, ceph_pools=("bench",)), RANCHER), {})
    isolation, why = pair(storage, "cp1", "mgmt")
    assert (isolation, "python-openstackclient 6.6 or newer" in why) == (Isolation.UNKNOWN, True)


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("exit 1", "`ceph` exited with status 1"),
        ("echo '{}'", "truncated or unexpected output from: ceph "),
        ("", "truncated or unexpected output from: ceph "),
    ],
)
def test_i4_a_part_of_ceph_is_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, why: str) -> None:
    install(tmp_path, monkeypatch, ceph=script)
    isolation, said = pair(ask(inventory(BENCH, RANCHER), {}), "w1", "mgmt")
    assert (isolation, why in said) == (Isolation.UNKNOWN, True), said


def test_i4_one_question_that_hangs_leaves_ceph_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(tmp_path, monkeypatch, ceph=f"case $* in *metadata) exec sleep 9;; esac\n{CEPH}")
    errors = ask(inventory(BENCH), {}, limit_s=0.2).ceph.errors
    assert errors["osds"] == "`ceph` timed out"


def test_where_the_programs_are_not_installed_everything_stays_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install(tmp_path, monkeypatch)
    storage = ask(inventory(NOVA, BENCH), {})
    assert "`ceph` could not be started" in storage.ceph.errors["pools"]
    assert "`openstack` could not be started" in pair(storage, "w1", "cp1")[1]


def test_a_class_counts_only_when_its_ceph_is_the_one_that_was_asked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = 'case "$*" in *" config dump") cat "$fixtures/ceph/config.json"; exit ;; esac\n'
    install(tmp_path, monkeypatch, ceph=config + CEPH, rbd=RBD)
    pool = IN_BENCH
    classes = {
        "own": (CsiVolume(FSID, pool),),
        "rook": (CsiVolume("rook-ceph", pool),),
        "other": (CsiVolume("elsewhere", pool),),
        "mixed": (CsiVolume(FSID, pool), None),
        "kept": (CsiVolume(FSID, (PoolChoice("volumes"),), "volume-70a07aa6"),),
        "empty": (),
    }
    asked = replace(inventory(), ceph_cluster_id="rook-ceph")
    found = ask(asked, classes).classes
    pools = {name: set() if backing.gap else backing.pools for name, backing in found.items()}
    to_be_made = {"bench", "images-ec"}
    assert pools == {
        "own": to_be_made,
        "rook": to_be_made,
        "other": frozenset(),
        "mixed": frozenset(),
        "kept": frozenset({"volumes", "images", "images-ec"}),
        "empty": frozenset(),
    }
    assert "clusterID elsewhere" in found["other"].gap


def test_i4_without_its_configuration_ceph_does_not_say_where_new_volumes_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A default data pool may differ from the pool that the class names."""
    install(tmp_path, monkeypatch, ceph=f"case $* in *config*dump) exit 13;; esac\n{CEPH}")
    found = ask(inventory(), {"fast": (CsiVolume(FSID, IN_BENCH),)}).classes["fast"]
    assert (found.query_failed, "config dump" in found.gap) == (True, True)


def test_a_pool_may_have_a_default_data_pool_of_its_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """rbd config pool set bench rbd_default_data_pool rancher"""
    settings = json.loads((FIXTURES / "ceph" / "pool-config.json").read_text())
    settings[1] |= {"value": "rancher", "source": "pool"}
    (tmp_path / "own.json").write_text(json.dumps(settings))
    rbd = f'case "$*" in *" config pool list --format=json bench") cat "{tmp_path}/own.json" ;; esac'
    install(tmp_path, monkeypatch, ceph=CEPH, rbd=rbd)
    fast = {"fast": (CsiVolume(FSID, IN_BENCH),)}
    assert ask(inventory(), fast).classes["fast"] == Backing((Disk("rancher"),), frozenset({"bench"}))
    (tmp_path / "silent").mkdir()
    install(tmp_path / "silent", monkeypatch, ceph=CEPH, rbd="exit 2")
    assert ask(inventory(), fast).classes["fast"].query_failed


def test_nova_is_asked_about_the_nodes_of_network_load_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = install(tmp_path, monkeypatch, openstack=OPENSTACK)
    plan = a_plan(one_step(kind="network", nodes=("cp1", "w1"), params={}))
    unnamed = replace(NOVA, name="w1", openstack_cloud=None)
    said = list[str]()
    found = seats(plan, (NOVA, unnamed, replace(NOVA, name="w2")), said.append)
    assert found["cp1"]["cloud staging"] == "compute1.example.org"
    assert said == ["NOTE  the hypervisor of w1 is unknown: stressor_openstack_cloud is not set"]
    assert len(calls.read_text().splitlines()) == 1
    assert seats(a_plan(one_step(kind="cpu", nodes=("cp1",))), (NOVA,), said.append) == {}
