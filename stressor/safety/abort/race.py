"""Runs both abort mechanisms together: the run's guards, via its control socket, and new SSH connections.

The guards get a head start of HEAD_START_S. It ends at once if no run is listening, or when all of them have
reported. Then every host gets a kill over a new connection, unacknowledged hosts first: an acknowledgement is
not proof, and the run may be frozen or wrong. The direct result takes precedence. A proof relayed by the run is used,
and labelled, only if the host sent no direct result (for example, sshd is starved but the guard answers). Survivors
from either source count until a later scan is clean.

Either mechanism may kill the load before the other can count it. Each event and result therefore carries the highest
count that its host has reported.

The configured inventory is read beside the kill, never before it. Hosts that only it lists are then killed too.
"""

import math
import queue
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import assert_never

from stressor.access.ssh.dialer import try_start_thread
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import PROVEN, HostProof, HostState
from stressor.base.model.proof_order import has_survivors
from stressor.safety.abort.control_client import (
    HEAD_START_S,
    ControlCallback,
    ControlClosed,
    ControlMessage,
    KillAcknowledged,
    RelayedProof,
    RequestAccepted,
)
from stressor.safety.abort.kill import KillProgress
from stressor.safety.abort.report_order import HostScans, date_direct_scan, date_relayed_scan, has_scan
from stressor.safety.abort.scope import InventoryCheck
from stressor.safety.abort.target import has_route

RELAYED_DETAIL = "reported by its guard; new SSH login failed"
RELAYED_RUN_DETAIL = "its guard stopped the open run; other runs not checked"
BUDGET_SLACK_S = 0.5
"""Backstop in case the cluster-wide kill does not end at the budget."""


@dataclass(frozen=True, slots=True)
class SshKillStarted:
    """The kills over new SSH connections are starting. Counts the hosts with and without an acknowledgement."""

    acknowledged: int
    others: int


class AbortInterrupted(Exception):
    """The operator interrupted the abort and wants the verdict now."""


@dataclass(frozen=True, slots=True)
class _ClusterKillFinished:
    """The cluster-wide kill has finished."""


AbortEvent = KillProgress | ControlMessage | SshKillStarted | InventoryCheck
_QueueItem = KillProgress | ControlMessage | InventoryCheck | _ClusterKillFinished | AbortInterrupted
AbortRequester = Callable[[ControlCallback], None]
ClusterKill = Callable[[tuple[Host, ...]], Iterable[KillProgress]]


@dataclass(slots=True)
class AbortRace:
    """The state of one abort.

    Each of `requests` contacts one run. `trust_relayed` means that relayed proofs cover all of the targeted load.
    `late_until_s` holds the time until which each host keeps killing load that starts late. `guarded_hosts`
    can acknowledge a request (None: all hosts). `inventory` is the result of `check_inventory`, which may block.
    """

    kill_hosts: ClusterKill
    requests: tuple[AbortRequester, ...]
    now_s: Callable[[], float]
    budget_s: float
    trust_relayed: bool = True
    guarded_hosts: frozenset[str] | None = None
    check_inventory: Callable[[], InventoryCheck] | None = None
    other_hosts_budget_s: float | None = None
    """Replaces `budget_s` while only unreachable hosts outside `guarded_hosts` are left."""
    inventory: InventoryCheck = field(default_factory=InventoryCheck, init=False)
    direct_proofs: dict[str, HostProof] = field(default_factory=dict, init=False)
    relayed_proofs: dict[str, HostProof] = field(default_factory=dict, init=False)
    late_until_s: dict[str, float] = field(default_factory=dict, init=False)
    stopped_runs: set[str] = field(default_factory=set, init=False)
    acknowledged: set[str] = field(default_factory=set, init=False)
    accepted: bool = field(default=False, init=False)
    interrupted: bool = field(default=False, init=False)
    _queue: queue.SimpleQueue[_QueueItem] = field(default_factory=queue.SimpleQueue, init=False)
    _finished_hosts: set[str] = field(default_factory=set, init=False)
    _killed_counts: dict[str, int] = field(default_factory=dict, init=False)
    _scans: defaultdict[str, HostScans] = field(default_factory=lambda: defaultdict(HostScans), init=False)
    _running_kills: int = field(default=0, init=False)
    _is_inventory_pending: bool = field(default=False, init=False)
    _closed_requests: int = field(default=0, init=False)

    def run(self, hosts: tuple[Host, ...]) -> Iterator[AbortEvent]:
        """Kill on all hosts and yield events until every host is done, the budget expires or `interrupt` is called."""
        if self.check_inventory is not None:
            self.inventory = InventoryCheck(problem="the abort ended before it was read")
        for request in self.requests:
            # If no thread can be started, the request is skipped. The kill over SSH still runs.
            try_start_thread(partial(request, self._queue.put), "abort-request")
        try:
            yield from self._wait_for_guards(hosts)
            first = [host for host in hosts if host.name not in self.acknowledged]
            later = [host for host in hosts if host.name in self.acknowledged]
            yield SshKillStarted(len(later), len(first))
            self._start_ssh_kill(tuple(first + later))
            self._start_inventory_check()
            yield from self._wait_for_hosts(hosts)
        except AbortInterrupted:
            return

    def interrupt(self) -> None:
        """End the abort with the results so far. Safe to call from a signal handler."""
        self.interrupted = True  # Also after the kills, so that Ctrl-C prevents fencing.
        self._queue.put(AbortInterrupted())

    def has_finished_attempt(self, host: str) -> bool:
        """Return whether an attempt on `host` has finished. Always False after an interrupt: a kill may be running."""
        return not self.interrupted and host in self.direct_proofs

    def collect_proofs(self, defaults: Mapping[str, HostProof]) -> dict[str, HostProof]:
        """Return the best proof for each host in `defaults`, or its default if there is none."""
        return {host: self._add_killed_count(self._select_proof(host) or default) for host, default in defaults.items()}

    def _select_proof(self, host: str) -> HostProof | None:
        direct, relayed = self.direct_proofs.get(host), self.relayed_proofs.get(host)
        survivors = self._scans[host].find_survivors()
        if direct is not None and has_survivors(direct) and survivors is None and self.trust_relayed:
            # The guard's scan is the newer one, and has shown that these survivors are gone.
            return relayed or direct
        proof = merge_proofs(direct, relayed, self.trust_relayed)
        if proof is None or proof.state in PROVEN:
            return survivors or proof
        return proof

    def _add_killed_count(self, proof: HostProof) -> HostProof:
        count = self._killed_counts.get(proof.host, 0)
        if count <= proof.stopped:
            return proof
        return replace(proof, state=HostState.STOPPED if proof.state in PROVEN else proof.state, stopped=count)

    def _record_killed_count(self, host: str, count: int) -> None:
        self._killed_counts[host] = max(self._killed_counts.get(host, 0), count)

    def _wait_for_guards(self, hosts: tuple[Host, ...]) -> Iterator[AbortEvent]:
        names = {host.name for host in hosts}
        if self.guarded_hosts is not None:
            names &= self.guarded_hosts
        end_s = self.now_s() + HEAD_START_S
        while self._closed_requests < len(self.requests) and not names <= self.relayed_proofs.keys():
            item = self._next_item(end_s)
            if item is None:
                return
            yield from self._record_event(item)

    def _start_ssh_kill(self, hosts: tuple[Host, ...]) -> None:
        self._running_kills += 1
        if not try_start_thread(partial(self._run_ssh_kill, hosts), "cluster-kill"):
            self._run_ssh_kill(hosts)

    def _run_ssh_kill(self, hosts: tuple[Host, ...]) -> None:
        try:
            for progress in self.kill_hosts(hosts):
                self._queue.put(progress)
        finally:
            self._queue.put(_ClusterKillFinished())

    def _start_inventory_check(self) -> None:
        check = self.check_inventory
        if check is not None:
            self._is_inventory_pending = True
            if not try_start_thread(lambda: self._queue.put(check()), "inventory"):
                self._queue.put(check())

    def _wait_for_hosts(self, hosts: tuple[Host, ...]) -> Iterator[AbortEvent]:
        names = {host.name for host in hosts}
        while self._is_inventory_pending or (self._running_kills and not names <= self._finished_hosts):
            item = self._next_item(self._choose_budget_s(names) + BUDGET_SLACK_S)
            if item is None:
                return
            yield from self._record_event(item)
            if isinstance(item, InventoryCheck) and item.missing_hosts:
                added = tuple(filter(has_route, item.missing_hosts))
                names.update(host.name for host in added)
                self._start_ssh_kill(added)
            self._finished_hosts |= {name for name in names if self._is_proven_by_guard_only(name)}

    def _choose_budget_s(self, names: set[str]) -> float:
        if self.other_hosts_budget_s is None or self.guarded_hosts is None or self._is_inventory_pending:
            return self.budget_s
        for name in names - self._finished_hosts:
            # A host without a result may be slow to log in or to scan, so its first attempt is never cut short.
            proof = self.direct_proofs.get(name)
            is_unreachable = proof is not None and proof.state is HostState.UNREACHABLE
            if not is_unreachable or name in self.guarded_hosts or self._scans[name].survivors:
                return self.budget_s
        return min(self.budget_s, self.other_hosts_budget_s)

    def _is_proven_by_guard_only(self, host: str) -> bool:
        """Return whether the guard proved the host clean and a direct attempt got no response."""
        direct, relayed = self.direct_proofs.get(host), self.relayed_proofs.get(host)
        if direct is None or relayed is None or not self.trust_relayed:
            return False
        return is_unanswered(direct) and relayed.state in PROVEN and not self._scans[host].find_survivors()

    def _next_item(self, end_s: float) -> _QueueItem | None:
        try:
            return self._queue.get(timeout=max(0.0, end_s - self.now_s()))
        except queue.Empty:
            return None

    def _record_event(self, item: _QueueItem) -> Iterator[AbortEvent]:
        match item:
            case AbortInterrupted():
                raise item
            case _ClusterKillFinished():
                self._running_kills -= 1
                return
            case InventoryCheck():
                self.inventory, self._is_inventory_pending = item, False
            case KillProgress():
                # A login that failed says nothing about the load, but the operator must see it.
                is_outdated = not self._record_direct_proof(item) and has_scan(item.proof)
                item = replace(item, proof=self._add_killed_count(item.proof), is_outdated=is_outdated)
            case RequestAccepted():
                self.accepted = True
            case KillAcknowledged():
                self.acknowledged.add(item.host)
            case RelayedProof():
                if not self._record_relayed_proof(item.proof):
                    return
                item = RelayedProof(self._add_killed_count(item.proof))
            case ControlClosed():
                self._closed_requests += 1
            case _:
                assert_never(item)
        yield item

    def _record_direct_proof(self, progress: KillProgress) -> bool:
        """Return whether it is the host's newest report."""
        proof = progress.proof
        self.direct_proofs[proof.host] = proof
        self._record_killed_count(proof.host, proof.stopped)
        for stopped in progress.stopped_runs:
            self.stopped_runs.add(stopped.run)
            self._record_killed_count(proof.host, stopped.processes or 0)
        if proof.late_s is not None:
            self.late_until_s[proof.host] = progress.at_s + proof.late_s
        if progress.last:
            self._finished_hosts.add(proof.host)
        return self._scans[proof.host].record_report(proof, date_direct_scan(progress))

    def _record_relayed_proof(self, proof: HostProof) -> bool:
        """Return whether it is the host's newest report."""
        scan = date_relayed_scan(proof, self.now_s())
        self._record_killed_count(proof.host, proof.stopped)
        is_newest = self._scans[proof.host].record_report(proof, scan, covers_all_load=self.trust_relayed)
        # Even an outdated report shows that the guard is alive, which rules out fencing.
        if is_newest or proof.host not in self.relayed_proofs:
            self.relayed_proofs[proof.host] = proof
        return is_newest


def merge_proofs(direct: HostProof | None, relayed: HostProof | None, trust_relayed: bool = True) -> HostProof | None:
    """Prefer the direct proof. Use the relayed one if the host did not respond."""
    if relayed is None:
        return direct
    if direct is None or is_unanswered(direct):
        if trust_relayed or relayed.state not in PROVEN:
            return replace(relayed, detail=RELAYED_DETAIL)
        # A guard scans only for its own run, so it cannot prove that the host has no other load (I12).
        return None if direct is None else replace(direct, detail=f"{RELAYED_RUN_DETAIL}; {direct.detail}")
    return direct


def is_unanswered(proof: HostProof) -> bool:
    """Return whether the host sent nothing. A changed host key is excluded, because it must be reported."""
    return proof.took_s is None and proof.state is not HostState.KEY_CHANGED


@dataclass(slots=True)
class AfterKillTrigger:
    """Calls `action` once: when every host has a direct result, or at the first event `limit_s` into the kills.

    There is no limit once a run's guards have acknowledged the kill, because that run suspends its Jobs itself.
    """

    action: Callable[[], None]
    hosts: frozenset[str]
    now_s: Callable[[], float]
    limit_s: float
    done: bool = field(default=False, init=False)
    _kill_started_s: float | None = field(default=None, init=False)
    _reported_hosts: set[str] = field(default_factory=set, init=False)

    def observe_event(self, event: AbortEvent) -> None:
        if isinstance(event, SshKillStarted):
            self._kill_started_s = self.now_s()
            if event.acknowledged:
                self.limit_s = math.inf
        if isinstance(event, KillProgress):
            self._reported_hosts.add(event.proof.host)
        if self._kill_started_s is None:
            return
        if self._reported_hosts >= self.hosts or self.now_s() - self._kill_started_s > self.limit_s:
            self.fire_once()

    def fire_once(self) -> None:
        """Call `action` unless it has been called."""
        if not self.done:
            self.done = True
            self.action()
