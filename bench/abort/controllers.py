"""cgroup v1 controllers for the scenarios: CPU weights, task limits and I/O throttles."""

import contextlib
import os
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.abort.hosts import BenchCluster
from bench.abort.processes import remove_cgroup

V1 = Path("/sys/fs/cgroup")
LOAD_SHARES, SSH_SHARES, LIGHT_SHARES = 65536, 1024, 1024
"""64:1, like pods with CPU requests against a login session. The load stays light until just before the kill, because
guards are armed before a node is loaded."""
HEAVY_BEFORE_S = 1.0


class ControllerUnavailable(RuntimeError):
    """This machine lacks the controller, so the scenario is not measured."""


@contextlib.contextmanager
def temporary_cgroup(bed: BenchCluster, controller: str, *names: str) -> Iterator[Path]:
    """Create an empty cgroup in a v1 hierarchy, and remove it with its processes on exit."""
    if not (V1 / controller / "cgroup.procs").exists():
        raise ControllerUnavailable(f"no v1 hierarchy of {controller}")
    path = V1 / controller / bed.group.name
    paths = [path, *(path / name for name in names)]
    for cgroup in paths:
        bed.resources.create_cgroup(cgroup)
    try:
        yield path
    finally:
        for cgroup in reversed(paths):
            remove_cgroup(cgroup)


def move_processes(path: Path, pids: Sequence[int]) -> None:
    for pid in pids:
        (path / "cgroup.procs").write_text(str(pid))


@contextlib.contextmanager
def raise_load_weight(load: Path) -> Iterator[None]:
    """Give the load its full CPU weight, and wait for that to take effect."""
    (load / "cpu.shares").write_text(str(LOAD_SHARES))
    time.sleep(HEAVY_BEFORE_S)
    try:
        yield
    finally:
        (load / "cpu.shares").write_text(str(LIGHT_SHARES))


@contextlib.contextmanager
def forbid_forks(path: Path) -> Iterator[None]:
    (path / "pids.max").write_text("1")
    try:
        yield
    finally:
        (path / "pids.max").write_text("max")


def throttle_writes(path: Path, folder: Path, bytes_per_s: int) -> None:
    """Limit direct writes to the disk under `folder`; 0 lifts the limit."""
    device = os.stat(folder).st_dev
    text = f"{os.major(device)}:{os.minor(device)} {bytes_per_s}"
    try:
        (path / "blkio.throttle.write_bps_device").write_text(text)
    except OSError as error:
        raise ControllerUnavailable(f"no throttle for {folder}: {error.strerror}") from error
