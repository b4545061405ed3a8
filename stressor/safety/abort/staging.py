"""Runs a kill in two stages on one connection, so that no proof competes with a kill that has not been sent.

The host kills, prints KILL_SENT_LINE and waits for a line on stdin before it starts its proof. It also starts if the
connection closes or after PROOF_WAIT_S, so this process can delay a proof but never prevent one.
"""

import contextlib
import select
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager

from stressor.access.ssh.base import (
    Channel,
    CommandOutcome,
    Completed,
    Remote,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.access.ssh.command import OUTPUT_LIMIT_BYTES
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import ChannelClosed
from stressor.safety.abort.first_logins import FirstLogins
from stressor.safety.abort.scan_deadline import ScanDeadline

KILL_SENT_LINE = "! kill-sent"
PROOF_WAIT_S = 20.0
"""Must match `kill_before_proof` in guard/kill.sh."""
KILL_WAIT_S = 2.0
"""A host that needs longer for its first scan joins the queue for proofs anyway. It finishes that scan first."""
MIN_QUIET_S = 0.1
MIN_PROOFS = 8
"""The concurrent proofs at the start. Two cores finish this many within a second or two."""
SLOW_PROOF_S = 1.0
"""A proof takes about 0.4 s on an idle host."""
STUCK_PROOF_S = 2.0
"""After this long a proof is waiting for survivors or a frozen host, and no longer counts against the limit."""


class ProofQueue:
    """Admits proofs once the kills are sent. The limit rises with each fast proof and falls with each slow one.

    Proofs start when every host has killed or failed, or when none has done so for as long as a login takes: the rest
    are then unresponsive. `on_start` receives the number of hosts that have killed by then. Hosts that `first_logins`
    holds back are not unresponsive.
    """

    def __init__(
        self,
        hosts: Collection[str],
        get_login_s: Callable[[], float],
        on_start: Callable[[int], None],
        first_logins: FirstLogins | None = None,
    ) -> None:
        self.first_logins = first_logins or FirstLogins()
        self._pending, self._get_login_s, self._on_start = set(hosts), get_login_s, on_start
        self._killed: set[str] = set()
        self._changed = threading.Condition()
        self._last_progress_s = time.monotonic()
        self._has_started = False
        self._limit = MIN_PROOFS
        self._started_s: dict[object, float] = {}

    def list_killed_hosts(self) -> frozenset[str]:
        """Return the hosts that have reported their kill. That is not proof."""
        with self._changed:
            return frozenset(self._killed)

    def stop_waiting_for(self, host: str) -> None:
        """Let proofs start without this host's kill."""
        self.first_logins.record_answer(host)
        with self._changed:
            self._pending.discard(host)
            self._changed.notify()

    @contextlib.contextmanager
    def hold_turn(self, host: str, has_killed: bool = True) -> Iterator[None]:
        """Record the host's kill, if it has reported one, and wait at most PROOF_WAIT_S for its turn."""
        token = object()
        with self._changed:
            self._pending.discard(host)
            if has_killed:
                self._killed.add(host)
            self._last_progress_s = time.monotonic()
            self._wait_for_turn(self._last_progress_s + PROOF_WAIT_S)
            self._started_s[token] = time.monotonic()
            self._changed.notify()
        try:
            yield
        finally:
            with self._changed:
                is_fast = time.monotonic() - self._started_s.pop(token) < SLOW_PROOF_S
                self._limit = max(MIN_PROOFS, self._limit + (1 if is_fast else -1))
                self._changed.notify()

    def _wait_for_turn(self, until_s: float) -> None:
        while (wait_s := min(self._compute_wait_s(), until_s - time.monotonic())) > 0:
            self._changed.wait(wait_s)
        if not self._has_started:
            self._has_started = True
            self._on_start(len(self._killed))

    def _compute_wait_s(self) -> float:
        now_s = time.monotonic()
        if self._pending and not self._has_started:
            quiet_s = max(MIN_QUIET_S, self._get_login_s())
            return max(self._last_progress_s + quiet_s, self.first_logins.get_first_kill_due_s()) - now_s
        ends_s = sorted(started_s + STUCK_PROOF_S for started_s in self._started_s.values())
        return 0.0 if len(ends_s) < self._limit else ends_s[-self._limit] - now_s


def run_staged_kill(
    remote: Remote,
    argv: Sequence[str],
    deadline_s: float,
    hold_turn: Callable[[bool], AbstractContextManager[object]],
    on_progress: Callable[[], None] = lambda: None,
    on_first_stage: Callable[[bytes], None] = lambda _output: None,
    on_login: Callable[[], None] = lambda: None,
) -> CommandOutcome:
    """Run a staged kill command. Waiting in `hold_turn`, or for a scan that advances, extends `deadline_s`."""
    deadline = Deadline.after(deadline_s)
    channel = remote.open_channel(argv, deadline_s=deadline_s)
    if isinstance(channel, Unreachable | TimedOut):
        return channel
    with contextlib.closing(channel):
        on_login()
        reader = _OutputReader(channel)
        has_killed = reader.read_until(Deadline.after(min(KILL_WAIT_S, deadline.remaining_s())), KILL_SENT_LINE)
        on_first_stage(bytes(reader.output))
        remaining_s = deadline.remaining_s()
        # A slow host may share its CPUs with others that have yet to kill, so its proof waits too.
        with hold_turn(has_killed) if has_killed or reader.close_reason is None else contextlib.nullcontext():
            # A host that could not wait has closed the channel. Its proof is still there to be read.
            with contextlib.suppress(ChannelClosed):
                channel.send("prove")
            reader.read_until(ScanDeadline(remaining_s, on_progress))
    if reader.close_reason is None:
        return TimedOut(remote.host.name, deadline_s, bytes(reader.output))
    # A host that began to answer is unverified, not unreachable: only an unreachable one may be fenced.
    if not any(line.startswith(b"! ") for line in reader.output.splitlines()):
        return Unreachable(remote.host.name, UnreachableReason.LOST, f"no proof: {reader.close_reason}")
    # A channel has no exit status. Only the output is evidence (I5).
    return Completed(0, bytes(reader.output), b"", deadline.elapsed_s())


class _OutputReader:
    """Collects a channel's lines."""

    def __init__(self, channel: Channel) -> None:
        self.output = bytearray()
        self.close_reason: str | None = None
        self._channel = channel
        self._poller = select.poll()
        self._poller.register(channel.fileno(), select.POLLIN)

    def read_until(self, deadline: Deadline, wanted: str | None = None) -> bool:
        """Return True once the line `wanted` arrives, or False at the end of the output or the deadline."""
        while self.close_reason is None and not deadline.is_expired():
            self._poller.poll(deadline.remaining_s() * 1000)
            try:
                lines = self._channel.receive()
            except ChannelClosed as error:
                self.close_reason = str(error)
                break
            if len(self.output) < OUTPUT_LIMIT_BYTES:
                self.output += "".join(f"{line}\n" for line in lines).encode()
            deadline.observe_output(self.output)
            if wanted in lines:
                return True
        return False
