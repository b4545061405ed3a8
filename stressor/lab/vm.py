"""Virtual machines with Debian's kernel: full cgroup v2, all capabilities, systemd and real reboots.

They are emulated in software and slow, and are for tests that containers cannot support. They listen only on this
machine, and can reach only the ports that they are given.
"""

from __future__ import annotations

import os
import shutil
import signal
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from stressor.lab import cpio, hostfiles, keys, vm_image
from stressor.lab import places as p
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.launch import launch, signal_process, wait_ended
from stressor.lab.ledger import Ledger, Process, Record, alive, boot_id, exclusive, start_time
from stressor.model import Host, Route

PROGRAM = "qemu-system-x86_64"
OUTSIDE = "10.0.2.100"
"""The address at which a guest reaches its allowed ports. qemu intercepts it."""
MEMORY_MIB = 1024
_TRANSLATED_MIB = 256
"""qemu's translation cache, in addition to guest memory. The default is 1 GiB."""
_BOOT_LIMIT_S = 180.0
"""sshd answers after 15 to 40 s on two idle cores."""
_OWNER = "owner"
_IDLE = (
    *hostfiles.IDLE_UNITS,
    *("containerd.service", "serial-getty@.service", "modprobe@.service"),
    *("systemd-sysusers.service", "systemd-journal-catalog-update.service", "ldconfig.service"),
    *("dev-hugepages.mount", "dev-mqueue.mount", "sys-kernel-debug.mount"),
    *("sys-kernel-tracing.mount", "systemd-update-utmp.service", "systemd-update-done.service"),
)
"""Units that no test needs, and that take 30 s to start under emulation."""
_CPU = "max,la57=off,erms=off,fsrm=off"
_KERNEL_WORDS = "console=ttyS0 random.trust_cpu=on mitigations=off norandmaps init_on_alloc=0"
"""These and the CPU flags cut program start time to a third. The emulator retranslates code for every load address, and
copies byte by byte if the CPU advertises fast string operations."""

_FIRST_BOOT = "linux /vmlinuz {words}\ninitrd /initrd.img\nboot\n"
_GRUB = """\
GRUB_TIMEOUT=0
GRUB_TERMINAL=console
GRUB_DISABLE_RECOVERY=true
GRUB_DISABLE_SUBMENU=true
GRUB_CMDLINE_LINUX="{words}"
"""

Say = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Machine:
    """A virtual machine.

    `psi` is the initial kernel setting. `files` overlay its disk. `exposed_ports` listen on the lab's CONTROL_ADDRESS.
    `allowed_targets` are the (address, port) pairs that it can reach. It is killed after `life_s`.
    """

    name: str = "vm"
    psi: bool = True
    cpus: int = 2
    life_s: int = 900
    files: tuple[cpio.Entry, ...] = ()
    serves: tuple[int, ...] = ()
    reaches: tuple[tuple[str, int], ...] = ()


def _home(places: p.Places) -> Path:
    return places.state / "vm"


def _ledger(places: p.Places, name: str) -> Path:
    return _home(places) / f"{name}.json"


def _files(places: p.Places, name: str) -> Path:
    """Return the directory for one VM's keys, seed and log, which is deleted when it stops."""
    return _home(places) / name


def end_leftover(places: p.Places) -> None:
    """Stop the VMs whose owner process has exited."""
    for path in sorted(_home(places).glob("*.json")):
        ledger = Ledger.load(path)
        if ledger is None:
            continue
        owner = ledger.process(_OWNER)
        if ledger.record.boot_id != boot_id():
            ledger.update(processes=())
        elif owner is not None and alive(owner):
            continue
        _end(ledger, _files(places, path.stem))


def _end(ledger: Ledger, here: Path) -> None:
    machine = tuple(entry for entry in ledger.record.processes if entry.role != _OWNER)
    for number in (signal.SIGTERM, signal.SIGKILL):
        for process in machine:
            signal_process(process, number)
        if not (left := wait_ended(machine, 10.0)):
            break
    else:
        raise LabError(f"the virtual machine did not stop: process {left[0].pid}")
    shutil.rmtree(here, ignore_errors=True)
    ledger.remove()


def _claim(places: p.Places, name: str) -> Ledger:
    """Create the state file of a new VM. Raises LabRefused if the name is in use."""
    with exclusive(_home(places)):
        end_leftover(places)
        if (taken := Ledger.load(_ledger(places, name))) is not None:
            raise LabRefused(f"a virtual machine is in use: {taken.record.processes}")
        ledger = Ledger(_ledger(places, name), Record(boot_id(), "starting"))
        ledger.enter(Process(_OWNER, os.getpid(), start_time(os.getpid()) or 0))
        return ledger


def _own_files(machine: Machine, here: Path) -> bytes:
    """Archive the VM's host name, keys, boot configuration and unit masks."""
    words = f"{_KERNEL_WORDS} psi={machine.psi:d}"
    texts = {
        "etc/hostname": f"{machine.name}\n",
        "etc/hosts": f"127.0.0.1 localhost {machine.name}\n",
        "etc/machine-id": f"{os.urandom(16).hex()}\n",
        "boot/grub/grub.cfg": _FIRST_BOOT.format(words=words),
        "etc/default/grub": _GRUB.format(words=words),
        "etc/ssh/sshd_config.d/stressor.conf": hostfiles.SSHD,
        "root/.ssh/authorized_keys": keys.public(here / "login") + "\n",
    }
    return cpio.archive(
        [
            *(cpio.Entry(path, text.encode()) for path, text in texts.items()),
            cpio.secret("etc/ssh/ssh_host_ed25519_key", (here / "host").read_bytes()),
            *(cpio.link(f"etc/systemd/system/{unit}", "/dev/null") for unit in _IDLE),
            *machine.files,
        ]
    )


def _network(machine: Machine, ssh_port: int) -> str:
    ways = ["user,id=lan,restrict=on", f"hostfwd=tcp:127.0.0.1:{ssh_port}-:22"]
    ways += (f"hostfwd=tcp:{p.CONTROL_ADDRESS}:{port}-:{port}" for port in machine.serves)
    for address, port in machine.reaches:
        ways.append(f"guestfwd=tcp:{OUTSIDE}:{port}-cmd:busybox nc {address} {port}")
    return ",".join(ways)


def _argv(machine: Machine, image: Path, seed: Path, port: int) -> tuple[str, ...]:
    """Run qemu under `timeout`, so that it dies with `timeout` however that exits."""
    disk = "format=raw,if=virtio,cache=unsafe,snapshot=on"
    return (
        *("timeout", "--kill-after=5", str(machine.life_s), "setpriv", "--pdeathsig", "KILL"),
        *(PROGRAM, "-nodefaults", "-no-user-config", "-display", "none", "-serial", "stdio"),
        *("-accel", f"tcg,thread=multi,tb-size={_TRANSLATED_MIB}", "-cpu", _CPU),
        *("-smp", str(machine.cpus), "-m", str(MEMORY_MIB), "-kernel", str(image / "loader")),
        *("-drive", f"file={image}/disk,{disk}", "-drive", f"file={seed},{disk}"),
        *("-netdev", _network(machine, port), "-device", "virtio-net-pci,netdev=lan,romfile="),
    )


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


def _start(ledger: Ledger, machine: Machine, here: Path, image: Path) -> Route:
    here.mkdir(mode=0o700)
    for name in ("host", "login"):
        keys.pair(here / name, f"{machine.name} {name}")
    (here / "seed").write_bytes(_own_files(machine, here))
    port = _free_port()
    launch(ledger, PROGRAM, _argv(machine, image, here / "seed", port), here / "log")
    host_key = keys.public(here / "host")
    return Route("127.0.0.1", port, "root", key_path=str(here / "login"), host_key=host_key)


def _banner(port: int) -> bytes:
    """Return sshd's banner. qemu accepts immediately, but is silent until the guest listens."""
    with suppress(OSError), socket.create_connection(("127.0.0.1", port), 2.0) as peer:
        peer.settimeout(2.0)
        return peer.recv(64)
    return b""


def _wait_booted(ledger: Ledger, here: Path, route: Route) -> None:
    machine = ledger.process(PROGRAM)
    until_s = time.monotonic() + _BOOT_LIMIT_S
    while not _banner(route.port).startswith(b"SSH-"):
        late = time.monotonic() > until_s
        if late or machine is None or not alive(machine):
            said = (here / "log").read_text(errors="replace")[-2000:]
            raise LabError(f"the virtual machine {'did not boot in time' if late else 'exited'}: {said}")
        time.sleep(0.2)


@contextmanager
def running(places: p.Places, say: Say, machine: Machine) -> Iterator[Host]:
    """Boot a VM, yield it as a host with a root login and a pinned key, and remove it afterwards.

    Raises LabRefused (qemu is missing, or the name is in use) or LabError.
    """
    if shutil.which(PROGRAM) is None:
        raise LabRefused(f"program {PROGRAM} is missing: apt-get install qemu-system-x86")
    image = vm_image.build(places, say)
    ledger, here = _claim(places, machine.name), _files(places, machine.name)
    try:
        say("virtual machine, emulated: usually 20-40 s")
        route = _start(ledger, machine, here, image)
        _wait_booted(ledger, here, route)
        ledger.update(phase="up")
        yield Host(machine.name, (route,))
    finally:
        _end(ledger, here)
