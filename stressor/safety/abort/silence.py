"""Decides whether an unreachable host is itself silent. Only such a host may be fenced.

A failure on the operator's side says nothing about the host, so it must never cost the host its power (I11).
"""

import contextlib
import ipaddress
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from queue import Empty, SimpleQueue

from stressor.access.ssh.base import Unreachable, UnreachableReason
from stressor.access.ssh.dialer import NO_THREAD, Dialer, try_start_thread
from stressor.access.ssh.liveness import (
    SILENT_REASONS,
    Liveness,
    LivenessResult,
    NetworkPath,
    find_network_path,
    probe_liveness,
)
from stressor.access.ssh.routing import DETOUR_REASONS
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Host, Route, Transport
from stressor.safety.abort.route_history import RouteAttempt, RouteHistory

CHECK_LIMIT_S = 20.0
"""The limit for all probes together. They normally take little more than `liveness.SILENCE_S`."""
MAX_PEERS = 3
"""The responsive hosts that are probed on each network path. One answer is enough."""
_POLL_S = 0.1
_NO_PEER = "no other host answers on the same network path; check your network, VPN and jump host"
_BLOCKER_BY_REASON: Mapping[UnreachableReason, str] = {
    UnreachableReason.AUTH: "the login failed; check your SSH agent and key",
    UnreachableReason.KEY_UNKNOWN: "a host key on its route is unknown on this machine",
    UnreachableReason.KEY_CHANGED: "a host key on its route has changed",
    UnreachableReason.SUDO: "it answered, but sudo failed",
    UnreachableReason.REFUSED: "the connection was refused, which is not silence",
    UnreachableReason.FORBIDDEN: "an sshd on its route refused the session or forwarding",
    UnreachableReason.LOST: "the connection was closed, which is not silence",
    UnreachableReason.PROTOCOL: "SSH failed with a local or protocol error",
}


def find_history_blocker(attempts: Sequence[RouteAttempt]) -> str | None:
    """Return why these connections rule out fencing, or None if a silent host explains all of them."""
    for attempt in attempts:
        outcome = attempt.outcome
        if isinstance(outcome, Unreachable) and not _can_mean_silence(attempt, outcome.reason):
            return _BLOCKER_BY_REASON[outcome.reason]
        # The kill may have arrived, or may be running now. The next abort decides afresh.
        if attempt.progress.logged_in:
            return "it answered during this abort; repeat the abort"
        if outcome is None:
            continue
        if not isinstance(outcome, Unreachable):
            return "the kill may have reached it; repeat the abort"
        if attempt.progress.waiting:
            return "this machine had no free handshake slot; repeat the abort"
    return None


def _can_mean_silence(attempt: RouteAttempt, reason: UnreachableReason) -> bool:
    candidate = attempt.candidate
    if candidate.via:
        # A detour is a guess: the other host may forbid forwarding, or see another machine at that address.
        return reason in DETOUR_REASONS or reason is UnreachableReason.KEY_CHANGED
    if reason is UnreachableReason.REFUSED:
        # paramiko also reports a jump host's "no route" as refused. The probe tells them apart.
        return bool(candidate.host.routes[candidate.route].jumps)
    return reason in SILENT_REASONS


@dataclass(frozen=True, slots=True)
class SilenceCheck:
    """Confirms silence after an abort's kills, from their `history` and new probes.

    A peer is a host that ran the kill over the same network path. `on_probe` is called before the wait for silence.
    """

    history: RouteHistory
    dialer: Dialer
    is_interrupted: Callable[[], bool]
    on_probe: Callable[[], None]

    def find_blockers(self, hosts: Sequence[Host]) -> dict[str, str]:
        """Return the reason for each host that is not confirmed silent. Takes at most CHECK_LIMIT_S."""
        deadline = Deadline.after(CHECK_LIMIT_S)
        # Peers must answer both before and after the silence, or a VPN that drops or returns would look like it.
        # The history is read again, because a login that was still running may have succeeded meanwhile.
        checks = (
            self._check_history,
            partial(self._check_peers, deadline),
            partial(self._check_silence, deadline),
            partial(self._check_peers, deadline),
            self._check_history,
        )
        blockers: dict[str, str] = {}
        for check in checks:
            remaining = [host for host in hosts if host.name not in blockers]
            if remaining:
                blockers |= check(remaining)
        return blockers

    def _check_history(self, hosts: Sequence[Host]) -> dict[str, str]:
        blockers = {}
        for host in hosts:
            blocker = find_history_blocker(self.history.list_attempts(host.name)) or _find_route_blocker(host)
            if blocker is not None:
                blockers[host.name] = blocker
        return blockers

    def _check_peers(self, deadline: Deadline, hosts: Sequence[Host]) -> dict[str, str]:
        peers_by_path = self._group_peers()
        peers_by_host: dict[str, list[Route]] = {host.name: [] for host in hosts}
        for host in hosts:
            for path in filter(None, map(find_network_path, host.routes)):
                peers_by_host[host.name] += peers_by_path.get(path, [])[:MAX_PEERS]
        results = self._probe_routes({peer for peers in peers_by_host.values() for peer in peers}, deadline)
        blockers = {}
        for name, peers in peers_by_host.items():
            if not any(results[peer].liveness is Liveness.ANSWERS for peer in peers):
                blockers[name] = _describe_timeout() if deadline.is_expired() else _NO_PEER
        return blockers

    def _group_peers(self) -> dict[NetworkPath, list[Route]]:
        peers: dict[NetworkPath, list[Route]] = {}
        for candidate in self.dialer.route_cache.list_working_routes():
            if candidate.host.transport is Transport.LOCAL:
                continue
            route = candidate.host.routes[candidate.route]
            path = find_network_path(route)
            if path is not None and not route.proxy_command and not _is_local_interface(route, path):
                peers.setdefault(path, []).append(route)
        return peers

    def _check_silence(self, deadline: Deadline, hosts: Sequence[Host]) -> dict[str, str]:
        self.on_probe()
        results = self._probe_routes({route for host in hosts for route in host.routes}, deadline)
        blockers: dict[str, str] = {}
        for host in hosts:
            for route in host.routes:
                if results[route].liveness is not Liveness.SILENT:
                    blockers.setdefault(host.name, results[route].detail)
        return blockers

    def _probe_routes(self, routes: set[Route], deadline: Deadline) -> dict[Route, LivenessResult]:
        """Probe all routes concurrently. A probe that does not start or finish is UNKNOWN."""
        finished: SimpleQueue[tuple[Route, LivenessResult]] = SimpleQueue()

        def probe_and_report(route: Route) -> None:
            finished.put((route, probe_liveness(route, self.dialer.handshakes)))

        results = {}
        for route in routes:
            if not try_start_thread(partial(probe_and_report, route), "liveness"):
                results[route] = LivenessResult(Liveness.UNKNOWN, NO_THREAD)
        while len(results) < len(routes) and not deadline.is_expired() and not self.is_interrupted():
            with contextlib.suppress(Empty):
                route, result = finished.get(timeout=_POLL_S)
                results[route] = result
        unfinished = LivenessResult(Liveness.UNKNOWN, _describe_timeout())
        return {route: results.get(route, unfinished) for route in routes}


def _describe_timeout() -> str:
    return f"the probes did not finish within {CHECK_LIMIT_S:.0f} s; repeat the abort"


def _find_route_blocker(host: Host) -> str | None:
    for route in host.routes:
        if route.proxy_command:
            return "a hung proxy command looks like a silent host; check the proxy, then the host's console"
        if find_network_path(route) is None:
            return "this machine has no route to its network; check your VPN"
    return None


def _is_local_interface(route: Route, path: NetworkPath) -> bool:
    """Return whether the route ends at a network interface of this machine, which answers even when unplugged."""
    return path == ((route.address, 0),) and not ipaddress.ip_address(route.address).is_loopback
