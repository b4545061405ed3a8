"""Kills and guards choose and record their transport in `ssh.routing`. All other callers use this fallback, so that one
unsupported cipher does not end a test."""

import threading
from collections.abc import Callable, Sequence

from stressor.model import Host
from stressor.remote.base import (
    LOOPBACK,
    Channel,
    CommandOutcome,
    Remote,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.remote.command import FileTransferMixin
from stressor.remote.deadline import Deadline
from stressor.remote.gate import HandshakeLimited, grant_slot_immediately

FALLBACK_REASONS = frozenset({UnreachableReason.AUTH, UnreachableReason.PROTOCOL, UnreachableReason.LOST})
"""Failures that OpenSSH may avoid: hardware keys, ciphers or key exchanges that paramiko lacks, and banner errors
(which paramiko reports as a lost connection)."""


_PROBE_COMMAND = ("true",)


class FallbackRemote(FileTransferMixin, HandshakeLimited):
    """Uses `first`, or `second` if only that one can log in.

    The choice is made by running `true`, so a real command never runs twice. If the first command is `true` (to time a
    login), that result is reused. If both logins are refused, `first` is kept, to avoid more failed logins.
    """

    def __init__(self, host: Host, first: Remote, second: Callable[[], Remote]) -> None:
        self._host, self._first, self._second = host, first, second
        self.handshake_slot = grant_slot_immediately
        self._selection_lock = threading.Lock()
        self._selected: Remote | None = None
        self._probe_outcome: CommandOutcome | None = None

    @property
    def host(self) -> Host:
        return self._host

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        """See Remote.run."""
        deadline = Deadline.after(deadline_s)
        remote = self._get_backend(deadline)
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        probe_outcome, self._probe_outcome = self._probe_outcome, None
        if probe_outcome is not None and tuple(argv) == _PROBE_COMMAND:
            return probe_outcome
        return remote.run(argv, deadline_s=deadline.remaining_s(), stdin=stdin)

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel."""
        deadline = Deadline.after(deadline_s)
        remote = self._get_backend(deadline)
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        return remote.open_channel(argv, deadline_s=deadline.remaining_s())

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward."""
        deadline = Deadline.after(deadline_s)
        remote = self._get_backend(deadline)
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        return remote.forward(port, deadline_s=deadline.remaining_s(), address=address)

    def close(self) -> None:
        """See Remote.close."""
        selected = self._selected
        self._first.close()
        if selected is not None and selected is not self._first:
            selected.close()

    def _get_backend(self, deadline: Deadline) -> Remote | Unreachable | TimedOut:
        if self._selected is not None:
            return self._selected
        if not self._selection_lock.acquire(timeout=deadline.remaining_s()):
            detail = "another call is still logging in"
            return Unreachable(self._host.name, UnreachableReason.SILENT, detail)
        try:
            return self._selected or self._select_backend(deadline)
        finally:
            self._selection_lock.release()

    def _select_backend(self, deadline: Deadline) -> Remote | Unreachable | TimedOut:
        self._share_handshake_limit(self._first)
        first_outcome = self._first.run(_PROBE_COMMAND, deadline_s=deadline.remaining_s())
        if isinstance(first_outcome, Unreachable) and first_outcome.reason in FALLBACK_REASONS:
            return self._fall_back(first_outcome, deadline)
        if isinstance(first_outcome, Unreachable | TimedOut):
            return first_outcome
        self._selected, self._probe_outcome = self._first, first_outcome
        return self._first

    def _fall_back(self, first_outcome: Unreachable, deadline: Deadline) -> Remote | Unreachable:
        second = self._second()
        self._share_handshake_limit(second)
        probe_outcome = second.run(_PROBE_COMMAND, deadline_s=deadline.remaining_s())
        if isinstance(probe_outcome, Unreachable | TimedOut):
            second.close()
            if first_outcome.reason is not UnreachableReason.LOST:
                self._selected = self._first
            return first_outcome
        self._first.close()
        self._selected, self._probe_outcome = second, probe_outcome
        return second

    def _share_handshake_limit(self, remote: Remote) -> None:
        if isinstance(remote, HandshakeLimited):
            remote.handshake_slot = self.handshake_slot
