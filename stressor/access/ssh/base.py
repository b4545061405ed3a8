"""The interface to remote hosts, with its outcomes, errors and line framing.

Every call has a deadline. Failures are returned as values, because an abort must count and report unreachable hosts.
The paramiko, OpenSSH, local and fake backends pass the same suite in tests/contract.
"""

import errno
import re
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, Protocol

from stressor.base.common.addresses import is_ip_address
from stressor.base.errors import ChannelClosed, RemoteError
from stressor.base.model.hosts import Host, Route

if TYPE_CHECKING:
    import socket

LOOPBACK = "127.0.0.1"
MAX_SESSIONS = 8
"""Concurrent sessions per connection. sshd's MaxSessions defaults to 10."""
NO_ROUTE_ERRNOS = frozenset({errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EHOSTDOWN, errno.ENETDOWN})
_HOST_NAME = re.compile(r"[A-Za-z0-9_:][A-Za-z0-9_.:-]*")


class UnreachableReason(StrEnum):
    """Why a command could not be run. Each reason has a different remedy."""

    REFUSED = "refused"
    NO_ROUTE = "no_route"
    SILENT = "silent"
    AUTH = "auth"
    KEY_CHANGED = "key_changed"
    KEY_UNKNOWN = "key_unknown"
    SUDO = "sudo"
    FORBIDDEN = "forbidden"
    LOST = "lost"
    PROTOCOL = "protocol"


@dataclass(frozen=True, slots=True)
class Completed:
    """A command that finished.

    `returncode` is negative for a signal, if known. `noise_bytes` counts login output that was removed from `stdout`.
    """

    returncode: int
    stdout: bytes
    stderr: bytes
    took_s: float
    noise_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Unreachable:
    """The host could not be reached, so its state is unknown.

    `host_line` is the last line that the host printed, if the login worked and the command did not start.
    """

    host: str
    reason: UnreachableReason
    detail: str
    host_line: str = ""


@dataclass(frozen=True, slots=True)
class TimedOut:
    """The deadline passed after the command was sent. It may have run, or may still be running.

    `host_line` is the last line that the host printed, if the command was not seen to start.
    """

    host: str
    after_s: float
    stdout: bytes = b""
    host_line: str = ""


CommandOutcome = Completed | Unreachable | TimedOut


def describe_no_answer(outcome: Unreachable | TimedOut) -> str:
    if isinstance(outcome, Unreachable):
        return f"{outcome.reason}: {outcome.detail}"
    return f"timed out after {outcome.after_s:.0f} s"


class Channel(Protocol):
    """A non-blocking, line-based connection to a long-running remote process.

    `send` can succeed for minutes with a frozen peer. Only an acknowledgement shows that a line arrived.
    """

    def fileno(self) -> int:
        """Return a descriptor that is readable when `receive` has data."""
        ...

    def send(self, line: str) -> None:
        """Queue one line (no newline in it) without blocking. Raises ChannelClosed."""
        ...

    def receive(self) -> tuple[str, ...]:
        """Return the complete lines received so far. Raises ChannelClosed at EOF, after the last line."""
        ...

    def close(self) -> None:
        """Close without waiting; safe to repeat."""
        ...


class Stream(Protocol):
    """A byte stream to a port on the host, with the socket methods that http.client needs."""

    def settimeout(self, timeout: float | None) -> None: ...

    def sendall(self, data: bytes) -> None: ...

    def recv(self, size: int) -> bytes: ...

    def close(self) -> None: ...


class CommandStream(Protocol):
    """The stdin and stdout of a running command, for data that is too large to buffer.

    A call raises TimeoutError if it makes no progress; the caller then closes the Remote. Once the command has ended, a
    call raises ChannelClosed with the last line of its stderr.
    """

    def sendall(self, data: bytes) -> None: ...

    def recv(self, size: int) -> bytes:
        """Return at least one byte."""
        ...

    def close(self) -> None: ...


class Remote(Protocol):
    """A connection to one host. `run`, `put`, `get` and `forward` may be called concurrently.

    `argv` is never a shell string; the backend quotes it. With `host.become`, commands run under `sudo -n --`.
    `deadline_s` covers the whole call, including connecting, and is enforced locally.
    """

    @property
    def host(self) -> Host: ...

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        """Run `argv`, wait for its end, collect its output (bounded to 8 MiB a stream)."""
        ...

    def put(self, data: bytes, path: str, *, mode: int, deadline_s: float) -> CommandOutcome:
        """Write `data` to `path` atomically, with `mode`."""
        ...

    def get(self, path: str, *, deadline_s: float) -> CommandOutcome:
        """Return the file's content in `stdout`, or a non-zero return code with the error in `stderr`."""
        ...

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """Start `argv` on a dedicated connection and exchange lines over its stdin and stdout."""
        ...

    def open_stream(self, argv: Sequence[str], *, silence_s: float) -> CommandStream | Unreachable | TimedOut:
        """Start `argv` on the shared connection. `silence_s` limits the start, and each later wait."""
        ...

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """Open a direct-tcpip stream to `port` on one of the host's addresses. FORBIDDEN if sshd refuses."""
        ...

    def close(self) -> None:
        """Close every connection of this Remote without waiting; safe to repeat."""
        ...


Connect = Callable[[Host, int], Remote]
"""Opens a host by route index."""


class SshError(RemoteError):
    """A connection failure inside a backend. Callers receive it as Unreachable.

    `refused_address` is set if an sshd refused the login: the address of that hop, or empty if that is unknown.
    """

    def __init__(
        self, reason: UnreachableReason, detail: str, *, host_line: str = "", refused_address: str | None = None
    ) -> None:
        super().__init__(f"{reason}: {detail}")
        self.reason = reason
        self.detail = detail
        self.host_line = host_line
        self.refused_address = refused_address

    def to_unreachable(self, host: Host) -> Unreachable:
        return Unreachable(host.name, self.reason, self.detail, self.host_line)


@contextmanager
def hold_lock(lock: threading.Lock | threading.Semaphore, timeout_s: float, detail: str) -> Iterator[None]:
    """Hold `lock` for the block. Raises SshError (SILENT) with `detail` if it is not free within `timeout_s`."""
    if not lock.acquire(timeout=timeout_s):
        raise SshError(UnreachableReason.SILENT, detail)
    try:
        yield
    finally:
        lock.release()


def list_hops(route: Route) -> tuple[Route, ...]:
    """Return the jump hosts and the target, in connection order."""
    return (*(hop for jump in route.jumps for hop in list_hops(jump)), route)


def is_host_name(text: str) -> bool:
    """Return whether `text` is safe as a host name in ssh_config, in known_hosts and on ssh's command line."""
    return _HOST_NAME.fullmatch(text) is not None


def require_usable_addresses(hops: Sequence[Route]) -> None:
    """Raise SshError for a name that this machine would have to resolve: abort never uses DNS (I6)."""
    for index, hop in enumerate(hops):
        if is_ip_address(hop.address):
            continue
        if index == 0 and not hop.proxy_command:
            detail = f"address {hop.address!r} is not an IP address; DNS names are not resolved here"
            raise SshError(UnreachableReason.PROTOCOL, detail)
        if not is_host_name(hop.address):
            raise SshError(UnreachableReason.PROTOCOL, f"address {hop.address!r} is not a valid host name")


UNSENT_LIMIT_BYTES = 64 * 1024
"""A peer with more unread data than this is considered gone."""

LINE_LIMIT_BYTES = 1024 * 1024
"""Longer than any valid protocol line."""


def encode_line(line: str) -> bytes:
    """Append a newline and encode. Raises ValueError if `line` contains a line break."""
    if "\n" in line or "\r" in line:
        raise ValueError("a line must not contain a line break")
    return line.encode() + b"\n"


def require_buffer_space(unsent: int, more: int) -> None:
    """Raise ChannelClosed if `more` bytes would overflow the send buffer."""
    if unsent + more > UNSENT_LIMIT_BYTES:
        raise ChannelClosed(f"send buffer full: {unsent} unread + {more} new bytes (limit {UNSENT_LIMIT_BYTES})")


def require_open_channel(is_closed: bool) -> None:
    if is_closed:
        raise ChannelClosed("the channel was closed locally")


def build_peer_closed_error(stderr: bytes) -> ChannelClosed:
    """Build the error for a channel that the peer closed, with the last line of its stderr."""
    return ChannelClosed(
        ": ".join(["the peer closed the channel", *stderr.decode("utf-8", "replace").strip().splitlines()[-1:]])
    )


class LineBuffer:
    """Assembles complete lines from pieces. Text is UTF-8, with bad bytes replaced."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> tuple[str, ...]:
        """Return the lines completed by `data`. Raises ChannelClosed if a line exceeds the limit."""
        *lines, self._rest = (self._rest + data).split(b"\n")
        if len(self._rest) > LINE_LIMIT_BYTES:
            raise ChannelClosed(f"line exceeds {LINE_LIMIT_BYTES} bytes")
        return tuple(line.decode("utf-8", "replace").removesuffix("\r") for line in lines)


class SocketStream:
    """A Stream over a socket. Raises TimeoutError on timeout and RemoteError on other failures."""

    def __init__(self, raw: socket.socket, release: Callable[[], object]) -> None:
        self._raw = raw
        self._release = release
        self._closed = False

    def settimeout(self, timeout: float | None) -> None:
        self._raw.settimeout(timeout)

    def sendall(self, data: bytes) -> None:
        with self._convert_errors():
            self._raw.sendall(data)

    def recv(self, size: int) -> bytes:
        with self._convert_errors():
            return self._raw.recv(size)

    def close(self) -> None:
        """Close the socket and release the underlying transport."""
        if not self._closed:
            self._closed = True
            self._raw.close()
            self._release()

    @contextmanager
    def _convert_errors(self) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            raise
        except BlockingIOError as error:
            # This is how a socket reports a timeout of 0.
            raise TimeoutError("timed out") from error
        except OSError as error:
            if self._closed:
                raise ChannelClosed("the stream was closed locally") from error
            raise RemoteError(f"the stream failed: {error.strerror or error}") from error
