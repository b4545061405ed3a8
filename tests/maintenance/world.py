"""A simulated cluster that can be drained and rebooted. Time advances only when it is waited for.

It fails the test if a host is rebooted unsafely.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from stressor.core.member import ClusterState, Diagnosis, PauseCheck
from stressor.core.reboots import Boot, Cluster, Loader, Node
from stressor.engine.maintenance.course import Halted
from stressor.engine.maintenance.rolling import Rolling
from stressor.errors import ExitCode, KubeError
from stressor.model import Host, Role, Route
from stressor.probes.boot import reboot_argv, set_argv
from stressor.remote.base import CommandOutcome, Completed, Unreachable, UnreachableReason

HOSTS = tuple(
    Host(name, (Route(f"10.0.0.{at}"),), frozenset({Role.CONTROL_PLANE if at < 3 else Role.WORKER}))
    for at, name in enumerate(("c1", "c2", "c3", "w1", "w2"))
)
C1, C2, C3, W1, W2 = HOSTS
GOING_S, SSH_S, KUBELET_S, ETCD_S = 5.0, 20.0, 30.0, 45.0
"""Seconds after a reboot request until the old boot stops responding, and until each part is back."""


def a_boot(host: Host) -> Boot:
    loaders = frozenset({Loader.GRUB})
    return Boot(host.name, False, loaders=loaders, kubelet=True, etcds=int(host in HOSTS[:3]))


def printed(text: str = "") -> Completed:
    return Completed(0, text.encode(), b"", 0.0)


@dataclass(slots=True)
class World:
    """Implements HostOperations, NodeDrainer and MaintenanceSession.

    `done` lists the changes made. Steps in `failing` fail, and `after` has callbacks to run after a step.
    """

    boots: dict[str, Boot] = field(default_factory=lambda: {h.name: a_boot(h) for h in HOSTS})
    cordoned: set[str] = field(default_factory=set)
    failing: set[str] = field(default_factory=set)
    after: dict[str, Callable[[], object]] = field(default_factory=dict)
    done: list[str] = field(default_factory=list)
    told: dict[str, bool] = field(default_factory=dict)
    ordered: dict[str, tuple[float, Boot]] = field(default_factory=dict)
    at_s: float = 0.0
    stopped: bool = False

    def rolling(self, *doubts: str) -> Rolling:
        return Rolling(self, self, self, Loader.GRUB, 300.0, lambda _: doubts)

    def stop(self) -> None:
        self.stopped = True

    def now_s(self) -> float:
        return self.at_s

    def wait(self, seconds: float = 0.0) -> None:
        if self.stopped:
            raise Halted("SIGINT", ExitCode.INTERRUPTED)
        self.at_s += seconds

    def begin(self, host: str, what: str) -> None:
        self.after.get(f"begin {what} {host}", tuple)()
        self.wait()

    def note(self, host: str, what: str) -> None:
        """Notes are discarded."""

    def drain(self, node: str, deadline_s: float, check: Callable[[], None]) -> None:
        self.cordoned.add(node)
        if not self._did(f"drain {node}"):
            raise KubeError("a disruption budget")
        check()

    def uncordon(self, node: str) -> None:
        if not self._did(f"uncordon {node}"):
            raise KubeError("no answer")
        self.cordoned.discard(node)

    def boot(self, host: Host) -> Boot | str:
        if self._within(host.name, GOING_S):
            return self.ordered[host.name][1]
        return "not reached" if self._within(host.name, SSH_S) else self.boots[host.name]

    def cluster(self) -> Cluster:
        away = "etcd" in self.failing or any(self._within(h.name, ETCD_S) for h in HOSTS[:3])
        state = ClusterState.DEGRADED if away else ClusterState.HEALTHY
        pauses = tuple(PauseCheck(host.name, True, "") for host in HOSTS[:3])
        etcd = Diagnosis(state, (), 3, (), "", pause_checks=pauses)
        return Cluster(HOSTS, tuple(map(self._node, HOSTS)), etcd, "here")

    def run(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        return printed(f"cpu {self.at_s:.0f} 0 0 {3 * self.at_s:.0f} 0 0 0 0")

    def change(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        name, boot = host.name, self.boots[host.name]
        if argv != reboot_argv(boot):
            self.told[name] = argv == set_argv(boot, Loader.GRUB, on=True)
            return printed() if self._did(f"set {name}") else Completed(1, b"", b"no space", 0.0)
        assert name in self.cordoned
        assert self.cluster().etcd.cluster is ClusterState.HEALTHY
        assert not any(self._within(other, KUBELET_S) for other in self.boots)
        if self._did(f"reboot {name}"):
            self.ordered[name] = self.at_s, boot
            psi = boot.psi if f"obey {name}" in self.failing else self.told[name]
            self.boots[name] = replace(boot, boot_id=f"{boot.boot_id}+", psi=psi)
        return Unreachable(name, UnreachableReason.LOST, "closed")

    def _node(self, host: Host) -> Node:
        """The node stays Ready through a short reboot, as in a real API."""
        name = host.name
        boot = self.ordered[name][1] if self._within(name, KUBELET_S) else self.boots[name]
        return Node(name, boot.boot_id, True, name in self.cordoned, host in HOSTS[:3])

    def _within(self, name: str, seconds: float) -> bool:
        if name not in self.ordered:
            return False
        never = f"boot {name}" in self.failing and seconds > GOING_S
        return never or self.at_s < self.ordered[name][0] + seconds

    def _did(self, what: str) -> bool:
        self.done.append(what)
        self.after.get(what, tuple)()
        return what not in self.failing
