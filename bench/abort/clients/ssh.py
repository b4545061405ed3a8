"""OpenSSH, with one `ssh` per host: over new connections, or over running ControlMasters."""

import contextlib
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.abort.clients.base import KillFunction, KillTask, run_commands
from bench.abort.hosts import BenchCluster
from bench.abort.processes import poll_until

MASTERS_AT_ONCE = 32


@contextmanager
def prepare_client(task: KillTask) -> Iterator[KillFunction]:
    """Cold: a connection each."""
    bed = task.bed
    yield partial(run_commands, [_build_ssh_command(bed, h.name, "none") for h in bed.hosts])


@contextmanager
def prepare_multiplexed_client(task: KillTask) -> Iterator[KillFunction]:
    """Warm: a session on a master each."""
    bed = task.bed
    folder = bed.folder / "mux"
    folder.mkdir(exist_ok=True)
    masters: list[subprocess.Popen[bytes]] = []
    try:
        for start in range(0, len(bed.hosts), MASTERS_AT_ONCE):
            names = [host.name for host in bed.hosts[start : start + MASTERS_AT_ONCE]]
            masters += [_start_master(bed, name, folder / name) for name in names]
            if not poll_until(lambda n=names: all((folder / x).exists() for x in n), within_s=60):  # type: ignore[misc]
                raise RuntimeError("a master did not come up")
        commands = [_build_ssh_command(bed, host.name, str(folder / host.name)) for host in bed.hosts]
        yield partial(run_commands, commands)
    finally:
        for master in masters:
            master.kill()
            master.wait()
        for path in folder.iterdir():
            with contextlib.suppress(FileNotFoundError):
                path.unlink()


def _build_ssh_command(bed: BenchCluster, name: str, control: str) -> tuple[str, ...]:
    head = ("ssh", "-F", str(bed.config_path), "-S", control, "-T", name)
    return (*head, "/bin/sh", str(bed.kill_path))


def _start_master(bed: BenchCluster, name: str, control: Path) -> subprocess.Popen[bytes]:
    argv = ("ssh", "-F", str(bed.config_path), "-M", "-N", "-S", str(control), name)
    null = subprocess.DEVNULL
    return subprocess.Popen(argv, stdin=null, stdout=null, stderr=null, start_new_session=True)
