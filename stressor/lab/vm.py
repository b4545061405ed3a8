"""Build the image of virtual machines with Debian's kernel, cgroup v2 and systemd, and stop orphaned machines.

They are emulated in software and slow, and are for tests that containers cannot support. They listen only on this
machine, and can reach only the ports that they are given.
"""

import hashlib
import shutil
import signal
import stat
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from stressor.lab import images, rootfs
from stressor.lab.errors import LabError
from stressor.lab.launch import signal_process, wait_for_exit
from stressor.lab.paths import LabPaths
from stressor.lab.process import run_checked
from stressor.lab.state import LabState, is_alive, read_boot_id

# cpio archives in the "newc" format of an initramfs. Later entries override earlier ones.


@dataclass(frozen=True, slots=True)
class CpioEntry:
    """A file, directory or symlink. `path` is relative to the root."""

    path: str
    content: bytes = b""
    """For a symlink, its target."""
    mode: int = stat.S_IFREG | 0o644


def make_executable_entry(path: str, content: bytes) -> CpioEntry:
    return CpioEntry(path, content, stat.S_IFREG | 0o755)


def make_symlink_entry(path: str, target: str) -> CpioEntry:
    return CpioEntry(path, target.encode(), stat.S_IFLNK | 0o777)


def build_cpio_archive(entries: Iterable[CpioEntry]) -> bytes:
    """Archive the entries and their parent directories."""
    written = b"".join(_encode_entry(entry, number) for number, entry in enumerate(_add_parent_dirs(entries), 1))
    return written + _encode_entry(CpioEntry("TRAILER!!!", mode=0), 0)


def _add_parent_dirs(entries: Iterable[CpioEntry]) -> Iterator[CpioEntry]:
    seen: set[str] = set()
    for entry in entries:
        for parent in reversed(PurePosixPath(entry.path).parents[:-1]):
            if str(parent) not in seen:
                yield CpioEntry(str(parent), mode=stat.S_IFDIR | 0o755)
        seen.update(map(str, [PurePosixPath(entry.path), *PurePosixPath(entry.path).parents]))
        yield entry


def _encode_entry(entry: CpioEntry, number: int) -> bytes:
    """Header fields: inode, mode, uid, gid, nlink, mtime, size, four device numbers, name length, checksum."""
    name = entry.path.encode() + b"\0"
    fields = (number, entry.mode, 0, 0, 1, 0, len(entry.content), 0, 0, 0, 0, len(name), 0)
    header = b"070701" + b"".join(b"%08X" % field for field in fields)
    return _pad_to_four(header + name) + _pad_to_four(entry.content)


def _pad_to_four(data: bytes) -> bytes:
    return data + b"\0" * (-len(data) % 4)


# The boot image: Debian's kernel, and the hosts' root filesystem as a read-only disk.
#
# GRUB reads its configuration from the disk, so `update-grub` takes effect at a reboot. A minimal initramfs loads
# drivers, mounts the disk, unpacks the VM's files from a second disk on first boot, and starts systemd.

KERNEL_PACKAGE = "linux-image-cloud-amd64"
VM_PACKAGES = ("grub2-common", "grub-pc-bin", "linux-perf", "systemd-container", "debootstrap", "gcc", "fuse3")
"""The last four let the machine run a lab."""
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


def get_vm_image_path(paths: LabPaths) -> Path:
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
    drivers = [CpioEntry(f"modules/{name}.ko", modules[name].read_bytes()) for name in _MODULES]
    order = "".join(f"{name} {_MODULE_OPTIONS.get(name, '')}\n" for name in _MODULES)
    programs = ["/bin/busybox", *sorted(images.find_shared_libraries(root, ["/bin/busybox"]))]
    return build_cpio_archive(
        [
            make_executable_entry("init", _INIT_SCRIPT.encode()),
            *(
                make_executable_entry(path[1:], images.resolve_rootfs_file(root, path).read_bytes())
                for path in programs
            ),
            CpioEntry("modules/order", order.encode()),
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


def build_vm_image(paths: LabPaths, progress: Callable[[str], None]) -> Path:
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


OWNER_ROLE = "owner"


def get_vms_dir(paths: LabPaths) -> Path:
    return paths.state / "vm"


def get_vm_dir(paths: LabPaths, name: str) -> Path:
    """Return the directory for one VM's keys, seed and log, which is deleted when it stops."""
    return get_vms_dir(paths) / name


def stop_orphaned_vms(paths: LabPaths) -> None:
    """Stop the VMs whose owner process has exited."""
    for path in sorted(get_vms_dir(paths).glob("*.json")):
        state = LabState.load(path)
        if state is None:
            continue
        owner = state.find_process(OWNER_ROLE)
        if state.record.boot_id != read_boot_id():
            state.update(processes=())
        elif owner is not None and is_alive(owner):
            continue
        stop_vm(state, get_vm_dir(paths, path.stem))


def stop_vm(state: LabState, vm_dir: Path) -> None:
    processes = tuple(entry for entry in state.record.processes if entry.role != OWNER_ROLE)
    for number in (signal.SIGTERM, signal.SIGKILL):
        for process in processes:
            signal_process(process, number)
        if not (remaining := wait_for_exit(processes, 10.0)):
            break
    else:
        raise LabError(f"the virtual machine did not stop: process {remaining[0].pid}")
    shutil.rmtree(vm_dir, ignore_errors=True)
    state.remove()
