"""The cluster that a recovery acts on, and the commands that it starts."""

import sys
from dataclasses import dataclass

from stressor.model import Host

ABORT_COMMAND = (sys.executable, "-m", "stressor", "abort", "--cluster")


@dataclass(frozen=True, slots=True)
class EtcdTarget:
    """All members of one etcd cluster.

    `cli_args` selects them on a command line. `may_have_load` is True if a run may be loading the cluster.
    """

    cluster: str
    hosts: tuple[Host, ...]
    cli_args: tuple[str, ...]
    may_have_load: bool = False


def create_recovery_id(unix_s: float, random_bytes: bytes) -> str:
    """Return a recovery id. `random_bytes` separates recoveries that two machines start in the same second."""
    return f"r{unix_s:.0f}-{random_bytes.hex()}"
