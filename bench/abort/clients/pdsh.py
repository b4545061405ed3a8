"""pdsh over ssh, with a fanout of all hosts."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from bench.abort.clients.base import KillFunction, KillTask, run_commands


@contextmanager
def prepare_client(task: KillTask) -> Iterator[KillFunction]:
    """Cold. Its own connect timer is off (-t, -u 0 are for rsh); ssh's options carry the rest."""
    bed = task.bed
    names = ",".join(host.name for host in bed.hosts)
    argv = ("pdsh", "-R", "ssh", "-f", str(len(bed.hosts)), "-w", names)
    env = {"PDSH_SSH_ARGS_APPEND": f"-F {bed.config_path} -T"}
    yield partial(run_commands, [(*argv, "/bin/sh", str(bed.kill_path))], env=env)
