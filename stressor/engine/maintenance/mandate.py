"""An abort on this machine arrives at once through the control socket. An abort from elsewhere finds no guard to trip
between benchmarks, so its proof files on the hosts are checked before each step."""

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
    """Checks that the maintenance `name` still holds the cluster lock and has not been aborted.

    The `control_plane` hosts are always checked, because every abort of the cluster reaches them.
    """

    name: str
    holder: str
    kube: Kube
    site: Site
    plane: tuple[Host, ...]
    note: Callable[[str, str], None]
    _lock: ClusterLock | None = field(default=None, init=False)
    _earlier: dict[Host, set[str]] = field(default_factory=dict, init=False)

    def take(self, hosts: Sequence[Host]) -> None:
        """Lock the cluster and record earlier aborts on `hosts`. Raises LockHeld or MaintenanceHalted."""
        try:
            self._lock = ClusterLock.acquire(self.kube, self.holder, self.name, self.note)
        except KubeError as error:
            raise Halted(f"the cluster cannot be locked: {error}") from error
        if whys := self.doubts(hosts):
            raise Halted("; ".join(whys))

    def release(self) -> None:
        """Idempotent."""
        lock, self._lock = self._lock, None
        if lock is not None:
            lock.release()

    def doubts(self, hosts: Sequence[Host]) -> list[str]:
        """Return the errors of hosts or the API that could not be checked.

        Raises MaintenanceHalted after an abort, or if the lock is lost.
        """
        return [*self._unasked(hosts), *self._unlocked()]

    def _unasked(self, hosts: Sequence[Host]) -> list[str]:
        argv, asked = aborts_argv(STATE_DIR, self.name), [*dict.fromkeys((*self.plane, *hosts))]
        whys = []
        for host, outcome in each(lambda one: self.site.run(one, argv, LOOK_S), asked).items():
            kills = {*output(outcome).splitlines()}
            if why := failure(outcome):
                whys.append(f"{host.name}: {why}")
            elif kills - self._earlier.setdefault(host, kills):
                raise Halted(f"an abort was run on {host.name}", ExitCode.INTERRUPTED)
        return whys

    def _unlocked(self) -> list[str]:
        """The lock expires while the API is down, and another run may then take it."""
        try:
            lease = self.kube.read_lease(deadline_s=API_DEADLINE_S)
        except KubeError as error:
            return [str(error)]
        if lease is None or lease.run != self.name:
            raise Halted("the cluster lock was removed or taken by another run", ExitCode.LOCK_HELD)
        return []
