"""A lab host starts on a machine that has only cgroup v2, as Debian 12 has by default."""

import shutil
from pathlib import Path

import tenacity
import yaml

from stressor.lab import paths, vm
from tests.support import qemu
from tests.support.paths import ROOT
from tests.vm.guest import Guest
from tests.vm.workers import MARKS

pytestmark = MARKS


def list_files(lab_paths):
    for package in (ROOT / "stressor", Path(yaml.__file__).parent, Path(tenacity.__file__).parent):
        for module in package.rglob("*.py"):
            yield vm.CpioEntry(f"opt/{module.relative_to(package.parent)}", module.read_bytes())
    yield vm.CpioEntry("opt/lab_host.py", Path(__file__).with_name("lab_host.py").read_bytes())
    yield vm.CpioEntry("pause.tar", next((lab_paths.cache / "lab/images").glob("*_pause_*.tar")).read_bytes())
    yield vm.make_executable_entry("usr/bin/systemd-nspawn", Path(shutil.which("systemd-nspawn")).read_bytes())


def test_lab_host_runs_a_container_freezes_and_leaves_nothing():
    lab_paths = paths.resolve_lab_paths()
    # An unbooted copy of the machine's disk serves as the host's root filesystem.
    drive = f"file={vm.get_vm_image_path(lab_paths)}/disk,format=raw,if=virtio,readonly=on"
    machine = qemu.VmSpec("debian", files=tuple(list_files(lab_paths)), memory_mib=2048, qemu_options=("-drive", drive))
    with qemu.run_vm(lab_paths, print, machine) as host:
        output = Guest(host).run("mount -o ro /dev/vdc /mnt && modprobe fuse && python3 /opt/lab_host.py", within_s=400)
    assert "nothing is left" in output
