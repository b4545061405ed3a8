"""A virtual machine with only cgroup v2 that can run a whole lab: it gets Python, the checkout and the built cache."""

import compileall
import shlex
import subprocess
import sys
import sysconfig
import time
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from stressor.base import shipped
from stressor.lab import build, paths, vm
from stressor.lab.versions import LabVersions
from tests.support import qemu
from tests.support.paths import ROOT

LIFE_S = 7200
_DISK_BYTES = 24 << 30
_UNUSED_CACHE_ENTRIES = (".", "addon-seed-", "vm-", "base-", "image-store-", "vegeta-modules-")
_INSTRUCTION_CLOCK = ("-icount", "shift=0")
"""While the guest computes, its clock advances 1 ns for each instruction, however long the emulation takes. That
lengthens every time limit in it alike: those of the lab, of stressor and of Kubernetes."""
_STRESSOR = """\
#!/bin/sh
export PYTHONPATH=/mnt/checkout STRESSOR_CACHE=/mnt/cache STRESSOR_STATE=/mnt/state
export STRESSOR_INVENTORY=/mnt/state/lab/inventory.yaml
exec /mnt/python/bin/python3 -m stressor "$@"
"""


@dataclass
class Terminal:
    """Runs commands in the machine. `transcript` has every finished stressor command.

    It uses OpenSSH, because stressor's own client would give up on a machine that is this slow.
    """

    ssh: tuple[str, ...]
    transcript: list[dict] = field(default_factory=list)

    def run(self, script, *args):
        """Run `script` under sh with `args`, and return its output."""
        command = shlex.join(("sh", "-c", script, "sh", *args))
        result = subprocess.run((*self.ssh, command), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
        assert result.returncode == 0, result.stdout
        return result.stdout

    def run_stressor(self, *argv):
        print(f"$ stressor {shlex.join(argv)}", flush=True)
        started_s = time.monotonic()
        output = self.run('stressor "$@"', *argv)
        self.transcript.append({"command": shlex.join(argv), "took_s": round(time.monotonic() - started_s)})
        print(output, flush=True)
        return output


def build_ssh_command(route, folder):
    (folder / "known_hosts").write_text(f"[{route.address}]:{route.port} {route.host_key}\n")
    options = (
        f"UserKnownHostsFile={folder}/known_hosts",
        "BatchMode=yes",
        "ControlMaster=auto",
        f"ControlPath={folder}/ssh",
        f"ControlPersist={LIFE_S}",
    )
    login = ("-i", route.key_path, "-p", str(route.port), f"root@{route.address}")
    return ("ssh", "-F", "none", *(f"-o{option}" for option in options), *login)


def copy_tree(source, target):
    """The cache's keys include modification times, which `cp` keeps to the nanosecond and `mke2fs -d` does not."""
    target.mkdir(parents=True, exist_ok=True)
    subprocess.run(("cp", "--archive", "--one-file-system", f"{source}/.", target), check=True)


def copy_software(lab_paths, root):
    copy_tree(sys.base_prefix, root / "python")
    libraries = Path(sysconfig.get_path("purelib"))
    copy_tree(libraries, root / "python" / libraries.relative_to(sys.prefix))
    for name in ("stressor", *shipped.DATA_DIRS):
        copy_tree(ROOT / name, root / "checkout" / name)
    compileall.compile_dir(root / "checkout", quiet=1)
    (root / "cache/lab").mkdir(parents=True)
    for entry in (lab_paths.cache / "lab").iterdir():
        if not entry.name.startswith(_UNUSED_CACHE_ENTRIES):
            subprocess.run(("cp", "--archive", entry, root / "cache/lab"), check=True)


def build_software_disk(lab_paths, folder):
    build.build_artifacts(lab_paths, LabVersions(), print)
    disk, root = folder / "software", folder / "mount"
    with disk.open("wb") as handle:
        handle.truncate(_DISK_BYTES)
    root.mkdir()
    subprocess.run(("mkfs.ext4", "-q", "-O", "^has_journal", disk), check=True)
    subprocess.run(("mount", "-o", "loop", disk, root), check=True)
    try:
        copy_software(lab_paths, root)
    finally:
        subprocess.run(("umount", root), check=True)
    return disk


@contextmanager
def run_lab_machine(folder):
    lab_paths = paths.resolve_lab_paths()
    disk = build_software_disk(lab_paths, folder)
    machine = qemu.VmSpec(
        "debian",
        cpus=1,
        life_s=LIFE_S,
        files=(vm.make_executable_entry("usr/local/bin/stressor", _STRESSOR.encode()),),
        memory_mib=7168,
        translated_mib=2048,
        qemu_options=("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe", *_INSTRUCTION_CLOCK),
        threads="single",
        boot_limit_s=LIFE_S / 4,
    )
    try:
        with qemu.run_vm(lab_paths, print, machine) as host:
            terminal = Terminal(build_ssh_command(host.routes[0], folder))
            # Debian loads fuse at boot, by a unit that the test machines mask.
            terminal.run("mount /dev/vdc /mnt && modprobe fuse")
            yield terminal
    finally:
        disk.unlink()
