"""The interface to remote hosts, with its outcomes, errors and line framing.

Every call has a deadline. Failures are returned as values, because an abort must count and report unreachable hosts.
The paramiko, OpenSSH, local and fake backends pass the same suite in tests/contract.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol

from stressor.model import Host

LOOPBACK = "127.0.0.1"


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
    """The host could not be reached, so its state is unknown."""

    host: str
    reason: UnreachableReason
    detail: str


@dataclass(frozen=True, slots=True)
class TimedOut:
    """The deadline passed after the command was sent. It may have run, or may still be running."""

    host: str
    after_s: float
    stdout: bytes = b""


CommandOutcome = Completed | Unreachable | TimedOut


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

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """Open a direct-tcpip stream to `port` on one of the host's addresses. FORBIDDEN if sshd refuses."""
        ...

    def close(self) -> None:
        """Close every connection of this Remote without waiting; safe to repeat."""
        ...
