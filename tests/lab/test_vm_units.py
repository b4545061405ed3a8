"""Unit tests of the lab's VM support, which need neither root nor a VM."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from stressor.lab import paths as lab_paths
from stressor.lab import vm
from stressor.lab.state import LabProcess, LabRecord, LabState, read_boot_id, read_start_time
from tests.support import qemu


@pytest.mark.skipif(shutil.which("busybox") is None, reason="busybox is not installed")
def test_cpio_archive_is_readable_by_busybox(tmp_path: Path) -> None:
    written = vm.build_cpio_archive(
        [
            vm.CpioEntry("a/b/text", b"five\n"),
            vm.make_executable_entry("a/b/run", b"#!/bin/sh\necho ran\n"),
            qemu.make_private_entry("a/key", b"s"),
            vm.make_symlink_entry("a/null", "/dev/null"),
        ]
    )
    argv = ("busybox", "cpio", "-i", "-d")
    subprocess.run(argv, input=written, cwd=tmp_path, check=True, capture_output=True, timeout=20)
    assert (tmp_path / "a/b/text").read_text() == "five\n"
    result = subprocess.run([tmp_path / "a/b/run"], capture_output=True, check=True, timeout=20)
    assert result.stdout == b"ran\n"
    assert (tmp_path / "a/key").stat().st_mode & 0o777 == 0o600
    assert (tmp_path / "a/null").readlink() == Path("/dev/null")


def _write_vm_state(paths: lab_paths.LabPaths, owner: LabProcess, machine: LabProcess) -> Path:
    path = paths.state / "vm" / "vm.json"
    LabState(path, LabRecord(read_boot_id(), "up", processes=(owner, machine))).update()
    return path


def test_vm_is_stopped_only_after_its_owner_exits(tmp_path: Path) -> None:
    paths = lab_paths.resolve_lab_paths({"STRESSOR_STATE": str(tmp_path), "HOME": str(tmp_path)})
    me = LabProcess("owner", os.getpid(), read_start_time(os.getpid()) or 0)
    with subprocess.Popen(["sleep", "30"]) as child:
        machine = LabProcess(qemu.QEMU_PROGRAM, child.pid, read_start_time(child.pid) or 0)
        path = _write_vm_state(paths, me, machine)
        vm.stop_orphaned_vms(paths)
        assert child.poll() is None
        _write_vm_state(paths, LabProcess("owner", me.pid, me.start_time - 1), machine)
        vm.stop_orphaned_vms(paths)
        assert read_start_time(child.pid) is None
        assert not path.exists()
