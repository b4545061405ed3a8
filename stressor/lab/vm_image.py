"""The boot image: Debian's kernel, and the hosts' root filesystem as a read-only disk.

GRUB reads its configuration from the disk, so `update-grub` takes effect at a reboot. A minimal initramfs loads
drivers, mounts the disk, unpacks the VM's files from a second disk on first boot, and starts systemd.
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
"""Part of the cache key. Increment it when the image's contents change."""
_DISK = "4G"
_GRUB = "usr/lib/grub/i386-pc"

# In dependency order. null_blk provides disks with configurable latency.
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
    """Download and unpack the newest kernel package. Raises LabError."""
    said = run(["apt-cache", "depends", "--important", KERNEL_PACKAGE]).split()
    names = [word for word in said if word.startswith("linux-image-") and word != KERNEL_PACKAGE]
    if not names:
        raise LabError(f"no package {KERNEL_PACKAGE} is known: apt-get update")
    run(["apt-get", "download", "-q", names[0]], timeout_s=300, cwd=draft)
    (package,) = draft.glob("*.deb")
    run(["dpkg-deb", "--extract", str(package), str(draft / "unpacked")], timeout_s=120)
    return draft / "unpacked"


def _first_root(root: Path, kernel: Path) -> bytes:
    """Archive busybox, its libraries, the drivers and the init script."""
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
    """Install VM_PACKAGES into `root`. They are downloaded from outside, because `root` has no resolver."""
    (archives / "partial").mkdir(parents=True)
    there = (f"-oDir::State::status={root}/var/lib/dpkg/status", "-oDir::Cache::pkgcache=")
    fetch = ("install", "-qy", "--download-only", "--no-install-recommends", *PACKAGES)
    run(["apt-get", *there, f"-oDir::Cache::archives={archives}", *fetch], timeout_s=300)
    packages = sorted(map(str, archives.glob("*.deb")))
    run(["dpkg", f"--root={root}", "--force-unsafe-io", "--install", *packages], timeout_s=600)


def _make_bootable(root: Path, kernel: Path) -> None:
    """Install the kernel, drivers and GRUB at Debian's paths, with GRUB's core image at `/loader`."""
    (drivers,) = (kernel / "lib/modules").iterdir()
    (root / f"boot/initrd.img-{drivers.name}").write_bytes(_first_root(root, kernel))
    shutil.copytree(kernel / "boot", root / "boot", dirs_exist_ok=True)
    shutil.copytree(drivers, root / "usr/lib/modules" / drivers.name)
    shutil.copytree(root / _GRUB, root / "boot/grub/i386-pc")
    # Until the VM's files are unpacked, GRUB reads its configuration from their archive.
    (root / "boot/grub/grub.cfg").write_text("insmod newc\nsource (hd1)/boot/grub/grub.cfg\n")
    for name in ("vmlinuz", "initrd.img"):
        (root / name).symlink_to(f"boot/{name}-{drivers.name}")
    run(["chroot", str(root), "depmod", drivers.name])
    loader = ("-O", "i386-pc", "-p", "(hd0)/boot/grub", "-o", "/loader", "biosdisk", "ext2")
    run(["chroot", str(root), "grub-mkimage", *loader])


def build(places: p.Places, say: Callable[[str], None]) -> Path:
    """Return the directory with `loader` and `disk`, building it unless cached. Raises LabError."""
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
