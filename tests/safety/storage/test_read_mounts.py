"""Reading mounts from this machine, with fake findmnt and lsblk."""

from pathlib import Path

import pytest

from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.model.hosts import Host, Transport
from stressor.safety.storage.isolation import Mount, StorageLocation
from stressor.safety.storage.mount_collector import read_load_mounts
from tests.support.fake_storage_clients import install_fake_programs

HERE = Host("cp1", (), transport=Transport.LOCAL)


def read_mount(path: str = "/var/lib/etcd") -> Mount | None:
    location = StorageLocation("cp1", path)
    return read_load_mounts([location], [HERE], connect_with_fallback)[location]


def test_mount_lists_all_underlying_devices(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = install_fake_programs(
        tmp_path, monkeypatch, findmnt='echo "253:0   /dev/mapper/vg-etcd[/sub]"', lsblk="echo no-dm-0; echo no-sdb"
    )
    below = ("/sys/class/block/no-dm-0", "/sys/class/block/no-sdb")
    (tmp_path / "a b").mkdir()
    assert read_mount(f"{tmp_path}/a b/not/created/yet") == Mount("253:0", "/dev/mapper/vg-etcd[/sub]", below)
    findmnt_call, lsblk_call = calls.read_text().splitlines()
    assert findmnt_call == f"findmnt --noheadings --output MAJ:MIN,SOURCE --target {tmp_path}/a b"
    assert lsblk_call == "lsblk --inverse --noheadings --list --output KNAME /dev/mapper/vg-etcd"


def test_network_mount_has_no_underlying_devices(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, findmnt='echo "0:40 nas:/pool"', lsblk="echo vda")
    assert read_mount() == Mount("0:40", "nas:/pool")


def test_i4_unreadable_mount_or_devices_are_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, findmnt='echo "252:1 /dev/vda1"', lsblk="exit 32")
    assert read_mount() == Mount("252:1", "/dev/vda1")
    install_fake_programs(tmp_path, monkeypatch, findmnt="exit 1")
    assert read_mount() is None
