"""The Remote backend for the local machine."""

import socket
from collections.abc import Sequence

from stressor.common.concurrency import Deadline
from stressor.model import Host
from stressor.ssh.base import (
    LOOPBACK,
    Channel,
    CommandOutcome,
    SocketStream,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.ssh.command import (
    FileTransferMixin,
    build_outcome,
    explain_start_failure,
    extract_command_output,
    wrap_with_begin_marker,
)
from stressor.ssh.process import PipeChannel, await_begin, kill_child, run_child, start_child


class LocalRemote(FileTransferMixin):
    """Runs commands as child processes, and kills the process group on timeout."""

    def __init__(self, host: Host) -> None:
        self._host = host

    @property
    def host(self) -> Host:
        return self._host

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        """See Remote.run. A missing program gives return code 127, as in a shell."""
        deadline = Deadline.after(deadline_s)
        try:
            result = run_child(wrap_with_begin_marker(self._host, argv), stdin, deadline)
        except OSError as error:
            return self._report_start_failure(error)
        if result.returncode is None:
            return TimedOut(self._host.name, deadline.elapsed_s(), extract_command_output(result.stdout) or b"")
        took_s = deadline.elapsed_s()
        return build_outcome(self._host, result.returncode, result.stdout, result.stderr, took_s)

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel. Closing ends the process's stdin and does not kill it."""
        deadline = Deadline.after(deadline_s)
        try:
            child = start_child(wrap_with_begin_marker(self._host, argv))
        except OSError as error:
            return self._report_start_failure(error)
        startup = await_begin(child, deadline)
        if startup.begun:
            return PipeChannel(child, kill=False)
        kill_child(child)
        if not startup.exited:
            return TimedOut(self._host.name, deadline.elapsed_s())
        return explain_start_failure(self._host, child.returncode or 0, startup.stderr).to_unreachable(self._host)

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward: a plain connection."""
        try:
            raw = socket.create_connection((address, port), timeout=deadline_s)
        except TimeoutError:
            return self._build_unreachable(UnreachableReason.SILENT, f"port {port} does not answer")
        except OSError as error:
            return self._build_unreachable(UnreachableReason.REFUSED, f"port {port}: {error.strerror}")
        return SocketStream(raw, lambda: None)

    def close(self) -> None: ...

    def _report_start_failure(self, error: OSError) -> Unreachable:
        reason = UnreachableReason.SUDO if self._host.become else UnreachableReason.PROTOCOL
        return self._build_unreachable(reason, f"cannot start {error.filename}: {error.strerror}")

    def _build_unreachable(self, reason: UnreachableReason, detail: str) -> Unreachable:
        return Unreachable(self._host.name, reason, detail)
