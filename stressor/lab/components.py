"""The parts of Kubernetes on one host of the lab: which processes they are, stopping, starting."""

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
    """What can be stopped or frozen on a node."""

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
    """One host and the lab that it belongs to."""

    ledger: Ledger
    places: p.Places
    host: p.Host

    def processes(self, component: Component) -> tuple[Process, ...]:
        """The processes whose executable is the component's, never by their title."""
        found = []
        for pid in hosting.pids(self.ledger, self.host):
            started = start_time(pid)
            if _executable(pid) == EXECUTABLES[component] and started is not None:
                found.append(Process(f"{self.host.name} {component}", pid, started))
        return tuple(found)

    def stop(self, component: Component) -> None:
        """Stop it for good: a unit by systemd, a static pod by taking its manifest away before its
        processes are killed, so that the kubelet does not bring it back."""
        if unit := self.unit(component):
            self._unit("stop", unit)
            return
        self._move(self._get_manifest_source(component), _ASIDE, component)
        installed = f"{self._manifests}/{EXECUTABLES[component]}.yaml"
        (self.places.root(self.host) / installed).unlink(missing_ok=True)
        for process in self.processes(component):
            signal_process(process, signal.SIGKILL)

    def start(self, component: Component) -> None:
        """The other way round; what runs already stays as it is.

        A kubelet that waits for an API server takes half a minute to see a manifest that came back,
        and one whose API server has no etcd waits on it: both begin anew, the containers go on.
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
        """The unit that it is, or that carries it; empty for a static pod."""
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
        """Not waited for where ready means that the whole node serves: its quorum may be gone."""
        patience = ["--no-block"] if self.ledger.layout.waits and verb != "stop" else []
        hosting.inside(self.ledger, self.host, ["systemctl", *patience, verb, unit], timeout_s=60)

    def _move(self, source: str, target: str, component: Component) -> None:
        root, name = self.places.root(self.host), f"{EXECUTABLES[component]}.yaml"
        (root / target).mkdir(parents=True, exist_ok=True)
        if (root / source / name).exists():
            (root / source / name).replace(root / target / name)


def freeze(processes: tuple[Process, ...]) -> None:
    """Stop all of them where they are. Raises LabError when there is none."""
    sent = [signal_process(process, signal.SIGSTOP) for process in processes]
    if not any(sent):
        raise LabError("nothing to freeze: no such process")


def thaw(processes: tuple[Process, ...]) -> None:
    """Let them go on; those that have ended meanwhile stay ended."""
    for process in processes:
        signal_process(process, signal.SIGCONT)


def _executable(pid: int) -> str:
    try:
        return os.path.basename(os.readlink(f"/proc/{pid}/exe"))
    except OSError:
        return ""
