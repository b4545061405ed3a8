"""sshd penalizes connections that close without a login: it drops new ones above MaxStartups, and from OpenSSH 9.8
blocks the source (PerSourcePenalties noauth:1, min:15). Probing once for each of 64 hosts behind one jump host would
lock stressor out."""

import threading
from collections.abc import Callable
from concurrent.futures import Future

from stressor.checks.routes import Door, hops
from stressor.model import Route
from stressor.remote.base import UnreachableReason

Knock = Callable[[Route, float], UnreachableReason | None]


class Doors:
    """Probes each first-hop address and port once, and shares the result."""

    def __init__(self, knock: Knock) -> None:
        self._knock = knock
        self._lock = threading.Lock()
        self._answers: dict[Door, Future[UnreachableReason | None]] = {}

    def knock(self, route: Route, deadline_s: float) -> UnreachableReason | None:
        """Probe the route's first hop. A caller that waits `deadline_s` for another's probe gets SILENT."""
        first = next(hops(route))
        with self._lock:
            known = self._answers.get((first.address, first.port))
            answer = known or self._answers.setdefault((first.address, first.port), Future())
        if known is None:
            try:
                answer.set_result(self._knock(route, deadline_s))
            except BaseException as error:
                answer.set_exception(error)
                raise
        try:
            return answer.result(deadline_s)
        except TimeoutError:
            return UnreachableReason.SILENT
