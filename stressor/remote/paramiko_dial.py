"""A paramiko connection, built hop by hop with each host key verified before login.

Every wait is bounded by the deadline, except where paramiko has no timeout (a write to a full socket). The caller
abandons such calls and closes the connection.
"""

import contextlib
import errno
import logging
import os
import socket
import threading
from collections.abc import Mapping, Sequence

import paramiko
from cryptography.exceptions import UnsupportedAlgorithm

from stressor import userfile
from stressor.model import Route
from stressor.remote.base import UnreachableReason
from stressor.remote.deadline import Deadline
from stressor.remote.fault import Fault, hops
from stressor.remote.paramiko_order import in_order
from stressor.remote.trust import HostKey, Trust

# Without a handler, paramiko logs tracebacks to stderr. Every failure also arrives as an exception.
logging.getLogger("paramiko").addHandler(logging.NullHandler())

_NO_ROUTE = frozenset({errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EHOSTDOWN, errno.ENETDOWN})
_ADMINISTRATIVELY_PROHIBITED, _CONNECT_FAILED = 1, 2  # RFC 4254, section 5.1
_ARMED_WINDOW_BYTES = 256 * 1024 * 1024
_POLL_S = 0.05
_RESTING_POLL_S = 5.0
"""paramiko's thread polls ten times a second, which costs 7 % of a core with 200 guards. Incoming data and `close`
still wake it immediately."""
_RSA_NAMES = ("rsa-sha2-512", "rsa-sha2-256")

_PRINT_KINDS = (
    "ssh-ed25519",
    "ecdsa-sha2-nistp256",
    "ssh-rsa",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
)
"""Host key types, most common first, so that an ed25519 fingerprint needs one handshake."""

Keys = Mapping[str, paramiko.PKey]


class Link:
    """The chain of transports to a host, outermost first. Closing never waits for a peer."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._opening = threading.Lock()
        self._transports: list[paramiko.Transport] = []
        self._closed = self._retired = False
        self._seats: set[Seat] = set()

    @property
    def top(self) -> paramiko.Transport:
        """The transport to the host itself."""
        return self._transports[-1]

    def alive(self) -> bool:
        """Return whether paramiko considers every hop active. It does not detect a silent peer (issues #503, #918)."""
        return not self._closed and all(hop.is_active() for hop in self._transports)

    def add(self, transport: paramiko.Transport) -> None:
        """Take ownership of another hop. Raises SshError if the connection was closed in the meantime."""
        with self._lock:
            self._transports.append(transport)
            closed = self._closed
        if closed:
            transport.close()
            raise Fault(UnreachableReason.SILENT, "connection timed out")

    def drop(self) -> None:
        """Close only the last hop, so that it can be retried."""
        with self._lock:
            transport = self._transports.pop()
        transport.close()

    def close(self) -> None:
        """Close every hop, which wakes any blocked threads."""
        with self._lock:
            self._closed = True
            hops_ = list(reversed(self._transports))
        for transport in hops_:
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
            empty = not self._seats
        if empty:
            self.close()

    def seat(self, who: "Seat", *, taken: bool) -> None:
        """Add or remove a lease. Idempotent."""
        with self._lock:
            (self._seats.add if taken else self._seats.discard)(who)
            over = self._retired and not self._seats
        if over:
            self.close()

    def rest(self) -> None:
        """Poll less often, for a connection that is mostly idle."""
        for transport in self._transports:
            transport.sock.settimeout(_RESTING_POLL_S)

    def session(self, timeout_s: float, *, armed: bool = False) -> paramiko.Channel:
        """Open a session channel.

        `armed` sets a very large receive window, because a window adjustment could block on a peer that does not read.
        """
        window = _ARMED_WINDOW_BYTES if armed else None
        return self._open("session", None, window, timeout_s)

    def direct(self, address: str, port: int, timeout_s: float) -> paramiko.Channel:
        """Open a direct-tcpip channel from the host to `address`:`port`."""
        return self._open("direct-tcpip", (address, port), None, timeout_s)

    def _open(self, kind: str, to: tuple[str, int] | None, window: int | None, timeout_s: float) -> paramiko.Channel:
        # paramiko stores the refusal reason on the transport, so concurrent opens would mix them up.
        if not self._opening.acquire(timeout=timeout_s):
            raise Fault(UnreachableReason.SILENT, "timed out waiting to open a session")
        try:
            source = ("127.0.0.1", 0) if to else None
            channel = self.top.open_channel(kind, dest_addr=to, src_addr=source, window_size=window, timeout=timeout_s)
            return in_order(channel)
        except (paramiko.SSHException, EOFError, OSError) as error:
            raise _opening_fault(error, kind) from error
        finally:
            self._opening.release()


class Seat:
    """One call's use of a shared connection."""

    def __init__(self) -> None:
        self.link: Link | None = None

    def take(self, link: Link) -> None:
        """Lease `connection`, releasing any previous one."""
        self.leave()
        self.link = link
        link.seat(self, taken=True)

    def leave(self) -> None:
        """Release the lease. Idempotent."""
        if self.link is not None:
            self.link.seat(self, taken=False)


def dial(route: Route, link: Link, trusts: Sequence[Trust], keys: Keys, deadline: Deadline) -> None:
    """Connect and log in to every hop of `route`. On failure, close `connection` and raise SshError."""
    try:
        for hop, trust in zip(hops(route), trusts, strict=True):
            _verified(hop, trust, link, deadline)
            _log_in(link.top, hop, keys, deadline)
    except BaseException:
        link.close()
        raise


def load_keys(route: Route) -> Keys:
    """Load the private key of every hop, by path. Raises SshError (AUTH) if one is missing or unusable."""
    return {hop.key_path: _load_key(hop) for hop in hops(route) if hop.key_path is not None}


def _load_key(hop: Route) -> paramiko.PKey:
    assert hop.key_path is not None
    try:
        userfile.check_regular_file(os.path.expanduser(hop.key_path))
        return paramiko.PKey.from_path(hop.key_path)
    except (paramiko.PasswordRequiredException, TypeError) as error:  # TypeError: cryptography
        detail = f"{hop.key_path} has a passphrase, and stressor never prompts for one"
        raise Fault(UnreachableReason.AUTH, detail) from error
    except (
        OSError,
        ValueError,
        UnsupportedAlgorithm,  # a hardware key's file, which OpenSSH can use
        paramiko.SSHException,
        paramiko.pkey.UnknownKeyType,
    ) as error:
        detail = f"cannot use the key {hop.key_path}: {error}"
        raise Fault(UnreachableReason.AUTH, detail) from error


def _transport(hop: Route, link: Link, deadline: Deadline) -> paramiko.Transport:
    timeout_s = max(deadline.remaining_s(), 0.001)
    raw: socket.socket | _Tunnel
    if link._transports:
        raw = _Tunnel(link.direct(hop.address, hop.port, timeout_s))
    else:
        raw = _connect(hop, timeout_s)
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
        with contextlib.suppress(paramiko.SSHException, EOFError, OSError):
            self._channel.close()


def _connect(hop: Route, timeout_s: float) -> socket.socket:
    try:
        raw = socket.create_connection((hop.address, hop.port), timeout=timeout_s)
    except OSError as error:
        raise _connect_fault(hop, error) from error
    raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return raw


def _connect_fault(hop: Route, error: OSError) -> Fault:
    where = f"{hop.address} port {hop.port}"
    if isinstance(error, TimeoutError):
        return Fault(UnreachableReason.SILENT, f"{where} does not answer")
    if isinstance(error, ConnectionRefusedError):
        return Fault(UnreachableReason.REFUSED, f"{where} refused the connection")
    if error.errno in _NO_ROUTE:
        return Fault(UnreachableReason.NO_ROUTE, f"{where}: {error.strerror}")
    return Fault(UnreachableReason.LOST, f"{where}: {error.strerror or error}")


def _verified(hop: Route, trust: Trust, link: Link, deadline: Deadline) -> None:
    """Add a hop and verify its key. A fingerprint does not reveal the key type, so each type is tried in turn."""
    kinds = _PRINT_KINDS if trust.prints else (None,)
    changed: Fault | None = None
    for kind in kinds:
        link.add(_transport(hop, link, deadline))
        try:
            return _handshake(link.top, hop, trust, kind, deadline)
        except Fault as fault:
            # A mismatched key is a more useful error than a missing key type.
            changed = fault if fault.reason is UnreachableReason.KEY_CHANGED else changed
            another = fault.reason in (UnreachableReason.KEY_CHANGED, UnreachableReason.PROTOCOL)
            if not another:
                raise
            if kind == kinds[-1]:
                raise changed or fault from fault
            link.drop()
    raise AssertionError("no host key type was tried")


def _handshake(transport: paramiko.Transport, hop: Route, trust: Trust, kind: str | None, deadline: Deadline) -> None:
    _prefer(transport, trust, kind)
    done = threading.Event()
    transport.start_client(event=done)
    while not done.wait(min(_POLL_S, deadline.remaining_s())) and transport.is_active():
        if deadline.passed():
            raise Fault(UnreachableReason.SILENT, f"{hop.address} did not finish the handshake")
    if not transport.is_active():
        raise _handshake_fault(transport.get_exception(), hop, deadline)
    shown = transport.get_remote_server_key()
    trust.check(HostKey(shown.get_name(), shown.get_base64()), hop.address)


def _prefer(transport: paramiko.Transport, trust: Trust, only: str | None) -> None:
    # The host presents the first key type that we offer, so the trusted type must come first.
    options = transport.get_security_options()
    kinds = [key.kind for key in trust.keys] if only is None else [only]
    first = [name for kind in kinds for name in (_RSA_NAMES if kind == "ssh-rsa" else (kind,))]
    known = [name for name in dict.fromkeys(first) if name in options.key_types]
    if only is not None:
        options.key_types = tuple(known)
        return
    options.key_types = (*known, *(name for name in options.key_types if name not in known))


def _handshake_fault(error: BaseException | None, hop: Route, deadline: Deadline) -> Fault:
    said = str(error) or type(error).__name__
    if isinstance(error, paramiko.ssh_exception.IncompatiblePeer):
        return Fault(UnreachableReason.PROTOCOL, f"{hop.address}: {said}")
    if deadline.passed():
        return Fault(UnreachableReason.SILENT, f"{hop.address} did not finish the handshake")
    # Usually MaxStartups: sshd silently drops connections above it (paramiko issue #664).
    return Fault(UnreachableReason.LOST, f"{hop.address} closed the connection during the handshake: {said}")


def _log_in(transport: paramiko.Transport, hop: Route, keys: Keys, deadline: Deadline) -> None:
    if hop.key_path is None:
        raise Fault(UnreachableReason.AUTH, f"no key_path for {hop.user}@{hop.address}")
    transport.auth_timeout = max(deadline.remaining_s(), 0.001)
    who = f"{hop.user}@{hop.address}"
    try:
        more = transport.auth_publickey(hop.user, keys[hop.key_path])
    except (paramiko.SSHException, EOFError, OSError) as error:
        raise _auth_fault(error, who, transport, deadline) from error
    if more:
        raise Fault(UnreachableReason.AUTH, f"{who}: further authentication is required ({more})")


def _auth_fault(error: Exception, who: str, transport: paramiko.Transport, deadline: Deadline) -> Fault:
    if deadline.passed():
        return Fault(UnreachableReason.SILENT, f"{who}: login timed out")
    if not transport.is_active() and not isinstance(error, paramiko.BadAuthenticationType):
        return Fault(UnreachableReason.LOST, f"{who}: connection closed during login: {error}")
    return Fault(UnreachableReason.AUTH, f"{who}: {error}")


def _opening_fault(error: Exception, kind: str) -> Fault:
    if isinstance(error, paramiko.ChannelException):
        if error.code == _CONNECT_FAILED and kind == "direct-tcpip":
            return Fault(UnreachableReason.REFUSED, f"the host cannot connect to the target: {error.text}")
        return Fault(UnreachableReason.FORBIDDEN, f"sshd refused a {kind} channel: {error.text}")
    if "Timeout opening" in str(error):
        return Fault(UnreachableReason.SILENT, f"timed out opening a {kind} channel")
    return Fault(UnreachableReason.LOST, f"connection lost: {error or type(error).__name__}")
