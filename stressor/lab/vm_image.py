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
from stressor.lab.shell import run_checked

KERNEL_PACKAGE = "linux-image-cloud-amd64"
VM_PACKAGES = ("grub2-common", "grub-pc-bin", "linux-perf")
GUEST_ADDRESS = "10.0.2.15"
"""What qemu's user network gives to the first guest."""
_VM_IMAGE_VERSION = "2"
"""Part of the cache key. Increment it when the image's contents change."""
_DISK_SIZE = "4G"
_GRUB_MODULES_DIR = "usr/lib/grub/i386-pc"

# In dependency order. null_blk provides disks with configurable latency.
_MODULES = (
    "virtio_ring virtio virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci virtio_blk "
    "failover net_failover virtio_net configfs null_blk"
).split()
_MODULE_OPTIONS = {"null_blk": "nr_devices=0"}

_INIT_SCRIPT = f"""\
#!/bin/busybox sh
set -e
busybox mkdir -p /dev /disk
busybox mount -t devtmpfs none /dev
while read -r module options; do busybox insmod "/modules/$module.ko" $options; done </modules/order
busybox ip link set lo up
busybox ip addr add {GUEST_ADDRESS}/24 dev eth0
busybox ip link set eth0 up
busybox mount -t ext4 /dev/vda /disk
[ -s /disk/etc/machine-id ] || (cd /disk && busybox cpio -idu </dev/vdb)
exec busybox switch_root /disk /sbin/init
"""


def get_vm_image_path(paths: p.LabPaths) -> Path:
    text = " ".join([_VM_IMAGE_VERSION, rootfs.get_rootfs_path(paths).name, KERNEL_PACKAGE, *VM_PACKAGES, *_MODULES])
    return paths.cache / "lab" / f"vm-{hashlib.sha256(text.encode()).hexdigest()[:12]}"


def _download_kernel(partial: Path) -> Path:
    """Download and unpack the newest kernel package. Raises LabError."""
    dependencies = run_checked(["apt-cache", "depends", "--important", KERNEL_PACKAGE]).split()
    names = [name for name in dependencies if name.startswith("linux-image-") and name != KERNEL_PACKAGE]
    if not names:
        raise LabError(f"no package {KERNEL_PACKAGE} is known: apt-get update")
    run_checked(["apt-get", "download", "-q", names[0]], timeout_s=300, cwd=partial)
    (package,) = partial.glob("*.deb")
    run_checked(["dpkg-deb", "--extract", str(package), str(partial / "unpacked")], timeout_s=120)
    return partial / "unpacked"


def _build_initramfs(root: Path, kernel: Path) -> bytes:
    """Archive busybox, its libraries, the drivers and the init script."""
    modules = {path.stem: path for path in kernel.rglob("*.ko")}
    drivers = [cpio.CpioEntry(f"modules/{name}.ko", modules[name].read_bytes()) for name in _MODULES]
    order = "".join(f"{name} {_MODULE_OPTIONS.get(name, '')}\n" for name in _MODULES)
    programs = ["/bin/busybox", *sorted(images.find_shared_libraries(root, ["/bin/busybox"]))]
    return cpio.build_cpio_archive(
        [
            cpio.make_executable_entry("init", _INIT_SCRIPT.encode()),
            *(
                cpio.make_executable_entry(path[1:], images.resolve_rootfs_file(root, path).read_bytes())
                for path in programs
            ),
            cpio.CpioEntry("modules/order", order.encode()),
            *drivers,
        ]
    )


def _install_packages(root: Path, archives: Path) -> None:
    """Install VM_PACKAGES into `root`. They are downloaded from outside, because `root` has no resolver."""
    (archives / "partial").mkdir(parents=True)
    target_options = (f"-oDir::State::status={root}/var/lib/dpkg/status", "-oDir::Cache::pkgcache=")
    fetch = ("install", "-qy", "--download-only", "--no-install-recommends", *VM_PACKAGES)
    run_checked(["apt-get", *target_options, f"-oDir::Cache::archives={archives}", *fetch], timeout_s=300)
    packages = sorted(map(str, archives.glob("*.deb")))
    run_checked(["dpkg", f"--root={root}", "--force-unsafe-io", "--install", *packages], timeout_s=600)


def _make_bootable(root: Path, kernel: Path) -> None:
    """Install the kernel, drivers and GRUB at Debian's paths, with GRUB's core image at `/loader`."""
    (drivers,) = (kernel / "lib/modules").iterdir()
    (root / f"boot/initrd.img-{drivers.name}").write_bytes(_build_initramfs(root, kernel))
    shutil.copytree(kernel / "boot", root / "boot", dirs_exist_ok=True)
    shutil.copytree(drivers, root / "usr/lib/modules" / drivers.name)
    shutil.copytree(root / _GRUB_MODULES_DIR, root / "boot/grub/i386-pc")
    # Until the VM's files are unpacked, GRUB reads its configuration from their archive.
    (root / "boot/grub/grub.cfg").write_text("insmod newc\nsource (hd1)/boot/grub/grub.cfg\n")
    for name in ("vmlinuz", "initrd.img"):
        (root / name).symlink_to(f"boot/{name}-{drivers.name}")
    run_checked(["chroot", str(root), "depmod", drivers.name])
    loader = ("-O", "i386-pc", "-p", "(hd0)/boot/grub", "-o", "/loader", "biosdisk", "ext2")
    run_checked(["chroot", str(root), "grub-mkimage", *loader])


def build_vm_image(paths: p.LabPaths, progress: Callable[[str], None]) -> Path:
    """Return the directory with `loader` and `disk`, building it unless cached. Raises LabError."""
    target = get_vm_image_path(paths)
    if target.exists():
        return target
    shared_root = rootfs.build_rootfs(paths, progress)
    progress("virtual machine, from Debian's kernel and the hosts' root: usually 1 min")
    partial = target.with_name(f".{target.name}.part")
    shutil.rmtree(partial, ignore_errors=True)
    parts = partial / "parts"
    parts.mkdir(parents=True)
    root = parts / "root"
    run_checked(["cp", "-a", str(shared_root), str(root)], timeout_s=300)
    _install_packages(root, parts / "archives")
    _make_bootable(root, _download_kernel(parts))
    (root / "loader").rename(partial / "loader")
    run_checked(["mke2fs", "-q", "-t", "ext4", "-d", str(root), str(partial / "disk"), _DISK_SIZE], timeout_s=300)
    shutil.rmtree(parts)
    partial.rename(target)
    return target
