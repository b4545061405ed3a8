"""Keeps a connection to each host open during a run, in case the agent dies or a certificate or proxy session expires.

Guards and scrapers keep their own connections. Everything that connects later still tries a new login first, because
the standby connection may be frozen. If that login fails, it uses the standby connection. Child processes, such as
cleanup and recovery, find these connections through the environment.
"""

import contextlib
import os
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from stressor.access.ssh.backend_choice import has_expiring_access
from stressor.access.ssh.base import SshError
from stressor.access.ssh.dialer import MAX_JUMP_HANDSHAKES
from stressor.access.ssh.openssh import OpenSshRemote
from stressor.access.ssh.openssh_master import STANDBY_VARIABLE, SharedMaster, encode_shared_masters
from stressor.base.model.hosts import Host, Route, Transport

LOGIN_DEADLINE_S = 8.0
"""Equal to the deadline of a kill. A slower route would fail the abort route check."""


@contextlib.contextmanager
def keep_standby_connections(
    hosts: Iterable[Host], warn: Callable[[str], object], keepalive_count: int | None = None
) -> Iterator[None]:
    """Hold a standby connection to each host whose first route has expiring access. `warn` gets failed logins."""
    remotes = [
        (host.routes[0], OpenSshRemote(host, host.routes[0], keepalive_count))
        for host in hosts
        if host.transport is not Transport.LOCAL and host.routes and has_expiring_access(host.routes[0])
    ]
    with contextlib.ExitStack() as stack:
        for _, remote in remotes:
            stack.callback(remote.close)
        if masters := _log_in(remotes, warn):
            os.environ[STANDBY_VARIABLE] = encode_shared_masters(masters)
            stack.callback(os.environ.pop, STANDBY_VARIABLE, None)
        yield


def _log_in(remotes: list[tuple[Route, OpenSshRemote]], warn: Callable[[str], object]) -> dict[Route, SharedMaster]:
    masters = {}
    with ThreadPoolExecutor(MAX_JUMP_HANDSHAKES, "standby") as pool:
        logins = [pool.submit(remote.share_master, LOGIN_DEADLINE_S) for _, remote in remotes]
        for (route, remote), login in zip(remotes, logins, strict=True):
            try:
                masters[route] = login.result()
            except SshError as error:
                warn(f"no standby SSH connection to {remote.host.name}: {error.detail}")
    return masters
