"""What a run and its probe process send each other.

Messages are pickled. They pass only through a socket pair and an anonymous file that the run created for its own child,
so credentials appear in no command line, environment or file on disk.
"""

import pickle
import socket
from dataclasses import dataclass, field

from stressor.kube.model import Credential
from stressor.model import Host

_MAX_MESSAGE_BYTES = 2**17


@dataclass(frozen=True, slots=True)
class ProbeRoute:
    """The way to one API server: through a proxy, through SSH to `tunnel_address` on `tunnel_host`, or directly."""

    server: str
    url: str
    proxy_url: str | None = field(default=None, repr=False)
    tunnel_host: Host | None = None
    tunnel_address: str = ""


@dataclass(frozen=True, slots=True)
class ProbeConfig:
    """The process's input. The fields after `credential` are those of `ApiServerCredentials`."""

    routes: tuple[ProbeRoute, ...]
    namespace: str
    rate_per_s: float
    credential: Credential = field(repr=False)
    authority: bytes | None = field(repr=False)
    server_name: str
    name_is_fixed: bool
    headers: tuple[tuple[str, str], ...] = field(repr=False)


@dataclass(frozen=True, slots=True)
class Ready:
    """The process has logged in and opened its connections."""


@dataclass(frozen=True, slots=True)
class CredentialRejected:
    """A server returned HTTP 401 for the current credential."""


@dataclass(frozen=True, slots=True)
class RequestFailed:
    """The first failed request to a server."""

    server: str
    reason: str


def send_message(channel: socket.socket, message: object) -> bool:
    """Send without blocking. Return False if the peer is gone or is not reading."""
    try:
        channel.send(pickle.dumps(message), socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)
    except OSError:
        return False
    return True


def receive_message(channel: socket.socket) -> object:
    """Wait for a message. Return None once the channel is closed."""
    try:
        data = channel.recv(_MAX_MESSAGE_BYTES)
    except OSError:
        return None
    return decode_message(data) if data else None


def decode_message(data: bytes) -> object:
    return pickle.loads(data)  # noqa: S301 - only from the run or its own child
