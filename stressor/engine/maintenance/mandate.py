"""Whether a maintenance may still act: the cluster's lock is its own, and nobody has aborted.

An abort on this machine is heard at once, by the control socket. One from anywhere else finds no
guard to trip between two benchmarks, so its trace on the hosts is looked for before each step.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from stressor.engine.lock import API_DEADLINE_S, ClusterLock
from stressor.engine.maintenance.course import Halted
from stressor.engine.maintenance.site import LOOK_S, Site, each, failure, output
from stressor.errors import ExitCode, KubeError
from stressor.guard.script import STATE_DIR
from stressor.kube.base import Kube
from stressor.model import Host
from stressor.probes.boot import aborts_argv


@dataclass(slots=True)
class Mandate:
    """Of the maintenance `name`. `plane` are the hosts that are always asked: every abort of a
    cluster goes to its control plane."""

    name: str
    holder: str
    kube: Kube
    site: Site
    plane: tuple[Host, ...]
    note: Callable[[str, str], None]
    _lock: ClusterLock | None = field(default=None, init=False)
    _earlier: dict[Host, set[str]] = field(default_factory=dict, init=False)

    def take(self, hosts: Sequence[Host]) -> None:
        """Lock the cluster, and learn which aborts on `hosts` were before. Raises LockHeld and
        Halted."""
        try:
            self._lock = ClusterLock.take(self.kube, self.holder, self.name, self.note)
        except KubeError as error:
            raise Halted(f"the cluster cannot be locked: {error}") from error
        if whys := self.doubts(hosts):
            raise Halted("; ".join(whys))

    def release(self) -> None:
        """Safe to repeat."""
        lock, self._lock = self._lock, None
        if lock is not None:
            lock.release()

    def doubts(self, hosts: Sequence[Host]) -> list[str]:
        """Who cannot tell, of the API and of those that an abort of `hosts` would reach. Raises
        Halted where it may not."""
        return [*self._unasked(hosts), *self._unlocked()]

    def _unasked(self, hosts: Sequence[Host]) -> list[str]:
        argv, asked = aborts_argv(STATE_DIR, self.name), [*dict.fromkeys((*self.plane, *hosts))]
        whys = []
        for host, outcome in each(lambda one: self.site.run(one, argv, LOOK_S), asked).items():
            kills = {*output(outcome).splitlines()}
            if why := failure(outcome):
                whys.append(f"{host.name}: {why}")
            elif kills - self._earlier.setdefault(host, kills):
                raise Halted(f"somebody has aborted on {host.name}", ExitCode.INTERRUPTED)
        return whys

    def _unlocked(self) -> list[str]:
        """The lock expires while the API is away, and may be another's afterwards."""
        try:
            lease = self.kube.read_lease(deadline_s=API_DEADLINE_S)
        except KubeError as error:
            return [str(error)]
        if lease is None or lease.run != self.name:
            raise Halted("the cluster's lock was taken away", ExitCode.LOCK_HELD)
        return []
