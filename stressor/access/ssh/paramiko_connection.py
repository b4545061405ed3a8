"""A paramiko connection, built hop by hop with each host key verified before login.

Every wait is bounded by the deadline, except where paramiko has no timeout (a write to a full socket). The caller
abandons such calls and closes the connection.
"""

import contextlib
import logging
import socket
import threading
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import paramiko
from paramiko.common import cMSG_CHANNEL_CLOSE

from stressor.access.ssh.base import NO_ROUTE_ERRNOS, SshError, UnreachableReason, hold_lock, list_hops
from stressor.access.ssh.credentials import describe_expired_certificate
from stressor.access.ssh.host_keys import HostKey, TrustedKeys
from stressor.access.ssh.paramiko_keys import PrivateKeys
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Route

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer
    from paramiko.message import Message


# paramiko builds a message under the channel lock but sends it after releasing the lock, so its own thread can send
# the close first. sshd then drops the whole connection ("ieof packet referred to nonexistent channel", channels.c), or
# applies the message to a session that reused the number. On a busy machine this hit one short command in 30.


class OrderedTransport:
    """A per-channel transport proxy that serialises messages and drops any sent after the close.

    Its lock is held no longer than the transport's own send lock.
    """

    def __init__(self, transport: paramiko.Transport) -> None:
        self._transport = transport
        self._sending = threading.Lock()
        self._closed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def _send_user_message(self, message: Message) -> None:
        """Called by paramiko.Channel for every message."""
        with self._sending:
            if self._closed:
                return
            self._closed = message.asbytes()[:1] == cMSG_CHANNEL_CLOSE
            self._transport._send_user_message(message)  # type: ignore[attr-defined]


def enforce_message_order(channel: paramiko.Channel) -> paramiko.Channel:
    """Install the proxy. Call this before the channel's first message."""
    channel.transport = OrderedTransport(channel.get_transport())  # type: ignore[assignment]
    return channel


# Without a handler, paramiko logs tracebacks to stderr. Every failure also arrives as an exception.
logging.getLogger("paramiko").addHandler(logging.NullHandler())

PARAMIKO_ERRORS = (paramiko.SSHException, EOFError, OSError)
_CONNECT_FAILED = 2  # RFC 4254, section 5.1
_ARMED_WINDOW_BYTES = 256 * 1024 * 1024
_STREAM_WINDOW_BYTES = 4 * 1024 * 1024
"""Twice OpenSSH's window. It is also the most that paramiko buffers for a slow reader."""
_POLL_S = 0.05
_IDLE_POLL_S = 5.0
"""paramiko's thread polls ten times a second, which costs 7 % of a core with 200 guards. Incoming data and `close`
still wake it immediately."""
_RSA_NAMES = ("rsa-sha2-512", "rsa-sha2-256")

_HOST_KEY_TYPES = ("ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-rsa", "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521")
"""Host key types, most common first, so that an ed25519 fingerprint needs one handshake."""


class ParamikoConnection:
    """The chain of transports to a host, outermost first. Closing never waits for a peer."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open_lock = threading.Lock()
        self._transports: list[paramiko.Transport] = []
        self._closed = self._retired = False
        self._leases: set[ConnectionLease] = set()

    @property
    def target_transport(self) -> paramiko.Transport:
        """The transport to the host itself."""
        return self._transports[-1]

    def is_alive(self) -> bool:
        """Return whether paramiko considers every hop active. It does not detect a silent peer (issues #503, #918)."""
        return not self._closed and all(hop.is_active() for hop in self._transports)

    def add_hop(self, transport: paramiko.Transport) -> None:
        """Take ownership of another hop. Raises SshError if the connection was closed in the meantime."""
        with self._lock:
            self._transports.append(transport)
            closed = self._closed
        if closed:
            transport.close()
            raise SshError(UnreachableReason.SILENT, "connection timed out")

    def drop_last_hop(self) -> None:
        """Close only the last hop, so that it can be retried."""
        with self._lock:
            transport = self._transports.pop()
        transport.close()

    def close(self) -> None:
        """Close every hop, which wakes any blocked threads."""
        with self._lock:
            self._closed = True
            transports = list(reversed(self._transports))
        for transport in transports:
            with contextlib.suppress(Exception):
                # Wake the transport thread, which may be in a long poll, and notify the peer now.
                transport.sock.shutdown(socket.SHUT_RDWR)
            with contextlib.suppress(Exception):
                transport.close()
                transport.sock.close()  # which close() leaves open before the handshake

    def retire(self) -> None:
        """Close the connection once it has no leases."""
        with self._lock:
            self._retired = True
            empty = not self._leases
        if empty:
            self.close()

    def update_lease(self, lease: ConnectionLease, *, is_held: bool) -> None:
        """Add or remove a lease. Idempotent."""
        with self._lock:
            (self._leases.add if is_held else self._leases.discard)(lease)
            should_close = self._retired and not self._leases
        if should_close:
            self.close()

    def reduce_polling(self) -> None:
        """Poll less often, for a connection that is mostly idle."""
        for transport in self._transports:
            transport.sock.settimeout(_IDLE_POLL_S)
            if isinstance(transport.sock, _QuickAckSocket):
                transport.sock.is_quick = False

    def open_session(self, timeout_s: float, *, armed: bool = False) -> paramiko.Channel:
        """Open a session channel.

        `armed` sets a very large receive window, because a window adjustment could block on a peer that does not read.
        """
        window = _ARMED_WINDOW_BYTES if armed else None
        return self._open_channel("session", None, window, timeout_s)

    def open_stream_session(self, timeout_s: float) -> paramiko.Channel:
        """Open a session channel for a large file."""
        return self._open_channel("session", None, _STREAM_WINDOW_BYTES, timeout_s)

    def open_direct(self, address: str, port: int, timeout_s: float) -> paramiko.Channel:
        """Open a direct-tcpip channel from the host to `address`:`port`."""
        return self._open_channel("direct-tcpip", (address, port), None, timeout_s)

    def _open_channel(
        self, kind: str, destination: tuple[str, int] | None, window: int | None, timeout_s: float
    ) -> paramiko.Channel:
        # paramiko stores the refusal reason on the transport, so concurrent opens would mix them up.
        with hold_lock(self._open_lock, timeout_s, "timed out waiting to open a session"):
            source = ("127.0.0.1", 0) if destination else None
            try:
                channel = self.target_transport.open_channel(
                    kind, dest_addr=destination, src_addr=source, window_size=window, timeout=timeout_s
                )
            except PARAMIKO_ERRORS as error:
                raise _classify_open_error(error, kind) from error
            return enforce_message_order(channel)


class ConnectionLease:
    """One call's use of a shared connection."""

    def __init__(self) -> None:
        self.connection: ParamikoConnection | None = None

    def acquire(self, connection: ParamikoConnection) -> None:
        """Lease `connection`, releasing any previous one."""
        self.release()
        self.connection = connection
        connection.update_lease(self, is_held=True)

    def release(self) -> None:
        """Release the lease. Idempotent."""
        if self.connection is not None:
            self.connection.update_lease(self, is_held=False)


def connect_route(
    route: Route, connection: ParamikoConnection, trusts: Sequence[TrustedKeys], keys: PrivateKeys, deadline: Deadline
) -> None:
    """Connect and log in to every hop of `route`. On failure, close `connection` and raise SshError."""
    try:
        for hop, trust in zip(list_hops(route), trusts, strict=True):
            _add_verified_hop(hop, trust, connection, deadline)
            _log_in(connection.target_transport, hop, keys, deadline)
    except BaseException:
        connection.close()
        raise


def _create_transport(hop: Route, connection: ParamikoConnection, deadline: Deadline) -> paramiko.Transport:
    timeout_s = max(deadline.remaining_s(), 0.001)
    raw: socket.socket | _Tunnel
    if connection._transports:
        raw = _Tunnel(connection.open_direct(hop.address, hop.port, timeout_s))
    else:
        raw = _open_socket(hop, timeout_s)
    transport = paramiko.Transport(raw)  # type: ignore[arg-type]  # its stub wants more than it uses
    transport.daemon = True
    transport.banner_timeout = transport.handshake_timeout = timeout_s
    transport.auth_timeout = timeout_s
    return transport


class _Tunnel:
    """A socket-like wrapper for a channel through a jump host.

    It suppresses the error from closing a channel whose transport is gone, which paramiko's thread would print as a
    traceback during an abort.
    """

    def __init__(self, channel: paramiko.Channel) -> None:
        self._channel = channel
        self.settimeout, self.gettimeout = channel.settimeout, channel.gettimeout
        self.send, self.recv, self.fileno = channel.send, channel.recv, channel.fileno

    @property
    def _closed(self) -> bool:
        """Read by paramiko's Transport.stop_thread."""
        return self._channel.closed

    def close(self) -> None:
        with contextlib.suppress(*PARAMIKO_ERRORS):
            self._channel.close()


class _QuickAckSocket(socket.socket):
    """A socket that acknowledges received data at once, while `is_quick`.

    sshd holds back a small packet until its last one is acknowledged (Nagle's algorithm), and Linux delays that
    acknowledgement by 40 ms. Linux returns to delaying whenever we answer, so the option is set after each send.
    """

    is_quick = True

    def send(self, data: ReadableBuffer, flags: int = 0, /) -> int:
        sent = super().send(data, flags)
        if self.is_quick:
            # A kernel without the option only makes the login slower.
            with contextlib.suppress(OSError):
                self.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        return sent


def _open_socket(hop: Route, timeout_s: float) -> socket.socket:
    try:
        raw = socket.create_connection((hop.address, hop.port), timeout=timeout_s)
    except OSError as error:
        raise _classify_connect_error(hop, error) from error
    raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    quick = _QuickAckSocket(fileno=raw.detach())
    quick.settimeout(timeout_s)
    return quick


def _classify_connect_error(hop: Route, error: OSError) -> SshError:
    endpoint = f"{hop.address} port {hop.port}"
    if isinstance(error, TimeoutError):
        return SshError(UnreachableReason.SILENT, f"{endpoint} does not answer")
    if isinstance(error, ConnectionRefusedError):
        return SshError(UnreachableReason.REFUSED, f"{endpoint} refused the connection")
    if error.errno in NO_ROUTE_ERRNOS:
        return SshError(UnreachableReason.NO_ROUTE, f"{endpoint}: {error.strerror}")
    return SshError(UnreachableReason.LOST, f"{endpoint}: {error.strerror or error}")


def _add_verified_hop(hop: Route, trust: TrustedKeys, connection: ParamikoConnection, deadline: Deadline) -> None:
    """Add a hop and verify its key. A fingerprint does not reveal the key type, so each type is tried in turn."""
    kinds = _HOST_KEY_TYPES if trust.pinned_fingerprints else (None,)
    changed: SshError | None = None
    for kind in kinds:
        connection.add_hop(_create_transport(hop, connection, deadline))
        try:
            return _run_handshake(connection.target_transport, hop, trust, kind, deadline)
        except SshError as error:
            # A mismatched key is a more useful error than a missing key type.
            changed = error if error.reason is UnreachableReason.KEY_CHANGED else changed
            can_try_next_type = error.reason in (UnreachableReason.KEY_CHANGED, UnreachableReason.PROTOCOL)
            if not can_try_next_type:
                raise
            if kind == kinds[-1]:
                raise changed or error from error
            connection.drop_last_hop()
    raise AssertionError("no host key type was tried")


def _run_handshake(
    transport: paramiko.Transport, hop: Route, trust: TrustedKeys, kind: str | None, deadline: Deadline
) -> None:
    _prefer_key_types(transport, trust, kind)
    done = threading.Event()
    transport.start_client(event=done)
    while not done.wait(min(_POLL_S, deadline.remaining_s())) and transport.is_active():
        if deadline.is_expired():
            raise SshError(UnreachableReason.SILENT, f"{hop.address} did not finish the handshake")
    if not transport.is_active():
        raise _classify_handshake_error(transport.get_exception(), hop, deadline)
    presented = transport.get_remote_server_key()
    trust.verify_key(HostKey(presented.get_name(), presented.get_base64()), hop.address)


def _prefer_key_types(transport: paramiko.Transport, trust: TrustedKeys, only: str | None) -> None:
    # The host presents the first key type that we offer, so the trusted type must come first.
    options = transport.get_security_options()
    kinds = [key.kind for key in trust.keys] if only is None else [only]
    preferred = [name for kind in kinds for name in (_RSA_NAMES if kind == "ssh-rsa" else (kind,))]
    supported = [name for name in dict.fromkeys(preferred) if name in options.key_types]
    if only is not None:
        options.key_types = tuple(supported)
        return
    options.key_types = (*supported, *(name for name in options.key_types if name not in supported))


def _classify_handshake_error(error: BaseException | None, hop: Route, deadline: Deadline) -> SshError:
    message = str(error) or type(error).__name__
    if isinstance(error, paramiko.ssh_exception.IncompatiblePeer):
        return SshError(UnreachableReason.PROTOCOL, f"{hop.address}: {message}")
    if deadline.is_expired():
        return SshError(UnreachableReason.SILENT, f"{hop.address} did not finish the handshake")
    # Usually MaxStartups: sshd silently drops connections above it (paramiko issue #664).
    return SshError(UnreachableReason.LOST, f"{hop.address} closed the connection during the handshake: {message}")


def _log_in(transport: paramiko.Transport, hop: Route, keys: PrivateKeys, deadline: Deadline) -> None:
    if hop.key_path is None:
        raise SshError(UnreachableReason.AUTH, f"no key_path for {hop.user}@{hop.address}")
    transport.auth_timeout = max(deadline.remaining_s(), 0.001)
    try:
        further_methods = transport.auth_publickey(hop.user, keys[hop.key_path])
    except PARAMIKO_ERRORS as error:
        failure = _classify_auth_error(error, hop, transport, deadline)
        if failure.reason is UnreachableReason.AUTH and (expiry := describe_expired_certificate(hop)):
            failure = SshError(failure.reason, f"{expiry} ({failure.detail})", refused_address=hop.address)
        raise failure from error
    if further_methods:
        detail = f"{hop.user}@{hop.address}: further authentication is required ({further_methods})"
        raise SshError(UnreachableReason.AUTH, detail, refused_address=hop.address)


def _classify_auth_error(error: Exception, hop: Route, transport: paramiko.Transport, deadline: Deadline) -> SshError:
    login = f"{hop.user}@{hop.address}"
    if deadline.is_expired():
        return SshError(UnreachableReason.SILENT, f"{login}: login timed out")
    if not transport.is_active() and not isinstance(error, paramiko.BadAuthenticationType):
        return SshError(UnreachableReason.LOST, f"{login}: connection closed during login: {error}")
    return SshError(UnreachableReason.AUTH, f"{login}: {error}", refused_address=hop.address)


def _classify_open_error(error: Exception, kind: str) -> SshError:
    if isinstance(error, paramiko.ChannelException):
        if error.code == _CONNECT_FAILED and kind == "direct-tcpip":
            return SshError(UnreachableReason.REFUSED, f"the host cannot connect to the target: {error.text}")
        return SshError(UnreachableReason.FORBIDDEN, f"sshd refused a {kind} channel: {error.text}")
    if "Timeout opening" in str(error):
        return SshError(UnreachableReason.SILENT, f"timed out opening a {kind} channel")
    return SshError(UnreachableReason.LOST, f"connection lost: {error or type(error).__name__}")
