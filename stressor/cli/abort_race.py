"""Both ways of an abort at once: the run's own guards, by its control socket, and the cold kill.

The run has a head start of HEAD_START_S, and less when all hosts have acknowledged or nobody
listens. Then the cold kill goes to *every* host: first to those that did not acknowledge, and to
the others because an acknowledgement is no proof, and because a run that is frozen or wrong must
cost nothing. What the host says on our own connection decides. A proof that the run passes on
counts where the cold way brought no word of the host at all (a starved sshd, say, where the guard
still answers): it is the host's own proof line of this run, ordered after our request; and it is
named as passed on. Survivors, from either source, stand until the host has scanned clean later.
"""

import queue
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import assert_never

from stressor.core.proof_order import ScanTime, has_survivors
from stressor.engine.control import (
    HEAD_START_S,
    Accepted,
    Acknowledged,
    Gone,
    Hear,
    Proven,
    Word,
)
from stressor.engine.dialling import in_thread
from stressor.engine.sweep import Line
from stressor.model import PROVEN, Host, HostProof, HostState

PASSED_ON = "by its guard; no new login came through"
BUDGET_SLACK_S = 0.5
"""The sweep ends by itself at the budget; this ends an abort whose sweep does not."""


@dataclass(frozen=True, slots=True)
class Cold:
    """The cold kills are starting, at hosts that have `acknowledged` and at those that have not."""

    acknowledged: int
    others: int


class Left(Exception):
    """Somebody at the terminal has had enough: the verdict is wanted now."""


@dataclass(frozen=True, slots=True)
class _Swept:
    """The cold kill has said its last word."""


Told = Line | Word | Cold
_Item = Line | Word | _Swept | Left
Ask = Callable[[Hear], None]
Sweeping = Callable[[tuple[Host, ...]], Iterable[Line]]


@dataclass(slots=True)
class Race:
    """One abort. `asks` each talk to a run that may have load on the hosts; `counts`: what they
    pass on is of the load in question. `own` and `passed_on`: what is known, host by host;
    `late_until_s`: until when late-comers are killed there, by its own word."""

    sweep: Sweeping
    asks: tuple[Ask, ...]
    now_s: Callable[[], float]
    budget_s: float
    counts: bool = True
    own: dict[str, HostProof] = field(default_factory=dict, init=False)
    passed_on: dict[str, HostProof] = field(default_factory=dict, init=False)
    late_until_s: dict[str, float] = field(default_factory=dict, init=False)
    acknowledged: set[str] = field(default_factory=set, init=False)
    accepted: bool = field(default=False, init=False)
    left: bool = field(default=False, init=False)
    _queue: "queue.SimpleQueue[_Item]" = field(default_factory=queue.SimpleQueue, init=False)
    _over: set[str] = field(default_factory=set, init=False)
    _clean_scans: dict[str, list[ScanTime]] = field(default_factory=dict, init=False)
    _survivors: dict[str, list[tuple[ScanTime, HostProof]]] = field(default_factory=dict, init=False)
    _gone: int = field(default=0, init=False)

    def run(self, hosts: tuple[Host, ...]) -> Iterator[Told]:
        """Kill on all hosts, and yield what happens as it happens; ends when each host has said its
        last word, at the budget, or when somebody `leaves`."""
        for ask in self.asks:
            # Without a thread for it nobody is asked, and the cold kill goes all the same.
            in_thread(partial(ask, self._queue.put), "ask")
        try:
            yield from self._head_start(hosts)
            first = [host for host in hosts if host.name not in self.acknowledged]
            later = [host for host in hosts if host.name in self.acknowledged]
            yield Cold(len(later), len(first))
            self._go(tuple(first + later))
            yield from self._until_over(hosts)
        except Left:
            self.left = True

    def leave(self) -> None:
        """End it now, with what is known. May be called by a signal handler."""
        self._queue.put(Left())

    def tried(self, host: str) -> bool:
        """Whether a try at `host` has come back, and nobody left before the others did. Who merely
        was not heard yet may be killing."""
        return not self.left and host in self.own

    def proofs(self, known: Mapping[str, HostProof]) -> dict[str, HostProof]:
        """The evidence of each host of `known`, where that is what is believed without any."""
        return {host: self._select_proof(host) or nothing for host, nothing in known.items()}

    def _select_proof(self, host: str) -> HostProof | None:
        proof = weighed(self.own.get(host), self.passed_on.get(host))
        if proof is None or proof.state in PROVEN:
            return self._find_survivors(host) or proof
        return proof

    def _find_survivors(self, host: str) -> HostProof | None:
        """The last report of survivors that no later clean scan has replaced (I11)."""
        clean_scans = self._clean_scans.get(host, ())
        for scan, proof in reversed(self._survivors.get(host, ())):
            if not any(clean.is_after(scan) for clean in clean_scans):
                return proof
        return None

    def _record_scan(self, proof: HostProof, requested_s: float, received_s: float) -> None:
        scan = ScanTime(requested_s, received_s, proof.uptime_s)
        if has_survivors(proof):
            self._survivors.setdefault(proof.host, []).append((scan, proof))
        elif proof.state in PROVEN:
            self._clean_scans.setdefault(proof.host, []).append(scan)

    def _head_start(self, hosts: tuple[Host, ...]) -> Iterator[Told]:
        names = {host.name for host in hosts}
        end_s = self.now_s() + HEAD_START_S
        while self._gone < len(self.asks) and not names <= self.acknowledged:
            item = self._next(end_s)
            if item is None:
                return
            yield from self._note(item)

    def _go(self, hosts: tuple[Host, ...]) -> None:
        if not in_thread(partial(self._sweep, hosts), "sweep"):
            self._sweep(hosts)

    def _sweep(self, hosts: tuple[Host, ...]) -> None:
        try:
            for line in self.sweep(hosts):
                self._queue.put(line)
        finally:
            self._queue.put(_Swept())

    def _until_over(self, hosts: tuple[Host, ...]) -> Iterator[Told]:
        names = {host.name for host in hosts}
        end_s = self.budget_s + BUDGET_SLACK_S
        while not names <= self._over:
            item = self._next(end_s)
            if item is None or isinstance(item, _Swept):
                return
            yield from self._note(item)
            self._over |= {name for name in names if self._by_guard_alone(name)}

    def _by_guard_alone(self, host: str) -> bool:
        """Proven by its guard, and one cold try has brought no word."""
        own, passed_on = self.own.get(host), self.passed_on.get(host)
        if own is None or passed_on is None:
            return False
        return _wordless(own) and passed_on.state in PROVEN and not self._find_survivors(host)

    def _next(self, end_s: float) -> _Item | None:
        try:
            return self._queue.get(timeout=max(0.0, end_s - self.now_s()))
        except queue.Empty:
            return None

    def _note(self, item: _Item) -> Iterator[Told]:
        match item:
            case Left():
                raise item
            case _Swept():
                return
            case Line():
                self.own[item.proof.host] = item.proof
                self._record_scan(item.proof, item.started_s, item.at_s)
                if item.proof.late_s is not None:
                    self.late_until_s[item.proof.host] = item.at_s + item.proof.late_s
                if item.last:
                    self._over.add(item.proof.host)
            case Accepted():
                self.accepted = True
            case Acknowledged():
                self.acknowledged.add(item.host)
            case Proven():
                self._note_passed_on(item.proof)
            case Gone():
                self._gone += 1
            case _:
                assert_never(item)
        yield item

    def _note_passed_on(self, proof: HostProof) -> None:
        """The run's process may have been paused, so the request is dated to the abort's start.
        Survivors count even where the proofs of one run do not cover the abort."""
        if self.counts:
            self.passed_on[proof.host] = proof
        if self.counts or has_survivors(proof):
            now_s = self.now_s()
            self._record_scan(proof, min(0.0, now_s - (proof.took_s or 0.0)), now_s)


def weighed(own: HostProof | None, passed_on: HostProof | None) -> HostProof | None:
    """What is believed of a host. Its word on our own connection decides; what its guard counted
    before we came is added. Without such a word, what the guard proved stands, and is named."""
    if passed_on is None:
        return own
    if own is None or _wordless(own):
        return replace(passed_on, detail=PASSED_ON)
    if own.state in PROVEN and passed_on.stopped > own.stopped:
        return replace(own, state=HostState.STOPPED, stopped=passed_on.stopped)
    return own


def _wordless(proof: HostProof) -> bool:
    """Nothing came from the host itself. One that could not show that it is the host, is another
    matter: that must be seen."""
    return proof.took_s is None and proof.state is not HostState.KEY_CHANGED
