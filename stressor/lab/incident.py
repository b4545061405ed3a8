"""Reproduce a real outage (docs/concepts.md): shared-disk load causes a lasting loss of etcd quorum.

One host's writers delay all flushes until etcd's exceed the election timeout. The kubelet and runtime go down, so
etcd's log has no reader, and a member that logs a slow-disk warning blocks forever. The cluster does not recover when
the load ends.
"""

import time
from collections.abc import Callable
from pathlib import Path

from stressor.lab import faults, paths
from stressor.lab import host as lab_host
from stressor.lab.components import Component, LabNode
from stressor.lab.errors import LabError
from stressor.lab.fault_names import LabFault
from stressor.lab.faults import RunningLab

_LOAD_UNIT = "stressor-lab-soak"
_WRITERS = 16
_DELAY_MS = 100.0
"""With 16 writers queued, a flush takes 1.6 s. Like the outage's 1.258 s, that exceeds the election timeout."""
_LOAD_LIFETIME_S = 120
"""The load stops after this long even if this process dies."""
_LIMIT_S = 90.0


def _start_disk_load(node: LabNode) -> None:
    fio = (
        f"fio --name=soak --directory={paths.SCRATCH_DIR} --rw=write --bs=4k --size=1m --fdatasync=1 "
        f"--numjobs={_WRITERS} --thread --unlink=1 --time_based --runtime={_LOAD_LIFETIME_S}"
    )
    lifetime = f"--property=RuntimeMaxSec={_LOAD_LIFETIME_S}"
    unit = ("systemd-run", "--quiet", "--collect", f"--unit={_LOAD_UNIT}", lifetime)
    lab_host.run_in_host(node.state, node.host, [*unit, *fio.split()])


def is_blocked_on_pipe(pid: int) -> bool:
    """Return whether a thread of the process is blocked writing to a full pipe."""
    wchan_files = Path(f"/proc/{pid}/task").glob("*/wchan")
    return any("pipe_write" in _read_or_empty(wchan) for wchan in wchan_files)


def _read_or_empty(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


def _wait_for_quorum_loss(lab_nodes: tuple[LabNode, ...], clock: Callable[[], float] = time.monotonic) -> int:
    """Wait until enough members are blocked to lose quorum, and return their number."""
    deadline = clock() + _LIMIT_S
    while True:
        members = [process.pid for node in lab_nodes for process in node.find_processes(Component.ETCD)]
        stuck = sum(map(is_blocked_on_pipe, members))
        if len(lab_nodes) - stuck < len(lab_nodes) // 2 + 1:
            return stuck
        if clock() > deadline:
            raise LabError(f"{stuck} of {len(lab_nodes)} members are blocked after {_LIMIT_S:g} s: quorum was not lost")
        time.sleep(0.5)


def reproduce_incident(lab: RunningLab, progress: Callable[[str], None]) -> None:
    """Inject the incident; `lab heal` undoes it. Raises LabError if quorum is not lost."""
    nodes = paths.select_control_plane(lab.state.record.hosts)
    lab_nodes = tuple(LabNode(lab.state, lab.paths, node) for node in nodes)
    progress(f"{_WRITERS} writers on {nodes[0].name}, on the shared disk")
    _start_disk_load(lab_nodes[0])
    faults.inject_fault(lab, LabFault.SPINDLE, None, _DELAY_MS)
    try:
        progress("stopping containerd and the kubelet, so that etcd's log has no reader")
        faults.inject_fault(lab, LabFault.KUBELET, "all", None)
        faults.inject_fault(lab, LabFault.LOGPIPE, "all", None)
        progress(f"{_wait_for_quorum_loss(lab_nodes)} of {len(lab_nodes)} members are blocked")
    finally:
        stop = ["systemctl", "kill", "--signal=KILL", f"{_LOAD_UNIT}.service"]
        lab_host.run_in_host(lab.state, nodes[0], stop)
        faults.inject_fault(lab, LabFault.SPINDLE, None, lab.state.profile.flush_ms)
    progress("the load has ended; quorum will not recover by itself")
