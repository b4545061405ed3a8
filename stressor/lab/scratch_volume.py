"""The `iops` fault: mount a throttled disk of its own over a running host's scratch directory."""

import os
import shutil
import sys
from pathlib import Path

from stressor.base.common.polling import poll_while
from stressor.lab import host as lab_host
from stressor.lab.components import LabNode
from stressor.lab.errors import LabError
from stressor.lab.launch import DISK_SERVER_PRIORITY, kill_recorded, launch_recorded
from stressor.lab.paths import SCRATCH_DIR
from stressor.lab.process import run_checked, run_unchecked
from stressor.lab.state import is_alive
from stressor.lab.throttled_disk import SOURCE_NAME

_MOUNT_LIMIT_S = 15.0
_DETACH_SCRIPT = """\
if grep -q " $1 .* - fuse[^ ]* $2 " /proc/self/mountinfo; then umount --lazy --no-canonicalize "$1"; fi
"""
"""The scratch directory is a mount point without the volume too, and that mount must stay."""


def add_volume(node: LabNode, iops: float) -> None:
    """Give the host an empty volume, replacing any earlier one. Raises LabError."""
    remove_volume(node)
    backing, mount = _get_backing_dir(node), _get_mount_point(node)
    backing.mkdir(parents=True)
    backing.chmod(0o1777)
    mount.mkdir(exist_ok=True)
    node.state.append("mounts", str(mount))
    server = (sys.executable, "-m", "stressor.lab.throttled_disk", str(backing), str(mount), str(iops))
    env = {"PYTHONPATH": str(Path(__file__).resolve().parents[2]), "PYTHONDONTWRITEBYTECODE": "1"}
    log = node.paths.logs / f"volume-{node.host.name}.log"
    process = launch_recorded(node.state, _get_role(node), (*DISK_SERVER_PRIORITY, *server), log, env=env)
    poll_while(lambda: is_alive(process) and not os.path.ismount(mount), _MOUNT_LIMIT_S, 0.05)
    if not os.path.ismount(mount):
        raise LabError(f"the volume of {node.host.name} did not mount: see {log}")
    script = Path(__file__).with_name("attach_mount.py")
    init_pid = lab_host.find_init_pid(node.state, node.host)
    run_checked([sys.executable, "-I", str(script), str(mount), str(init_pid), SCRATCH_DIR])


def remove_volume(node: LabNode) -> None:
    """Remove the host's volume and its files, or whatever part of it exists. Raises LabError."""
    mount = str(_get_mount_point(node))
    lab_host.run_in_host(node.state, node.host, ("sh", "-euc", _DETACH_SCRIPT, "sh", SCRATCH_DIR, SOURCE_NAME))
    run_unchecked(["umount", "--lazy", "--no-canonicalize", mount], timeout_s=20)
    kill_recorded(node.state, _get_role(node))
    node.state.update(mounts=tuple(point for point in node.state.record.mounts if point != mount))
    if _get_backing_dir(node).exists():
        shutil.rmtree(_get_backing_dir(node))


def _get_role(node: LabNode) -> str:
    return f"volume {node.host.name}"


def _get_mount_point(node: LabNode) -> Path:
    return node.paths.get_node_dir(node.host) / "volume"


def _get_backing_dir(node: LabNode) -> Path:
    """The files are in the same memory as the shared disk's, but their flushes do not pass through its queue."""
    return node.paths.slow_disk_backing / node.host.name / "volume"
