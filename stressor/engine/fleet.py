"""The guard pool of a run: one channel per host, with replies converted to controller events.

Sending never blocks. A command is written to every channel, and one reader thread collects the replies. (Writing and
reading host by host let one frozen host delay each healthy one by a second.) Only an acknowledgement shows that a
command arrived.

A guard is armed over the route that was verified, or else the next one that works. GuardArmed records the route.
"""

import selectors
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.core import events as ev
from stressor.engine.clock import Clock
from stressor.engine.dialling import NO_THREAD, Dialling, in_thread
from stressor.engine.loop import EventQueue
from stressor.engine.opening import Opener
from stressor.engine.reach import Way
from stressor.engine.reports import Reports
from stressor.engine.wakeup import Wakeup
from stressor.errors import ChannelClosed
from stressor.guard import protocol
from stressor.guard.limits import limit_words
from stressor.model import Host, TripLimit
from stressor.remote.base import Channel, Remote

ARM_DEADLINE_S = 20.0
"""Covers the handshake, sudo and the guard's first reply. A slower host is refused."""
PENDING_LIMIT = 256
"""Unanswered commands remembered per host. A frozen host gets at most four a second."""
PROOF_FOLLOWS = frozenset({"kill", "prove"})
SELECT_S = 0.5


@dataclass(slots=True)
class Member:
    """The channel to one host's guard.

    `pending` maps the sequence numbers of unanswered commands to their name and send time. `proofs` does the same for
    commands that a proof follows. `answered_s` is the send time of the latest answered command, because the reply may
    have been delayed.
    """

    host: str
    way: Way
    remote: Remote
    channel: Channel
    descriptor: int
    reports: Reports
    sequence: int = 0
    pending: dict[int, tuple[str, float]] = field(default_factory=dict)
    proofs: dict[int, tuple[str, float]] = field(default_factory=dict)
    answered_s: float = 0.0
    lock: threading.RLock = field(default_factory=threading.RLock)

    def order(self, words: str, at_s: float) -> int:
        """Send a command and return its sequence number. Raises ChannelClosed."""
        with self.lock:
            self.sequence += 1
            asked = self.pending[self.sequence] = (words.split(" ", 1)[0], at_s)
            if asked[0] in PROOF_FOLLOWS:
                self.proofs[self.sequence] = asked
            for known in (self.pending, self.proofs):
                while len(known) > PENDING_LIMIT:
                    del known[next(iter(known))]
            self.channel.send(f"{self.sequence} {words}")
            return self.sequence

    def close(self) -> None:
        """Close the channel and its connection without blocking. With OpenSSH this also removes temporary files."""
        self.channel.close()
        self.remote.close()

    def settle(self, sequence: int, *, willing: bool) -> tuple[str, float] | None:
        """Return the name and send time of the answered command, or None. Only a success counts as a sign of life."""
        with self.lock:
            asked = self.pending.pop(sequence, None)
            if willing and asked is not None:
                self.answered_s = max(self.answered_s, asked[1])
            return asked


@dataclass(slots=True)
class Fleet:
    """All guards of one run.

    `verify_route` tests a host's abort route and returns any error. It must share `dialer`, which caches the route that
    worked. `holder` identifies the operator to other runs that the guards refuse. `late_s` holds how long each host
    keeps killing late-starting load after its guard quit.
    """

    run: str
    clock: Clock
    events: EventQueue
    connect: Callable[[Host], Remote]
    rehearse: Callable[[Host], str | None]
    guard_argv: tuple[str, ...]
    holder: str = "-"
    dialling: Dialling = field(default_factory=Dialling)
    members: dict[str, Member] = field(default_factory=dict, init=False)
    late_s: dict[str, float] = field(default_factory=dict, init=False)
    _selector: selectors.BaseSelector = field(default_factory=selectors.DefaultSelector, init=False)
    _wakeup: Wakeup = field(default_factory=Wakeup.create, init=False)
    _joining: list[Member] = field(default_factory=list, init=False)
    _gone: list[Member] = field(default_factory=list, init=False)
    _answered: threading.Condition = field(default_factory=threading.Condition, init=False)
    _leaving: bool = field(default=False, init=False)
    _closing: bool = field(default=False, init=False)

    def start(self) -> None:
        """Start the reader thread."""
        self._selector.register(self._wakeup.reader, selectors.EVENT_READ, None)
        threading.Thread(target=self._read, name="guards", daemon=True).start()

    def arm(
        self,
        hosts: Iterable[Host],
        *,
        left_s: float,
        beat_s: float,
        limits: tuple[TripLimit, ...] = (),
    ) -> None:
        """Verify and arm each host in a separate thread.

        Results arrive as GuardArmed, which lists the `limits` that the host can enforce, or GuardRefused.
        """
        for host in hosts:
            words = self._arm_words(host, left_s, beat_s, limits)
            if not in_thread(partial(self._arm, host, words), f"arm-{host.name}"):
                self.events.put(ev.GuardRefused(self.clock.now_s(), host.name, NO_THREAD))

    def _arm_words(self, host: Host, left_s: float, beat_s: float, limits: tuple[TripLimit, ...]) -> str:
        words = ("arm", self.run, f"{left_s:.0f}", f"{beat_s:.0f}", self.holder)
        return " ".join((*words, *limit_words(limits, host.etcd_metrics_url)))

    def order(self, words: str, hosts: Iterable[str] | None = None) -> None:
        """Send a command to all guards, or to those on `hosts`, without blocking."""
        names = self.members if hosts is None else hosts
        for name in tuple(names):
            member = self.members.get(name)
            if member is None:
                continue
            try:
                member.order(words, self.clock.now_s())
            except ChannelClosed as error:
                self._lost(member, str(error))

    def round_trip(self, hosts: tuple[str, ...], deadline_s: float) -> tuple[str, ...]:
        """Send a heartbeat to `hosts` and return those that do not reply in time."""
        asked_s = self.clock.now_s()
        self.order("beat", hosts)
        with self._answered:
            self._answered.wait_for(lambda: not self._silent(hosts, asked_s), timeout=deadline_s)
        return self._silent(hosts, asked_s)

    def quit(self, hosts: Iterable[str] | None = None) -> None:
        """Send `quit` without blocking, and cancel arming in progress: such a guard would hold its host until the
        deadline."""
        self._leaving = True
        self.order("quit", hosts)

    def wait_quit(self, deadline_s: float) -> None:
        """Wait up to `deadline_s` for every `quit` to be acknowledged."""
        with self._answered:
            self._answered.wait_for(self._all_quit, timeout=deadline_s)

    def _all_quit(self) -> bool:
        # Copy first: the reader thread removes guards as their channels close.
        members = tuple(self.members.values())
        return "quit" not in (verb for m in members for verb, _ in tuple(m.pending.values()))

    def close(self) -> None:
        """Close every channel without blocking. Guards that did not receive `quit` kill the load."""
        self._closing = True
        self._wakeup.wake()
        for member in (*tuple(self.members.values()), *tuple(self._gone)):
            member.close()

    def _silent(self, hosts: tuple[str, ...], asked_s: float) -> tuple[str, ...]:
        members = {name: self.members.get(name) for name in hosts}
        return tuple(n for n, m in members.items() if m is None or m.answered_s < asked_s)

    def _arm(self, host: Host, words: str) -> None:
        refused = self._rehearsed(host) or self._open(host, words)
        if refused is not None:
            self.events.put(ev.GuardRefused(self.clock.now_s(), host.name, refused))

    def _rehearsed(self, host: Host) -> str | None:
        why = self.rehearse(host)
        return None if why is None else f"abort route check failed: {why}"

    def _open(self, host: Host, words: str) -> str | None:
        opener = Opener(self.connect, self.dialling, self.guard_argv)
        opened = opener.open(host, ARM_DEADLINE_S)
        if isinstance(opened, str):
            return opened
        descriptor, reports = opened.channel.fileno(), Reports(host.name)
        member = Member(host.name, opened.way, opened.remote, opened.channel, descriptor, reports)
        # Hold the lock so that `arm` is sent before any broadcast. A guard rejects commands until it is armed.
        with member.lock:
            self.members[host.name] = member
            if self._leaving or self._closing:
                # Shutdown may have missed this connection. Never arm a guard for a finished run.
                member.close()
                return "the run ended during arming"
            self._joining.append(member)
            self._wakeup.wake()
            try:
                member.order(words, self.clock.now_s())
            except ChannelClosed as error:
                return str(error)
        return None

    def _read(self) -> None:
        try:
            self._read_on()
        except Exception as error:  # noqa: BLE001  thread entry point: report every guard as lost
            for member in tuple(self.members.values()):
                self._lost(member, f"guard reader thread failed: {type(error).__name__}: {error}")

    def _read_on(self) -> None:
        while not self._closing:
            self._admit()
            for key, _ in self._selector.select(SELECT_S):
                if isinstance(key.data, Member):
                    self._receive(key.data)
                else:
                    self._wakeup.drain()

    def _admit(self) -> None:
        while self._joining:
            member = self._joining.pop()
            self._selector.register(member.descriptor, selectors.EVENT_READ, member)

    def _receive(self, member: Member) -> None:
        try:
            lines = member.channel.receive()
        except ChannelClosed as error:
            self._selector.unregister(member.descriptor)
            self._lost(member, str(error))
            return
        at_s = self.clock.now_s()
        for line in lines:
            self._say(member, protocol.parse(line), at_s)

    def _say(self, member: Member, message: protocol.Message, at_s: float) -> None:
        asked = None
        if isinstance(message, protocol.Ack | protocol.Refusal | protocol.GuardSample):
            willing = not isinstance(message, protocol.Refusal)
            if isinstance(message, protocol.Ack):
                self._note_late(member.host, message)
            asked = member.settle(message.sequence, willing=willing)
            with self._answered:
                self._answered.notify_all()
        if isinstance(message, protocol.ProofLine):
            if message.sequence > member.sequence:
                # This sequence number has not been sent yet, so the line is not evidence (I5).
                return
            asked = member.proofs.get(message.sequence)
        for event in member.reports.events(message, asked, at_s):
            self.events.put(_with_way(event, member.way))

    def _note_late(self, host: str, ack: protocol.Ack) -> None:
        late_s = protocol.late_after_quit(ack) if ack.verb == "quit" else None
        if late_s is not None:
            self.late_s[host] = late_s

    def _lost(self, member: Member, why: str) -> None:
        if not self._closing and self.members.pop(member.host, None) is not None:
            self._gone.append(member)
            self.events.put(ev.GuardLost(self.clock.now_s(), member.host, why))


def _with_way(event: ev.Event, way: Way) -> ev.Event:
    """Add the transport and route to GuardArmed, for the report (I1)."""
    if isinstance(event, ev.GuardArmed):
        return replace(event, facts=(*event.facts, *way.facts()))
    return event
