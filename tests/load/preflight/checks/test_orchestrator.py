"""The local machine and the jump hosts must not depend on the cluster under test."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.common.checks import CheckLevel, HostReading, ScriptFacts
from stressor.base.model.hosts import Host, Role, Route
from stressor.load.preflight.checks import routes
from stressor.load.preflight.checks.routes import (
    LocalMachine,
    MountEntry,
    check_jump_hosts,
    check_local_machine,
    check_separate_machine,
    find_mount,
)
from stressor.load.preflight.host_collector import list_backing_disks, read_local_machine

LOCAL = LocalMachine("b-1", "ext4", "/dev/vda")
NODE = frozenset({Role.CONTROL_PLANE})


def make_reading(boot: str) -> HostReading:
    return HostReading("n1", ScriptFacts({"boot": (boot,)}), 0.0, 0.0)


@pytest.mark.parametrize(
    ("boot", "disposable", "level", "text"),
    [
        ("b-2", False, CheckLevel.PASS, "a different machine"),
        ("b-1", False, CheckLevel.FAIL, "shares a kernel with a node"),
        ("b-1", True, CheckLevel.WARN, "disposable: true"),
        ("", True, CheckLevel.WARN, "unknown"),
    ],
)
def test_complaint_50_running_on_a_tested_host_fails(boot: str, disposable: bool, level: CheckLevel, text: str) -> None:
    (finding,) = check_separate_machine(make_reading(boot), NODE, LOCAL, disposable=disposable)
    assert finding.level is level
    assert text in finding.text


def test_i11_unknown_boot_id_or_state_filesystem_fails():
    findings = (
        *check_separate_machine(make_reading(""), NODE, LOCAL, disposable=False),
        *check_separate_machine(make_reading("b-2"), NODE, replace(LOCAL, boot_id=None), disposable=False),
        *check_local_machine(replace(LOCAL, filesystem=None)),
    )
    assert [(finding.level, finding.unknown) for finding in findings] == [(CheckLevel.FAIL, True)] * 3


def test_running_on_a_bystander_fails() -> None:
    (finding,) = check_separate_machine(make_reading("b-1"), frozenset({Role.BYSTANDER}), LOCAL, disposable=False)
    assert (finding.level, "a bystander" in finding.text) == (CheckLevel.FAIL, True)


@pytest.mark.parametrize(
    ("machine", "level", "text"),
    [
        (LOCAL, CheckLevel.PASS, "ext4 (/dev/vda)"),
        (replace(LOCAL, filesystem="nfs4", source="store:/v"), CheckLevel.FAIL, "network storage"),
        (replace(LOCAL, filesystem="ceph"), CheckLevel.FAIL, "network storage"),
        (replace(LOCAL, filesystem="fuse.sshfs"), CheckLevel.FAIL, "network storage"),
        (replace(LOCAL, filesystem="fuse.ceph-fuse"), CheckLevel.FAIL, "network storage"),
        (replace(LOCAL, filesystem="virtiofs"), CheckLevel.WARN, "hypervisor's storage"),
        (replace(LOCAL, filesystem="fuse.lxcfs"), CheckLevel.PASS, "on fuse.lxcfs"),
        (replace(LOCAL, filesystem="cramfs"), CheckLevel.PASS, "on cramfs"),
        (replace(LOCAL, disks=("/sys/devices/rbd/0",)), CheckLevel.WARN, "a Ceph image"),
        (
            replace(LOCAL, disks=("/sys/devices/platform/host2/session1/target2:0:0/sda",)),
            CheckLevel.WARN,
            "an iSCSI disk",
        ),
        (replace(LOCAL, disks=("/sys/devices/pci0/virtio1/block/vda",)), CheckLevel.PASS, "ext4"),
        (replace(LOCAL, in_pod=True), CheckLevel.FAIL, "runs in a pod"),
    ],
)
def test_complaint_50_pod_or_remote_state_storage_is_reported(
    machine: LocalMachine, level: CheckLevel, text: str
) -> None:
    (finding,) = check_local_machine(machine)
    assert finding.level is level
    assert text in finding.text


def test_jump_host_in_the_inventory_warns() -> None:
    gate = Host("gate", (Route("10.0.0.9"),), NODE)
    far = Host("far", (Route("10.0.0.8"),), frozenset({Role.BYSTANDER}))
    behind = Host("n1", (Route("10.0.0.1", jumps=(Route("10.0.0.9"), Route("10.0.0.8"))),), NODE)
    outside = Host("n2", (Route("10.0.0.2", jumps=(Route("192.0.2.1"),)),), NODE)
    findings = check_jump_hosts((gate, far, behind, outside))
    assert [(finding.host, finding.level) for finding in findings] == [
        ("gate", CheckLevel.WARN),
        ("far", CheckLevel.WARN),
    ]
    assert "the route to n1 goes through it" in findings[0].text
    assert "is a bystander" in findings[1].text


MOUNTS = """\
20 1 254:0 / / rw - ext4 /dev/vda rw
21 20 0:30 / /home rw - nfs4 store:/home rw
22 20 0:31 / /home/me\\040x rw - tmpfs tmpfs rw
23 21 0:32 / /home rw - xfs /dev/vdb rw
cut
"""


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/var/lib", MountEntry("ext4", "/dev/vda", "254:0")),
        ("/home", MountEntry("xfs", "/dev/vdb", "0:32")),
        ("/homes", MountEntry("ext4", "/dev/vda", "254:0")),
        ("/home/me x/y", MountEntry("tmpfs", "tmpfs", "0:31")),
    ],
)
def test_innermost_latest_mount_is_found(path: str, expected: MountEntry) -> None:
    assert find_mount(path, MOUNTS) == expected
    assert find_mount(path, "") is None


def test_stacked_block_devices_are_followed(tmp_path: Path) -> None:
    """Mimic sysfs: a logical volume on a partition of an iSCSI disk."""
    devices, block = tmp_path / "devices", tmp_path / "dev" / "block"
    disk = devices / "session1" / "sda"
    for folder in (block, disk / "sda1", devices / "virtual" / "dm-0" / "slaves"):
        folder.mkdir(parents=True)
    (block / "253:0").symlink_to(devices / "virtual" / "dm-0")
    (devices / "virtual" / "dm-0" / "slaves" / "sda1").symlink_to(disk / "sda1")
    paths = list_backing_disks("253:0", tmp_path)
    assert paths == (str(disk / "sda1"), str(devices / "virtual" / "dm-0"))
    (finding,) = check_local_machine(replace(LOCAL, disks=paths))
    assert "an iSCSI disk" in finding.text
    assert list_backing_disks("0:31", tmp_path) == ()
    # A cycle must terminate, although no kernel creates one.
    (disk / "sda1" / "slaves").mkdir()
    (disk / "sda1" / "slaves" / "dm-0").symlink_to(devices / "virtual" / "dm-0")
    assert list_backing_disks("253:0", tmp_path) == paths


def test_local_machine_facts_are_read(tmp_path: Path) -> None:
    machine = read_local_machine(tmp_path, os.environ)
    assert machine.boot_id == Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    assert machine.filesystem
    assert not machine.in_pod
    assert read_local_machine(tmp_path, {"KUBERNETES_SERVICE_HOST": "10.0.0.1"}).in_pod
    assert routes.ORCHESTRATOR_CHECK == "orchestrator"
