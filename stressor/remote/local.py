"""The Remote backend for the local machine."""

import socket
from collections.abc import Sequence

from stressor.model import Host
from stressor.remote.base import (
    LOOPBACK,
    Channel,
    Outcome,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.remote.child import PipeChannel, await_begin, end, run_child, start
from stressor.remote.command import FilesByRun, begun, completed, not_begun, own_output
from stressor.remote.deadline import Deadline
from stressor.remote.streams import SocketStream


class LocalRemote(FilesByRun):
    """Runs commands as child processes, and kills the process group on timeout."""

    def __init__(self, host: Host) -> None:
        self._host = host

    @property
    def host(self) -> Host:
        return self._host

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> Outcome:
        """See Remote.run. A missing program gives return code 127, as in a shell."""
        deadline = Deadline.after(deadline_s)
        try:
            ended = run_child(begun(self._host, argv), stdin, deadline)
        except OSError as error:
            return self._unstartable(error)
        if ended.returncode is None:
            return TimedOut(self._host.name, deadline.took_s(), own_output(ended.stdout) or b"")
        took_s = deadline.took_s()
        return completed(self._host, ended.returncode, ended.stdout, ended.stderr, took_s)

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel. Closing ends the process's stdin and does not kill it."""
        deadline = Deadline.after(deadline_s)
        try:
            child = start(begun(self._host, argv))
        except OSError as error:
            return self._unstartable(error)
        first = await_begin(child, deadline)
        if first.begun:
            return PipeChannel(child, kill=False)
        end(child)
        if not first.exited:
            return TimedOut(self._host.name, deadline.took_s())
        return not_begun(self._host, child.returncode or 0, first.stderr).at(self._host)

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward: a plain connection."""
        try:
            raw = socket.create_connection((address, port), timeout=deadline_s)
        except TimeoutError:
            return self._unreachable(UnreachableReason.SILENT, f"port {port} does not answer")
        except OSError as error:
            return self._unreachable(UnreachableReason.REFUSED, f"port {port}: {error.strerror}")
        return SocketStream(raw, lambda: None)

    def close(self) -> None: ...

    def _unstartable(self, error: OSError) -> Unreachable:
        reason = UnreachableReason.SUDO if self._host.become else UnreachableReason.PROTOCOL
        return self._unreachable(reason, f"cannot start {error.filename}: {error.strerror}")

    def _unreachable(self, reason: UnreachableReason, detail: str) -> Unreachable:
        return Unreachable(self._host.name, reason, detail)
