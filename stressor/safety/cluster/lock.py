"""The lock that allows one run per cluster: a renewed Lease in the API, and the guards on the hosts.

The host lock still works when the API is down, so a failed Lease renewal is only logged.
"""

import getpass
import os
import socket
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.model import Kube, Lease
from stressor.access.kube.throttling import MAX_RETRY_AFTER_S, repeat_while_throttled
from stressor.access.ssh.base import Remote
from stressor.access.ssh.query import (
    QueryFailure,
    query_host,
    run_on_hosts,
)
from stressor.base.common.checks import HostReading
from stressor.base.common.framing import HostQuery, parse_facts
from stressor.base.errors import LockHeld, StressorError
from stressor.base.model.hosts import Host
from stressor.safety.guard import leftovers

EXPIRES_S = 60
RENEW_S = 15.0
API_DEADLINE_S = 5.0
THROTTLED_LIMIT_S = MAX_RETRY_AFTER_S + API_DEADLINE_S
"""Within this time, an acquisition is repeated after a 429. It covers an API server's longest Retry-After once.
Renewal and release do not get it: they must end long before the Lease expires, and must not delay a stop."""
HOST_DEADLINE_S = 8.0
MAX_PARALLEL_HOSTS = 32


def verify_hosts_unlocked(hosts: Iterable[Host], connect: Callable[[Host], Remote]) -> None:
    """Raise LockHeld if another run's guard is alive on any of `hosts`.

    Uses SSH, so it works when the API is down. Unreachable hosts are skipped: arming repeats the check.
    """
    hosts_by_run: dict[str, list[str]] = {}
    user_by_run: dict[str, str] = {}
    for name, reading in read_host_states(hosts, connect).items():
        for owner in () if reading is None else leftovers.list_host_owners(reading):
            hosts_by_run.setdefault(owner.run, []).append(name)
            user_by_run[owner.run] = owner.user
    if hosts_by_run:
        lines = (
            f"run {run} of {user_by_run[run]} holds {', '.join(names)}: {leftovers.format_abort_command(run)}"
            for run, names in hosts_by_run.items()
        )
        raise LockHeld("\n".join(("another run is in progress; nothing was started", *lines)), code="host-locked")


def read_host_states(hosts: Iterable[Host], connect: Callable[[Host], Remote]) -> dict[str, HostReading | None]:
    """Read the run directories of each host. The reading is None for a host that did not answer."""

    def read_state(host: Host) -> HostReading | None:
        query = HostQuery(leftovers.build_command(host), partial(parse_facts, leftovers.NAME))
        facts = query_host(connect, host, query, HOST_DEADLINE_S)
        return None if isinstance(facts, QueryFailure) else HostReading(host.name, facts, 0.0, 0.0)

    return run_on_hosts(read_state, hosts, MAX_PARALLEL_HOSTS)


@dataclass(slots=True)
class ClusterLock:
    """Holds and renews the Lease of one run."""

    kube: Kube
    lease: Lease
    note: Callable[[str, str], None]
    _stopping: threading.Event = field(default_factory=threading.Event, init=False)

    @classmethod
    def acquire(cls, kube: Kube, holder: str, run: str, note: Callable[[str, str], None]) -> ClusterLock:
        """Acquire the Lease and renew it in the background. Raises LockHeld or KubeError."""

        def acquire_lease() -> Lease:
            return kube.acquire_lease(
                holder=holder,
                run=run,
                abort_command=f"stressor abort --run {run}",
                expires_s=EXPIRES_S,
                deadline_s=API_DEADLINE_S,
            )

        def wait_for_repeat(wait_s: float) -> None:
            note("lock", f"throttled by the API server; trying again in {wait_s:g} s")
            time.sleep(wait_s)

        # Repeat the read too. A write that was repeated alone would carry the time from before the wait, and the
        # Lease could expire before its first renewal.
        lease = repeat_while_throttled(acquire_lease, THROTTLED_LIMIT_S, wait_for_repeat)
        lock = cls(kube, lease, note)
        threading.Thread(target=lock._renew_periodically, name="lease", daemon=True).start()
        return lock

    def release(self) -> None:
        """Release the Lease. If that fails, it expires on its own."""
        self._stopping.set()
        try:
            if not self.kube.release_lease(self.lease, deadline_s=API_DEADLINE_S):
                # One last renewal may have been in flight. No other can follow it.
                self.kube.release_lease(self.lease, deadline_s=API_DEADLINE_S)
        except StressorError as error:
            self.note("lock", f"not released, expires in {EXPIRES_S} s: {error}")

    def _renew_periodically(self) -> None:
        while not self._stopping.wait(RENEW_S):
            try:
                self.lease = self.kube.renew_lease(self.lease, expires_s=EXPIRES_S, deadline_s=API_DEADLINE_S)
            except StressorError as error:
                self.note("lock", f"not renewed: {error}")


def get_lock_holder_id() -> str:
    """Return USER@HOST:PID, which is shown to anyone whom this process's locks block."""
    return f"{getpass.getuser()}@{socket.gethostname()}:{os.getpid()}"
