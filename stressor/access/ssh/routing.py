"""Chooses which routes to try for a host, and caches the ones that work.

A candidate is a route plus a transport: the inventory's, or OpenSSH after a paramiko failure that OpenSSH may avoid. A
detour uses another responsive host as a jump host when no direct route works. Guards never use one, because they must
not depend on another host under test.
"""

import threading
import zlib
from collections.abc import Sequence
from dataclasses import dataclass, replace

from stressor.access.ssh.backend_choice import FALLBACK_REASONS, needs_openssh, select_transport
from stressor.access.ssh.base import UnreachableReason
from stressor.base.model.hosts import Host, Route, Transport

DETOUR_REASONS = frozenset(
    {
        UnreachableReason.SILENT,
        UnreachableReason.REFUSED,
        UnreachableReason.NO_ROUTE,
        UnreachableReason.LOST,
        UnreachableReason.FORBIDDEN,
    }
)
"""Failures that may lie on the network path. A refused login would fail on any path and add to sshd's penalties."""
MAX_DETOURS = 3
"""Detours per attempt. A dead host must cost the others little, and its direct routes are retried only afterwards."""


@dataclass(frozen=True, slots=True)
class RouteCandidate:
    """A route and transport to try for `inventory_host`. `host` and the index `route` are what is dialled.

    `via` names the jump host of a detour. `fallback_reason` is why paramiko failed.
    """

    inventory_host: Host
    host: Host
    route: int
    via: str = ""
    fallback_reason: str = ""

    def to_single_route_host(self) -> Host:
        """Return the host with only this route."""
        return replace(self.host, routes=self.host.routes[self.route : self.route + 1])

    def describe_route(self) -> str:
        """Describe how this differs from the first route and configured transport, or return ""."""
        parts = [f"via jump host {self.via}"] if self.via else []
        if self.route and not self.via:
            parts.append(f"via route {self.route + 1}, {self.host.routes[self.route].address}")
        if self.host.transport is not self.inventory_host.transport:
            parts.append(f"using {self.host.transport}")
        return ", ".join(parts)

    def list_facts(self) -> tuple[str, ...]:
        """Return the transport, route and fallback reason for the journal. May read known_hosts."""
        if self.host.transport is Transport.LOCAL:
            return ("transport=local",)
        transport = select_transport(self.host.transport, self.host.routes[self.route])
        route_facts = (f"transport={transport}", f"route={self.route + 1}")
        return (*route_facts, f"fell-back={self.fallback_reason}") if self.fallback_reason else route_facts


def list_direct_routes(host: Host, known_good: RouteCandidate | None = None) -> tuple[RouteCandidate, ...]:
    """Return the host's configured routes in order. A known working route comes first, unless it is a detour."""
    configured = tuple(RouteCandidate(host, host, route) for route in range(len(host.routes)))
    if known_good is None or known_good.inventory_host != host:
        return configured
    if known_good.via:
        return (*configured, known_good)
    return (known_good, *(candidate for candidate in configured if candidate.route != known_good.route))


def get_openssh_fallback(candidate: RouteCandidate, reason: UnreachableReason) -> RouteCandidate | None:
    """Return the same route over OpenSSH, if OpenSSH may avoid paramiko's failure.

    Reads no file, because the caller is the thread that enforces the deadlines of a kill.
    """
    if candidate.via or candidate.host.transport is not Transport.PARAMIKO or reason not in FALLBACK_REASONS:
        return None
    if needs_openssh(candidate.host.routes[candidate.route]):
        return None
    host = replace(candidate.host, transport=Transport.OPENSSH)
    return replace(candidate, host=host, fallback_reason=reason.value)


def list_detours(host: Host, responsive: Sequence[RouteCandidate], attempt: int) -> tuple[RouteCandidate, ...]:
    """Return up to MAX_DETOURS routes to `host` through responsive hosts.

    The choice rotates by host name, to spread the load, and by `attempt` (from 1), so that retries use other hosts. The
    host key is verified as on a direct route.
    """
    if host.transport is Transport.LOCAL:
        return ()
    others = [candidate for candidate in responsive if _is_usable_jump_host(candidate, host)]
    pairs = [(candidate, endpoint) for endpoint in _list_endpoints(host) for candidate in others]
    if not pairs:
        return ()
    first = zlib.crc32(host.name.encode()) + (attempt - 1) * MAX_DETOURS
    chosen = dict.fromkeys((first + step) % len(pairs) for step in range(MAX_DETOURS))
    return tuple(_build_detour(host, *pairs[index]) for index in chosen)


def _is_usable_jump_host(candidate: RouteCandidate, host: Host) -> bool:
    """Return whether this route's host can be a jump host for `host`. Detours are never chained."""
    same = candidate.inventory_host.name == host.name
    return not (same or candidate.via or candidate.host.transport is Transport.LOCAL)


def _list_endpoints(host: Host) -> tuple[Route, ...]:
    """Return the host's distinct endpoints, without their jump hosts and proxy commands."""
    return tuple(dict.fromkeys(replace(route, jumps=(), proxy_command=()) for route in host.routes))


def _build_detour(host: Host, candidate: RouteCandidate, endpoint: Route) -> RouteCandidate:
    last = candidate.host.routes[candidate.route]
    jumps = (*last.jumps, replace(last, jumps=()))
    # Keep the transport that worked for the jump host.
    uses_openssh = candidate.host.transport is Transport.OPENSSH
    transport = Transport.OPENSSH if uses_openssh else host.transport
    routes = (*host.routes, replace(endpoint, jumps=jumps))
    dialled = replace(host, routes=routes, transport=transport)
    return RouteCandidate(host, dialled, len(host.routes), via=candidate.inventory_host.name)


class RouteCache:
    """Remembers the last working route of each host. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._routes: dict[str, RouteCandidate] = {}

    def list_working_routes(self) -> tuple[RouteCandidate, ...]:
        """Return each host's last working route, in order of first success."""
        with self._lock:
            return tuple(self._routes.values())

    def get_working_route(self, host: Host) -> RouteCandidate | None:
        """Return the last working route, or None if there is none or the host's settings have changed."""
        with self._lock:
            candidate = self._routes.get(host.name)
        return candidate if candidate is not None and candidate.inventory_host == host else None

    def record_success(self, candidate: RouteCandidate) -> None:
        with self._lock:
            self._routes[candidate.inventory_host.name] = candidate

    def record_failure(self, host: Host) -> None:
        """Forget the host's route, so that it is no longer used for detours."""
        with self._lock:
            self._routes.pop(host.name, None)
