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
from stressor.lab.components import Component, LabNode
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.harms import HOST_FAULTS
from stressor.lab.ledger import LabProcess, LabState, write_atomic


class LabFault(StrEnum):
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


_COMPONENT_FAULTS = frozenset({LabFault.APISERVER, LabFault.ETCD, LabFault.KUBELET, LabFault.CONTAINERD})
_ANY_HOST_FAULTS = frozenset({LabFault.SSHD, LabFault.FREEZE, LabFault.CUT, LabFault.DISKHANG})
"""Faults that also apply to a host without Kubernetes."""
_WORKER_FAULTS = _ANY_HOST_FAULTS | {LabFault.KUBELET, LabFault.CONTAINERD, LabFault.PARTITION, LabFault.FSFREEZE}
"""Faults that need neither an etcd member nor an API server."""


@wire.names("fault host processes frozen")
@dataclass(frozen=True, slots=True)
class ActiveFault:
    """An injected fault. `frozen` means suspended rather than killed; `processes` are the suspended ones."""

    fault: LabFault
    host: str = ""
    processes: tuple[LabProcess, ...] = ()
    frozen: bool = False

    def __str__(self) -> str:
        return f"{self.fault} {self.host}{' (frozen)' if self.frozen else ''}".rstrip()


@dataclass(frozen=True, slots=True)
class RunningLab:
    """The state and paths of a running lab."""

    state: LabState
    paths: p.LabPaths

    def get_host(self, name: str) -> p.LabHost:
        """Raises LabRefused for an unknown name."""
        hosts = {host.name: host for host in self.state.record.hosts}
        if name not in hosts:
            raise LabRefused(f"no host {name!r} in the lab: it has {', '.join(hosts)}")
        return hosts[name]


def load_active_faults(path: Path) -> tuple[ActiveFault, ...]:
    """Return the active faults, oldest first."""
    try:
        entries = json.loads(path.read_text())
    except FileNotFoundError:
        return ()
    return tuple(
        ActiveFault(
            LabFault(entry["fault"]),
            entry["host"],
            tuple(wire.from_dict(LabProcess, process) for process in entry["processes"]),
            entry["frozen"],
        )
        for entry in entries
    )


def _save_active_faults(path: Path, active: tuple[ActiveFault, ...]) -> None:
    if active:
        write_atomic(path, json.dumps([wire.to_dict(entry) for entry in active], indent=1) + "\n")
    else:
        path.unlink(missing_ok=True)


def select_fault_targets(lab: RunningLab, fault: LabFault, name: str | None) -> tuple[p.LabHost, ...]:
    """Return the host `name`, or for `all` every Kubernetes node that the fault applies to. Raises LabRefused."""
    if fault is LabFault.SPINDLE:
        return ()
    if name is None:
        raise LabRefused(f"{fault} needs the name of a host, or `all`")
    if name == "all":
        nodes = tuple(host for host in lab.state.record.hosts if host.is_node)
        return nodes if fault in _WORKER_FAULTS else p.select_control_plane(nodes)
    host = lab.get_host(name)
    if not host.is_node and fault not in _ANY_HOST_FAULTS:
        raise LabRefused(f"{name} has no {fault}: it runs no Kubernetes")
    if host.worker_only and fault not in _WORKER_FAULTS:
        raise LabRefused(f"{name} is a worker: the fault {fault} needs a control-plane node")
    return (host,)


def _find_sshd_listener(lab: RunningLab, host: p.LabHost) -> LabProcess:
    """While the listener is suspended, the kernel still accepts connections, but they get no banner."""
    argv = ["systemctl", "show", "--property=MainPID", "--value", "ssh.service"]
    inner_pid = int(hosting.run_in_host(lab.state, host, argv, timeout_s=10).strip() or 0)
    return hosting.find_process_by_inner_pid(lab.state, host, inner_pid)


def _get_node(lab: RunningLab, entry: ActiveFault) -> LabNode:
    return LabNode(lab.state, lab.paths, lab.get_host(entry.host))


def _apply_fault(lab: RunningLab, entry: ActiveFault) -> None:
    if entry.frozen or entry.fault is LabFault.SSHD:
        components.suspend_processes(entry.processes)
    elif entry.fault in _COMPONENT_FAULTS:
        _get_node(lab, entry).stop_component(Component(entry.fault))
    else:
        HOST_FAULTS[entry.fault].inject(_get_node(lab, entry))


def _revert_fault(lab: RunningLab, entry: ActiveFault) -> None:
    """Heal one fault. Idempotent."""
    if entry.fault is LabFault.SPINDLE:
        spindle.set_delay_ms(lab.paths.slow_disk_delay_file, lab.state.profile.flush_ms)
    elif entry.frozen or entry.fault is LabFault.SSHD:
        components.resume_processes(entry.processes)
    elif entry.fault in _COMPONENT_FAULTS:
        _get_node(lab, entry).start_component(Component(entry.fault))
    else:
        HOST_FAULTS[entry.fault].revert(_get_node(lab, entry))


def _find_processes_to_suspend(
    lab: RunningLab, fault: LabFault, host: p.LabHost, frozen: bool
) -> tuple[LabProcess, ...]:
    if fault is LabFault.SSHD:
        return (_find_sshd_listener(lab, host),)
    if frozen:
        return LabNode(lab.state, lab.paths, host).find_processes(Component(fault))
    return ()


def inject_fault(
    lab: RunningLab, fault: LabFault, name: str | None, delay_ms: float | None, *, frozen: bool = False
) -> None:
    """Inject `fault` on the hosts selected by `name`, skipping those that already have it.

    `frozen` suspends a component instead of killing it. Raises LabRefused for bad arguments, or LabError.
    """
    if frozen and fault not in _COMPONENT_FAULTS:
        raise LabRefused(f"--frozen applies to {', '.join(sorted(_COMPONENT_FAULTS))}, not to {fault}")
    path = lab.paths.faults_file
    active = load_active_faults(path)
    if fault is LabFault.SPINDLE:
        if delay_ms is None:
            raise LabRefused("spindle needs --ms, the milliseconds that each flush takes")
        others = tuple(entry for entry in active if entry.fault is not fault)
        differs = delay_ms != lab.state.profile.flush_ms
        _save_active_faults(path, (*others, ActiveFault(fault)) if differs else active)
        spindle.set_delay_ms(lab.paths.slow_disk_delay_file, delay_ms)
        if not differs:
            _save_active_faults(path, others)
        return
    for host in select_fault_targets(lab, fault, name):
        if any(entry.fault is fault and entry.host == host.name for entry in active):
            continue
        entry = ActiveFault(fault, host.name, _find_processes_to_suspend(lab, fault, host, frozen), frozen)
        active = (*active, entry)
        _save_active_faults(path, active)
        _apply_fault(lab, entry)


def _get_heal_priority(entry: ActiveFault) -> int:
    """Thaw first, because nothing else can be healed on a frozen host."""
    order = (
        *(LabFault.FSFREEZE, LabFault.FREEZE, LabFault.CUT, LabFault.SPINDLE, LabFault.DISKHANG),
        *(LabFault.PARTITION, LabFault.TWIN, LabFault.LOCK, LabFault.LOGPIPE),
    )
    return order.index(entry.fault) if entry.fault in order else len(order)


def heal_faults(lab: RunningLab) -> tuple[ActiveFault, ...]:
    """Heal all active faults and return them. Any that fail stay recorded and are raised as LabError at the end."""
    path = lab.paths.faults_file
    active = load_active_faults(path)
    unhealed: list[ActiveFault] = []
    errors: list[str] = []
    for entry in sorted(active, key=_get_heal_priority):
        try:
            _revert_fault(lab, entry)
        except LabError as error:
            unhealed.append(entry)
            errors.append(f"{entry}: {error}")
    _save_active_faults(path, tuple(unhealed))
    if errors:
        raise LabError("not healed: " + "; ".join(errors))
    return active
