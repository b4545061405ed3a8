"""What the lab's virtual machine boots from: Debian's own kernel and the hosts' root as a disk.

GRUB reads its configuration from the disk, so a machine comes back from a reboot with what
`update-grub` wrote. The kernel is not installed, only unpacked: a first root of a few files loads
its drivers, mounts the disk, lays the machine's own files from a second disk over it, once, and
hands over to systemd. The image itself is never written.
"""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Callable
from pathlib import Path

from stressor.lab import cpio, images, rootfs
from stressor.lab import places as p
from stressor.lab.errors import LabError
from stressor.lab.shell import run

KERNEL_PACKAGE = "linux-image-cloud-amd64"
PACKAGES = ("grub2-common", "grub-pc-bin", "linux-perf")
ADDRESS = "10.0.2.15"
"""What qemu's user network gives to the first guest."""
_RECIPE = "2"
"""Raise it when anything below changes: it is part of the cache key."""
_DISK = "4G"
_GRUB = "usr/lib/grub/i386-pc"

# In the order in which they need each other. null_blk makes disks as slow as a test wants them.
_MODULES = (
    "virtio_ring virtio virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci virtio_blk "
    "failover net_failover virtio_net configfs null_blk"
).split()
_OPTIONS = {"null_blk": "nr_devices=0"}

_INIT = f"""\
#!/bin/busybox sh
set -e
busybox mkdir -p /dev /disk
busybox mount -t devtmpfs none /dev
while read -r module options; do busybox insmod "/modules/$module.ko" $options; done </modules/order
busybox ip link set lo up
busybox ip addr add {ADDRESS}/24 dev eth0
busybox ip link set eth0 up
busybox mount -t ext4 /dev/vda /disk
[ -s /disk/etc/machine-id ] || (cd /disk && busybox cpio -idu </dev/vdb)
exec busybox switch_root /disk /sbin/init
"""


def folder(places: p.Places) -> Path:
    text = " ".join([_RECIPE, rootfs.folder(places).name, KERNEL_PACKAGE, *PACKAGES, *_MODULES])
    return places.cache / "lab" / f"vm-{hashlib.sha256(text.encode()).hexdigest()[:12]}"


def _unpacked_kernel(draft: Path) -> Path:
    """The newest kernel that this machine's package source has, unpacked. Raises LabError."""
    said = run(["apt-cache", "depends", "--important", KERNEL_PACKAGE]).split()
    names = [word for word in said if word.startswith("linux-image-") and word != KERNEL_PACKAGE]
    if not names:
        raise LabError(f"no package {KERNEL_PACKAGE} is known: apt-get update")
    run(["apt-get", "download", "-q", names[0]], timeout_s=300, cwd=draft)
    (package,) = draft.glob("*.deb")
    run(["dpkg-deb", "--extract", str(package), str(draft / "unpacked")], timeout_s=120)
    return draft / "unpacked"


def _first_root(root: Path, kernel: Path) -> bytes:
    """busybox from the hosts' root with its libraries, the drivers, and what runs them."""
    found = {path.stem: path for path in kernel.rglob("*.ko")}
    drivers = [cpio.Entry(f"modules/{name}.ko", found[name].read_bytes()) for name in _MODULES]
    order = "".join(f"{name} {_OPTIONS.get(name, '')}\n" for name in _MODULES)
    programs = ["/bin/busybox", *sorted(images.libraries(root, ["/bin/busybox"]))]
    return cpio.archive(
        [
            cpio.program("init", _INIT.encode()),
            *(cpio.program(path[1:], images.inside(root, path).read_bytes()) for path in programs),
            cpio.Entry("modules/order", order.encode()),
            *drivers,
        ]
    )


def _install(root: Path, archives: Path) -> None:
    """PACKAGES, and what `root` lacks for them. Fetched from here: it has no resolver."""
    (archives / "partial").mkdir(parents=True)
    there = (f"-oDir::State::status={root}/var/lib/dpkg/status", "-oDir::Cache::pkgcache=")
    fetch = ("install", "-qy", "--download-only", "--no-install-recommends", *PACKAGES)
    run(["apt-get", *there, f"-oDir::Cache::archives={archives}", *fetch], timeout_s=300)
    packages = sorted(map(str, archives.glob("*.deb")))
    run(["dpkg", f"--root={root}", "--force-unsafe-io", "--install", *packages], timeout_s=600)


def _make_bootable(root: Path, kernel: Path) -> None:
    """Kernel, drivers and GRUB where Debian has them. GRUB's first part ends up at `/loader`."""
    (drivers,) = (kernel / "lib/modules").iterdir()
    (root / f"boot/initrd.img-{drivers.name}").write_bytes(_first_root(root, kernel))
    shutil.copytree(kernel / "boot", root / "boot", dirs_exist_ok=True)
    shutil.copytree(drivers, root / "usr/lib/modules" / drivers.name)
    shutil.copytree(root / _GRUB, root / "boot/grub/i386-pc")
    # Until the machine's own files are on its disk, GRUB reads them in their archive.
    (root / "boot/grub/grub.cfg").write_text("insmod newc\nsource (hd1)/boot/grub/grub.cfg\n")
    for name in ("vmlinuz", "initrd.img"):
        (root / name).symlink_to(f"boot/{name}-{drivers.name}")
    run(["chroot", str(root), "depmod", drivers.name])
    loader = ("-O", "i386-pc", "-p", "(hd0)/boot/grub", "-o", "/loader", "biosdisk", "ext2")
    run(["chroot", str(root), "grub-mkimage", *loader])


def build(places: p.Places, say: Callable[[str], None]) -> Path:
    """The folder with `loader` and `disk`, made unless it is there. Raises LabError."""
    target = folder(places)
    if target.exists():
        return target
    common = rootfs.build(places, say)
    say("virtual machine, from Debian's kernel and the hosts' root: usually 1 min")
    draft = target.with_name(f".{target.name}.part")
    shutil.rmtree(draft, ignore_errors=True)
    parts = draft / "parts"
    parts.mkdir(parents=True)
    root = parts / "root"
    run(["cp", "-a", str(common), str(root)], timeout_s=300)
    _install(root, parts / "archives")
    _make_bootable(root, _unpacked_kernel(parts))
    (root / "loader").rename(draft / "loader")
    run(["mke2fs", "-q", "-t", "ext4", "-d", str(root), str(draft / "disk"), _DISK], timeout_s=300)
    shutil.rmtree(parts)
    draft.rename(target)
    return target
