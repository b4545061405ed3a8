"""The armed guards of a run: one channel a host, orders to all at once, answers as events.

Sending never waits: an order is written to every channel first, and answers are collected by one
reader thread (write to all, then read; in the other order one frozen host cost the healthy ones a
second each). A send that succeeded proves nothing; only acknowledgements count.

A host is armed by the way that its rehearsal went, else by the next of its routes that works; which
one it was stands among the facts of its GuardArmed.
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
"""Handshake, sudo and the guard's first answer, once: slow logins are refused, not waited for."""
PENDING_LIMIT = 256
"""Unanswered orders remembered per host: a frozen host gets four a second at most."""
PROOF_FOLLOWS = frozenset({"kill", "prove"})
SELECT_S = 0.5


@dataclass(slots=True)
class Member:
    """One host's channel. `pending` maps a sequence number to its verb and when it was sent, until
    it is answered; `proofs` those of orders that a proof will follow. `way` is the one by which the
    channel goes. `answered_s` is when the latest order was given that was answered: an answer may
    have been on its way for long, and shows no more."""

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
        """Send one order; its sequence number. Raises ChannelClosed."""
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
        """Close the channel without waiting, and what carried it: nothing goes over that any more,
        and with OpenSSH a folder of temporary files is its."""
        self.channel.close()
        self.remote.close()

    def settle(self, sequence: int, *, willing: bool) -> tuple[str, float] | None:
        """The verb and send time that an answer belongs to; None for one never asked. Only a
        `willing` answer to something that was asked counts as a sign of life."""
        with self.lock:
            asked = self.pending.pop(sequence, None)
            if willing and asked is not None:
                self.answered_s = max(self.answered_s, asked[1])
            return asked


@dataclass(slots=True)
class Fleet:
    """All guards of one run. `connect` makes a Remote of a host; `rehearse` tries the way of an
    abort from outside, and says what is wrong with it; `guard_argv` starts a guard; `holder` says
    who does all this, for somebody whom the guards refuse. `dialling` is the one of whoever
    rehearses: it knows by which way the abort got there. `late_s`: for how long
    late-comers are killed on a host whose guard has quit after a kill, by its own word."""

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
        """Rehearse the abort route of each host and arm it, in a thread of its own; answers come
        as GuardArmed or GuardRefused. Which of `limits` a host can hold, its answer says."""
        for host in hosts:
            words = self._arm_words(host, left_s, beat_s, limits)
            if not in_thread(partial(self._arm, host, words), f"arm-{host.name}"):
                self.events.put(ev.GuardRefused(self.clock.now_s(), host.name, NO_THREAD))

    def _arm_words(self, host: Host, left_s: float, beat_s: float, limits: tuple[TripLimit, ...]) -> str:
        words = ("arm", self.run, f"{left_s:.0f}", f"{beat_s:.0f}", self.holder)
        return " ".join((*words, *limit_words(limits, host.etcd_metrics_url)))

    def order(self, words: str, hosts: Iterable[str] | None = None) -> None:
        """Write one order to all members (or those of `hosts`) without waiting for anybody."""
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
        """Beat the guards of `hosts` and wait for their answers: those that did not in time."""
        asked_s = self.clock.now_s()
        self.order("beat", hosts)
        with self._answered:
            self._answered.wait_for(lambda: not self._silent(hosts, asked_s), timeout=deadline_s)
        return self._silent(hosts, asked_s)

    def quit(self, hosts: Iterable[str] | None = None) -> None:
        """Tell all members (or those of `hosts`) to quit, without waiting. A host that is still
        being logged in to is not armed any more: its guard would hold it until the deadline."""
        self._leaving = True
        self.order("quit", hosts)

    def wait_quit(self, deadline_s: float) -> None:
        """Wait, at most so long, until every guard that was told to quit has answered."""
        with self._answered:
            self._answered.wait_for(self._all_quit, timeout=deadline_s)

    def _all_quit(self) -> bool:
        # The reader takes members out meanwhile: guards that quit close their channels.
        members = tuple(self.members.values())
        return "quit" not in (verb for m in members for verb, _ in tuple(m.pending.values()))

    def close(self) -> None:
        """Close every channel without waiting; guards that were not told to quit will kill."""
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
        return None if why is None else f"abort could not get there: {why}"

    def _open(self, host: Host, words: str) -> str | None:
        opener = Opener(self.connect, self.dialling, self.guard_argv)
        opened = opener.open(host, ARM_DEADLINE_S)
        if isinstance(opened, str):
            return opened
        descriptor, reports = opened.channel.fileno(), Reports(host.name)
        member = Member(host.name, opened.way, opened.remote, opened.channel, descriptor, reports)
        # A member gets the orders to all, and a guard refuses any that comes before its arming.
        with member.lock:
            self.members[host.name] = member
            if self._leaving or self._closing:
                # Whoever left may not have seen it: no guard is armed for a run that is over.
                member.close()
                return "the run has ended meanwhile"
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
        except Exception as error:  # noqa: BLE001  the top of a thread: nobody hears the guards now
            for member in tuple(self.members.values()):
                self._lost(member, f"nobody reads its channel: {type(error).__name__}: {error}")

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
                # Nobody has given that order yet: whatever this is, it is no evidence (I5).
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
    """An arming says by which transport and route it was: the report has to know (I1)."""
    if isinstance(event, ev.GuardArmed):
        return replace(event, facts=(*event.facts, *way.facts()))
    return event
