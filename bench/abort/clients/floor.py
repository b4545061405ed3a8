"""The lower bound: kill the same trees locally through cgroup.kill, without a network."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager

from bench.abort.clients.base import KillFunction, KillTask
from bench.abort.clocks import KillResult


@contextmanager
def prepare_client(task: KillTask) -> Iterator[KillFunction]:
    """All files are open beforehand; one thread writes to them in turn."""
    paths = {host.name: host.tree / "cgroup.kill" for host in task.bed.hosts}
    files = {name: os.open(path, os.O_WRONLY) for name, path in paths.items()}

    def kill_load() -> KillResult:
        started_s, before_s = time.monotonic(), time.process_time()
        acked = {}
        for name, descriptor in files.items():
            os.write(descriptor, b"1")
            acked[name] = time.monotonic()
        return KillResult(started_s, acked, cpu_s=time.process_time() - before_s)

    try:
        yield kill_load
    finally:
        for descriptor in files.values():
            os.close(descriptor)
