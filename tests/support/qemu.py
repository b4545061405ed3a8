"""Start an emulated machine from the lab's image."""

import os
import shutil
import socket
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from stressor.base.common.polling import poll_while
from stressor.base.model.hosts import Host, Route
from stressor.lab import host, host_files
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.host import has_ssh_banner
from stressor.lab.launch import launch_recorded
from stressor.lab.paths import CONTROL_ADDRESS, LabPaths
from stressor.lab.state import LabProcess, LabRecord, LabState, hold_lab_lock, is_alive, read_boot_id, read_start_time
from stressor.lab.vm import (
    OWNER_ROLE,
    CpioEntry,
    build_cpio_archive,
    build_vm_image,
    get_vm_dir,
    get_vms_dir,
    make_symlink_entry,
    stop_orphaned_vms,
    stop_vm,
)


def make_private_entry(path: str, content: bytes) -> CpioEntry:
    return CpioEntry(path, content, stat.S_IFREG | 0o600)


QEMU_PROGRAM = "qemu-system-x86_64"
GUEST_FORWARD_ADDRESS = "10.0.2.100"
"""The address at which a guest reaches its allowed ports. qemu intercepts it."""
MEMORY_MIB = 1024
_TRANSLATED_MIB = 256
"""qemu's translation cache, in addition to guest memory. The default is 1 GiB."""
_BOOT_LIMIT_S = 180.0
"""sshd answers after 15 to 40 s on two idle cores."""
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
    translated_mib: int = _TRANSLATED_MIB
    qemu_options: tuple[str, ...] = ()
    threads: str = "multi"
    boot_limit_s: float = _BOOT_LIMIT_S


def _get_state_file(paths: LabPaths, name: str) -> Path:
    return get_vms_dir(paths) / f"{name}.json"


def _claim_vm_name(paths: LabPaths, name: str) -> LabState:
    """Create the state file of a new VM. Raises LabRefused if the name is in use."""
    with hold_lab_lock(get_vms_dir(paths)):
        stop_orphaned_vms(paths)
        if (existing := LabState.load(_get_state_file(paths, name))) is not None:
            raise LabRefused(f"a virtual machine is in use: {existing.record.processes}")
        state = LabState(_get_state_file(paths, name), LabRecord(read_boot_id(), "starting"))
        state.add_process(LabProcess(OWNER_ROLE, os.getpid(), read_start_time(os.getpid()) or 0))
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
        *("-accel", f"tcg,thread={machine.threads},tb-size={machine.translated_mib}", "-cpu", _CPU),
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


def _wait_booted(state: LabState, vm_dir: Path, route: Route, limit_s: float) -> None:
    """Wait for sshd's banner: qemu accepts connections immediately, but is silent until the guest listens."""
    machine = state.find_process(QEMU_PROGRAM)

    def is_running() -> bool:
        return machine is not None and is_alive(machine)

    poll_while(lambda: is_running() and not has_ssh_banner("127.0.0.1", route.port, 2.0), limit_s, 0.2)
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
    state, vm_dir = _claim_vm_name(paths, machine.name), get_vm_dir(paths, machine.name)
    try:
        progress("virtual machine, emulated: usually 20-40 s")
        route = _start_vm(state, machine, vm_dir, image)
        _wait_booted(state, vm_dir, route, machine.boot_limit_s)
        state.update(phase="up")
        yield Host(machine.name, (route,))
    finally:
        stop_vm(state, vm_dir)
