"""Tests whether a host's own SSH port answers, without logging in to the host.

A login also times out when an agent, a proxy command or a jump host hangs. This probe tells those cases from a silent
host. Only a jump host needs credentials.
"""

import contextlib
import socket
import time
from dataclasses import dataclass, replace
from enum import Enum

from stressor.access.ssh.base import (
    SshError,
    TimedOut,
    Unreachable,
    UnreachableReason,
    list_hops,
    require_usable_addresses,
)
from stressor.access.ssh.dialer import HandshakeLimiter
from stressor.access.ssh.openssh import OpenSshRemote
from stressor.access.ssh.tcp_probe import probe_ssh_banner, read_banner
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host, Route

SILENCE_S = 5.0
"""How long a host has to send its banner. Linux reports a missing neighbour as "no route" after 3 s."""
JUMP_LOGIN_S = 8.0
"""Equal to the deadline of a kill, so a jump host that can carry a kill can also carry the probe."""
SILENT_REASONS = frozenset({UnreachableReason.SILENT, UnreachableReason.NO_ROUTE})

NetworkPath = tuple[tuple[str, int], ...]
"""The endpoints of a route's jump hosts, or else the local address that it leaves this machine from."""


class Liveness(Enum):
    ANSWERS = "answers"
    SILENT = "silent"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class LivenessResult:
    liveness: Liveness
    detail: str


def find_network_path(route: Route) -> NetworkPath | None:
    """Return what the route shares with its neighbours, or None if this machine has no route to it. Sends nothing."""
    jumps = list_hops(route)[:-1]
    if jumps:
        return tuple((jump.address, jump.port) for jump in jumps)
    family = socket.AF_INET6 if ":" in route.address else socket.AF_INET
    try:
        # Without its proxy command, a name is refused instead of resolved (I6).
        require_usable_addresses([replace(route, proxy_command=())])
        with socket.socket(family, socket.SOCK_DGRAM) as lookup:
            lookup.connect((route.address, route.port))
            return ((lookup.getsockname()[0], 0),)
    except OSError, SshError:
        return None


def probe_liveness(route: Route, handshakes: HandshakeLimiter) -> LivenessResult:
    """Wait SILENCE_S for the banner of the route's last hop, after logging in to its jump hosts."""
    if route.proxy_command:
        return LivenessResult(Liveness.UNKNOWN, "a proxy command hides whether the host is silent")
    try:
        require_usable_addresses(list_hops(route))
        failure = _probe_from_jump_host(route, handshakes) if route.jumps else probe_ssh_banner(route, SILENCE_S)
    except (RemoteError, OSError) as error:
        return LivenessResult(Liveness.UNKNOWN, f"the probe failed before it reached the host ({error})")
    if failure is None:
        return LivenessResult(Liveness.ANSWERS, "its sshd answers; check the SSH agent and the login")
    if failure in SILENT_REASONS:
        return LivenessResult(Liveness.SILENT, "its SSH port is silent")
    return LivenessResult(Liveness.UNKNOWN, f"the probe of its SSH port failed ({failure}), which is not silence")


def _probe_from_jump_host(route: Route, handshakes: HandshakeLimiter) -> UnreachableReason | None:
    """Like `probe_ssh_banner`, from the last jump host. Raises RemoteError if the jump host fails."""
    *outer_jumps, last_jump = route.jumps
    jump_route = replace(last_jump, jumps=(*outer_jumps, *last_jump.jumps))
    # Always OpenSSH: paramiko reports both "refused" and "no route" from a jump host as "Connect failed".
    with contextlib.closing(OpenSshRemote(Host("jump", (jump_route,)), jump_route)) as remote:
        with handshakes.hold_slot(route, JUMP_LOGIN_S):
            master = remote.share_master(JUMP_LOGIN_S)
        failure = _read_forwarded_banner(remote, route)
        if not master.is_ready():
            raise SshError(UnreachableReason.LOST, "the jump host stopped answering")
        return failure


def _read_forwarded_banner(jump: OpenSshRemote, route: Route) -> UnreachableReason | None:
    end_s = time.monotonic() + SILENCE_S
    stream = jump.forward(route.port, deadline_s=SILENCE_S, address=route.address)
    if isinstance(stream, Unreachable):
        return stream.reason
    if isinstance(stream, TimedOut):
        return UnreachableReason.SILENT
    with contextlib.closing(stream):
        try:
            return read_banner(stream, end_s)
        except TimeoutError:
            return UnreachableReason.SILENT
