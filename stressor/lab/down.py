"""`lab down`: remove everything in the state file, even after an interrupted `up`. Each step is idempotent.

Order: thaw (a frozen process cannot die), processes, mounts, network, cgroups, directories, and the state file last, so
that an interrupted `down` can be run again.
"""

from __future__ import annotations

import os
import shutil
import signal
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from stressor.lab import cgroups, network, spindle
from stressor.lab import places as p
from stressor.lab.errors import LabError
from stressor.lab.launch import reap, signal_process, wait_ended
from stressor.lab.ledger import Ledger, Process, alive, boot_id, start_time
from stressor.lab.shell import attempt

_ORDERLY_S = 3.0
"""Grace period for a host to shut down."""
_KILL_LIMIT_S = 60.0
"""A host's last process syncs the underlying disk as it unmounts overlays. 10 s was too short on a busy disk."""
_NSPAWN_RUN = Path("/run/systemd/nspawn")


def thaw_everything(ledger: Ledger, places: p.Places) -> None:
    """Undo the faults that would keep processes from dying: freezer, fsfreeze, held flushes."""
    for tree in map(Path, ledger.record.cgroups):
        if tree.exists():
            cgroups.freeze(tree, False)
    for host in ledger.record.hosts:
        spindle.hold(places.spindle_delay, host.name, False)
        point = places.frozen(host)
        if os.path.ismount(point):
            attempt(["fsfreeze", "--unfreeze", str(point)], timeout_s=10)


def _living(processes: Iterable[Process]) -> tuple[Process, ...]:
    return tuple(process for process in processes if alive(process))


def _inhabitants(trees: Iterable[Path]) -> tuple[Process, ...]:
    found = []
    for tree in trees:
        for pid in cgroups.pids(tree):
            started = start_time(pid)
            if started is not None:
                found.append(Process(tree.name, pid, started))
    return tuple(found)


def _kill_until_empty(trees: tuple[Path, ...]) -> None:
    """Send SIGKILL until the trees are empty. Raises LabError after 60 s."""
    limit = time.monotonic() + _KILL_LIMIT_S
    while left := _inhabitants(trees):
        for process in left:
            signal_process(process, signal.SIGKILL)
        reap()
        if time.monotonic() > limit:
            raise _undying(left)
        time.sleep(0.05)


def _where(pid: int) -> str:
    """Return the pid, state and wait channel, e.g. `25 (D in ovl_sync_fs)`."""
    with suppress(OSError):
        state = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()[0]
        return f"{pid} ({state} in {Path(f'/proc/{pid}/wchan').read_text()})"
    return str(pid)


def _undying(left: Iterable[Process]) -> LabError:
    shown = ", ".join(sorted({_where(process.pid) for process in left}))
    return LabError(f"processes did not exit: {shown}; run `stressor lab down` again")


def _end_hosts(ledger: Ledger) -> None:
    """Stop the hosts, with SIGKILL after 3 s. The slow disk must outlive them."""
    record = ledger.record
    trees = record.cgroups_to_empty
    # A dying process leaves cgroup.procs before it exits, so remember these and wait for them.
    seen = _inhabitants(trees)
    hosts = _living(process for process in record.processes if process.role != "spindle")
    for process in hosts:
        signal_process(process, signal.SIGTERM)
    for process in wait_ended(hosts, _ORDERLY_S):
        signal_process(process, signal.SIGKILL)
    _kill_until_empty(trees)
    if left := wait_ended(tuple({*hosts, *seen}), _KILL_LIMIT_S):
        raise _undying(left)


def mounted_below(folders: tuple[str, ...], mountinfo: str) -> tuple[str, ...]:
    """Return the mount points at or below `folders`, in unmount order."""
    found = []
    for line in mountinfo.splitlines():
        point = line.split()[4].encode().decode("unicode_escape")
        if any(point == folder or point.startswith(f"{folder}/") for folder in folders):
            found.append(point)
    return tuple(reversed(found))


def _unmount(ledger: Ledger) -> None:
    wanted = (*ledger.record.folders, *ledger.record.mounts)
    for _ in range(8):
        points = mounted_below(wanted, Path("/proc/self/mountinfo").read_text())
        if not points:
            return
        for point in points:
            if attempt(["umount", point], timeout_s=20).returncode != 0:
                # Busy, or its FUSE server is gone: detach it now and let the kernel free it later.
                attempt(["umount", "--lazy", point], timeout_s=20)
    raise LabError(f"still mounted: {', '.join(points)}")


def _end_spindle(ledger: Ledger) -> None:
    """A FUSE server exits when unmounted. One that never mounted needs a signal."""
    servers = _living(ledger.record.processes)
    left = wait_ended(servers, 2.0)
    for process in left:
        signal_process(process, signal.SIGTERM)
    for process in wait_ended(left, 2.0):
        signal_process(process, signal.SIGKILL)
    if stuck := wait_ended(left, _KILL_LIMIT_S):
        raise LabError(f"process {stuck[0].pid} ({stuck[0].role}) did not exit after SIGKILL")


def _detach_loops(nodes: Path) -> None:
    """Detach loop devices left by an interrupted mount."""
    listed = attempt(["losetup", "--list", "--noheadings", "--output", "NAME,BACK-FILE"]).stdout
    for line in listed.splitlines():
        device, _, backing = line.strip().partition(" ")
        if backing.strip().startswith(f"{nodes}/"):
            attempt(["losetup", "--detach", device], timeout_s=10)


def _remove_cgroups(ledger: Ledger) -> None:
    for tree in ledger.record.cgroups_to_empty:
        if not cgroups.remove(tree):
            raise LabError(f"cgroup {tree} cannot be removed")
        if tree.parent.name == "stressor-lab":
            cgroups.remove(tree.parent)


def _remove_runtime_folders(hosts: tuple[p.Host, ...]) -> None:
    """Remove the runtime files that systemd-nspawn leaves for a killed container."""
    for host in hosts:
        for name in ("propagate", "unix-export", "locks"):
            folder = _NSPAWN_RUN / name / host.namespace
            if folder.is_dir():
                attempt(["umount", "--lazy", str(folder)], timeout_s=10)
                shutil.rmtree(folder, ignore_errors=True)
            folder.unlink(missing_ok=True)


def _remove_files(ledger: Ledger, places: p.Places) -> None:
    for folder in ledger.record.folders:
        shutil.rmtree(folder, ignore_errors=True)
        if Path(folder).exists():
            raise LabError(f"{folder} cannot be deleted")
    for path in (places.breaks, places.inventory, places.kubeconfig, places.known_hosts):
        path.unlink(missing_ok=True)


def take_down(places: p.Places, say: Callable[[str], None]) -> bool:
    """Remove the lab. Return False if there was none. After a LabError, a second call resumes."""
    cgroups.remove_build_leftovers(cgroups.hierarchies())
    ledger = Ledger.load(places.ledger)
    if ledger is None:
        return False
    record = ledger.record
    if record.boot_id != boot_id():
        # The machine has rebooted, so the recorded pids may belong to other processes.
        ledger.update(boot_id=boot_id(), processes=(), cgroups=())
    ledger.update(phase="down")
    say("hosts and processes: usually 4 s")
    thaw_everything(ledger, places)
    _end_hosts(ledger)
    _unmount(ledger)
    _end_spindle(ledger)
    _detach_loops(places.nodes)
    say("network, cgroups and folders: usually 2 s")
    for name in record.interfaces:
        network.remove_interface(name)
    for name in record.namespaces:
        network.remove_namespace(name)
    _remove_cgroups(ledger)
    _remove_runtime_folders(record.hosts)
    _remove_files(ledger, places)
    ledger.remove()
    return True
