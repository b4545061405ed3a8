"""Inject faults into the lab and heal them. Each fault is recorded before it is injected."""

from __future__ import annotations

import json
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from stressor import wire
from stressor.lab import components, spindle
from stressor.lab import host as hosting
from stressor.lab import places as p
from stressor.lab.components import Component, Site
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.harms import HARMS
from stressor.lab.ledger import Ledger, Process, write_atomic


class Fault(StrEnum):
    """The faults that `lab break` can inject."""

    SPINDLE = "spindle"
    APISERVER = "apiserver"
    ETCD = "etcd"
    KUBELET = "kubelet"
    CONTAINERD = "containerd"
    SSHD = "sshd"
    FREEZE = "freeze"
    CUT = "cut"
    PARTITION = "partition"
    FSFREEZE = "fsfreeze"
    DISKHANG = "diskhang"
    LOGPIPE = "logpipe"
    NOSPACE = "nospace"
    CERTIFICATE = "certificate"
    TWIN = "twin"
    LOCK = "lock"


_COMPONENTS = frozenset({Fault.APISERVER, Fault.ETCD, Fault.KUBELET, Fault.CONTAINERD})
_ANYWHERE = frozenset({Fault.SSHD, Fault.FREEZE, Fault.CUT, Fault.DISKHANG})
"""Faults that also apply to a host without Kubernetes."""
_ON_WORKERS = _ANYWHERE | {Fault.KUBELET, Fault.CONTAINERD, Fault.PARTITION, Fault.FSFREEZE}
"""Faults that need neither an etcd member nor an API server."""


@wire.names("fault host processes frozen")
@dataclass(frozen=True, slots=True)
class Break:
    """An injected fault. `frozen` means suspended rather than killed; `processes` are the suspended ones."""

    fault: Fault
    host: str = ""
    processes: tuple[Process, ...] = ()
    frozen: bool = False

    def __str__(self) -> str:
        return f"{self.fault} {self.host}{' (frozen)' if self.frozen else ''}".rstrip()


@dataclass(frozen=True, slots=True)
class Bench:
    """The state and paths of a running lab."""

    ledger: Ledger
    places: p.Places

    def host(self, name: str) -> p.Host:
        """Raises LabRefused for an unknown name."""
        known = {host.name: host for host in self.ledger.record.hosts}
        if name not in known:
            raise LabRefused(f"no host {name!r} in the lab: it has {', '.join(known)}")
        return known[name]


def load(path: Path) -> tuple[Break, ...]:
    """Return the active faults, oldest first."""
    try:
        entries = json.loads(path.read_text())
    except FileNotFoundError:
        return ()
    return tuple(
        Break(
            Fault(entry["fault"]),
            entry["host"],
            tuple(wire.from_dict(Process, process) for process in entry["processes"]),
            entry["frozen"],
        )
        for entry in entries
    )


def _store(path: Path, breaks: tuple[Break, ...]) -> None:
    if breaks:
        write_atomic(path, json.dumps([wire.to_dict(entry) for entry in breaks], indent=1) + "\n")
    else:
        path.unlink(missing_ok=True)


def targets(bench: Bench, fault: Fault, name: str | None) -> tuple[p.Host, ...]:
    """Return the host `name`, or for `all` every Kubernetes node that the fault applies to. Raises LabRefused."""
    if fault is Fault.SPINDLE:
        return ()
    if name is None:
        raise LabRefused(f"{fault} needs the name of a host, or `all`")
    if name == "all":
        nodes = tuple(host for host in bench.ledger.record.hosts if host.kubernetes)
        return nodes if fault in _ON_WORKERS else p.select_control_plane(nodes)
    host = bench.host(name)
    if not host.kubernetes and fault not in _ANYWHERE:
        raise LabRefused(f"{name} has no {fault}: it runs no Kubernetes")
    if host.worker_only and fault not in _ON_WORKERS:
        raise LabRefused(f"{name} is a worker: the fault {fault} needs a control-plane node")
    return (host,)


def _sshd(bench: Bench, host: p.Host) -> Process:
    """While the listener is suspended, the kernel still accepts connections, but they get no banner."""
    argv = ["systemctl", "show", "--property=MainPID", "--value", "ssh.service"]
    inner = int(hosting.inside(bench.ledger, host, argv, timeout_s=10).strip() or 0)
    return hosting.find(bench.ledger, host, inner)


def _site(bench: Bench, entry: Break) -> Site:
    return Site(bench.ledger, bench.places, bench.host(entry.host))


def _act(bench: Bench, entry: Break) -> None:
    if entry.frozen or entry.fault is Fault.SSHD:
        components.freeze(entry.processes)
    elif entry.fault in _COMPONENTS:
        _site(bench, entry).stop(Component(entry.fault))
    else:
        HARMS[entry.fault].act(_site(bench, entry))


def _undo(bench: Bench, entry: Break) -> None:
    """Heal one fault. Idempotent."""
    if entry.fault is Fault.SPINDLE:
        spindle.set_delay_ms(bench.places.spindle_delay, bench.ledger.profile.flush_ms)
    elif entry.frozen or entry.fault is Fault.SSHD:
        components.thaw(entry.processes)
    elif entry.fault in _COMPONENTS:
        _site(bench, entry).start(Component(entry.fault))
    else:
        HARMS[entry.fault].undo(_site(bench, entry))


def _stopped(bench: Bench, fault: Fault, host: p.Host, frozen: bool) -> tuple[Process, ...]:
    if fault is Fault.SSHD:
        return (_sshd(bench, host),)
    if frozen:
        return Site(bench.ledger, bench.places, host).processes(Component(fault))
    return ()


def break_(
    bench: Bench,
    fault: Fault,
    name: str | None,
    delay_ms: float | None,
    *,
    frozen: bool = False,
) -> None:
    """Inject `fault` on the hosts selected by `name`, skipping those that already have it.

    `frozen` suspends a component instead of killing it. Raises LabRefused for bad arguments, or LabError.
    """
    if frozen and fault not in _COMPONENTS:
        raise LabRefused(f"--frozen applies to {', '.join(sorted(_COMPONENTS))}, not to {fault}")
    path = bench.places.breaks
    breaks = load(path)
    if fault is Fault.SPINDLE:
        if delay_ms is None:
            raise LabRefused("spindle needs --ms, the milliseconds that each flush takes")
        others = tuple(entry for entry in breaks if entry.fault is not fault)
        slow = delay_ms != bench.ledger.profile.flush_ms
        _store(path, (*others, Break(fault)) if slow else breaks)
        spindle.set_delay_ms(bench.places.spindle_delay, delay_ms)
        if not slow:
            _store(path, others)
        return
    for host in targets(bench, fault, name):
        if any(entry.fault is fault and entry.host == host.name for entry in breaks):
            continue
        entry = Break(fault, host.name, _stopped(bench, fault, host, frozen), frozen)
        breaks = (*breaks, entry)
        _store(path, breaks)
        _act(bench, entry)


def _urgency(entry: Break) -> int:
    """Thaw first, because nothing else can be healed on a frozen host."""
    order = (
        *(Fault.FSFREEZE, Fault.FREEZE, Fault.CUT, Fault.SPINDLE, Fault.DISKHANG),
        *(Fault.PARTITION, Fault.TWIN, Fault.LOCK, Fault.LOGPIPE),
    )
    return order.index(entry.fault) if entry.fault in order else len(order)


def heal(bench: Bench) -> tuple[Break, ...]:
    """Heal all active faults and return them. Any that fail stay recorded and are raised as LabError at the end."""
    path = bench.places.breaks
    breaks = load(path)
    left: list[Break] = []
    trouble: list[str] = []
    for entry in sorted(breaks, key=_urgency):
        try:
            _undo(bench, entry)
        except LabError as failed:
            left.append(entry)
            trouble.append(f"{entry}: {failed}")
    _store(path, tuple(left))
    if trouble:
        raise LabError("not healed: " + "; ".join(trouble))
    return breaks
