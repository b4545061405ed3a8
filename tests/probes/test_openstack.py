"""Parsing the `openstack` client's output for servers and volumes."""

import json
from pathlib import Path

import pytest

from stressor.probes import openstack
from stressor.probes.openstack import RbdPool

FIXTURES = Path(__file__).parent / "fixtures" / "openstack"
VOLUME = "70a07aa6-8cf1-4b74-9623-eefbf0bf6e2e"
PROJECT = "project 6f70656e737461636b20342065766572"
HOST_ID = "2091634baaccdc4c5a1d57069c833e402921df696b7f970791b12ec6"


def edited(name: str, **change: object) -> str:
    return json.dumps(json.loads((FIXTURES / f"{name}.json").read_text()) | change)


def test_a_server_has_a_seat_and_volumes() -> None:
    server = openstack.server(edited("server"), "staging")
    assert server is not None
    assert server.seats == {PROJECT: HOST_ID, "cloud staging": "compute1.example.org"}
    assert (server.volumes, server.own_disks) == ((VOLUME,), False)


def test_who_is_no_administrator_sees_a_hash_of_the_project() -> None:
    said = edited("server", **{"OS-EXT-SRV-ATTR:hypervisor_hostname": None})
    server = openstack.server(said, "staging")
    assert server is not None
    assert server.seats == {PROJECT: HOST_ID}


def test_i4_a_server_that_is_nowhere_has_no_seat() -> None:
    """For example, a shelved server."""
    said = edited("server", hostId="", **{"OS-EXT-SRV-ATTR:hypervisor_hostname": None})
    server = openstack.server(said, "staging")
    assert server is not None
    assert server.seats == {}


@pytest.mark.parametrize(
    ("change", "has_local_disks"),
    [
        ({"image": "debian-12 (c3f6c1b8)"}, True),
        ({"flavor": {"ephemeral": 20, "swap": 0}}, True),
        ({"flavor": {"ephemeral": 0, "swap": 512}}, True),
        ({"flavor": "m1.large (4)"}, None),
    ],
)
def test_disks_of_novas_own(change: dict[str, object], own_disks: bool | None) -> None:
    server = openstack.server(edited("server", **change), "staging")
    assert server is not None
    assert server.own_disks is own_disks


def test_a_volume_says_where_it_is_to_administrators_alone() -> None:
    volume = openstack.volume(edited("volume"))
    assert volume is not None
    assert (volume.backend, volume.image) == ("ctl@ceph#RBD", f"volume-{VOLUME}")
    hidden = openstack.volume(edited("volume", **{"os-vol-host-attr:host": None}))
    assert hidden is not None
    assert hidden.backend == ""
    moved = openstack.volume(edited("volume", **{"os-vol-mig-status-attr:name_id": "old"}))
    assert moved is not None
    assert moved.image == "volume-old"


def test_cinders_pools_that_are_cephs() -> None:
    text = (FIXTURES / "backend-pools.json").read_text()
    lvm = {"Name": "ctl@lvm#LVM", "Capabilities": {"storage_protocol": "iSCSI"}}
    down = {"Name": "ctl@down#RBD", "Capabilities": {"storage_protocol": "ceph"}}
    pools = openstack.rbd_pools(json.dumps([*json.loads(text), lvm, down]))
    assert pools == {
        "ctl@ceph#RBD": RbdPool("2a0e1996-8aa5-495c-8bdd-02439f539d47", "volumes"),
        "ctl@lvm#LVM": None,
    }


@pytest.mark.parametrize("output", ["", "null", "[]x", "[3]", '{"name": "cp1"}'])
def test_i4_anything_else_is_unknown(said: str) -> None:
    assert openstack.server(said, "staging") is None
    assert openstack.volume(said) is None
    assert openstack.rbd_pools(said) is None
