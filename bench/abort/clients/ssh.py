"""OpenSSH, with one `ssh` per host: over new connections, or over running ControlMasters."""

import contextlib
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.abort.clients.base import Fire, Task, run_commands
from bench.abort.hosts import Bed
from bench.abort.processes import eventually

MASTERS_AT_ONCE = 32


@contextmanager
def ready(task: Task) -> Iterator[Fire]:
    """Cold: a connection each."""
    bed = task.bed
    yield partial(run_commands, [_ssh(bed, h.name, "none") for h in bed.hosts])


@contextmanager
def ready_multiplexed(task: Task) -> Iterator[Fire]:
    """Warm: a session on a master each."""
    bed = task.bed
    folder = bed.folder / "mux"
    folder.mkdir(exist_ok=True)
    masters: list[subprocess.Popen[bytes]] = []
    try:
        for start in range(0, len(bed.hosts), MASTERS_AT_ONCE):
            names = [host.name for host in bed.hosts[start : start + MASTERS_AT_ONCE]]
            masters += [_master(bed, name, folder / name) for name in names]
            if not eventually(lambda n=names: all((folder / x).exists() for x in n), within_s=60):  # type: ignore[misc]
                raise RuntimeError("a master did not come up")
        commands = [_ssh(bed, host.name, str(folder / host.name)) for host in bed.hosts]
        yield partial(run_commands, commands)
    finally:
        for master in masters:
            master.kill()
            master.wait()
        for path in folder.iterdir():
            with contextlib.suppress(FileNotFoundError):
                path.unlink()


def _ssh(bed: Bed, name: str, control: str) -> tuple[str, ...]:
    head = ("ssh", "-F", str(bed.config_path), "-S", control, "-T", name)
    return (*head, "/bin/sh", str(bed.kill_path))


def _master(bed: Bed, name: str, control: Path) -> subprocess.Popen[bytes]:
    argv = ("ssh", "-F", str(bed.config_path), "-M", "-N", "-S", str(control), name)
    null = subprocess.DEVNULL
    return subprocess.Popen(argv, stdin=null, stdout=null, stderr=null, start_new_session=True)
