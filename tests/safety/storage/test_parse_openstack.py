"""Parsing the `openstack` client's output for servers and volumes."""

import json

import pytest

from stressor.safety.storage import parse as storage_parse
from stressor.safety.storage.parse import RbdPool
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "openstack"
VOLUME = "70a07aa6-8cf1-4b74-9623-eefbf0bf6e2e"
PROJECT = "project 6f70656e737461636b20342065766572"
HOST_ID = "2091634baaccdc4c5a1d57069c833e402921df696b7f970791b12ec6"


def edit_fixture(name: str, **change: object) -> str:
    return json.dumps(json.loads((FIXTURES / f"{name}.json").read_text()) | change)


def test_server_has_hypervisor_and_volumes() -> None:
    server = storage_parse.parse_server(edit_fixture("server"), "staging")
    assert server is not None
    assert server.hypervisors == {PROJECT: HOST_ID, "cloud staging": "compute1.example.org"}
    assert (server.volumes, server.has_local_disks) == ((VOLUME,), False)


def test_non_admin_sees_only_project_host_id() -> None:
    output = edit_fixture("server", **{"OS-EXT-SRV-ATTR:hypervisor_hostname": None})
    server = storage_parse.parse_server(output, "staging")
    assert server is not None
    assert server.hypervisors == {PROJECT: HOST_ID}


def test_i4_unplaced_server_has_no_hypervisor() -> None:
    """For example, a shelved server."""
    output = edit_fixture("server", hostId="", **{"OS-EXT-SRV-ATTR:hypervisor_hostname": None})
    server = storage_parse.parse_server(output, "staging")
    assert server is not None
    assert server.hypervisors == {}


@pytest.mark.parametrize(
    ("change", "has_local_disks"),
    [
        ({"image": "debian-12 (c3f6c1b8)"}, True),
        ({"flavor": {"ephemeral": 20, "swap": 0}}, True),
        ({"flavor": {"ephemeral": 0, "swap": 512}}, True),
        ({"flavor": "m1.large (4)"}, None),
    ],
)
def test_local_disks_follow_image_and_flavor(change: dict[str, object], has_local_disks: bool | None) -> None:
    server = storage_parse.parse_server(edit_fixture("server", **change), "staging")
    assert server is not None
    assert server.has_local_disks is has_local_disks


def test_volume_backend_is_visible_only_to_admins() -> None:
    volume = storage_parse.parse_volume(edit_fixture("volume"))
    assert volume is not None
    assert (volume.backend, volume.image) == ("ctl@ceph#RBD", f"volume-{VOLUME}")
    hidden = storage_parse.parse_volume(edit_fixture("volume", **{"os-vol-host-attr:host": None}))
    assert hidden is not None
    assert hidden.backend == ""
    moved = storage_parse.parse_volume(edit_fixture("volume", **{"os-vol-mig-status-attr:name_id": "old"}))
    assert moved is not None
    assert moved.image == "volume-old"


def test_only_ceph_backends_map_to_rbd_pools() -> None:
    text = (FIXTURES / "backend-pools.json").read_text()
    lvm = {"Name": "ctl@lvm#LVM", "Capabilities": {"storage_protocol": "iSCSI"}}
    down = {"Name": "ctl@down#RBD", "Capabilities": {"storage_protocol": "ceph"}}
    pools = storage_parse.parse_rbd_backends(json.dumps([*json.loads(text), lvm, down]))
    assert pools == {"ctl@ceph#RBD": RbdPool("2a0e1996-8aa5-495c-8bdd-02439f539d47", "volumes"), "ctl@lvm#LVM": None}


@pytest.mark.parametrize("output", ["", "null", "[]x", "[3]", '{"name": "cp1"}'])
def test_i4_malformed_output_is_none(output: str) -> None:
    assert storage_parse.parse_server(output, "staging") is None
    assert storage_parse.parse_volume(output) is None
    assert storage_parse.parse_rbd_backends(output) is None
