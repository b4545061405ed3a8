"""Runs both abort mechanisms together: the run's guards, via its control socket, and new SSH connections.

The guards get a head start of HEAD_START_S, or less if all hosts acknowledge or no run is listening. Then every host
gets a kill over a new connection, unacknowledged hosts first: an acknowledgement is not proof, and the run may be
frozen or wrong. The direct result takes precedence. A proof relayed by the run is used, and labelled, only if the host
sent no direct result (for example, sshd is starved but the guard answers). Survivors from either source count until a
later scan is clean.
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

PASSED_ON = "reported by its guard; new SSH login failed"
BUDGET_SLACK_S = 0.5
"""Backstop in case the cluster-wide kill does not end at the budget."""


@dataclass(frozen=True, slots=True)
class Cold:
    """The kills over new SSH connections are starting. Counts the hosts with and without an acknowledgement."""

    acknowledged: int
    others: int


class Left(Exception):
    """The operator interrupted the abort and wants the verdict now."""


@dataclass(frozen=True, slots=True)
class _Swept:
    """The cluster-wide kill has finished."""


Told = Line | Word | Cold
_Item = Line | Word | _Swept | Left
Ask = Callable[[Hear], None]
Sweeping = Callable[[tuple[Host, ...]], Iterable[Line]]


@dataclass(slots=True)
class Race:
    """The state of one abort.

    Each of `requests` contacts one run. `trust_relayed` means that relayed proofs cover all of the targeted load.
    `late_until_s` holds the time until which each host keeps killing load that starts late.
    """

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
        """Kill on all hosts and yield events until every host is done, the budget expires or `interrupt` is called."""
        for ask in self.asks:
            # If no thread can be started, the request is skipped. The kill over SSH still runs.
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
        """End the abort with the results so far. Safe to call from a signal handler."""
        self._queue.put(Left())

    def tried(self, host: str) -> bool:
        """Return whether an attempt on `host` has finished. Always False after an interrupt: a kill may be running."""
        return not self.left and host in self.own

    def proofs(self, known: Mapping[str, HostProof]) -> dict[str, HostProof]:
        """Return the best proof for each host in `defaults`, or its default if there is none."""
        return {host: self._select_proof(host) or nothing for host, nothing in known.items()}

    def _select_proof(self, host: str) -> HostProof | None:
        proof = weighed(self.own.get(host), self.passed_on.get(host))
        if proof is None or proof.state in PROVEN:
            return self._find_survivors(host) or proof
        return proof

    def _find_survivors(self, host: str) -> HostProof | None:
        """Return the last report of survivors that no later clean scan has replaced (I11)."""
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
        """Return whether the guard proved the host clean and a direct attempt got no response."""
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
        """Record a relayed proof, dated to the start of the abort because the run may have been paused.

        Survivors count even without `trust_relayed`.
        """
        if self.counts:
            self.passed_on[proof.host] = proof
        if self.counts or has_survivors(proof):
            now_s = self.now_s()
            self._record_scan(proof, min(0.0, now_s - (proof.took_s or 0.0)), now_s)


def weighed(own: HostProof | None, passed_on: HostProof | None) -> HostProof | None:
    """Prefer the direct proof, with the guard's higher kill count. Use the relayed one if the host did not respond."""
    if passed_on is None:
        return own
    if own is None or _wordless(own):
        return replace(passed_on, detail=PASSED_ON)
    if own.state in PROVEN and passed_on.stopped > own.stopped:
        return replace(own, state=HostState.STOPPED, stopped=passed_on.stopped)
    return own


def _wordless(proof: HostProof) -> bool:
    """Return whether the host sent nothing. A changed host key is excluded, because it must be reported."""
    return proof.took_s is None and proof.state is not HostState.KEY_CHANGED
