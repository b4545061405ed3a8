"""Find, stop and start the Kubernetes components on a lab host."""

from __future__ import annotations

import os
import signal
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from types import MappingProxyType

from stressor.lab import host as hosting
from stressor.lab import places as p
from stressor.lab.errors import LabError
from stressor.lab.launch import signal_process
from stressor.lab.ledger import Ledger, Process, start_time


class Component(StrEnum):
    """A component that can be stopped or frozen on a node."""

    APISERVER = "apiserver"
    ETCD = "etcd"
    KUBELET = "kubelet"
    CONTAINERD = "containerd"


EXECUTABLES: Mapping[Component, str] = MappingProxyType(
    {
        Component.APISERVER: "kube-apiserver",
        Component.ETCD: "etcd",
        Component.KUBELET: "kubelet",
        Component.CONTAINERD: "containerd",
    }
)
_ASIDE = "etc/kubernetes/stressor-broken"


@dataclass(frozen=True, slots=True)
class Site:
    """A host of a running lab."""

    ledger: Ledger
    places: p.Places
    host: p.Host

    def processes(self, component: Component) -> tuple[Process, ...]:
        """Find the component's processes by executable, not by process title."""
        found = []
        for pid in hosting.pids(self.ledger, self.host):
            started = start_time(pid)
            if _executable(pid) == EXECUTABLES[component] and started is not None:
                found.append(Process(f"{self.host.name} {component}", pid, started))
        return tuple(found)

    def stop(self, component: Component) -> None:
        """Stop a component and keep it down. A static pod's manifest is removed before it is killed."""
        if unit := self.unit(component):
            self._unit("stop", unit)
            return
        self._move(self._get_manifest_source(component), _ASIDE, component)
        installed = f"{self._manifests}/{EXECUTABLES[component]}.yaml"
        (self.places.root(self.host) / installed).unlink(missing_ok=True)
        for process in self.processes(component):
            signal_process(process, signal.SIGKILL)

    def start(self, component: Component) -> None:
        """Start a stopped component. Idempotent.

        Also restarts the kubelet, which otherwise takes 30 s to notice the manifest, and for etcd the API server, on
        which the kubelet would block. Containers keep running.
        """
        if unit := self.unit(component):
            self._unit("start", unit)
            return
        self._move(_ASIDE, self._get_manifest_source(component), component)
        if component is Component.ETCD:
            for process in self.processes(Component.APISERVER):
                signal_process(process, signal.SIGKILL)
        self._unit("restart", self.ledger.layout.kubelet_unit)

    def unit(self, component: Component) -> str:
        """Return the systemd unit that runs the component; empty for a static pod."""
        layout = self.ledger.layout
        return {
            Component.APISERVER: "",
            Component.ETCD: layout.etcd_unit,
            Component.KUBELET: layout.kubelet_unit,
            Component.CONTAINERD: layout.runtime_unit,
        }[component]

    @property
    def _manifests(self) -> str:
        return self.ledger.layout.manifests.lstrip("/")

    def _get_manifest_source(self, component: Component) -> str:
        """The directory from which the static pod comes back after a restart of the unit."""
        templates = self.ledger.layout.apiserver_template_dir.lstrip("/")
        return templates if templates and component is Component.APISERVER else self._manifests

    def _unit(self, verb: str, unit: str) -> None:
        """Do not wait for a unit whose readiness needs etcd quorum, which may be lost."""
        patience = ["--no-block"] if self.ledger.layout.waits and verb != "stop" else []
        hosting.inside(self.ledger, self.host, ["systemctl", *patience, verb, unit], timeout_s=60)

    def _move(self, source: str, target: str, component: Component) -> None:
        root, name = self.places.root(self.host), f"{EXECUTABLES[component]}.yaml"
        (root / target).mkdir(parents=True, exist_ok=True)
        if (root / source / name).exists():
            (root / source / name).replace(root / target / name)


def freeze(processes: tuple[Process, ...]) -> None:
    """Send SIGSTOP to each process. Raises LabError if none exists."""
    sent = [signal_process(process, signal.SIGSTOP) for process in processes]
    if not any(sent):
        raise LabError("nothing to freeze: no such process")


def thaw(processes: tuple[Process, ...]) -> None:
    for process in processes:
        signal_process(process, signal.SIGCONT)


def _executable(pid: int) -> str:
    try:
        return os.path.basename(os.readlink(f"/proc/{pid}/exe"))
    except OSError:
        return ""
