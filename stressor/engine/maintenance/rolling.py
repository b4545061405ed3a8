"""A rolling reboot that switches PSI: one host at a time, drained before, verified after.

The first thing that fails ends it. Nothing is remembered from one call to the next: each goes by
what hosts and API say now, so that calling it again goes on.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from stressor.core.reboots import Boot, Loader, Node, ills, in_turn, not_back, obstacles, unfit
from stressor.engine.maintenance.course import Course, Halted, until
from stressor.engine.maintenance.site import LOOK_S, Site, each, failure
from stressor.errors import KubeError, Refused
from stressor.model import Host
from stressor.probes.boot import reboot_argv, set_argv

FRESH_S = 120.0
"""No host is rebooted by a look at the cluster that began longer ago: a look takes a minute at
most, and beyond that this process was stopped, or its machine asleep."""


class Drains(Protocol):
    """See kube.kubectl."""

    def drain(self, node: str, deadline_s: float, check: Callable[[], None]) -> None: ...

    def uncordon(self, node: str) -> None: ...


def survey(site: Site, hosts: Sequence[Host], loader: Loader, *, on: bool | None) -> dict[Host, Boot]:
    """What each host is in, in the order of their turns, where all can be switched to `on` (None:
    to and fro). Raises Refused with every reason why not; it changes nothing."""
    said, cluster = each(site.boot, in_turn(hosts)), site.cluster()
    boots = {host: boot for host, boot in said.items() if isinstance(boot, Boot)}
    whys = [*unfit(said, loader), *ills(cluster)]
    for host, boot in boots.items():
        whys += obstacles(host, boot, cluster) if boot.psi is not on else ()
        # It may be left of a call that was stopped: the next drain would then have less room.
        node = cluster.node_of(boot)
        if node is not None and node.cordoned and len(hosts) > 1:
            whys.append(f"{host.name}: {_cordoned(node)}; or take it alone, or leave it out: --host")
    if whys:
        raise Refused("\n".join(whys))
    return boots


@dataclass(slots=True)
class Rolling:
    """`limit_s` is for each wait: a drain, a boot, a cluster that has to become well. `left`: by
    host, what a person has to know if it ends now. `rebooted`: who came back, in that order.
    `doubts`: see Mandate."""

    site: Site
    drains: Drains
    course: Course
    loader: Loader
    limit_s: float
    doubts: Callable[[Sequence[Host]], Sequence[str]]
    left: dict[str, list[str]] = field(default_factory=dict, init=False)
    rebooted: list[str] = field(default_factory=list, init=False)

    def reboot(self, host: Host, *, on: bool) -> Boot:
        """A new boot of the host with PSI on or off, whatever it has now. Raises Halted."""
        return self._turn(host, self._fit(host), on=on)

    def switch(self, host: Host, *, on: bool) -> None:
        """As `reboot`; a host that is so already is only told to stay so."""
        boot = self._fit(host)
        if boot.psi is not on:
            self._turn(host, boot, on=on)
            return
        self._set(host, boot, on=on)
        node = self.site.cluster().node_of(boot)
        self.left[host.name] = [_cordoned(node)] if node is not None and node.cordoned else []

    def _fit(self, host: Host) -> Boot:
        boot = self.site.boot(host)
        whys = [*unfit({host: boot}, self.loader)]
        if whys or isinstance(boot, str):
            raise Halted("; ".join(whys))
        return boot

    def _turn(self, host: Host, boot: Boot, *, on: bool) -> Boot:
        node, _ = self._spared(host, boot)
        left = self.left[host.name] = []
        try:
            self._prepare(host, boot, node, on=on)
        except Halted:
            self._uncordon(host, node)
            raise
        left.append("it was told to reboot, and has not been seen well since")
        new = self._reboot(host, boot)
        until(self.course, lambda: [*not_back(node, new, self.site.cluster())], self.limit_s)
        left[:] = [] if node is None else [_cordoned(node)]
        self.rebooted.append(host.name)
        if not self._uncordon(host, node):
            raise Halted(f"{host.name} is back, and takes no pods")
        if new.psi is not on:
            left.append(f"{self.loader} was told psi={on:d}, and the kernel does not go by it")
            raise Halted(f"{host.name} is back, but not with psi={on:d}: stressor psi status")
        self.course.note(host.name, f"verified: psi={on:d}, the cluster is well")
        return new

    def _spared(self, host: Host, boot: Boot) -> tuple[Node | None, float]:
        """Wait until the cluster can spare the host: its node, and when that look began."""
        node, began_s = None, 0.0

        def missing() -> list[str]:
            nonlocal node, began_s
            began_s, cluster = self.course.now_s(), self.site.cluster()
            node = cluster.node_of(boot)
            return [*ills(cluster), *obstacles(host, boot, cluster), *self.doubts([host])]

        until(self.course, missing, self.limit_s)
        return node, began_s

    def _prepare(self, host: Host, boot: Boot, node: Node | None, *, on: bool) -> None:
        """All up to the reboot. A drain may take long and harm others, so it looks again."""
        if node is not None:
            self._drain(host, node)
        self._set(host, boot, on=on)
        now, looked_s = self._spared(host, boot)
        if now is not None and not now.cordoned:
            raise Halted(f"somebody has uncordoned {now.name}: it may have pods again")
        self.course.begin(host.name, "reboot")
        if self.course.now_s() - looked_s > FRESH_S:
            raise Halted("the last look at the cluster is too old for a reboot")

    def _drain(self, host: Host, node: Node) -> None:
        self.course.begin(host.name, f"drain node {node.name}")
        self.left[host.name].append(_cordoned(node))
        try:
            self.drains.drain(node.name, self.limit_s, self.course.wait)
        except KubeError as error:
            raise Halted(str(error)) from error

    def _set(self, host: Host, boot: Boot, *, on: bool) -> None:
        self.course.begin(host.name, f"tell {self.loader}: psi={on:d}")
        self.left.setdefault(host.name, []).append(f"its next boot may have psi={on:d}")
        if why := failure(self.site.change(host, set_argv(boot, self.loader, on=on), self.limit_s)):
            raise Halted(f"{host.name}: {self.loader}: {why}")

    def _reboot(self, host: Host, boot: Boot) -> Boot:
        """It is ordered once. Whether it happened only a new boot id tells, not the answer."""
        outcome, new = self.site.change(host, reboot_argv(boot), LOOK_S), boot
        answer = failure(outcome) or "it took the order"
        self.course.note(host.name, f"wait for its next boot ({answer})")

        def missing() -> list[str]:
            nonlocal new
            said = self.site.boot(host)
            if isinstance(said, str):
                return [f"{host.name} is not back: {said}"]
            new = said
            return [f"{host.name} has not rebooted ({answer})"] * (said.boot_id == boot.boot_id)

        until(self.course, missing, self.limit_s)
        self.course.note(host.name, "is up again")
        return new

    def _uncordon(self, host: Host, node: Node | None) -> bool:
        """Take back our own cordon, and nobody else's. False: that failed."""
        if node is None or node.cordoned or _cordoned(node) not in self.left[host.name]:
            return True
        self.course.note(host.name, f"uncordon node {node.name}")
        try:
            self.drains.uncordon(node.name)
        except KubeError as error:
            self.course.note(host.name, str(error))
            return False
        self.left[host.name].remove(_cordoned(node))
        return True


def _cordoned(node: Node) -> str:
    return f"it is cordoned: kubectl uncordon {node.name}"
