"""Checks for an SSH banner over TCP, which finds dead hosts without the CPU cost of a handshake."""

import errno
import socket
import time

from stressor.model import Route
from stressor.remote.base import UnreachableReason
from stressor.remote.fault import hops

BANNER = b"SSH-"
_LIMIT_BYTES = 8192
"""sshd may send other lines before the banner (RFC 4253, section 4.2)."""
_NO_ROUTE = frozenset({errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EHOSTDOWN, errno.ENETDOWN})


def knock(route: Route, deadline_s: float) -> UnreachableReason | None:
    """Return None if the route's first hop sends an SSH banner within `deadline_s`, else the failure reason."""
    first, end_s = hops(route)[0], time.monotonic() + deadline_s
    try:
        with socket.create_connection((first.address, first.port), timeout=deadline_s) as stream:
            return _listen(stream, end_s)
    except TimeoutError:
        return UnreachableReason.SILENT
    except ConnectionRefusedError:
        return UnreachableReason.REFUSED
    except OSError as error:
        lost = error.errno not in _NO_ROUTE
        return UnreachableReason.LOST if lost else UnreachableReason.NO_ROUTE


def _listen(stream: socket.socket, end_s: float) -> UnreachableReason | None:
    heard = b""
    while len(heard) < _LIMIT_BYTES:
        left_s = end_s - time.monotonic()
        if left_s <= 0:
            return UnreachableReason.SILENT
        stream.settimeout(left_s)
        more = stream.recv(512)
        if not more:
            return UnreachableReason.LOST
        heard += more
        if any(line.startswith(BANNER) for line in heard.split(b"\n")):
            return None
    return UnreachableReason.PROTOCOL
