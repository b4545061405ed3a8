"""Selects the backend for a host, with an optional fallback from paramiko to OpenSSH.

Backends are imported on demand, because importing paramiko takes 0.2 s. `preload_abort_modules` imports them all before
any guard is armed (I6).
"""

import importlib
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import assert_never

from stressor.access.ssh.backend_choice import FALLBACK_REASONS, select_transport
from stressor.access.ssh.base import (
    LOOPBACK,
    Channel,
    CommandOutcome,
    CommandStream,
    Remote,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
    list_hops,
)
from stressor.access.ssh.command import FileTransferMixin
from stressor.access.ssh.dialer import HandshakeLimiter
from stressor.access.ssh.handshake_limit import HandshakeLimited, grant_slot_immediately
from stressor.access.ssh.refusals import REFUSALS
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Host, Route, Transport

# Kills and guards choose and record their transport in `ssh.routing`. All other callers use this fallback, so that one
# unsupported cipher does not end a test.

_PROBE_COMMAND = ("true",)


class FallbackRemote(FileTransferMixin, HandshakeLimited):
    """Uses `first`, or `second` if only that one can log in.

    The choice is made by running `true`, so a real command never runs twice. If the first command is `true` (to time a
    login), that result is reused. If both logins are refused, `first` is kept, to avoid more failed logins.
    """

    def __init__(self, host: Host, first: Remote, second: Callable[[], Remote]) -> None:
        self.host, self._first, self._second = host, first, second
        self.handshake_slot = first.handshake_slot if isinstance(first, HandshakeLimited) else grant_slot_immediately
        self._selection_lock = threading.Lock()
        self._selected: Remote | None = None
        self._probe_outcome: CommandOutcome | None = None

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        """See Remote.run."""
        deadline = Deadline.after(deadline_s)
        remote = self._get_backend(deadline)
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        probe_outcome, self._probe_outcome = self._probe_outcome, None
        if probe_outcome is not None and tuple(argv) == _PROBE_COMMAND:
            return probe_outcome
        return remote.run(argv, deadline_s=deadline.remaining_s(), stdin=stdin)

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel."""
        deadline = Deadline.after(deadline_s)
        remote = self._get_backend(deadline)
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        return remote.open_channel(argv, deadline_s=deadline.remaining_s())

    def open_stream(self, argv: Sequence[str], *, silence_s: float) -> CommandStream | Unreachable | TimedOut:
        """See Remote.open_stream."""
        remote = self._get_backend(Deadline.after(silence_s))
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        return remote.open_stream(argv, silence_s=silence_s)

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward."""
        deadline = Deadline.after(deadline_s)
        remote = self._get_backend(deadline)
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        return remote.forward(port, deadline_s=deadline.remaining_s(), address=address)

    def close(self) -> None:
        """See Remote.close."""
        selected = self._selected
        self._first.close()
        if selected is not None and selected is not self._first:
            selected.close()

    def _get_backend(self, deadline: Deadline) -> Remote | Unreachable | TimedOut:
        if self._selected is not None:
            return self._selected
        if not self._selection_lock.acquire(timeout=deadline.remaining_s()):
            detail = "another call is still logging in"
            return Unreachable(self.host.name, UnreachableReason.SILENT, detail)
        try:
            return self._selected or self._select_backend(deadline)
        finally:
            self._selection_lock.release()

    def _select_backend(self, deadline: Deadline) -> Remote | Unreachable | TimedOut:
        self._share_handshake_limit(self._first)
        first_outcome = self._first.run(_PROBE_COMMAND, deadline_s=deadline.remaining_s())
        if isinstance(first_outcome, Unreachable) and first_outcome.reason in FALLBACK_REASONS:
            return self._fall_back(first_outcome, deadline)
        if isinstance(first_outcome, Unreachable | TimedOut):
            return first_outcome
        self._selected, self._probe_outcome = self._first, first_outcome
        return self._first

    def _fall_back(self, first_outcome: Unreachable, deadline: Deadline) -> Remote | Unreachable:
        second = self._second()
        self._share_handshake_limit(second)
        probe_outcome = second.run(_PROBE_COMMAND, deadline_s=deadline.remaining_s())
        if isinstance(probe_outcome, Unreachable | TimedOut):
            second.close()
            if first_outcome.reason is not UnreachableReason.LOST:
                self._selected = self._first
            return first_outcome
        self._first.close()
        self._selected, self._probe_outcome = second, probe_outcome
        return second

    def _share_handshake_limit(self, remote: Remote) -> None:
        if isinstance(remote, HandshakeLimited):
            remote.handshake_slot = self.handshake_slot


_JUMP_HANDSHAKES = HandshakeLimiter()
"""Keeps this process below a bastion's MaxStartups. Kills and guards have their own limiter and never queue here."""

_ROUTES_NEEDING_AGENT = set[Route]()
"""Routes whose key file has failed alone. It is not tried alone again, because sshd penalises refused logins."""

_ABORT_MODULES = (
    "stressor.access.ssh.local",
    "stressor.access.ssh.openssh",
    "stressor.access.ssh.paramiko_backend",
    "stressor.access.net.tunnel",
)


def connect(host: Host, *, route: int = 0, keepalive_count: int | None = None) -> Remote:
    """Return the backend for the host's route with index `route`. It connects on first use. Raises IndexError.

    A route that paramiko cannot serve gets the OpenSSH backend. Only that sends keep-alives, and gives up after
    `keepalive_count` of them. The count is not part of the host, because `abort` must keep the default.
    """
    remote = _create_backend(host, route, keepalive_count)
    if isinstance(remote, HandshakeLimited) and (host.routes[route].jumps or host.routes[route].proxy_command):
        remote.handshake_slot = _JUMP_HANDSHAKES.hold_slot
    return remote


def _create_backend(host: Host, route: int, keepalive_count: int | None) -> Remote:
    transport = _get_transport(host, route)
    match transport:
        case Transport.LOCAL:
            from stressor.access.ssh.local import LocalRemote

            return LocalRemote(host)
        case Transport.OPENSSH:
            from stressor.access.ssh.openssh import OpenSshRemote

            return OpenSshRemote(host, host.routes[route], keepalive_count)
        case Transport.PARAMIKO:
            from stressor.access.ssh.paramiko_backend import ParamikoRemote

            return ParamikoRemote(host, host.routes[route])
        case _:
            assert_never(transport)


def _get_transport(host: Host, route: int) -> Transport:
    return host.transport if host.transport is Transport.LOCAL else select_transport(host.transport, host.routes[route])


def connect_with_fallback(host: Host, route: int = 0) -> Remote:
    """Like `connect`, but use OpenSSH if paramiko cannot log in, and stop before refusals earn a lockout."""
    remote = connect_in_emergency(host, route)
    if isinstance(remote, HandshakeLimited):
        remote.handshake_slot = REFUSALS.limit_slot(host.name, remote.handshake_slot)
    return remote


def connect_in_emergency(host: Host, route: int) -> Remote:
    """Like `connect_with_fallback`, but try the login whatever was refused before."""
    if _get_transport(host, route) is not Transport.PARAMIKO:
        return connect(host, route=route)

    openssh_host = replace(host, transport=Transport.OPENSSH)
    if host.routes[route] in _ROUTES_NEEDING_AGENT:
        return connect(openssh_host, route=route)

    def connect_openssh() -> Remote:
        if any(hop.is_agent_optional for hop in list_hops(host.routes[route])):
            _ROUTES_NEEDING_AGENT.add(host.routes[route])
        return connect(openssh_host, route=route)

    return FallbackRemote(host, connect(host, route=route), connect_openssh)


def preload_abort_modules() -> None:
    """Import every module that a backend may need later."""
    for name in _ABORT_MODULES:
        importlib.import_module(name)
