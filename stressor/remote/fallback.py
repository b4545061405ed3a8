"""Kills and guards choose and record their transport in `ssh.routing`. All other callers use this fallback, so that one
unsupported cipher does not end a test."""

import threading
from collections.abc import Callable, Sequence

from stressor.model import Host
from stressor.remote.base import (
    LOOPBACK,
    Channel,
    Outcome,
    Remote,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.remote.command import FilesByRun
from stressor.remote.deadline import Deadline
from stressor.remote.gate import Gated, at_once

FALLS_BACK = frozenset({UnreachableReason.AUTH, UnreachableReason.PROTOCOL, UnreachableReason.LOST})
"""Failures that OpenSSH may avoid: hardware keys, ciphers or key exchanges that paramiko lacks, and banner errors
(which paramiko reports as a lost connection)."""


_SETTLED_BY = ("true",)


class FallbackRemote(FilesByRun, Gated):
    """Uses `first`, or `second` if only that one can log in.

    The choice is made by running `true`, so a real command never runs twice. If the first command is `true` (to time a
    login), that result is reused. If both logins are refused, `first` is kept, to avoid more failed logins.
    """

    def __init__(self, host: Host, first: Remote, second: Callable[[], Remote]) -> None:
        self._host, self._first, self._second = host, first, second
        self.turn = at_once
        self._settling = threading.Lock()
        self._settled: Remote | None = None
        self._answer: Outcome | None = None

    @property
    def host(self) -> Host:
        return self._host

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> Outcome:
        """See Remote.run."""
        deadline = Deadline.after(deadline_s)
        remote = self._remote(deadline)
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        answer, self._answer = self._answer, None
        if answer is not None and tuple(argv) == _SETTLED_BY:
            return answer
        return remote.run(argv, deadline_s=deadline.remaining_s(), stdin=stdin)

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel."""
        deadline = Deadline.after(deadline_s)
        remote = self._remote(deadline)
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        return remote.open_channel(argv, deadline_s=deadline.remaining_s())

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward."""
        deadline = Deadline.after(deadline_s)
        remote = self._remote(deadline)
        if isinstance(remote, Unreachable | TimedOut):
            return remote
        return remote.forward(port, deadline_s=deadline.remaining_s(), address=address)

    def close(self) -> None:
        """See Remote.close."""
        settled = self._settled
        self._first.close()
        if settled is not None and settled is not self._first:
            settled.close()

    def _remote(self, deadline: Deadline) -> Remote | Unreachable | TimedOut:
        if self._settled is not None:
            return self._settled
        if not self._settling.acquire(timeout=deadline.remaining_s()):
            detail = "another call is still logging in"
            return Unreachable(self._host.name, UnreachableReason.SILENT, detail)
        try:
            return self._settled or self._settle(deadline)
        finally:
            self._settling.release()

    def _settle(self, deadline: Deadline) -> Remote | Unreachable | TimedOut:
        self._gate(self._first)
        said = self._first.run(_SETTLED_BY, deadline_s=deadline.remaining_s())
        if isinstance(said, Unreachable) and said.reason in FALLS_BACK:
            return self._fall_back(said, deadline)
        if isinstance(said, Unreachable | TimedOut):
            return said
        self._settled, self._answer = self._first, said
        return self._first

    def _fall_back(self, said: Unreachable, deadline: Deadline) -> Remote | Unreachable:
        second = self._second()
        self._gate(second)
        answer = second.run(_SETTLED_BY, deadline_s=deadline.remaining_s())
        if isinstance(answer, Unreachable | TimedOut):
            second.close()
            if said.reason is not UnreachableReason.LOST:
                self._settled = self._first
            return said
        self._first.close()
        self._settled, self._answer = second, answer
        return second

    def _gate(self, remote: Remote) -> None:
        if isinstance(remote, Gated):
            remote.turn = self.turn
