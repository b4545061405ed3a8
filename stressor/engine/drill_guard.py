"""A single guard on its own channel, driven synchronously."""

import selectors
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field

from stressor.engine.clock import Clock
from stressor.engine.fleet import ARM_DEADLINE_S
from stressor.errors import ChannelClosed
from stressor.guard import protocol
from stressor.guard.script import build_guard_command
from stressor.model import PROVEN, HostProof, Survivor
from stressor.remote.base import Channel, Remote, TimedOut, Unreachable

SEE_WAIT_S = 6.0
"""Three scans. A guard answers each within 2 s."""
LOOK_AGAIN_S = 2.0
BEAT_S = 60.0
"""Drills send no heartbeats, and only the mechanism under test may trip the guard."""


class NotTried(Exception):
    """A mechanism could not be tested, so it is unknown whether it works."""


@dataclass(slots=True)
class DrillGuard:
    """An armed guard. `facts` come from its acknowledgement; `deadline_s` is on the local clock."""

    host: str
    channel: Channel
    clock: Clock
    ends_s: float
    facts: tuple[str, ...] = ()
    tripped: str | None = None
    _sequence: int = 1
    _heard: deque[protocol.GuardMessage] = field(default_factory=deque)

    def order(self, words: str) -> None:
        """Raises NotTestedError if the channel is closed."""
        self._sequence += 1
        try:
            self.channel.send(f"{self._sequence} {words}")
        except ChannelClosed as error:
            raise NotTried(f"the guard was lost: {error}") from error

    def see(self, wait_s: float = SEE_WAIT_S) -> None:
        """Wait until the guard sees a process of its run. Raises NotTestedError on timeout."""
        until_s = self.clock.now_s() + wait_s
        while self.clock.now_s() < until_s:
            self.order("watch")
            for message in self.messages(min(until_s, self.clock.now_s() + LOOK_AGAIN_S)):
                if isinstance(message, protocol.WatchReport) and (message.processes or 0) > 0:
                    return
        raise NotTried("the guard did not see the canary")

    def proof(self, until_s: float) -> HostProof | None:
        """Return the first proof of death, or else the last report before `until_s`, if any."""
        survivors: list[Survivor] = []
        last = None
        for message in self.messages(until_s):
            if isinstance(message, protocol.SurvivorLine):
                survivors.append(message.survivor)
            if isinstance(message, protocol.ProofLine):
                last = protocol.build_host_proof(self.host, message, tuple(survivors))
                survivors = []
                if last.state in PROVEN:
                    break
        return last

    def messages(self, until_s: float) -> Iterator[protocol.GuardMessage]:
        """Yield messages until `until_s` or channel close, always including buffered ones. Unread messages stay
        queued."""
        with selectors.DefaultSelector() as selector:
            selector.register(self.channel.fileno(), selectors.EVENT_READ)
            over = False
            while not over:
                left_s = until_s - self.clock.now_s()
                over = left_s <= 0
                if not self._heard and selector.select(max(0.0, left_s)):
                    try:
                        self._hear(self.channel.receive())
                    except ChannelClosed:
                        return
                while self._heard:
                    yield self._heard.popleft()

    def _hear(self, lines: tuple[str, ...]) -> None:
        for message in map(protocol.parse_guard_line, lines):
            if isinstance(message, protocol.Tripped):
                self.tripped = message.reason
            self._heard.append(message)

    def quit(self) -> None:
        """Ask the guard to exit, ignoring a closed channel."""
        try:
            self.order("quit")
        except NotTried:
            return


def arm(remote: Remote, run: str, left_s: float, holder: str, clock: Clock, wait_s: float) -> DrillGuard:
    """Start a guard and arm it for `lifetime_s`. Raises NotTestedError."""
    channel = remote.open_channel(build_guard_command(), deadline_s=ARM_DEADLINE_S)
    if isinstance(channel, Unreachable):
        raise NotTried(f"no guard: {channel.reason}: {channel.detail}")
    if isinstance(channel, TimedOut):
        raise NotTried(f"no guard within {channel.after_s:.0f} s")
    began_s = clock.now_s()
    guard = DrillGuard(remote.host.name, channel, clock, began_s + left_s)
    try:
        channel.send(f"1 arm {run} {left_s:.0f} {BEAT_S:.0f} {holder}")
        guard.facts = _armed(guard, began_s + wait_s)
    except ChannelClosed as error:
        raise NotTried(f"the guard was lost: {error}") from error
    except NotTried:
        channel.close()
        raise
    return guard


def _armed(guard: DrillGuard, until_s: float) -> tuple[str, ...]:
    for message in guard.messages(until_s):
        if isinstance(message, protocol.Ack) and message.command == "arm":
            return message.facts
        if isinstance(message, protocol.GuardRefusal) and message.command == "arm":
            raise NotTried(f"the guard refused: {message.reason}")
    raise NotTried("the guard did not arm in time")
