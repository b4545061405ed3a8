"""The Remote backend that uses paramiko: one shared connection per host, plus one per long-running channel.

A call that times out retires the shared connection, which closes once the other calls on it have finished.
"""

import contextlib
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack

import paramiko

from stressor.access.ssh.base import (
    LOOPBACK,
    MAX_SESSIONS,
    Channel,
    CommandOutcome,
    CommandStream,
    SshError,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
    hold_lock,
    list_hops,
    require_usable_addresses,
)
from stressor.access.ssh.command import (
    BEGIN,
    FileTransferMixin,
    build_outcome,
    explain_start_failure,
    format_remote_command,
)
from stressor.access.ssh.handshake_limit import HandshakeLimited, grant_slot_immediately
from stressor.access.ssh.host_keys import TrustedKeys, require_trusted_keys
from stressor.access.ssh.paramiko_channel import ParamikoChannel, ParamikoCommandStream, ParamikoSession, ParamikoStream
from stressor.access.ssh.paramiko_connection import (
    PARAMIKO_ERRORS,
    ConnectionLease,
    ParamikoConnection,
    connect_route,
)
from stressor.access.ssh.paramiko_keys import PrivateKeys, load_keys
from stressor.base.common.concurrency import Deadline, DeadlineExceeded, TimedCall
from stressor.base.model.hosts import Host, Route

_RETRYABLE_REASONS = frozenset({UnreachableReason.LOST, UnreachableReason.SILENT})


class _Credentials:
    """The private keys and trusted host keys of a route, read from disk once."""

    def __init__(self, route: Route) -> None:
        chain = list_hops(route)
        require_usable_addresses(chain)
        self.trusts: tuple[TrustedKeys, ...] = tuple(require_trusted_keys(hop) for hop in chain)
        self.keys: PrivateKeys = load_keys(route)


class ParamikoRemote(FileTransferMixin, HandshakeLimited):
    """A Remote that uses paramiko. Thread-safe."""

    def __init__(self, host: Host, route: Route) -> None:
        self.host, self._route = host, route
        self.handshake_slot = grant_slot_immediately
        self._state_lock = threading.Lock()
        self._connect_lock = threading.Lock()
        self._sessions = threading.BoundedSemaphore(MAX_SESSIONS)
        self._credentials: _Credentials | None = None
        self._connection: ParamikoConnection | None = None
        self._retired: list[ParamikoConnection] = []

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        """See Remote.run. A command killed by a signal gives return code 255, as with ssh."""
        return self.run_until(argv, Deadline.after(deadline_s), stdin)

    def run_until(self, argv: Sequence[str], deadline: Deadline, stdin: bytes = b"") -> CommandOutcome:
        """See OutputReporting."""
        command = format_remote_command(self.host, argv)
        lease = ConnectionLease()
        return self._wait_for_call(
            TimedCall(lambda: self._run_in_session(command, stdin, deadline, lease)), deadline, lease
        )

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel. Returns once the process has started."""
        command, deadline = format_remote_command(self.host, argv), Deadline.after(deadline_s)
        connection = ParamikoConnection()
        attempt = TimedCall(lambda: self._open_channel(command, connection, deadline), _close_late_channel)
        try:
            return attempt.wait(deadline)
        except SshError as error:
            connection.close()
            return error.to_unreachable(self.host)
        except DeadlineExceeded:
            connection.close()
            return TimedOut(self.host.name, deadline.elapsed_s())

    def open_stream(self, argv: Sequence[str], *, silence_s: float) -> CommandStream | Unreachable | TimedOut:
        """See Remote.open_stream."""
        command = format_remote_command(self.host, argv)
        deadline, lease = Deadline.after(silence_s), ConnectionLease()
        call = TimedCall(lambda: self._open_stream(command, silence_s, deadline, lease), ParamikoCommandStream.close)
        return self._wait_for_call(call, deadline, lease)

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward."""
        deadline, lease = Deadline.after(deadline_s), ConnectionLease()
        call = TimedCall(lambda: self._open_forward(address, port, deadline, lease), ParamikoStream.close)
        return self._wait_for_call(call, deadline, lease)

    def close(self) -> None:
        """Close the connection even if it is in use. The next call reconnects."""
        with self._state_lock:
            connections, self._connection, self._retired = [*self._retired, self._connection], None, []
        for connection in connections:
            if connection is not None:
                connection.close()

    def _wait_for_call[T](
        self, call: TimedCall[T], deadline: Deadline, lease: ConnectionLease
    ) -> T | Unreachable | TimedOut:
        """Wait for a call on the shared connection."""
        try:
            return call.wait(deadline)
        except SshError as error:
            return error.to_unreachable(self.host)
        except DeadlineExceeded:
            # The call is stuck in paramiko. Closing its connection, once the other calls finish, frees the thread.
            if (connection := lease.connection) is not None:
                self._retire_connection(connection)
            lease.release()
            return TimedOut(self.host.name, deadline.elapsed_s())

    def _run_in_session(self, command: str, stdin: bytes, deadline: Deadline, lease: ConnectionLease) -> CommandOutcome:
        busy = f"{MAX_SESSIONS} sessions are still busy"
        with hold_lock(self._sessions, deadline.remaining_s(), busy), ExitStack() as stack:
            stack.callback(lease.release)
            channel = self._open_shared_channel(ParamikoConnection.open_session, deadline, lease)
            try:
                session = ParamikoSession(channel, deadline)
                session.start_command(command)
                return build_outcome(self.host, session.wait_for_exit(stdin), deadline.elapsed_s())
            finally:
                with contextlib.suppress(*PARAMIKO_ERRORS):
                    channel.close()

    def _open_channel(
        self, command: str, connection: ParamikoConnection, deadline: Deadline
    ) -> ParamikoChannel | TimedOut:
        self._connect_route(connection, deadline)
        channel = connection.open_session(deadline.remaining_s(), armed=True)
        session = ParamikoSession(channel, deadline)
        session.start_command(command)
        if session.wait_for_begin():
            connection.reduce_polling()
            return ParamikoChannel(connection, channel)
        returncode = session.wait_for_status()
        connection.close()
        channel.close()
        # With BEGIN, the command did start, but after the deadline.
        if returncode is None or BEGIN in bytes(session.out):
            return TimedOut(self.host.name, deadline.elapsed_s())
        raise explain_start_failure(self.host, returncode, bytes(session.err))

    def _open_stream(
        self, command: str, silence_s: float, deadline: Deadline, lease: ConnectionLease
    ) -> ParamikoCommandStream:
        with ExitStack() as cleanup:
            cleanup.callback(lease.release)
            channel = self._open_shared_channel(ParamikoConnection.open_stream_session, deadline, lease)
            session = ParamikoSession(channel, deadline)
            session.start_command(command)
            if session.wait_for_begin():
                cleanup.pop_all()
                return ParamikoCommandStream(channel, bytes(session.err), silence_s, lease.release)
            returncode = session.wait_for_status()
            if returncode is None or deadline.is_expired():
                raise DeadlineExceeded
            raise explain_start_failure(self.host, returncode, bytes(session.err))

    def _open_forward(self, address: str, port: int, deadline: Deadline, lease: ConnectionLease) -> ParamikoStream:
        def open_direct(connection: ParamikoConnection, timeout_s: float) -> paramiko.Channel:
            return connection.open_direct(address, port, timeout_s)

        try:
            return ParamikoStream(self._open_shared_channel(open_direct, deadline, lease), lease.release)
        except BaseException:
            lease.release()
            raise

    def _open_shared_channel(
        self,
        open_channel: Callable[[ParamikoConnection, float], paramiko.Channel],
        deadline: Deadline,
        lease: ConnectionLease,
    ) -> paramiko.Channel:
        """Open a channel on the shared connection.

        A reused connection that is dead, or silent for half of the remaining time, is replaced once. No command has
        been sent at that point.
        """
        connection, fresh = self._lease_connection(deadline, lease)
        remaining_s = deadline.remaining_s()
        try:
            return open_channel(connection, remaining_s if fresh else remaining_s / 2)
        except SshError as error:
            if error.reason not in _RETRYABLE_REASONS:
                raise
            self._retire_connection(connection)
            if fresh:
                raise
        connection, _ = self._lease_connection(deadline, lease)
        return open_channel(connection, deadline.remaining_s())

    def _lease_connection(self, deadline: Deadline, lease: ConnectionLease) -> tuple[ParamikoConnection, bool]:
        with hold_lock(self._connect_lock, deadline.remaining_s(), "another call is still logging in"):
            connection = self._connection
            if connection is not None and connection.is_alive():
                lease.acquire(connection)
                return connection, False
            return self._reconnect(deadline, lease), True

    def _reconnect(self, deadline: Deadline, lease: ConnectionLease) -> ParamikoConnection:
        connection = ParamikoConnection()
        lease.acquire(connection)
        with self._state_lock:
            previous, self._connection = self._connection, connection
        if previous is not None:
            previous.close()
        try:
            self._connect_route(connection, deadline)
        except SshError:
            self._retire_connection(connection)
            raise
        return connection

    def _retire_connection(self, connection: ParamikoConnection) -> None:
        """Stop using the connection for new calls. Running sessions continue, because the host may only be busy."""
        with self._state_lock:
            if self._connection is connection:
                self._connection = None
            self._retired = [retired for retired in self._retired if retired.is_alive()] + [connection]
        connection.retire()

    def _connect_route(self, connection: ParamikoConnection, deadline: Deadline) -> None:
        with self._state_lock:
            credentials = self._credentials
        if credentials is None:
            credentials = _Credentials(self._route)
            with self._state_lock:
                self._credentials = credentials
        with ExitStack() as stack:
            self._acquire_slot(stack, self._route, deadline)
            connect_route(self._route, connection, credentials.trusts, credentials.keys, deadline)


def _close_late_channel(result: ParamikoChannel | TimedOut) -> None:
    if isinstance(result, ParamikoChannel):
        result.close()
