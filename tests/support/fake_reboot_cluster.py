"""A simulated cluster that can be drained and rebooted. Time advances only when it is waited for.

It fails the test if a host is rebooted unsafely.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from stressor.access.ssh.base import CommandOutcome, Completed, Unreachable, UnreachableReason
from stressor.base.errors import ExitCode, KubeError
from stressor.base.model.hosts import Host, Role, Route
from stressor.safety.etcd.model.diagnosis import ClusterState, Diagnosis, PauseCheck
from stressor.track.psi.reboot.policy import (
    BootLoader,
    BootState,
    NodeBootStatus,
    RebootClusterView,
    build_reboot_argv,
    build_set_psi_argv,
)
from stressor.track.psi.reboot.rolling import RollingReboot
from stressor.track.psi.reboot.session import MaintenanceHalted

HOSTS = tuple(
    Host(name, (Route(f"10.0.0.{at}"),), frozenset({Role.CONTROL_PLANE if at < 3 else Role.WORKER}))
    for at, name in enumerate(("c1", "c2", "c3", "w1", "w2"))
)
C1, C2, C3, W1, W2 = HOSTS
SHUTDOWN_S, SSH_S, KUBELET_S, ETCD_S = 5.0, 20.0, 30.0, 45.0
"""Seconds after a reboot request until the old boot stops responding, and until each part is back."""


def build_boot_state(host: Host) -> BootState:
    loaders = frozenset({BootLoader.GRUB})
    return BootState(host.name, False, loaders=loaders, kubelet=True, etcd_count=int(host in HOSTS[:3]))


def build_success(text: str = "") -> Completed:
    return Completed(0, text.encode(), b"", 0.0)


@dataclass(slots=True)
class FakeRebootCluster:
    """Implements HostOperations, NodeDrainer and MaintenanceSession.

    `done` lists the changes made. Steps in `failing` fail, and `after` has callbacks to run after a step.
    """

    boots: dict[str, BootState] = field(default_factory=lambda: {h.name: build_boot_state(h) for h in HOSTS})
    cordoned: set[str] = field(default_factory=set)
    failing: set[str] = field(default_factory=set)
    after: dict[str, Callable[[], object]] = field(default_factory=dict)
    done: list[str] = field(default_factory=list)
    next_boot_psi: dict[str, bool] = field(default_factory=dict)
    reboot_requests: dict[str, tuple[float, BootState]] = field(default_factory=dict)
    at_s: float = 0.0
    stopped: bool = False

    def build_rolling_reboot(self, *permit_errors: str) -> RollingReboot:
        return RollingReboot(self, self, self, BootLoader.GRUB, 300.0, lambda _: permit_errors)

    def stop(self) -> None:
        self.stopped = True

    def now_s(self) -> float:
        return self.at_s

    def wait(self, seconds: float = 0.0) -> None:
        if self.stopped:
            raise MaintenanceHalted("SIGINT", ExitCode.INTERRUPTED)
        self.at_s += seconds

    def begin_step(self, host: str, message: str) -> None:
        self.after.get(f"begin {message} {host}", tuple)()
        self.wait()

    def record_note(self, host: str, message: str) -> None:
        """Notes are discarded."""

    def drain(self, node: str, deadline_s: float, check: Callable[[], None]) -> None:
        self.cordoned.add(node)
        if not self._record_step(f"drain {node}"):
            raise KubeError("a disruption budget")
        check()

    def uncordon(self, node: str) -> None:
        if not self._record_step(f"uncordon {node}"):
            raise KubeError("no answer")
        self.cordoned.discard(node)

    def read_boot_state(self, host: Host) -> BootState | str:
        if self._is_rebooting(host.name, SHUTDOWN_S):
            return self.reboot_requests[host.name][1]
        return "not reached" if self._is_rebooting(host.name, SSH_S) else self.boots[host.name]

    def snapshot_cluster(self) -> RebootClusterView:
        is_degraded = "etcd" in self.failing or any(self._is_rebooting(h.name, ETCD_S) for h in HOSTS[:3])
        state = ClusterState.DEGRADED if is_degraded else ClusterState.HEALTHY
        pauses = tuple(PauseCheck(host.name, True, "") for host in HOSTS[:3])
        etcd = Diagnosis(state, (), 3, (), "", pause_checks=pauses)
        return RebootClusterView(HOSTS, tuple(map(self._build_node, HOSTS)), etcd, "here")

    def run(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        return build_success(f"cpu {self.at_s:.0f} 0 0 {3 * self.at_s:.0f} 0 0 0 0")

    def apply_change(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        name, boot = host.name, self.boots[host.name]
        if argv != build_reboot_argv(boot):
            self.next_boot_psi[name] = argv == build_set_psi_argv(boot, BootLoader.GRUB, on=True)
            return build_success() if self._record_step(f"set {name}") else Completed(1, b"", b"no space", 0.0)
        assert name in self.cordoned
        assert self.snapshot_cluster().etcd.cluster is ClusterState.HEALTHY
        assert not any(self._is_rebooting(other, KUBELET_S) for other in self.boots)
        if self._record_step(f"reboot {name}"):
            self.reboot_requests[name] = self.at_s, boot
            psi = boot.psi if f"obey {name}" in self.failing else self.next_boot_psi[name]
            self.boots[name] = replace(boot, boot_id=f"{boot.boot_id}+", psi=psi)
        return Unreachable(name, UnreachableReason.LOST, "closed")

    def _build_node(self, host: Host) -> NodeBootStatus:
        """The node stays Ready through a short reboot, as in a real API."""
        name = host.name
        boot = self.reboot_requests[name][1] if self._is_rebooting(name, KUBELET_S) else self.boots[name]
        return NodeBootStatus(name, boot.boot_id, True, name in self.cordoned, host in HOSTS[:3])

    def _is_rebooting(self, name: str, seconds: float) -> bool:
        if name not in self.reboot_requests:
            return False
        never = f"boot {name}" in self.failing and seconds > SHUTDOWN_S
        return never or self.at_s < self.reboot_requests[name][0] + seconds

    def _record_step(self, step: str) -> bool:
        self.done.append(step)
        self.after.get(step, tuple)()
        return step not in self.failing
