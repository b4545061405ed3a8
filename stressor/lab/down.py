"""`lab down`: remove everything in the state file, even after an interrupted `up`. Each step is idempotent.

Order: thaw (a frozen process cannot die), kernel limits, processes, mounts, network, cgroups, directories, and the
state file last, so that an interrupted `down` can be run again.
"""

import os
import shutil
import signal
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from stressor.lab import cgroups, kernel_settings, network, slow_disk
from stressor.lab.errors import LabError
from stressor.lab.launch import reap_children, signal_process, wait_for_exit
from stressor.lab.paths import LabHost, LabPaths
from stressor.lab.process import run_unchecked
from stressor.lab.state import LabProcess, LabState, is_alive, read_boot_id, read_start_time

_GRACE_S = 3.0
"""Grace period for a host to shut down."""
_KILL_LIMIT_S = 60.0
"""A host's last process syncs the underlying disk as it unmounts overlays. 10 s was too short on a busy disk."""
_NSPAWN_RUN = Path("/run/systemd/nspawn")


def thaw_everything(state: LabState, paths: LabPaths) -> None:
    """Undo the faults that would keep processes from dying: freezer, fsfreeze, held flushes."""
    for tree in map(Path, state.record.cgroups):
        if tree.exists():
            cgroups.set_frozen(tree, False)
    for host in state.record.hosts:
        slow_disk.set_flushes_held(paths.slow_disk_delay_file, host.name, False)
        point = paths.get_freezable_mount(host)
        if os.path.ismount(point):
            run_unchecked(["fsfreeze", "--unfreeze", str(point)], timeout_s=10)


def _filter_alive(processes: Iterable[LabProcess]) -> tuple[LabProcess, ...]:
    return tuple(process for process in processes if is_alive(process))


def _list_tree_processes(trees: Iterable[Path]) -> tuple[LabProcess, ...]:
    processes = []
    for tree in trees:
        for pid in cgroups.list_pids(tree):
            started = read_start_time(pid)
            if started is not None:
                processes.append(LabProcess(tree.name, pid, started))
    return tuple(processes)


def kill_until_empty(trees: tuple[Path, ...]) -> None:
    """Send SIGKILL until the trees are empty. Raises LabError after 60 s."""
    deadline = time.monotonic() + _KILL_LIMIT_S
    while remaining := _list_tree_processes(trees):
        for process in remaining:
            signal_process(process, signal.SIGKILL)
        reap_children()
        if time.monotonic() > deadline:
            raise _make_stuck_error(remaining)
        time.sleep(0.05)


def _describe_stuck_process(pid: int) -> str:
    """Return the pid, state and wait channel, e.g. `25 (D in ovl_sync_fs)`."""
    with suppress(OSError):
        process_state = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()[0]
        return f"{pid} ({process_state} in {Path(f'/proc/{pid}/wchan').read_text()})"
    return str(pid)


def _make_stuck_error(remaining: Iterable[LabProcess]) -> LabError:
    details = ", ".join(sorted({_describe_stuck_process(process.pid) for process in remaining}))
    return LabError(f"processes did not exit: {details}; run `stressor lab down` again")


def _stop_hosts(state: LabState) -> None:
    """Stop the hosts, with SIGKILL after 3 s. The slow disk must outlive them."""
    record = state.record
    trees = record.cgroups_to_empty
    # A dying process leaves cgroup.procs before it exits, so remember these and wait for them.
    seen = _list_tree_processes(trees)
    hosts = _filter_alive(process for process in record.processes if process.role != "spindle")
    for process in hosts:
        signal_process(process, signal.SIGTERM)
    for process in wait_for_exit(hosts, _GRACE_S):
        signal_process(process, signal.SIGKILL)
    kill_until_empty(trees)
    if remaining := wait_for_exit(tuple({*hosts, *seen}), _KILL_LIMIT_S):
        raise _make_stuck_error(remaining)


def find_mounts_below(folders: tuple[str, ...], mountinfo: str) -> tuple[str, ...]:
    """Return the mount points at or below `folders`, in unmount order."""
    points = []
    for line in mountinfo.splitlines():
        point = line.split()[4].encode().decode("unicode_escape")
        if any(point == folder or point.startswith(f"{folder}/") for folder in folders):
            points.append(point)
    return tuple(reversed(points))


def _unmount_all(state: LabState) -> None:
    roots = (*state.record.folders, *state.record.mounts)
    for _ in range(8):
        points = find_mounts_below(roots, Path("/proc/self/mountinfo").read_text())
        if not points:
            return
        for point in points:
            if run_unchecked(["umount", point], timeout_s=20).returncode != 0:
                # Busy, or its FUSE server is gone: detach it now and let the kernel free it later.
                run_unchecked(["umount", "--lazy", point], timeout_s=20)
    raise LabError(f"still mounted: {', '.join(points)}")


def _stop_slow_disk(state: LabState) -> None:
    """A FUSE server exits when unmounted. One that never mounted needs a signal."""
    servers = _filter_alive(state.record.processes)
    remaining = wait_for_exit(servers, 2.0)
    for process in remaining:
        signal_process(process, signal.SIGTERM)
    for process in wait_for_exit(remaining, 2.0):
        signal_process(process, signal.SIGKILL)
    if stuck := wait_for_exit(remaining, _KILL_LIMIT_S):
        raise LabError(f"process {stuck[0].pid} ({stuck[0].role}) did not exit after SIGKILL")


def _detach_loops(nodes: Path) -> None:
    """Detach loop devices left by an interrupted mount."""
    listed = run_unchecked(["losetup", "--list", "--noheadings", "--output", "NAME,BACK-FILE"]).stdout
    for line in listed.splitlines():
        device, _, backing = line.strip().partition(" ")
        if backing.strip().startswith(f"{nodes}/"):
            run_unchecked(["losetup", "--detach", device], timeout_s=10)


def _remove_cgroups(state: LabState) -> None:
    for tree in state.record.cgroups_to_empty:
        if not cgroups.remove_tree(tree):
            raise LabError(f"cgroup {tree} cannot be removed")
        if tree.parent.name == "stressor-lab":
            cgroups.remove_tree(tree.parent)
    cgroups.disable_root_controllers(cgroups.read_hierarchies(), state.record.root_controllers)


def _remove_runtime_folders(hosts: tuple[LabHost, ...]) -> None:
    """Remove the runtime files that systemd-nspawn leaves for a killed container."""
    for host in hosts:
        for name in ("propagate", "unix-export", "locks"):
            folder = _NSPAWN_RUN / name / host.namespace
            if folder.is_dir():
                run_unchecked(["umount", "--lazy", str(folder)], timeout_s=10)
                shutil.rmtree(folder, ignore_errors=True)
            folder.unlink(missing_ok=True)


def _remove_files(state: LabState, paths: LabPaths) -> None:
    for folder in state.record.folders:
        shutil.rmtree(folder, ignore_errors=True)
        if Path(folder).exists():
            raise LabError(f"{folder} cannot be deleted")
    for path in (paths.faults_file, paths.inventory, paths.kubeconfig, paths.known_hosts):
        path.unlink(missing_ok=True)


def take_down(paths: LabPaths, progress: Callable[[str], None]) -> bool:
    """Remove the lab. Return False if there was none. After a LabError, a second call resumes."""
    cgroups.remove_build_leftovers(cgroups.read_hierarchies())
    state = LabState.load(paths.state_file)
    if state is None:
        return False
    record = state.record
    if record.boot_id != read_boot_id():
        # The machine has rebooted, so the recorded pids may belong to other processes, and its settings are its own.
        state.update(boot_id=read_boot_id(), processes=(), cgroups=(), original_limits={}, root_controllers=())
    state.update(phase="down")
    progress("hosts and processes: usually 4 s")
    thaw_everything(state, paths)
    # Before the steps that can fail, so that a process that does not exit leaves no limit raised.
    kernel_settings.restore_limits(state, progress)
    _stop_hosts(state)
    _unmount_all(state)
    _stop_slow_disk(state)
    _detach_loops(paths.nodes)
    progress("network, cgroups and folders: usually 2 s")
    for name in record.interfaces:
        network.remove_interface(name)
    for name in record.namespaces:
        network.remove_namespace(name)
    _remove_cgroups(state)
    _remove_runtime_folders(record.hosts)
    _remove_files(state, paths)
    state.remove()
    return True
