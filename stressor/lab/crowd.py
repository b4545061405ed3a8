"""The `crowd` fault: fill a host with sleeping processes and mounts, in imitation of a node that runs many pods."""

from dataclasses import dataclass
from pathlib import Path

from stressor.base.common.host_scripts import load_scripts
from stressor.lab import host as lab_host
from stressor.lab.components import LabNode
from stressor.lab.errors import LabRefused

_DIRECTORY = "/run/lab-crowd"
_UNIT = "lab-crowd.scope"
"""A guard would take a scope named stressor-* for a run's."""
_LIFETIME_S = 3600
_COMMAND_LIMIT_S = 300.0
_SPARE_PIDS = 4000
"""What a crowd leaves for the cluster and for the rest of the machine."""
_REMOVE_SCRIPT = """\
if systemctl is-active --quiet "$1"; then systemctl stop "$1"; fi
if mountpoint -q "$2"; then umount --lazy "$2"; fi
if [ -d "$2" ]; then rmdir "$2"; fi
"""


@dataclass(frozen=True, slots=True)
class CrowdSize:
    """The processes and mounts to add to each host."""

    processes: int = 2000
    mounts: int = 1000


def require_free_pids(processes: int, proc: Path = Path("/proc")) -> None:
    """Raise LabRefused if the machine, whose PIDs all lab hosts share, could hardly fork with that many more."""
    limit = min(int((proc / "sys/kernel" / name).read_text()) for name in ("pid_max", "threads-max"))
    running_and_total = (proc / "loadavg").read_text().split()[3]
    in_use = int(running_and_total.partition("/")[2])
    available = max(0, limit - in_use - _SPARE_PIDS)
    if processes > available:
        raise LabRefused(
            f"the crowd needs {processes} processes, and this machine can spare {available}: "
            "lower --processes, or raise kernel.pid_max and kernel.threads-max"
        )


def build_crowd_command(size: CrowdSize, directory: str = _DIRECTORY) -> tuple[str, ...]:
    """Build the command that creates a crowd. It returns when all processes and mounts exist."""
    script = load_scripts("stressor.lab", "crowd")
    return ("sh", "-c", script, "lab-crowd", directory, str(size.mounts), str(size.processes), str(_LIFETIME_S))


def add_crowd(node: LabNode, size: CrowdSize) -> None:
    """Crowd the host, replacing any earlier crowd. Raises LabError."""
    remove_crowd(node)
    scope = ("systemd-run", "--quiet", "--collect", "--scope", f"--unit={_UNIT}", "--property=TasksMax=infinity")
    lab_host.run_in_host(node.state, node.host, (*scope, *build_crowd_command(size)), timeout_s=_COMMAND_LIMIT_S)


def remove_crowd(node: LabNode) -> None:
    """Remove the host's crowd, or whatever part of it exists. Raises LabError."""
    argv = ("sh", "-euc", _REMOVE_SCRIPT, "sh", _UNIT, _DIRECTORY)
    lab_host.run_in_host(node.state, node.host, argv, timeout_s=_COMMAND_LIMIT_S)
