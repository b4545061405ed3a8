"""ClusterShell's clush, flat, with a fanout of all hosts."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from bench.abort.clients.base import KillFunction, KillTask, run_commands


@contextmanager
def prepare_client(task: KillTask) -> Iterator[KillFunction]:
    """Cold."""
    bed = task.bed
    names = ",".join(host.name for host in bed.hosts)
    argv = ("clush", "-f", str(len(bed.hosts)), "-o", f"-F {bed.config_path} -T", "-w", names)
    yield partial(run_commands, [(*argv, "/bin/sh", str(bed.kill_path))])
