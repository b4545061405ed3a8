"""An in-memory host and a `Remote` that connects to it, for tests."""

import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.access.ssh.base import (
    LOOPBACK,
    Channel,
    CommandOutcome,
    Completed,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
    encode_line,
)
from stressor.base.common.concurrency import SelectableEvent
from stressor.base.errors import ChannelClosed
from stressor.base.model.hosts import Host

CommandHandler = Callable[[tuple[str, ...], bytes], CommandOutcome]
LineHandler = Callable[[str], Sequence[str]]
PortHandler = Callable[[bytes], bytes]


class FakeFault(StrEnum):
    """Failure mode of a fake host. LYING: every command exits with 0, prints nothing and has no effect."""

    NONE = "none"
    UNREACHABLE = "unreachable"
    KEY_CHANGED = "key_changed"
    FROZEN = "frozen"
    LYING = "lying"


@dataclass(slots=True)
class FakeHost:
    """The state of a fake machine, which a test sets and reads.

    `commands` maps an argv prefix to an outcome or a function of (argv, stdin); the longest prefix wins, and no match
    exits with 127. `channels` maps an argv prefix to a function from a line to its reply lines. `ports` maps a port on
    `address` to a function from request to response; `forwards=False` forbids port forwarding. `calls` records every
    argv, including put and get.
    """

    host: Host
    commands: Mapping[tuple[str, ...], CommandOutcome | CommandHandler] = field(default_factory=dict)
    channels: Mapping[tuple[str, ...], LineHandler] = field(default_factory=dict)
    ports: Mapping[int, PortHandler] = field(default_factory=dict)
    files: dict[str, bytes] = field(default_factory=dict)
    modes: dict[str, int] = field(default_factory=dict)
    forwards: bool = True
    address: str = LOOPBACK
    fault: FakeFault = FakeFault.NONE
    calls: list[tuple[str, ...]] = field(default_factory=list)
    opened: list[FakeChannel] = field(default_factory=list)

    def drop_channels(self) -> None:
        """Close every open channel from the host's side, as when sshd dies."""
        for channel in self.opened:
            channel.close_peer()


class FakeRemote:
    """A `Remote` for a `FakeHost`. Calls never block: a frozen host times out immediately."""

    def __init__(self, machine: FakeHost) -> None:
        self._machine = machine

    @property
    def host(self) -> Host:
        return self._machine.host

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        if not argv:
            raise ValueError("an empty argv names no command")
        self._machine.calls.append(tuple(argv))
        fault = self._simulate_fault(deadline_s)
        return fault or self._run_scripted(tuple(argv), stdin)

    def put(self, data: bytes, path: str, *, mode: int, deadline_s: float) -> CommandOutcome:
        self._machine.calls.append(("put", path))
        fault = self._simulate_fault(deadline_s)
        if fault is None:
            self._machine.files[path], self._machine.modes[path] = data, mode
        return fault or Completed(0, b"", b"", 0.0)

    def get(self, path: str, *, deadline_s: float) -> CommandOutcome:
        self._machine.calls.append(("get", path))
        fault = self._simulate_fault(deadline_s)
        if fault is not None:
            return fault
        if path not in self._machine.files:
            return Completed(1, b"", f"cat: {path}: No such file or directory\n".encode(), 0.0)
        return Completed(0, self._machine.files[path], b"", 0.0)

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """Open a scripted channel. Returns a PROTOCOL failure if none matches."""
        self._machine.calls.append(tuple(argv))
        fault = self._simulate_fault(deadline_s)
        if isinstance(fault, Unreachable | TimedOut):
            return fault
        answer = _match_longest_prefix(self._machine.channels, tuple(argv))
        if answer is None:
            return self._build_unreachable(UnreachableReason.PROTOCOL, f"nothing answers to {argv[0]}")
        channel = FakeChannel(self._machine, answer)
        self._machine.opened.append(channel)
        return channel

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """Open a stream to a scripted port on `address`."""
        fault = self._simulate_fault(deadline_s)
        if isinstance(fault, Unreachable | TimedOut):
            return fault
        if not self._machine.forwards:
            return self._build_unreachable(UnreachableReason.FORBIDDEN, "forwarding is forbidden")
        if port not in self._machine.ports or address != self._machine.address:
            return self._build_unreachable(UnreachableReason.REFUSED, f"nothing listens on {port}")
        return FakeStream(self._machine.ports[port])

    def close(self) -> None:
        """Do nothing: no connection is held."""

    def _simulate_fault(self, deadline_s: float) -> CommandOutcome | None:
        match self._machine.fault:
            case FakeFault.NONE:
                return None
            case FakeFault.UNREACHABLE:
                return self._build_unreachable(UnreachableReason.SILENT, "no answer")
            case FakeFault.KEY_CHANGED:
                return self._build_unreachable(UnreachableReason.KEY_CHANGED, "shows another key")
            case FakeFault.FROZEN:
                return TimedOut(self.host.name, deadline_s)
            case FakeFault.LYING:
                return Completed(0, b"", b"", 0.0)

    def _run_scripted(self, argv: tuple[str, ...], stdin: bytes) -> CommandOutcome:
        scripted = _match_longest_prefix(self._machine.commands, argv)
        if scripted is None:
            return Completed(127, b"", f"{argv[0]}: not found\n".encode(), 0.0)
        if isinstance(scripted, Completed | Unreachable | TimedOut):
            return scripted
        return scripted(argv, stdin)

    def _build_unreachable(self, reason: UnreachableReason, detail: str) -> Unreachable:
        return Unreachable(self.host.name, reason, detail)


class FakeChannel:
    """A channel with a scripted peer. If the host is frozen or unreachable, sends succeed but get no reply."""

    def __init__(self, machine: FakeHost, answer: LineHandler) -> None:
        self._machine, self._answer = machine, answer
        self._lock = threading.RLock()
        self._readable = SelectableEvent()
        self._lines: list[str] = []
        self._ended = self._closed = False
        self.sent: list[str] = []

    def fileno(self) -> int:
        """Return a descriptor that is readable while lines are queued or after the peer has closed."""
        return self._readable.fileno()

    def send(self, line: str) -> None:
        """Record the line and queue the answer. Raises ChannelClosed."""
        encode_line(line)
        with self._lock:
            if self._closed or self._ended:
                raise ChannelClosed("the channel is closed")
            self.sent.append(line)
            if self._machine.fault in (FakeFault.NONE, FakeFault.LYING):
                self.push_lines(*self._answer(line))

    def receive(self) -> tuple[str, ...]:
        """Return the queued lines. Raises ChannelClosed after the last one."""
        with self._lock:
            lines, self._lines = tuple(self._lines), []
            if self._closed or (self._ended and not lines):
                raise ChannelClosed("the channel is closed")
            if not self._ended:
                self._readable.clear()
            return lines

    def push_lines(self, *lines: str) -> None:
        """Queue unsolicited lines from the peer."""
        with self._lock:
            self._lines += lines
            if lines:
                self._readable.set()

    def close_peer(self) -> None:
        with self._lock:
            self._ended = True
            self._readable.set()

    def close(self) -> None:
        """Close the channel. Idempotent."""
        with self._lock:
            self._closed = True
            self._readable.close()


class FakeStream:
    """A stream to a scripted port. Each `sendall` is one request."""

    def __init__(self, serve: PortHandler) -> None:
        self._serve = serve
        self._unread = b""

    def settimeout(self, timeout: float | None) -> None:
        """Do nothing: calls never block."""

    def sendall(self, data: bytes) -> None:
        self._unread += self._serve(data)

    def recv(self, size: int) -> bytes:
        data, self._unread = self._unread[:size], self._unread[size:]
        return data

    def close(self) -> None:
        """Do nothing."""


def _match_longest_prefix[Scripted](
    table: Mapping[tuple[str, ...], Scripted], argv: tuple[str, ...]
) -> Scripted | None:
    prefixes = [prefix for prefix in table if argv[: len(prefix)] == prefix]
    return table[max(prefixes, key=len)] if prefixes else None
