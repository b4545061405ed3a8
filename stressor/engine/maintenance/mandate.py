"""An abort on this machine arrives at once through the control socket. An abort from elsewhere finds no guard to trip
between benchmarks, so its proof files on the hosts are checked before each step."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from stressor.cluster.lock import API_DEADLINE_S, ClusterLock
from stressor.engine.maintenance.course import MaintenanceHalted
from stressor.engine.maintenance.site import PROBE_TIMEOUT_S, HostOperations, describe_failure, get_stdout, map_hosts
from stressor.errors import ExitCode, KubeError
from stressor.guard.script import STATE_DIR
from stressor.kube.model import Kube
from stressor.model import Host
from stressor.probes.boot import build_abort_probe_argv


@dataclass(slots=True)
class MaintenancePermit:
    """Checks that the maintenance `name` still holds the cluster lock and has not been aborted.

    The `control_plane` hosts are always checked, because every abort of the cluster reaches them.
    """

    name: str
    holder: str
    kube: Kube
    host_ops: HostOperations
    control_plane: tuple[Host, ...]
    record_note: Callable[[str, str], None]
    _lock: ClusterLock | None = field(default=None, init=False)
    _earlier_aborts: dict[Host, set[str]] = field(default_factory=dict, init=False)

    def acquire(self, hosts: Sequence[Host]) -> None:
        """Lock the cluster and record earlier aborts on `hosts`. Raises LockHeld or MaintenanceHalted."""
        try:
            self._lock = ClusterLock.acquire(self.kube, self.holder, self.name, self.record_note)
        except KubeError as error:
            raise MaintenanceHalted(f"the cluster cannot be locked: {error}") from error
        if errors := self.check_permit(hosts):
            raise MaintenanceHalted("; ".join(errors))

    def release(self) -> None:
        """Idempotent."""
        lock, self._lock = self._lock, None
        if lock is not None:
            lock.release()

    def check_permit(self, hosts: Sequence[Host]) -> list[str]:
        """Return the errors of hosts or the API that could not be checked.

        Raises MaintenanceHalted after an abort, or if the lock is lost.
        """
        return [*self._check_for_aborts(hosts), *self._check_lock()]

    def _check_for_aborts(self, hosts: Sequence[Host]) -> list[str]:
        argv, targets = build_abort_probe_argv(STATE_DIR, self.name), [*dict.fromkeys((*self.control_plane, *hosts))]
        errors = []
        for host, outcome in map_hosts(
            lambda target: self.host_ops.run(target, argv, PROBE_TIMEOUT_S), targets
        ).items():
            kills = {*get_stdout(outcome).splitlines()}
            if error_text := describe_failure(outcome):
                errors.append(f"{host.name}: {error_text}")
            elif kills - self._earlier_aborts.setdefault(host, kills):
                raise MaintenanceHalted(f"an abort was run on {host.name}", ExitCode.INTERRUPTED)
        return errors

    def _check_lock(self) -> list[str]:
        """The lock expires while the API is down, and another run may then take it."""
        try:
            lease = self.kube.read_lease(deadline_s=API_DEADLINE_S)
        except KubeError as error:
            return [str(error)]
        if lease is None or lease.run != self.name:
            raise MaintenanceHalted("the cluster lock was removed or taken by another run", ExitCode.LOCK_HELD)
        return []
