"""Open a byte stream to an API server: directly, through the kubeconfig's proxy, or through a host's SSH connection."""

import base64
import contextlib
import errno
import importlib
import socket
from collections.abc import Callable
from urllib.parse import SplitResult, unquote, urlsplit

from stressor.access.net.http import TlsStream
from stressor.access.net.tls import create_verifying_context
from stressor.access.ssh.base import Remote, SocketStream, Stream, TimedOut, Unreachable, UnreachableReason
from stressor.base.common.concurrency import Deadline
from stressor.base.common.framing import format_host_port
from stressor.base.errors import RemoteError

Dialer = Callable[[str, int, float], Stream]
"""Takes a host, a port and a timeout. Raises OSError or RemoteError. Closing the stream wakes a blocked reader."""

_MAX_PROXY_REPLY_BYTES = 16 * 1024
_DENIAL_REASONS = (
    UnreachableReason.AUTH,
    UnreachableReason.KEY_CHANGED,
    UnreachableReason.KEY_UNKNOWN,
    UnreachableReason.FORBIDDEN,
)


class TunnelDeniedError(RemoteError):
    """The SSH login or the forwarding was not allowed."""


class TunnelLostError(RemoteError):
    """The SSH connection was closed. A tunnel that is refused or silent, in contrast, may be the API server's fault."""


class TcpStream(SocketStream):
    """A TCP connection that another thread can close during a read."""

    def __init__(self, raw: socket.socket) -> None:
        super().__init__(raw, lambda: None)
        # A request's headers and body are separate writes. Nagle's algorithm would add 40 ms to its latency.
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._raw.shutdown(socket.SHUT_RDWR)
        super().close()


class DeadlineStream:
    """A Stream whose timeout covers all operations until the next `settimeout`, however slow the peer is.

    After `settimeout(0)`, `recv` returns only what has already arrived.
    """

    def __init__(self, stream: Stream, timeout_s: float) -> None:
        self._stream, self._deadline = stream, Deadline.after(timeout_s)
        self._is_polling = False

    def settimeout(self, timeout: float | None) -> None:
        self._deadline = Deadline.after(timeout or 0.0)
        self._is_polling = timeout == 0.0

    def sendall(self, data: bytes) -> None:
        self._stream.settimeout(require_time_left(self._deadline))
        self._stream.sendall(data)

    def recv(self, size: int) -> bytes:
        timeout_s = 0.0 if self._is_polling else require_time_left(self._deadline)
        self._stream.settimeout(timeout_s)
        return self._stream.recv(size)

    def close(self) -> None:
        self._stream.close()


def is_closed_by_peer(idle_stream: Stream) -> bool:
    """Return whether the peer has ended a connection that carries no request, as a proxy does when it reloads.

    This does not wait. It reads through TLS, because a session ticket also makes the socket readable.
    """
    try:
        idle_stream.settimeout(0.0)
        idle_stream.recv(1)
    except TimeoutError:
        return False
    except OSError, RemoteError:
        return True
    # Data, such as a last HTTP 408, also ends the connection: it would be taken for the next request's response.
    return True


def require_time_left(deadline: Deadline) -> float:
    """Return the remaining seconds. Raises TimeoutError if there are none."""
    remaining_s = deadline.remaining_s()
    if remaining_s <= 0:
        raise TimeoutError("timed out")
    return remaining_s


def dial_directly(host: str, port: int, timeout_s: float) -> Stream:
    return TcpStream(socket.create_connection((host, port), timeout=timeout_s))


def dial_through_ssh(remote: Remote, address: str, _host: str, port: int, timeout_s: float) -> Stream:
    """Connect to `address` from the host of `remote`, on its existing SSH connection."""
    stream = remote.forward(port, deadline_s=timeout_s, address=address)
    if isinstance(stream, TimedOut):
        raise TimeoutError("the SSH tunnel timed out")
    if isinstance(stream, Unreachable):
        message = f"SSH tunnel: {stream.reason}: {stream.detail}"
        if stream.reason in _DENIAL_REASONS:
            raise TunnelDeniedError(message)
        if stream.reason is UnreachableReason.LOST:
            raise TunnelLostError(message)
        if stream.reason is UnreachableReason.NO_ROUTE:
            raise OSError(errno.EHOSTUNREACH, message)
        raise RemoteError(message)
    return stream


def dial_through_proxy(proxy_url: str, host: str, port: int, timeout_s: float) -> Stream:
    """Connect through an http, https or socks5 proxy. No message quotes `proxy_url`, which may contain a password."""
    proxy, deadline = urlsplit(proxy_url), Deadline.after(timeout_s)
    if proxy.scheme.startswith("socks"):
        return _dial_through_socks(proxy, host, port, timeout_s)
    is_tls = proxy.scheme == "https"
    plain = dial_directly(proxy.hostname or "", proxy.port or (443 if is_tls else 80), timeout_s)
    stream: Stream = DeadlineStream(plain, deadline.remaining_s())
    try:
        if is_tls:
            stream = TlsStream(stream, create_verifying_context(), proxy.hostname)
        _request_tunnel(stream, proxy, format_host_port(host, port))
    except BaseException:
        stream.close()
        raise
    return stream


def _request_tunnel(stream: Stream, proxy: SplitResult, target: str) -> None:
    head = f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n"
    if proxy.username:
        secret = base64.b64encode(unquote(f"{proxy.username}:{proxy.password or ''}").encode()).decode()
        head += f"Proxy-Authorization: Basic {secret}\r\n"
    stream.sendall(f"{head}\r\n".encode())
    reply = b""
    # A TLS server sends nothing before the client does, so this cannot read past the proxy's reply.
    while b"\r\n\r\n" not in reply and len(reply) < _MAX_PROXY_REPLY_BYTES and (data := stream.recv(4096)):
        reply += data
    status_line = reply.partition(b"\r\n")[0].decode("ascii", "replace")
    if status_line.split()[1:2] != ["200"]:
        raise RemoteError(f"the proxy {proxy.hostname} refused to connect: {status_line[:100]!r}")


def _dial_through_socks(proxy: SplitResult, host: str, port: int, timeout_s: float) -> Stream:
    # PySocks is optional. The API client, which is created first, reports it if it is missing.
    socks = importlib.import_module("socks")
    raw = socks.create_connection(
        (host, port),
        timeout=timeout_s,
        proxy_type=socks.SOCKS5,
        proxy_addr=proxy.hostname,
        proxy_port=proxy.port,
        proxy_username=unquote(proxy.username or "") or None,
        proxy_password=unquote(proxy.password or "") or None,
    )
    return TcpStream(raw)
