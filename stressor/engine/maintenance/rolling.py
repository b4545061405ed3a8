"""A rolling reboot that switches PSI: each host in turn is drained, rebooted and verified.

The first failure stops it. It keeps no state between invocations, so running it again resumes the work.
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
"""The maximum age of the cluster snapshot before a reboot. A snapshot takes at most a minute; an older one means that
this process was stopped or its machine was suspended."""


class Drains(Protocol):
    """Drains and uncordons nodes. Implemented by `kube.drain`."""

    def drain(self, node: str, deadline_s: float, check: Callable[[], None]) -> None: ...

    def uncordon(self, node: str) -> None: ...


def survey(site: Site, hosts: Sequence[Host], loader: Loader, *, on: bool | None) -> dict[Host, Boot]:
    """Return each host's boot state in reboot order, if all can be switched to `on` (None: both ways).

    Changes nothing. Raises Refused with all the reasons.
    """
    said, cluster = each(site.boot, in_turn(hosts)), site.cluster()
    boots = {host: boot for host, boot in said.items() if isinstance(boot, Boot)}
    whys = [*unfit(said, loader), *ills(cluster)]
    for host, boot in boots.items():
        whys += obstacles(host, boot, cluster) if boot.psi is not on else ()
        # An interrupted maintenance may have left it cordoned, which leaves less capacity for the next drain.
        node = cluster.node_of(boot)
        if node is not None and node.cordoned and len(hosts) > 1:
            whys.append(f"{host.name}: {_cordoned(node)}; or use --host to select only it, or to exclude it")
    if whys:
        raise Refused("\n".join(whys))
    return boots


@dataclass(slots=True)
class Rolling:
    """Reboots hosts one at a time.

    `timeout_s` applies to each drain, boot and wait for a healthy cluster. `leftovers` lists, by host, what the
    operator must know if it stops now. `check_permit` is `MaintenancePermit.check_permit`.
    """

    site: Site
    drains: Drains
    course: Course
    loader: Loader
    limit_s: float
    doubts: Callable[[Sequence[Host]], Sequence[str]]
    left: dict[str, list[str]] = field(default_factory=dict, init=False)
    rebooted: list[str] = field(default_factory=list, init=False)

    def reboot(self, host: Host, *, on: bool) -> Boot:
        """Reboot the host with PSI on or off, whatever its current state. Raises MaintenanceHalted."""
        return self._turn(host, self._fit(host), on=on)

    def switch(self, host: Host, *, on: bool) -> None:
        """Like `reboot`, but if the host is already in that state, only persist the setting."""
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
        left.append("a reboot was requested, and the host has not been healthy since")
        new = self._reboot(host, boot)
        until(self.course, lambda: [*not_back(node, new, self.site.cluster())], self.limit_s)
        left[:] = [] if node is None else [_cordoned(node)]
        self.rebooted.append(host.name)
        if not self._uncordon(host, node):
            raise Halted(f"{host.name} rebooted, but could not be uncordoned")
        if new.psi is not on:
            left.append(f"psi={on:d} was set with {self.loader}, but the kernel ignores it")
            raise Halted(f"{host.name} rebooted, but without psi={on:d}: run stressor psi status")
        self.course.note(host.name, f"verified: psi={on:d}, the cluster is healthy")
        return new

    def _spared(self, host: Host, boot: Boot) -> tuple[Node | None, float]:
        """Wait until the host can be rebooted safely. Returns its node and the start time of that snapshot."""
        node, began_s = None, 0.0

        def missing() -> list[str]:
            nonlocal node, began_s
            began_s, cluster = self.course.now_s(), self.site.cluster()
            node = cluster.node_of(boot)
            return [*ills(cluster), *obstacles(host, boot, cluster), *self.doubts([host])]

        until(self.course, missing, self.limit_s)
        return node, began_s

    def _prepare(self, host: Host, boot: Boot, node: Node | None, *, on: bool) -> None:
        """Drain the node and set the argument, then check again: a drain can be slow and affect other nodes."""
        if node is not None:
            self._drain(host, node)
        self._set(host, boot, on=on)
        now, looked_s = self._spared(host, boot)
        if now is not None and not now.cordoned:
            raise Halted(f"node {now.name} was uncordoned by another user: it may have pods again")
        self.course.begin(host.name, "reboot")
        if self.course.now_s() - looked_s > FRESH_S:
            raise Halted(f"the last cluster check is older than {FRESH_S:g} s, so the host was not rebooted")

    def _drain(self, host: Host, node: Node) -> None:
        self.course.begin(host.name, f"drain node {node.name}")
        self.left[host.name].append(_cordoned(node))
        try:
            self.drains.drain(node.name, self.limit_s, self.course.wait)
        except KubeError as error:
            raise Halted(str(error)) from error

    def _set(self, host: Host, boot: Boot, *, on: bool) -> None:
        self.course.begin(host.name, f"set psi={on:d} with {self.loader}")
        self.left.setdefault(host.name, []).append(f"its next boot may have psi={on:d}")
        if why := failure(self.site.change(host, set_argv(boot, self.loader, on=on), self.limit_s)):
            raise Halted(f"{host.name}: {self.loader}: {why}")

    def _reboot(self, host: Host, boot: Boot) -> Boot:
        """Request the reboot once. Only a new boot ID shows that it happened, not the command's result."""
        outcome, new = self.site.change(host, reboot_argv(boot), LOOK_S), boot
        answer = failure(outcome) or "reboot requested"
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
        """Remove the cordon only if this maintenance set it. Returns False if that failed."""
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
