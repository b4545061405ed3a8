"""The Remote backend for the local machine."""

import socket
from collections.abc import Callable, Sequence

from stressor.access.ssh.base import (
    LOOPBACK,
    Channel,
    CommandOutcome,
    CommandStream,
    SocketStream,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.access.ssh.command import (
    FileTransferMixin,
    build_outcome,
    explain_start_failure,
    wrap_with_begin_marker,
)
from stressor.access.ssh.process import (
    ChildProcess,
    PipeChannel,
    PipeStream,
    await_begin,
    kill_child,
    run_child,
    start_child,
)
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Host


class LocalRemote(FileTransferMixin):
    """Runs commands as child processes, and kills the process group on timeout."""

    def __init__(self, host: Host) -> None:
        self.host = host

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        """See Remote.run. A missing program gives return code 127, as in a shell."""
        return self.run_until(argv, Deadline.after(deadline_s), stdin)

    def run_until(self, argv: Sequence[str], deadline: Deadline, stdin: bytes = b"") -> CommandOutcome:
        """See OutputReporting."""
        try:
            result = run_child(wrap_with_begin_marker(self.host, argv), stdin, deadline)
        except OSError as error:
            return self._report_start_failure(error)
        return build_outcome(self.host, result, deadline.elapsed_s())

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel. Closing ends the process's stdin and does not kill it."""
        return self._start_command(argv, deadline_s, lambda child, _stderr: PipeChannel(child, kill=False))

    def open_stream(self, argv: Sequence[str], *, silence_s: float) -> CommandStream | Unreachable | TimedOut:
        """See Remote.open_stream."""
        return self._start_command(argv, silence_s, lambda child, stderr: PipeStream(child, stderr, silence_s))

    def _start_command[T](
        self, argv: Sequence[str], deadline_s: float, wrap: Callable[[ChildProcess, bytes], T]
    ) -> T | Unreachable | TimedOut:
        deadline = Deadline.after(deadline_s)
        try:
            child = start_child(wrap_with_begin_marker(self.host, argv))
        except OSError as error:
            return self._report_start_failure(error)
        startup = await_begin(child, deadline)
        if startup.begun:
            return wrap(child, startup.stderr)
        kill_child(child)
        if not startup.exited:
            return TimedOut(self.host.name, deadline.elapsed_s())
        return explain_start_failure(self.host, child.returncode or 0, startup.stderr).to_unreachable(self.host)

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward: a plain connection."""
        try:
            raw = socket.create_connection((address, port), timeout=deadline_s)
        except TimeoutError:
            return Unreachable(self.host.name, UnreachableReason.SILENT, f"port {port} does not answer")
        except OSError as error:
            return Unreachable(self.host.name, UnreachableReason.REFUSED, f"port {port}: {error.strerror}")
        return SocketStream(raw, lambda: None)

    def close(self) -> None: ...

    def _report_start_failure(self, error: OSError) -> Unreachable:
        reason = UnreachableReason.SUDO if self.host.become else UnreachableReason.PROTOCOL
        return Unreachable(self.host.name, reason, f"cannot start {error.filename}: {error.strerror}")
