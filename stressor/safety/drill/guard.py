"""A single guard on its own channel, driven synchronously by a drill."""

import selectors
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from stressor.access.ssh.base import Channel, Remote, TimedOut, Unreachable
from stressor.base.common.clock import Clock
from stressor.base.errors import ChannelClosed
from stressor.base.model.outcomes import PROVEN, HostProof, Survivor
from stressor.safety.guard import protocol
from stressor.safety.guard.pool import ARM_DEADLINE_S
from stressor.safety.guard.script import SCAN_LIMIT_S, build_guard_command

SCAN_WAIT_S = SCAN_LIMIT_S / 2
"""Time for one scan on a full node. The guard's limit covers two."""
DETECT_TIMEOUT_S = SCAN_WAIT_S
RESCAN_INTERVAL_S = 2.0
HEARTBEAT_TIMEOUT_S = 60.0
"""Drills send no heartbeats, and only the mechanism under test may trip the guard."""


class NotTestedError(Exception):
    """A mechanism could not be tested, so it is unknown whether it works."""


@dataclass(slots=True)
class DrillGuard:
    """An armed guard. `facts` come from its acknowledgement; `deadline_s` is on the local clock."""

    host: str
    channel: Channel
    clock: Clock
    deadline_s: float
    facts: tuple[str, ...] = ()
    tripped: str | None = None
    _sequence: int = 1
    _inbox: deque[protocol.GuardMessage] = field(default_factory=deque)

    def send_command(self, command: str) -> None:
        """Raises NotTestedError if the channel is closed."""
        self._sequence += 1
        try:
            self.channel.send(f"{self._sequence} {command}")
        except ChannelClosed as error:
            raise NotTestedError(f"the guard was lost: {error}") from error

    def wait_for_canary(self, wait_s: float = DETECT_TIMEOUT_S) -> None:
        """Wait until the guard sees a process of its run. Raises NotTestedError on timeout."""
        until_s = self.clock.now_s() + wait_s
        while self.clock.now_s() < until_s:
            self.send_command("watch")
            for message in self.read_messages(min(until_s, self.clock.now_s() + RESCAN_INTERVAL_S)):
                if isinstance(message, protocol.WatchReport) and (message.processes or 0) > 0:
                    return
        raise NotTestedError("the guard did not see the canary")

    def wait_for_proof(self, until_s: float) -> HostProof | None:
        """Return the first proof of death, or else the last report before `until_s`, if any."""
        survivors: list[Survivor] = []
        last = None
        for message in self.read_messages(until_s):
            if isinstance(message, protocol.SurvivorLine):
                survivors.append(message.survivor)
            if isinstance(message, protocol.ProofLine):
                last = protocol.build_host_proof(self.host, message, tuple(survivors))
                survivors = []
                if last.state in PROVEN:
                    break
        return last

    def read_messages(self, until_s: float) -> Iterator[protocol.GuardMessage]:
        """Yield messages until `until_s` or channel close, always including buffered ones. Unread messages stay
        queued."""
        with selectors.DefaultSelector() as selector:
            selector.register(self.channel.fileno(), selectors.EVENT_READ)
            expired = False
            while not expired:
                remaining_s = until_s - self.clock.now_s()
                expired = remaining_s <= 0
                if not self._inbox and selector.select(max(0.0, remaining_s)):
                    try:
                        self._parse_lines(self.channel.receive())
                    except ChannelClosed:
                        return
                while self._inbox:
                    yield self._inbox.popleft()

    def _parse_lines(self, lines: tuple[str, ...]) -> None:
        for message in map(protocol.parse_guard_line, lines):
            if isinstance(message, protocol.Tripped):
                self.tripped = message.reason
            self._inbox.append(message)

    def quit(self) -> None:
        """Ask the guard to exit, ignoring a closed channel."""
        with suppress(NotTestedError):
            self.send_command("quit")


def arm_drill_guard(
    remote: Remote, run: str, lifetime_s: float, holder: str, clock: Clock, wait_s: float
) -> DrillGuard:
    """Start a guard and arm it for `lifetime_s`. Raises NotTestedError."""
    channel = remote.open_channel(build_guard_command(), deadline_s=ARM_DEADLINE_S)
    if isinstance(channel, Unreachable):
        raise NotTestedError(f"no guard: {channel.reason}: {channel.detail}")
    if isinstance(channel, TimedOut):
        raise NotTestedError(f"no guard within {channel.after_s:.0f} s")
    began_s = clock.now_s()
    guard = DrillGuard(remote.host.name, channel, clock, began_s + lifetime_s)
    try:
        channel.send(f"1 arm {run} {lifetime_s:.0f} {HEARTBEAT_TIMEOUT_S:.0f} {holder}")
        guard.facts = _wait_until_armed(guard, began_s + wait_s)
    except ChannelClosed as error:
        raise NotTestedError(f"the guard was lost: {error}") from error
    except NotTestedError:
        channel.close()
        raise
    return guard


def _wait_until_armed(guard: DrillGuard, until_s: float) -> tuple[str, ...]:
    for message in guard.read_messages(until_s):
        if isinstance(message, protocol.Ack) and message.command == "arm":
            return message.facts
        if isinstance(message, protocol.GuardRefusal) and message.command == "arm":
            raise NotTestedError(f"the guard refused: {message.reason}")
    raise NotTestedError("the guard did not arm in time")
