"""The processes of an access profile. They share a cgroup, so that their children are found and stopped too."""

import os
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from stressor.base.common.polling import poll_while
from stressor.lab import cgroups
from stressor.lab.down import kill_until_empty
from stressor.lab.errors import LabError
from stressor.lab.faults import RunningLab
from stressor.lab.launch import launch_recorded
from stressor.lab.state import LabProcess, LabRecord, is_alive

_CGROUP = "lab-access"
_ROLE_PREFIX = "access "
_START_LIMIT_S = 20.0
PACKAGE_ROOT = str(Path(__file__).resolve().parents[3])
"""The PYTHONPATH for programs of this package."""


def start_service(lab: RunningLab, name: str, argv: Sequence[str], is_ready: Callable[[], bool]) -> None:
    """Start `argv` and wait until it is ready. Raises LabError."""
    trees = cgroups.list_tree_paths(cgroups.read_hierarchies(), _CGROUP)
    lab.state.append("cgroups", *map(str, trees))
    for tree in trees:
        if not tree.exists():
            cgroups.create_tree(tree)
    log = lab.paths.logs / f"{name}.log"
    process = launch_recorded(
        lab.state,
        _ROLE_PREFIX + name,
        argv,
        log,
        env={"PYTHONPATH": PACKAGE_ROOT, "PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/sbin"},
        prepare=lambda pid: cgroups.add_process(pid, trees),
    )
    poll_while(lambda: is_alive(process) and not is_ready(), _START_LIMIT_S, 0.05)
    if not is_ready():
        raise LabError(f"{name} did not start: see {log}")


def stop_services(lab: RunningLab) -> None:
    record = lab.state.record
    kill_until_empty(tuple(tree for tree in map(Path, record.cgroups) if tree.name == _CGROUP))
    lab.state.update(processes=tuple(process for process in record.processes if not _is_service(process)))


def find_service(lab: RunningLab, name: str) -> LabProcess | None:
    return lab.state.find_process(_ROLE_PREFIX + name)


def has_exited_service(record: LabRecord) -> bool:
    return any(_is_service(process) and not is_alive(process) for process in record.processes)


def is_port_open(address: str, port: int) -> bool:
    with suppress(OSError), socket.create_connection((address, port), 1.0):
        return True
    return False


def _is_service(process: LabProcess) -> bool:
    return process.role.startswith(_ROLE_PREFIX)
