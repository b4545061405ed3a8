"""Chooses which routes to try for a host, and caches the ones that work.

A candidate is a route plus a transport: the inventory's, or OpenSSH after a paramiko failure that OpenSSH may avoid. A
detour uses another responsive host as a jump host when no direct route works.
"""

import threading
import zlib
from collections.abc import Sequence
from dataclasses import dataclass, replace

from stressor.model import Host, Route, Transport
from stressor.remote.base import UnreachableReason as Why
from stressor.remote.fallback import FALLS_BACK

AROUND = frozenset({Why.SILENT, Why.REFUSED, Why.NO_ROUTE, Why.LOST, Why.FORBIDDEN})
"""Failures that may lie on the network path. A refused login would fail on any path and add to sshd's penalties."""
DETOURS = 3
"""Detours per attempt. A dead host must cost the others little, and its direct routes are retried only afterwards."""


@dataclass(frozen=True, slots=True)
class Way:
    """A route and transport to try for `inventory_host`. `host` and the index `route` are what is dialled.

    `via` names the jump host of a detour. `fallback_reason` is why paramiko failed.
    """

    of: Host
    host: Host
    route: int
    over: str = ""
    fell_back: str = ""

    def alone(self) -> Host:
        """Return the host with only this route."""
        return replace(self.host, routes=self.host.routes[self.route : self.route + 1])

    def note(self) -> str:
        """Describe how this differs from the first route and configured transport, or return ""."""
        words = [f"via jump host {self.over}"] if self.over else []
        if self.route and not self.over:
            words.append(f"via route {self.route + 1}, {self.host.routes[self.route].address}")
        if self.host.transport is not self.of.transport:
            words.append(f"using {self.host.transport}")
        return ", ".join(words)

    def facts(self) -> tuple[str, ...]:
        """Return the transport, route and fallback reason for the journal."""
        if self.host.transport is Transport.LOCAL:
            return ("transport=local",)
        found = (f"transport={self.host.transport}", f"route={self.route + 1}")
        return (*found, f"fell-back={self.fell_back}") if self.fell_back else found


def own_ways(host: Host, proven: Way | None = None) -> tuple[Way, ...]:
    """Return the host's configured routes in order. A known working route comes first, unless it is a detour."""
    plain = tuple(Way(host, host, route) for route in range(len(host.routes)))
    if proven is None or proven.of != host:
        return plain
    if proven.over:
        return (*plain, proven)
    return (proven, *(way for way in plain if way.route != proven.route))


def twin(way: Way, reason: Why) -> Way | None:
    """Return the same route over OpenSSH, if OpenSSH may avoid paramiko's failure."""
    if way.over or way.host.transport is not Transport.PARAMIKO or reason not in FALLS_BACK:
        return None
    host = replace(way.host, transport=Transport.OPENSSH)
    return replace(way, host=host, fell_back=reason.value)


def detours(host: Host, answered: Sequence[Way], attempt: int) -> tuple[Way, ...]:
    """Return up to MAX_DETOURS routes to `host` through responsive hosts.

    The choice rotates by host name, to spread the load, and by `attempt` (from 1), so that retries use other hosts. The
    host key is verified as on a direct route.
    """
    if host.transport is Transport.LOCAL:
        return ()
    others = [way for way in answered if _leads(way, host)]
    pairs = [(way, end) for end in _ends(host) for way in others]
    if not pairs:
        return ()
    first = zlib.crc32(host.name.encode()) + (attempt - 1) * DETOURS
    chosen = dict.fromkeys((first + step) % len(pairs) for step in range(DETOURS))
    return tuple(_detour(host, *pairs[at]) for at in chosen)


def _leads(way: Way, host: Host) -> bool:
    """Return whether this route's host can be a jump host for `host`. Detours are never chained."""
    same = way.of.name == host.name
    return not (same or way.over or way.host.transport is Transport.LOCAL)


def _ends(host: Host) -> tuple[Route, ...]:
    """Return the host's distinct endpoints, without their jump hosts."""
    return tuple(dict.fromkeys(replace(route, jumps=()) for route in host.routes))


def _detour(host: Host, way: Way, end: Route) -> Way:
    last = way.host.routes[way.route]
    jumps = (*last.jumps, replace(last, jumps=()))
    # Keep the transport that worked for the jump host.
    fallen = way.host.transport is Transport.OPENSSH
    transport = Transport.OPENSSH if fallen else host.transport
    routes = (*host.routes, replace(end, jumps=jumps))
    dialled = replace(host, routes=routes, transport=transport)
    return Way(host, dialled, len(host.routes), over=way.of.name)


class Reach:
    """Remembers the last working route of each host. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._ways: dict[str, Way] = {}

    def answered(self) -> tuple[Way, ...]:
        """Return each host's last working route, in order of first success."""
        with self._lock:
            return tuple(self._ways.values())

    def proven(self, host: Host) -> Way | None:
        """Return the last working route, or None if there is none or the host's settings have changed."""
        with self._lock:
            way = self._ways.get(host.name)
        return way if way is not None and way.of == host else None

    def worked(self, way: Way) -> None:
        with self._lock:
            self._ways[way.of.name] = way

    def failed(self, host: Host) -> None:
        """Forget the host's route, so that it is no longer used for detours."""
        with self._lock:
            self._ways.pop(host.name, None)
