"""Virtual machines with Debian's kernel: full cgroup v2, all capabilities, systemd and real reboots.

They are emulated in software and slow, and are for tests that containers cannot support. They listen only on this
machine, and can reach only the ports that they are given.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import signal
import socket
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from stressor.common.polling import poll_while
from stressor.lab import host, host_files, images, rootfs
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.host import has_ssh_banner
from stressor.lab.launch import launch_recorded, signal_process, wait_for_exit
from stressor.lab.paths import CONTROL_ADDRESS, LabPaths
from stressor.lab.process import run_checked
from stressor.lab.state import LabProcess, LabRecord, LabState, hold_lab_lock, is_alive, read_boot_id, read_start_time
from stressor.model import Host, Route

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


def make_private_entry(path: str, content: bytes) -> CpioEntry:
    return CpioEntry(path, content, stat.S_IFREG | 0o600)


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


QEMU_PROGRAM = "qemu-system-x86_64"
GUEST_FORWARD_ADDRESS = "10.0.2.100"
"""The address at which a guest reaches its allowed ports. qemu intercepts it."""
MEMORY_MIB = 1024
_TRANSLATED_MIB = 256
"""qemu's translation cache, in addition to guest memory. The default is 1 GiB."""
_BOOT_LIMIT_S = 180.0
"""sshd answers after 15 to 40 s on two idle cores."""
_OWNER_ROLE = "owner"
_VM_MASKED_UNITS = (
    *host_files.MASKED_UNITS,
    *("containerd.service", "serial-getty@.service", "modprobe@.service"),
    *("systemd-sysusers.service", "systemd-journal-catalog-update.service", "ldconfig.service"),
    *("dev-hugepages.mount", "dev-mqueue.mount", "sys-kernel-debug.mount"),
    *("sys-kernel-tracing.mount", "systemd-update-utmp.service", "systemd-update-done.service"),
)
"""Units that no test needs, and that take 30 s to start under emulation."""
_CPU = "max,la57=off,erms=off,fsrm=off"
_KERNEL_ARGS = "console=ttyS0 random.trust_cpu=on mitigations=off norandmaps init_on_alloc=0"
"""These and the CPU flags cut program start time to a third. The emulator retranslates code for every load address, and
copies byte by byte if the CPU advertises fast string operations."""

_FIRST_BOOT = "linux /vmlinuz {words}\ninitrd /initrd.img\nboot\n"
_GRUB_DEFAULTS = """\
GRUB_TIMEOUT=0
GRUB_TERMINAL=console
GRUB_DISABLE_RECOVERY=true
GRUB_DISABLE_SUBMENU=true
GRUB_CMDLINE_LINUX="{words}"
"""

VmProgressCallback = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class VmSpec:
    """A virtual machine.

    `psi` is the initial kernel setting. `files` overlay its disk. `exposed_ports` listen on the lab's CONTROL_ADDRESS.
    `allowed_targets` are the (address, port) pairs that it can reach. It is killed after `life_s`.
    """

    name: str = "vm"
    psi: bool = True
    cpus: int = 2
    life_s: int = 900
    files: tuple[CpioEntry, ...] = ()
    exposed_ports: tuple[int, ...] = ()
    allowed_targets: tuple[tuple[str, int], ...] = ()
    memory_mib: int = MEMORY_MIB
    qemu_options: tuple[str, ...] = ()


def _get_vms_dir(paths: LabPaths) -> Path:
    return paths.state / "vm"


def _get_state_file(paths: LabPaths, name: str) -> Path:
    return _get_vms_dir(paths) / f"{name}.json"


def _get_vm_dir(paths: LabPaths, name: str) -> Path:
    """Return the directory for one VM's keys, seed and log, which is deleted when it stops."""
    return _get_vms_dir(paths) / name


def stop_orphaned_vms(paths: LabPaths) -> None:
    """Stop the VMs whose owner process has exited."""
    for path in sorted(_get_vms_dir(paths).glob("*.json")):
        state = LabState.load(path)
        if state is None:
            continue
        owner = state.find_process(_OWNER_ROLE)
        if state.record.boot_id != read_boot_id():
            state.update(processes=())
        elif owner is not None and is_alive(owner):
            continue
        _stop_vm(state, _get_vm_dir(paths, path.stem))


def _stop_vm(state: LabState, vm_dir: Path) -> None:
    processes = tuple(entry for entry in state.record.processes if entry.role != _OWNER_ROLE)
    for number in (signal.SIGTERM, signal.SIGKILL):
        for process in processes:
            signal_process(process, number)
        if not (remaining := wait_for_exit(processes, 10.0)):
            break
    else:
        raise LabError(f"the virtual machine did not stop: process {remaining[0].pid}")
    shutil.rmtree(vm_dir, ignore_errors=True)
    state.remove()


def _claim_vm_name(paths: LabPaths, name: str) -> LabState:
    """Create the state file of a new VM. Raises LabRefused if the name is in use."""
    with hold_lab_lock(_get_vms_dir(paths)):
        stop_orphaned_vms(paths)
        if (existing := LabState.load(_get_state_file(paths, name))) is not None:
            raise LabRefused(f"a virtual machine is in use: {existing.record.processes}")
        state = LabState(_get_state_file(paths, name), LabRecord(read_boot_id(), "starting"))
        state.add_process(LabProcess(_OWNER_ROLE, os.getpid(), read_start_time(os.getpid()) or 0))
        return state


def _build_seed_archive(machine: VmSpec, vm_dir: Path) -> bytes:
    """Archive the VM's host name, keys, boot configuration and unit masks."""
    kernel_args = f"{_KERNEL_ARGS} psi={machine.psi:d}"
    texts = {
        "etc/hostname": f"{machine.name}\n",
        "etc/hosts": f"127.0.0.1 localhost {machine.name}\n",
        "etc/machine-id": f"{os.urandom(16).hex()}\n",
        "boot/grub/grub.cfg": _FIRST_BOOT.format(words=kernel_args),
        "etc/default/grub": _GRUB_DEFAULTS.format(words=kernel_args),
        "etc/ssh/sshd_config.d/stressor.conf": host_files.SSHD_CONFIG,
        "root/.ssh/authorized_keys": host.read_public_key(vm_dir / "login") + "\n",
    }
    return build_cpio_archive(
        [
            *(CpioEntry(path, text.encode()) for path, text in texts.items()),
            make_private_entry("etc/ssh/ssh_host_ed25519_key", (vm_dir / "host").read_bytes()),
            *(make_symlink_entry(f"etc/systemd/system/{unit}", "/dev/null") for unit in _VM_MASKED_UNITS),
            *machine.files,
        ]
    )


def _build_netdev(machine: VmSpec, ssh_port: int) -> str:
    options = ["user,id=lan,restrict=on", f"hostfwd=tcp:127.0.0.1:{ssh_port}-:22"]
    options += (f"hostfwd=tcp:{CONTROL_ADDRESS}:{port}-:{port}" for port in machine.exposed_ports)
    for address, port in machine.allowed_targets:
        options.append(f"guestfwd=tcp:{GUEST_FORWARD_ADDRESS}:{port}-cmd:busybox nc {address} {port}")
    return ",".join(options)


def _build_qemu_command(machine: VmSpec, image: Path, seed: Path, port: int) -> tuple[str, ...]:
    """Run qemu under `timeout`, so that it dies with `timeout` however that exits."""
    disk = "format=raw,if=virtio,cache=unsafe,snapshot=on"
    return (
        *("timeout", "--kill-after=5", str(machine.life_s), "setpriv", "--pdeathsig", "KILL"),
        *(QEMU_PROGRAM, "-nodefaults", "-no-user-config", "-display", "none", "-serial", "stdio"),
        *("-accel", f"tcg,thread=multi,tb-size={_TRANSLATED_MIB}", "-cpu", _CPU),
        *("-smp", str(machine.cpus), "-m", str(machine.memory_mib), "-kernel", str(image / "loader")),
        *("-drive", f"file={image}/disk,{disk}", "-drive", f"file={seed},{disk}"),
        *("-netdev", _build_netdev(machine, port), "-device", "virtio-net-pci,netdev=lan,romfile="),
        *machine.qemu_options,
    )


def _find_free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


def _start_vm(state: LabState, machine: VmSpec, vm_dir: Path, image: Path) -> Route:
    vm_dir.mkdir(mode=0o700)
    for name in ("host", "login"):
        host.ensure_key_pair(vm_dir / name, f"{machine.name} {name}")
    (vm_dir / "seed").write_bytes(_build_seed_archive(machine, vm_dir))
    port = _find_free_port()
    launch_recorded(state, QEMU_PROGRAM, _build_qemu_command(machine, image, vm_dir / "seed", port), vm_dir / "log")
    host_key = host.read_public_key(vm_dir / "host")
    return Route("127.0.0.1", port, "root", key_path=str(vm_dir / "login"), host_key=host_key)


def _wait_booted(state: LabState, vm_dir: Path, route: Route) -> None:
    """Wait for sshd's banner: qemu accepts connections immediately, but is silent until the guest listens."""
    machine = state.find_process(QEMU_PROGRAM)

    def is_running() -> bool:
        return machine is not None and is_alive(machine)

    poll_while(lambda: is_running() and not has_ssh_banner("127.0.0.1", route.port, 2.0), _BOOT_LIMIT_S, 0.2)
    if not has_ssh_banner("127.0.0.1", route.port, 10.0):
        log_tail = (vm_dir / "log").read_text(errors="replace")[-2000:]
        raise LabError(f"the virtual machine {'did not boot in time' if is_running() else 'exited'}: {log_tail}")


@contextmanager
def run_vm(paths: LabPaths, progress: VmProgressCallback, machine: VmSpec) -> Iterator[Host]:
    """Boot a VM, yield it as a host with a root login and a pinned key, and remove it afterwards.

    Raises LabRefused (qemu is missing, or the name is in use) or LabError.
    """
    if shutil.which(QEMU_PROGRAM) is None:
        raise LabRefused(f"program {QEMU_PROGRAM} is missing: apt-get install qemu-system-x86")
    image = build_vm_image(paths, progress)
    state, vm_dir = _claim_vm_name(paths, machine.name), _get_vm_dir(paths, machine.name)
    try:
        progress("virtual machine, emulated: usually 20-40 s")
        route = _start_vm(state, machine, vm_dir, image)
        _wait_booted(state, vm_dir, route)
        state.update(phase="up")
        yield Host(machine.name, (route,))
    finally:
        _stop_vm(state, vm_dir)
