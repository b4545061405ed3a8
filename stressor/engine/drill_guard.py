"""One guard of a drill, at the end of a channel of its own, spoken to by whoever waits for it."""

import selectors
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field

from stressor.engine.clock import Clock
from stressor.engine.fleet import ARM_DEADLINE_S
from stressor.errors import ChannelClosed
from stressor.guard import protocol
from stressor.guard.script import guard_argv
from stressor.model import PROVEN, HostProof, Survivor
from stressor.remote.base import Channel, Remote, TimedOut, Unreachable

SEE_WAIT_S = 6.0
"""A guard answers a look within 2 s (docs/guard-protocol.md); three looks."""
LOOK_AGAIN_S = 2.0
BEAT_S = 60.0
"""Nobody beats: what is rehearsed must be the only thing that can trip."""


class NotTried(Exception):
    """Why something could not be rehearsed; it says nothing of whether it works."""


@dataclass(slots=True)
class DrillGuard:
    """An armed guard. `facts` are what it said of itself, `ends_s` its deadline by our clock."""

    host: str
    channel: Channel
    clock: Clock
    ends_s: float
    facts: tuple[str, ...] = ()
    tripped: str | None = None
    _sequence: int = 1
    _heard: deque[protocol.Message] = field(default_factory=deque)

    def order(self, words: str) -> None:
        """Send it. Raises NotTried when the channel is no more."""
        self._sequence += 1
        try:
            self.channel.send(f"{self._sequence} {words}")
        except ChannelClosed as error:
            raise NotTried(f"the guard was lost: {error}") from error

    def see(self, wait_s: float = SEE_WAIT_S) -> None:
        """Wait until it sees something of its run. Raises NotTried when it does not."""
        until_s = self.clock.now_s() + wait_s
        while self.clock.now_s() < until_s:
            self.order("watch")
            for message in self.messages(min(until_s, self.clock.now_s() + LOOK_AGAIN_S)):
                if isinstance(message, protocol.WatchReport) and (message.processes or 0) > 0:
                    return
        raise NotTried("the guard did not see the sleep")

    def proof(self, until_s: float) -> HostProof | None:
        """The first proof of death that it gives, or its last word until then; None: no word."""
        survivors: list[Survivor] = []
        last = None
        for message in self.messages(until_s):
            if isinstance(message, protocol.SurvivorLine):
                survivors.append(message.survivor)
            if isinstance(message, protocol.ProofLine):
                last = protocol.host_proof(self.host, message, tuple(survivors))
                survivors = []
                if last.state in PROVEN:
                    break
        return last

    def messages(self, until_s: float) -> Iterator[protocol.Message]:
        """What it says, as it comes, until then or until the channel ends; what waits already is
        heard in any case. What is not taken stays for the next who asks."""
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
        for message in map(protocol.parse, lines):
            if isinstance(message, protocol.Tripped):
                self.tripped = message.reason
            self._heard.append(message)

    def quit(self) -> None:
        """Tell it to leave, and do not care whether it heard."""
        try:
            self.order("quit")
        except NotTried:
            return


def arm(remote: Remote, run: str, left_s: float, holder: str, clock: Clock, wait_s: float) -> DrillGuard:
    """A guard of `run` on the host, armed for `left_s` seconds. Raises NotTried with the reason."""
    channel = remote.open_channel(guard_argv(), deadline_s=ARM_DEADLINE_S)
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
        if isinstance(message, protocol.Ack) and message.verb == "arm":
            return message.facts
        if isinstance(message, protocol.Refusal) and message.verb == "arm":
            raise NotTried(f"the guard refused: {message.reason}")
    raise NotTried("the guard did not arm in time")
