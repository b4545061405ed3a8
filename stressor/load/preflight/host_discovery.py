"""Run discovery before the checks, without trying an unreachable host twice.

A second attempt would double the wait for a silent host. After a refused login it could also make sshd block this
machine (PerSourcePenalties), and with it an abort.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from stressor.access.ssh.base import LOOPBACK, Remote, TimedOut, Unreachable
from stressor.access.ssh.command import FileTransferMixin
from stressor.access.ssh.connect import connect_with_fallback
from stressor.access.ssh.tcp_probe import probe_ssh_banner
from stressor.base.model.hosts import Host, Inventory, Route, Transport
from stressor.load.preflight.host_collector import SshProbeCache
from stressor.safety.abort.kill import KILL_DEADLINE_S
from stressor.safety.discovery.model import HostDiscovery
from stressor.safety.discovery.service import refresh_discovery


@dataclass(slots=True)
class DiscoverySession:
    """One command's discovery: the result for each host, and the probes and logins that need not be repeated."""

    hosts: Mapping[str, HostDiscovery] = field(default_factory=dict)
    probes: SshProbeCache = field(default_factory=lambda: SshProbeCache(probe_ssh_banner))
    _failures: dict[Route, Unreachable | TimedOut] = field(default_factory=dict)

    def refresh(self, inventory: Inventory, state: Path) -> Inventory:
        """Discover all hosts, store the results, and return the inventory with them. Raises ConfigError."""
        result = refresh_discovery(inventory, state, self._probe_and_connect)
        self.hosts = result.hosts
        self._failures.update(result.failed_logins)
        return result.inventory

    def connect(self, host: Host, route: int = 0) -> Remote:
        """Connect to `host`. On a route that failed during discovery, every call returns that failure at once."""
        failure = self._failures.get(host.routes[route]) if host.transport is not Transport.LOCAL else None
        return connect_with_fallback(host, route=route) if failure is None else _FailedRemote(host, failure)

    def _probe_and_connect(self, host: Host, route: int) -> Remote:
        if host.transport is not Transport.LOCAL:
            reason = self.probes.probe(host.routes[route], KILL_DEADLINE_S)
            if reason is not None:
                return _FailedRemote(host, Unreachable(host.name, reason, "no SSH server answered"))
        return connect_with_fallback(host, route=route)


@dataclass(frozen=True)
class _FailedRemote(FileTransferMixin):
    host: Host
    failure: Unreachable | TimedOut

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> Unreachable | TimedOut:
        return self.failure

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Unreachable | TimedOut:
        return self.failure

    def open_stream(self, argv: Sequence[str], *, silence_s: float) -> Unreachable | TimedOut:
        return self.failure

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Unreachable | TimedOut:
        return self.failure

    def close(self) -> None:
        """There is no connection to close."""
