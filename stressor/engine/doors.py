"""sshd penalizes connections that close without a login: it drops new ones above MaxStartups, and from OpenSSH 9.8
blocks the source (PerSourcePenalties noauth:1, min:15). Probing once for each of 64 hosts behind one jump host would
lock stressor out."""

import threading
from collections.abc import Callable
from concurrent.futures import Future

from stressor.checks.routes import SshEndpoint, iter_route_hops
from stressor.model import Route
from stressor.ssh.base import UnreachableReason

SshProbe = Callable[[Route, float], UnreachableReason | None]


class SshProbeCache:
    """Probes each first-hop address and port once, and shares the result."""

    def __init__(self, probe: SshProbe) -> None:
        self._probe = probe
        self._lock = threading.Lock()
        self._results: dict[SshEndpoint, Future[UnreachableReason | None]] = {}

    def probe(self, route: Route, deadline_s: float) -> UnreachableReason | None:
        """Probe the route's first hop. A caller that waits `deadline_s` for another's probe gets SILENT."""
        first = next(iter_route_hops(route))
        with self._lock:
            existing = self._results.get((first.address, first.port))
            result = existing or self._results.setdefault((first.address, first.port), Future())
        if existing is None:
            try:
                result.set_result(self._probe(route, deadline_s))
            except BaseException as error:
                result.set_exception(error)
                raise
        try:
            return result.result(deadline_s)
        except TimeoutError:
            return UnreachableReason.SILENT
