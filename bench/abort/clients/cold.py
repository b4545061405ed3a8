"""`stressor abort` in a new process, with the hosts on its command line.

It reports a proof of death (two scans at least 250 ms apart), not just the end of a command.
"""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from bench.abort.clients.base import Fire, Task, run_commands
from bench.abort.clocks import Shot
from bench.abort.hosts import PORT
from stressor.remote.trust import parse_pin

_PROVEN = re.compile(r" *[\d.]+s (\S+) +(?:CLEAN|STOPPED) ")
BUDGET_S = 120


def proven_address(line: str) -> str | None:
    """Return the host of a CLEAN or STOPPED line."""
    found = _PROVEN.match(line)
    return found[1] if found else None


@contextmanager
def ready(task: Task) -> Iterator[Fire]:
    bed = task.bed
    names = {host.address: host.name for host in bed.hosts}
    words = [
        *(word for at in names for word in ("--host", at)),
        *(word for h in bed.hosts for word in ("--host-key", parse_pin(h.host_key).fingerprints[0])),
        *("--port", str(PORT), "--key", str(bed.key_path), "--run", task.run),
        *("--budget", str(BUDGET_S), "--reason", "bench"),
    ]
    argv = (sys.executable, "-m", "stressor", "abort", *words)

    def named(line: str) -> str | None:
        return names.get(proven_address(line) or "")

    def fire() -> Shot:
        env = {"XDG_STATE_HOME": str(bed.folder / "state")}
        shot = run_commands([argv], env=env, named=named)
        return replace(shot, acked={}, proven=shot.acked)

    yield fire
