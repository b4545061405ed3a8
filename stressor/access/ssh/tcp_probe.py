"""Checks for an SSH banner over TCP, which finds dead hosts without the CPU cost of a handshake."""

import socket
import time

from stressor.access.ssh.base import NO_ROUTE_ERRNOS, Stream, UnreachableReason, list_hops
from stressor.base.model.hosts import Route

BANNER = b"SSH-"
_LIMIT_BYTES = 8192
"""sshd may send other lines before the banner (RFC 4253, section 4.2)."""


def probe_ssh_banner(route: Route, deadline_s: float) -> UnreachableReason | None:
    """Return None if the route's first hop sends an SSH banner within `deadline_s`, else the failure reason.

    A hop behind a proxy command cannot be probed, so the result is None and the login decides.
    """
    first, end_s = list_hops(route)[0], time.monotonic() + deadline_s
    if first.proxy_command:
        return None
    try:
        with socket.create_connection((first.address, first.port), timeout=deadline_s) as stream:
            return read_banner(stream, end_s)
    except TimeoutError:
        return UnreachableReason.SILENT
    except ConnectionRefusedError:
        return UnreachableReason.REFUSED
    except OSError as error:
        lost = error.errno not in NO_ROUTE_ERRNOS
        return UnreachableReason.LOST if lost else UnreachableReason.NO_ROUTE


def read_banner(stream: Stream, end_s: float) -> UnreachableReason | None:
    """Return None if a banner arrives before the monotonic time `end_s`. Raises the stream's errors."""
    received = b""
    while len(received) < _LIMIT_BYTES:
        remaining_s = end_s - time.monotonic()
        if remaining_s <= 0:
            return UnreachableReason.SILENT
        stream.settimeout(remaining_s)
        chunk = stream.recv(512)
        if not chunk:
            return UnreachableReason.LOST
        received += chunk
        if any(line.startswith(BANNER) for line in received.split(b"\n")):
            return None
    return UnreachableReason.PROTOCOL
