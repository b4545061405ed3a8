"""Reading mounts from this machine, with fake findmnt and lsblk."""

from pathlib import Path

import pytest

from stressor.core.placement import Mount, Place
from stressor.engine.storage import read_load_mounts
from stressor.model import Host, Transport
from stressor.remote.connect import connect_any
from tests.engine.clients import install

HERE = Host("cp1", (), transport=Transport.LOCAL)


def mount(path: str = "/var/lib/etcd") -> Mount | None:
    place = Place("cp1", path)
    return read_load_mounts([place], [HERE], connect_any)[place]


def test_a_mount_tells_all_that_lies_below_its_device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = install(
        tmp_path,
        monkeypatch,
        findmnt='echo "253:0   /dev/mapper/vg-etcd[/sub]"',
        lsblk="echo no-dm-0; echo no-sdb",
    )
    below = ("/sys/class/block/no-dm-0", "/sys/class/block/no-sdb")
    (tmp_path / "a b").mkdir()
    assert mount(f"{tmp_path}/a b/not/created/yet") == Mount("253:0", "/dev/mapper/vg-etcd[/sub]", below)
    asked, below_it = calls.read_text().splitlines()
    assert asked == f"findmnt --noheadings --output MAJ:MIN,SOURCE --target {tmp_path}/a b"
    assert below_it == "lsblk --inverse --noheadings --list --output KNAME /dev/mapper/vg-etcd"


def test_what_is_no_device_has_nothing_below(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(tmp_path, monkeypatch, findmnt='echo "0:40 nas:/pool"', lsblk="echo vda")
    assert mount() == Mount("0:40", "nas:/pool")


def test_i4_what_cannot_be_read_is_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(tmp_path, monkeypatch, findmnt='echo "252:1 /dev/vda1"', lsblk="exit 32")
    assert mount() == Mount("252:1", "/dev/vda1")
    install(tmp_path, monkeypatch, findmnt="exit 1")
    assert mount() is None
