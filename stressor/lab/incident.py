"""Field report 003 played again: load on a shared spindle takes etcd's quorum, and it stays away.

In this order: writers of one host queue up in front of everybody's flushes; etcd's take longer than
an election; the units that start things are away (there they restarted again and again), so that
nobody reads etcd's log; a member that wants to log that its disk is slow never comes back from
that. Then the load ends, and nothing gets better by itself.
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
"""With 16 writers in turn: 1.6 s a flush, as the report's 1.258 s longer than an election."""
_BOUND_S = 120
"""The load ends by itself, whatever becomes of us."""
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
    """Does a thread of this process wait to write into a full pipe?"""
    waits = Path(f"/proc/{pid}/task").glob("*/wchan")
    return any("pipe_write" in _text(one) for one in waits)


def _text(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


def _wait_lost(sites: tuple[Site, ...], clock: Callable[[], float] = time.monotonic) -> int:
    """Wait until so many members stand still that no quorum is left; returns how many."""
    until = clock() + _LIMIT_S
    while True:
        members = [one.pid for site in sites for one in site.processes(Component.ETCD)]
        stuck = sum(map(stuck_in_log, members))
        if len(sites) - stuck < len(sites) // 2 + 1:
            return stuck
        if clock() > until:
            raise LabError(f"{stuck} of {len(sites)} members stand still after {_LIMIT_S:g} s")
        time.sleep(0.5)


def play(bench: Bench, say: Callable[[str], None]) -> None:
    """Play it to its end; `heal` undoes what is left.  Raises LabError when the quorum holds."""
    nodes = p.select_control_plane(bench.ledger.record.hosts)
    sites = tuple(Site(bench.ledger, bench.places, node) for node in nodes)
    say(f"{_WRITERS} writers on {nodes[0].name}, on the disk that all share")
    _soak(sites[0])
    faults.break_(bench, Fault.SPINDLE, None, _DELAY_MS)
    try:
        say("runtime and kubelet are away, and nobody reads etcd's log")
        faults.break_(bench, Fault.KUBELET, "all", None)
        faults.break_(bench, Fault.LOGPIPE, "all", None)
        say(f"{_wait_lost(sites)} of {len(sites)} members stand still")
    finally:
        stop = ["systemctl", "kill", "--signal=KILL", f"{_SOAK}.service"]
        hosting.inside(bench.ledger, nodes[0], stop)
        faults.break_(bench, Fault.SPINDLE, None, bench.ledger.profile.flush_ms)
    say("the load has ended; the quorum does not come back by itself")
