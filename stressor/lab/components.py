"""Find, stop and start the Kubernetes components on a lab host."""

import os
import signal
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.lab import host as lab_host
from stressor.lab.errors import LabError
from stressor.lab.launch import signal_process
from stressor.lab.paths import LabHost, LabPaths
from stressor.lab.state import LabProcess, LabState, read_start_time


class Component(StrEnum):
    """A component that can be stopped or frozen on a node."""

    APISERVER = "apiserver"
    ETCD = "etcd"
    KUBELET = "kubelet"
    CONTAINERD = "containerd"


EXECUTABLES: Mapping[Component, str] = frozendict(
    {
        Component.APISERVER: "kube-apiserver",
        Component.ETCD: "etcd",
        Component.KUBELET: "kubelet",
        Component.CONTAINERD: "containerd",
    }
)
_DISABLED_MANIFESTS_DIR = "etc/kubernetes/stressor-broken"


@dataclass(frozen=True, slots=True)
class LabNode:
    """A host of a running lab."""

    state: LabState
    paths: LabPaths
    host: LabHost

    def find_processes(self, component: Component) -> tuple[LabProcess, ...]:
        return self.find_program(EXECUTABLES[component])

    def find_program(self, executable: str) -> tuple[LabProcess, ...]:
        """Find processes by executable, not by process title."""
        matches = []
        for pid in lab_host.list_host_pids(self.state, self.host):
            started = read_start_time(pid)
            if _read_executable_name(pid) == executable and started is not None:
                matches.append(LabProcess(f"{self.host.name} {executable}", pid, started))
        return tuple(matches)

    def stop_component(self, component: Component) -> None:
        """Stop a component and keep it down. A static pod's manifest is removed before it is killed."""
        if unit := self.get_unit(component):
            self._run_systemctl("stop", unit)
            return
        self._move_manifest(self._get_manifest_source(component), _DISABLED_MANIFESTS_DIR, component)
        installed = f"{self._manifests_dir}/{EXECUTABLES[component]}.yaml"
        (self.paths.get_root(self.host) / installed).unlink(missing_ok=True)
        for process in self.find_processes(component):
            signal_process(process, signal.SIGKILL)

    def start_component(self, component: Component) -> None:
        """Start a stopped component. Idempotent.

        Also restarts the kubelet, which otherwise takes 30 s to notice the manifest, and for etcd the API server, on
        which the kubelet would block. Containers keep running.
        """
        if unit := self.get_unit(component):
            self._run_systemctl("start", unit)
            return
        self._move_manifest(_DISABLED_MANIFESTS_DIR, self._get_manifest_source(component), component)
        if component is Component.ETCD:
            for process in self.find_processes(Component.APISERVER):
                signal_process(process, signal.SIGKILL)
        self._run_systemctl("restart", self.state.layout.kubelet_unit)

    def get_unit(self, component: Component) -> str:
        """Return the systemd unit that runs the component; empty for a static pod."""
        layout = self.state.layout
        return {
            Component.APISERVER: "",
            Component.ETCD: layout.etcd_unit,
            Component.KUBELET: layout.kubelet_unit,
            Component.CONTAINERD: layout.runtime_unit,
        }[component]

    @property
    def _manifests_dir(self) -> str:
        return self.state.layout.manifests.lstrip("/")

    def _get_manifest_source(self, component: Component) -> str:
        """The directory from which the static pod comes back after a restart of the unit."""
        templates = self.state.layout.apiserver_template_dir.lstrip("/")
        return templates if templates and component is Component.APISERVER else self._manifests_dir

    def _run_systemctl(self, action: str, unit: str) -> None:
        """Do not wait for a unit whose readiness needs etcd quorum, which may be lost."""
        flags = ["--no-block"] if self.state.layout.has_supervisor and action != "stop" else []
        lab_host.run_in_host(self.state, self.host, ["systemctl", *flags, action, unit], timeout_s=60)

    def _move_manifest(self, source: str, target: str, component: Component) -> None:
        root, name = self.paths.get_root(self.host), f"{EXECUTABLES[component]}.yaml"
        (root / target).mkdir(parents=True, exist_ok=True)
        if (root / source / name).exists():
            (root / source / name).replace(root / target / name)


def restart_control_plane(nodes: Sequence[LabNode], reconfigure: Callable[[LabNode], None]) -> None:
    """Restart etcd and the API servers of all `nodes` with new static pods. Does not wait.

    A running kubelet would not replace etcd: it first deletes the mirror pod, through an API server that needs etcd.
    """
    for node in nodes:
        node.stop_component(Component.KUBELET)
        reconfigure(node)
    for node in nodes:
        for process in (*node.find_processes(Component.APISERVER), *node.find_processes(Component.ETCD)):
            signal_process(process, signal.SIGKILL)
    for node in nodes:
        node.start_component(Component.KUBELET)


def suspend_processes(processes: tuple[LabProcess, ...]) -> None:
    """Send SIGSTOP to each process. Raises LabError if none exists."""
    sent = [signal_process(process, signal.SIGSTOP) for process in processes]
    if not any(sent):
        raise LabError("nothing to freeze: no such process")


def resume_processes(processes: tuple[LabProcess, ...]) -> None:
    for process in processes:
        signal_process(process, signal.SIGCONT)


def _read_executable_name(pid: int) -> str:
    try:
        return os.path.basename(os.readlink(f"/proc/{pid}/exe"))
    except OSError:
        return ""
