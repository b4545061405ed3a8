"""The lower bound: kill the same trees locally through cgroup.kill, without a network."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager

from bench.abort.clients.base import Fire, Task
from bench.abort.clocks import Shot


@contextmanager
def ready(task: Task) -> Iterator[Fire]:
    """All files are open beforehand; one thread writes to them in turn."""
    paths = {host.name: host.tree / "cgroup.kill" for host in task.bed.hosts}
    files = {name: os.open(path, os.O_WRONLY) for name, path in paths.items()}

    def fire() -> Shot:
        started_s, before_s = time.monotonic(), time.process_time()
        acked = {}
        for name, descriptor in files.items():
            os.write(descriptor, b"1")
            acked[name] = time.monotonic()
        return Shot(started_s, acked, cpu_s=time.process_time() - before_s)

    try:
        yield fire
    finally:
        for descriptor in files.values():
            os.close(descriptor)
