"""Reproduce a real outage (docs/incidents.md): shared-disk load causes a lasting loss of etcd quorum.

One host's writers delay all flushes until etcd's exceed the election timeout. The kubelet and runtime go down, so
etcd's log has no reader, and a member that logs a slow-disk warning blocks forever. The cluster does not recover when
the load ends.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from stressor.lab import faults
from stressor.lab import host as hosting
from stressor.lab import places as p
from stressor.lab.components import Component, Site
from stressor.lab.errors import LabError
from stressor.lab.faults import Bench, Fault

NAME = "incident-003"
_SOAK = "stressor-lab-soak"
_WRITERS = 16
_DELAY_MS = 100.0
"""With 16 writers queued, a flush takes 1.6 s. Like the outage's 1.258 s, that exceeds the election timeout."""
_BOUND_S = 120
"""The load stops after this long even if this process dies."""
_LIMIT_S = 90.0


def _soak(site: Site) -> None:
    fio = (
        f"fio --name=soak --directory={p.SCRATCH} --rw=write --bs=4k --size=1m --fdatasync=1 "
        f"--numjobs={_WRITERS} --thread --unlink=1 --time_based --runtime={_BOUND_S}"
    )
    bound = f"--property=RuntimeMaxSec={_BOUND_S}"
    unit = ("systemd-run", "--quiet", "--collect", f"--unit={_SOAK}", bound)
    hosting.inside(site.ledger, site.host, [*unit, *fio.split()])


def stuck_in_log(pid: int) -> bool:
    """Return whether a thread of the process is blocked writing to a full pipe."""
    waits = Path(f"/proc/{pid}/task").glob("*/wchan")
    return any("pipe_write" in _text(one) for one in waits)


def _text(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


def _wait_lost(sites: tuple[Site, ...], clock: Callable[[], float] = time.monotonic) -> int:
    """Wait until enough members are blocked to lose quorum, and return their number."""
    until = clock() + _LIMIT_S
    while True:
        members = [one.pid for site in sites for one in site.processes(Component.ETCD)]
        stuck = sum(map(stuck_in_log, members))
        if len(sites) - stuck < len(sites) // 2 + 1:
            return stuck
        if clock() > until:
            raise LabError(f"{stuck} of {len(sites)} members are blocked after {_LIMIT_S:g} s: quorum was not lost")
        time.sleep(0.5)


def play(bench: Bench, say: Callable[[str], None]) -> None:
    """Inject the incident; `lab heal` undoes it. Raises LabError if quorum is not lost."""
    nodes = p.select_control_plane(bench.ledger.record.hosts)
    sites = tuple(Site(bench.ledger, bench.places, node) for node in nodes)
    say(f"{_WRITERS} writers on {nodes[0].name}, on the shared disk")
    _soak(sites[0])
    faults.break_(bench, Fault.SPINDLE, None, _DELAY_MS)
    try:
        say("stopping containerd and the kubelet, so that etcd's log has no reader")
        faults.break_(bench, Fault.KUBELET, "all", None)
        faults.break_(bench, Fault.LOGPIPE, "all", None)
        say(f"{_wait_lost(sites)} of {len(sites)} members are blocked")
    finally:
        stop = ["systemctl", "kill", "--signal=KILL", f"{_SOAK}.service"]
        hosting.inside(bench.ledger, nodes[0], stop)
        faults.break_(bench, Fault.SPINDLE, None, bench.ledger.profile.flush_ms)
    say("the load has ended; quorum will not recover by itself")
