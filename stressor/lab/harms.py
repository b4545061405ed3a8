"""Host-level faults. Each revert is idempotent and tolerates an interrupted injection."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from types import MappingProxyType

from stressor.lab import cgroups, network, papers, spindle
from stressor.lab import host as hosting
from stressor.lab.components import Component, Site
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.shell import attempt, run

_FILL_LIMIT_S = 10.0
_FULL_S = 1.0
"""A pipe that accepts nothing for this long is full."""
_LINE = b"stressor lab is filling this log pipe until writes block..." + b"." * 60 + b"\n"
_BOUND_S = "3600"
"""Helper processes exit after an hour, whatever happens to the lab."""
_BACK_LIMIT_S = 60.0
"""A kubelet starts a static pod 2 to 30 s after its manifest came back."""
_TWIN, _HOLDER = "stressor-lab-twin", "stressor-lab-holder"


@dataclass(frozen=True, slots=True)
class Harm:
    """How to inject and revert one fault."""

    act: Callable[[Site], object]
    undo: Callable[[Site], object]


def _inside(site: Site, *argv: str) -> str:
    return hosting.inside(site.ledger, site.host, argv)


def _frozen(site: Site, frozen: bool) -> None:
    tree = cgroups.freezer_of(hosting.trees(site.ledger, site.host))
    if tree is None:
        raise LabError(f"{site.host.name} has no freezer cgroup")
    cgroups.freeze(tree, frozen)


def _fsfreeze(site: Site) -> None:
    point = site.places.frozen(site.host)
    if not os.path.ismount(point):
        text = f"{site.host.name} has no filesystem to freeze: loop devices do not work here"
        raise LabRefused(text)
    run(["fsfreeze", "--freeze", str(point)], timeout_s=10)


def _fsthaw(site: Site) -> None:
    attempt(["fsfreeze", "--unfreeze", str(site.places.frozen(site.host))], timeout_s=10)


def _hang(site: Site) -> None:
    """Hang the host's flushes, then issue a write, because etcd looks healthy until its next one."""
    spindle.hold(site.places.spindle_delay, site.host.name, True)
    if site.host.is_control_plane:
        write = (*site.ledger.layout.etcdctl, "--command-timeout=2s", "del", "stressor-lab-nothing")
        attempt([*hosting.entering(site.ledger, site.host), *write], timeout_s=30)


def _partition(site: Site, cut: bool) -> None:
    """Add or remove blackhole routes to the other nodes. The operator can still connect."""
    for other in site.ledger.record.hosts:
        if other.kubernetes and other != site.host:
            verb = "replace" if cut else "delete"
            route = ["ip", "route", verb, "blackhole", f"{other.address}/32"]
            where = hosting.entering(site.ledger, site.host)
            (run if cut else attempt)([*where, *route], timeout_s=10)


def fill(handle: int, clock: Callable[[], float] = time.monotonic) -> int:
    """Write to a non-blocking pipe until it accepts nothing for 1 s, and return the bytes written.

    Raises LabError if it is still being drained after 10 s.
    """
    began = last = clock()
    taken = 0
    while clock() - last < _FULL_S:
        with suppress(BlockingIOError):
            taken += os.write(handle, _LINE)
            last = clock()
            if last - began > _FILL_LIMIT_S:
                raise LabError("the log pipe did not fill within 10 s: a process is still reading it")
            continue
        time.sleep(0.01)
    return taken


def _unread(site: Site) -> None:
    """Stop the reader of etcd's log and fill the pipe.

    etcd blocks as soon as its raft loop logs, e.g. at an election or after a flush over 1 s (etcd #22326, rke2 #11056).
    """
    site.stop(Component.CONTAINERD)
    for member in site.processes(Component.ETCD):
        handle = os.open(f"/proc/{member.pid}/fd/2", os.O_WRONLY | os.O_NONBLOCK)
        try:
            fill(handle)
        finally:
            os.close(handle)


def _read_again(site: Site) -> None:
    """Restart the container runtime and drain the pipe."""
    site.start(Component.CONTAINERD)
    for member in site.processes(Component.ETCD):
        handle = os.open(f"/proc/{member.pid}/fd/2", os.O_RDONLY | os.O_NONBLOCK)
        with suppress(BlockingIOError):
            while os.read(handle, 1 << 16):
                pass
        os.close(handle)


def _no_space(site: Site) -> None:
    asked = [*site.ledger.layout.etcdctl, "endpoint", "status", "-w", "json"]
    member = json.loads(_inside(site, *asked))[0]["Status"]["header"]["member_id"]
    alarm = json.dumps({"action": "ACTIVATE", "memberID": str(member), "alarm": "NOSPACE"})
    pki = f"{site.ledger.layout.pki}/etcd"
    client = f"{pki}/healthcheck-client"
    tls = ("--cacert", f"{pki}/ca.crt", "--cert", f"{client}.crt", "--key", f"{client}.key")
    url = f"https://127.0.0.1:{site.ledger.layout.gateway_port}/v3/maintenance/alarm"
    _inside(site, "curl", "-sSf", "-m", "10", *tls, "-d", alarm, url)


def _space(site: Site) -> None:
    _inside(site, *site.ledger.layout.etcdctl, "alarm", "disarm")


def _helper(site: Site, unit: str, *argv: str) -> None:
    bound = f"--property=RuntimeMaxSec={_BOUND_S}"
    _inside(site, "systemd-run", "--quiet", "--collect", f"--unit={unit}", bound, *argv)


def _dismiss(site: Site, unit: str) -> None:
    where = hosting.entering(site.ledger, site.host)
    attempt([*where, "systemctl", "kill", "--signal=KILL", f"{unit}.service"], timeout_s=10)


def _twin(site: Site) -> None:
    """Start a second etcd on the same data directory, where it waits for the first one's lock."""
    client, peer = "http://127.0.0.1:12379", "http://127.0.0.1:12380"
    flags = {
        "data-dir": site.ledger.layout.etcd_data,
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": f"default={peer}",
    }
    argv = [f"--{name}={value}" for name, value in flags.items()]
    _helper(site, _TWIN, "/usr/local/bin/etcd", *argv)


def _held(site: Site) -> None:
    """Restart the member while a process other than etcd holds a lock on its database."""
    site.stop(Component.ETCD)
    lock = f"{site.ledger.layout.etcd_data}/member/snap/db"
    _helper(site, _HOLDER, "flock", "--exclusive", lock, "sleep", _BOUND_S)
    site.start(Component.ETCD)
    until_s = time.monotonic() + _BACK_LIMIT_S
    while not site.processes(Component.ETCD):
        if time.monotonic() > until_s:
            raise LabError(f"{site.host.name} did not restart etcd within {_BACK_LIMIT_S:g} s")
        time.sleep(0.2)


HARMS: Mapping[str, Harm] = MappingProxyType(
    {
        "freeze": Harm(lambda site: _frozen(site, True), lambda site: _frozen(site, False)),
        "cut": Harm(
            lambda site: network.set_cable(site.host, False),
            lambda site: network.set_cable(site.host, True),
        ),
        "partition": Harm(lambda site: _partition(site, True), lambda site: _partition(site, False)),
        "fsfreeze": Harm(_fsfreeze, _fsthaw),
        "diskhang": Harm(
            _hang,
            lambda site: spindle.hold(site.places.spindle_delay, site.host.name, False),
        ),
        "logpipe": Harm(_unread, _read_again),
        "nospace": Harm(_no_space, _space),
        "certificate": Harm(papers.expire, papers.restore),
        "twin": Harm(_twin, lambda site: _dismiss(site, _TWIN)),
        "lock": Harm(_held, lambda site: _dismiss(site, _HOLDER)),
    }
)
