"""The Remote backend that uses paramiko: one shared connection per host, plus one per long-running channel.

A call that times out retires the shared connection, which closes once the other calls on it have finished.
"""

import contextlib
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import TypeVar

import paramiko

from stressor.model import Host, Route
from stressor.remote.base import (
    LOOPBACK,
    Channel,
    Outcome,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.remote.command import (
    FilesByRun,
    command_line,
    completed,
    not_begun,
    own_output,
)
from stressor.remote.deadline import Attempt, Deadline, Overrun
from stressor.remote.fault import Fault, hops, require_literals
from stressor.remote.gate import Gated, at_once
from stressor.remote.paramiko_channel import Broken, ParamikoChannel, ParamikoStream, Session
from stressor.remote.paramiko_dial import Keys, Link, Seat, dial, load_keys
from stressor.remote.trust import Trust, required_trust

T = TypeVar("T")

_SESSIONS = 8
"""Concurrent sessions per connection. sshd's MaxSessions defaults to 10."""

_RETRIED = frozenset({UnreachableReason.LOST, UnreachableReason.SILENT})


class _Secrets:
    """The private keys and trusted host keys of a route, read from disk once."""

    def __init__(self, route: Route) -> None:
        chain = hops(route)
        require_literals(hop.address for hop in chain)
        self.trusts: tuple[Trust, ...] = tuple(required_trust(hop) for hop in chain)
        self.keys: Keys = load_keys(route)


class ParamikoRemote(FilesByRun, Gated):
    """A Remote that uses paramiko. Thread-safe."""

    def __init__(self, host: Host, route: Route) -> None:
        self._host, self._route = host, route
        self.turn = at_once
        self._state = threading.Lock()
        self._dialling = threading.Lock()
        self._sessions = threading.BoundedSemaphore(_SESSIONS)
        self._secrets: _Secrets | None = None
        self._link: Link | None = None
        self._retired: list[Link] = []

    @property
    def host(self) -> Host:
        return self._host

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> Outcome:
        """See Remote.run. A command killed by a signal gives return code 255, as with ssh."""
        command, deadline = command_line(self._host, argv), Deadline.after(deadline_s)
        seat = Seat()
        attempt = Attempt(lambda: self._run(command, stdin, deadline, seat))
        try:
            return attempt.wait(deadline)
        except Fault as fault:
            return fault.at(self._host)
        except Overrun:
            self._abandon(seat)
            return TimedOut(self._host.name, deadline.took_s())

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel. Returns once the process has started."""
        command, deadline = command_line(self._host, argv), Deadline.after(deadline_s)
        link = Link()
        attempt = Attempt(lambda: self._open_channel(command, link, deadline), _discard)
        try:
            return attempt.wait(deadline)
        except Fault as fault:
            link.close()
            return fault.at(self._host)
        except Overrun:
            link.close()
            return TimedOut(self._host.name, deadline.took_s())

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward."""
        deadline, seat = Deadline.after(deadline_s), Seat()
        attempt = Attempt(lambda: self._forward(address, port, deadline, seat), ParamikoStream.close)
        try:
            return attempt.wait(deadline)
        except Fault as fault:
            return fault.at(self._host)
        except Overrun:
            self._abandon(seat)
            return TimedOut(self._host.name, deadline.took_s())

    def close(self) -> None:
        """Close the connection even if it is in use. The next call reconnects."""
        with self._state:
            links, self._link, self._retired = [*self._retired, self._link], None, []
        for link in links:
            if link is not None:
                link.close()

    def _abandon(self, seat: Seat) -> None:
        """Retire the connection of a call stuck in paramiko. Closing it, once other calls finish, frees the thread."""
        link = seat.link
        if link is not None:
            self._drop(link)
        seat.leave()

    def _run(self, command: str, stdin: bytes, deadline: Deadline, seat: Seat) -> Outcome:
        if not self._sessions.acquire(timeout=deadline.remaining_s()):
            raise Fault(UnreachableReason.SILENT, f"{_SESSIONS} sessions are still busy")
        try:
            channel = self._opened(Link.session, deadline, seat)
            try:
                return self._converse(channel, command, stdin, deadline)
            finally:
                with contextlib.suppress(*Broken):
                    channel.close()
        finally:
            seat.leave()
            self._sessions.release()

    def _converse(self, channel: paramiko.Channel, command: str, stdin: bytes, deadline: Deadline) -> Outcome:
        session = Session(channel, deadline)
        session.execute(command)
        said = session.finish(stdin)
        took_s = deadline.took_s()
        if said.returncode is None:
            return TimedOut(self._host.name, took_s, own_output(said.stdout) or b"")
        return completed(self._host, said.returncode, said.stdout, said.stderr, took_s)

    def _open_channel(self, command: str, link: Link, deadline: Deadline) -> ParamikoChannel | TimedOut:
        self._dial(link, deadline)
        channel = link.session(deadline.remaining_s(), armed=True)
        session = Session(channel, deadline)
        session.execute(command)
        if session.begins():
            link.rest()
            return ParamikoChannel(link, channel)
        returncode = session.returncode()
        link.close()
        channel.close()
        if returncode is None:
            return TimedOut(self._host.name, deadline.took_s())
        raise not_begun(self._host, returncode, session.err.raw())

    def _forward(self, address: str, port: int, deadline: Deadline, seat: Seat) -> ParamikoStream:
        def direct(link: Link, timeout_s: float) -> paramiko.Channel:
            return link.direct(address, port, timeout_s)

        try:
            return ParamikoStream(self._opened(direct, deadline, seat), seat.leave)
        except BaseException:
            seat.leave()
            raise

    def _opened(
        self, open_: Callable[[Link, float], paramiko.Channel], deadline: Deadline, seat: Seat
    ) -> paramiko.Channel:
        """Open a channel on the shared connection.

        A reused connection that is dead, or silent for half of the remaining time, is replaced once. No command has
        been sent at that point.
        """
        link, fresh = self._linked(deadline, seat)
        remaining_s = deadline.remaining_s()
        try:
            return open_(link, remaining_s if fresh else remaining_s / 2)
        except Fault as fault:
            if fault.reason not in _RETRIED:
                raise
            self._drop(link)
            if fresh:
                raise
        link, _ = self._linked(deadline, seat)
        return open_(link, deadline.remaining_s())

    def _linked(self, deadline: Deadline, seat: Seat) -> tuple[Link, bool]:
        if not self._dialling.acquire(timeout=deadline.remaining_s()):
            raise Fault(UnreachableReason.SILENT, "another call is still logging in")
        try:
            link = self._link
            if link is not None and link.alive():
                seat.take(link)
                return link, False
            return self._relink(deadline, seat), True
        finally:
            self._dialling.release()

    def _relink(self, deadline: Deadline, seat: Seat) -> Link:
        link = Link()
        seat.take(link)
        with self._state:
            gone, self._link = self._link, link
        if gone is not None:
            gone.close()
        try:
            self._dial(link, deadline)
        except Fault:
            self._drop(link)
            raise
        return link

    def _drop(self, link: Link) -> None:
        """Stop using the connection for new calls. Running sessions continue, because the host may only be busy."""
        with self._state:
            if self._link is link:
                self._link = None
            self._retired = [one for one in self._retired if one.alive()] + [link]
        link.retire()

    def _dial(self, link: Link, deadline: Deadline) -> None:
        with self._state:
            secrets = self._secrets
        if secrets is None:
            secrets = _Secrets(self._route)
            with self._state:
                self._secrets = secrets
        with ExitStack() as stack:
            self._take_turn(stack, self._route, deadline)
            dial(self._route, link, secrets.trusts, secrets.keys, deadline)


def _discard(late: ParamikoChannel | TimedOut) -> None:
    if isinstance(late, ParamikoChannel):
        late.close()
