"""`stressor abort` in a new process, with the hosts on its command line.

It reports a proof of death (two scans at least 250 ms apart), not just the end of a command.
"""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from bench.abort.clients.base import KillFunction, KillTask, run_commands
from bench.abort.clocks import KillResult
from bench.abort.hosts import PORT
from stressor.access.ssh.host_keys import parse_pin

_PROVEN = re.compile(r" *[\d.]+s (\S+) +(?:CLEAN|STOPPED) ")
BUDGET_S = 120


def parse_proven_address(line: str) -> str | None:
    """Return the host of a CLEAN or STOPPED line."""
    match = _PROVEN.match(line)
    return match[1] if match else None


@contextmanager
def prepare_client(task: KillTask) -> Iterator[KillFunction]:
    bed = task.bed
    names = {host.address: host.name for host in bed.hosts}
    args = [
        *(arg for address in names for arg in ("--host", address)),
        *(arg for h in bed.hosts for arg in ("--host-key", parse_pin(h.host_key).fingerprints[0])),
        *("--port", str(PORT), "--key", str(bed.key_path), "--run", task.run),
        *("--budget", str(BUDGET_S), "--reason", "bench"),
    ]
    argv = (sys.executable, "-m", "stressor", "abort", *args)

    def parse_host(line: str) -> str | None:
        return names.get(parse_proven_address(line) or "")

    def kill_load() -> KillResult:
        env = {"XDG_STATE_HOME": str(bed.folder / "state")}
        shot = run_commands([argv], env=env, parse_host=parse_host)
        return replace(shot, acked={}, proven=shot.acked)

    yield kill_load
