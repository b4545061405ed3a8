"""What a maintenance needs while it runs: its clock, journal and stop requests, its lock, and host access."""

import json
import queue
import shlex
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from typing import Protocol

from stressor.access.kube.model import Kube, NodeFacts
from stressor.access.ssh.base import (
    CommandOutcome,
    Completed,
    Connect,
    Remote,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.access.ssh.command import get_last_line
from stressor.access.ssh.query import (
    QueryFailure,
    connect_first_route,
    parse_outcome,
    query_host,
)
from stressor.base.common.clock import Clock
from stressor.base.errors import ExitCode, KubeError, StressorError
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import StopReason
from stressor.engine.controller.events import Event, EventQueue, StopRequested
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.writer import JournalWriter
from stressor.safety.cluster.lock import API_DEADLINE_S, ClusterLock
from stressor.safety.etcd.model.diagnosis import Diagnosis
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.recover.ansible import AnsibleTransport, parse_playbook_outcomes
from stressor.safety.guard.script import STATE_DIR
from stressor.track.psi.reboot import policy
from stressor.track.psi.reboot.policy import BootState, NodeBootStatus, RebootClusterView, build_abort_query

JOURNAL_SYNC_TIMEOUT_S = 10.0
"""For the local disk. No load runs meanwhile, so it can be generous."""
POLL_INTERVAL_S = 3.0


class MaintenanceHalted(StressorError):
    """The maintenance stopped before it finished."""

    def __init__(self, reason: str, exit_code: ExitCode = ExitCode.FAILED) -> None:
        super().__init__(reason)
        self.exit_code = exit_code


class MaintenanceSession(Protocol):
    """The clock, journal and stop requests of a maintenance."""

    def now_s(self) -> float:
        """Return the seconds since the start."""
        ...

    def wait(self, seconds: float = 0.0) -> None:
        """Sleep. Raises MaintenanceHalted as soon as a stop is requested, and on every later call."""
        ...

    def begin_step(self, host: str, message: str) -> None:
        """Write the next action to disk before it is taken (I8). Raises MaintenanceHalted."""
        ...

    def record_note(self, host: str, message: str) -> None:
        """Record an observation or a rollback. Never blocks or raises."""
        ...


def wait_until_clear(session: MaintenanceSession, list_pending: Callable[[], Sequence[str]], timeout_s: float) -> None:
    """Poll until `list_pending` returns nothing. Raises MaintenanceHalted with its items after `timeout_s`."""
    end_s = session.now_s() + timeout_s
    while pending := list_pending():
        if session.now_s() >= end_s:
            raise MaintenanceHalted(f"timed out after {timeout_s:.0f} s: {'; '.join(pending)}")
        session.wait(POLL_INTERVAL_S)


@dataclass(slots=True)
class JournaledSession:
    """A MaintenanceSession with a journal. Signals and `stressor abort` put StopRequested into `stops`."""

    clock: Clock
    stops: EventQueue
    journal: JournalWriter
    print_line: Callable[[str], None]
    _stop: Event | None = field(default=None, init=False)

    def now_s(self) -> float:
        return self.clock.now_s()

    def wait(self, seconds: float = 0.0) -> None:
        try:
            self._stop = self._stop or self.stops.get(timeout=seconds)
        except queue.Empty:
            return
        assert isinstance(self._stop, StopRequested)
        terminated = self._stop.reason is StopReason.TERMINATED
        raise MaintenanceHalted(self._stop.detail, ExitCode.TERMINATED if terminated else ExitCode.INTERRUPTED)

    def is_stop_requested(self) -> bool:
        """Return whether `wait` would raise."""
        return self._stop is not None or not self.stops.empty()

    def begin_step(self, host: str, message: str) -> None:
        self.wait()
        self.record_note(host, message)
        if not self.journal.sync(JOURNAL_SYNC_TIMEOUT_S):
            raise MaintenanceHalted(f"cannot sync the journal to disk: {self.journal.failure or 'timed out'}")
        self.wait()

    def record_note(self, host: str, message: str) -> None:
        self.journal.append(RecordKind.MAINTENANCE, self.now_s(), {"host": host, "what": message})
        self.print_line(f"{self.now_s():6.0f}s  {host:<12} {message}")


PROBE_TIMEOUT_S = 20.0
"""For a login and a few reads, as in `diagnose`."""
MAX_PARALLEL_LOGINS = 8
"""Below the 10 concurrent logins at which a jump host's sshd starts to drop some (MaxStartups)."""


class HostOperations(Protocol):
    """Access to hosts, the API and etcd. No method raises: failures are returned."""

    def read_boot_state(self, host: Host) -> BootState | str:
        """Return the host's boot state, or the reason why it is unknown."""
        ...

    def snapshot_cluster(self) -> RebootClusterView:
        """Take a new snapshot of the nodes and etcd."""
        ...

    def run(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        """Run `argv` over SSH, at most once."""
        ...

    def apply_change(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        """Like `run`, for a command that changes the host. It may go through Ansible."""
        ...


def map_hosts[T](function: Callable[[Host], T], hosts: Sequence[Host]) -> dict[Host, T]:
    """Call `function` for each host in parallel."""
    with ThreadPoolExecutor(MAX_PARALLEL_LOGINS, thread_name_prefix="maintenance") as pool:
        return dict(zip(hosts, pool.map(function, hosts), strict=True))


def describe_failure(outcome: CommandOutcome) -> str:
    """Return why a command is not known to have succeeded, or empty if it has."""
    match outcome:
        case Unreachable():
            return f"unreachable: {outcome.reason}: {outcome.detail}"
        case TimedOut():
            return f"no response within {outcome.after_s:.0f} s"
        case Completed():
            message = get_last_line(outcome.stderr) or get_last_line(outcome.stdout)
            return f"exit {outcome.returncode}: {message[:200]}" if outcome.returncode else ""


def get_stdout(outcome: CommandOutcome) -> str:
    """Return the stdout of a successful command, else empty."""
    if isinstance(outcome, Completed) and outcome.returncode == 0:
        return outcome.stdout.decode("utf-8", "replace")
    return ""


@dataclass(frozen=True, slots=True)
class SshHostOperations:
    """HostOperations over SSH. With `playbook_runner`, changes go through playbooks/host-change.yml.

    Each command uses a new connection, because none survives a reboot.
    """

    hosts: tuple[Host, ...]
    connect: Connect
    kube: Kube
    diagnose: Callable[[Sequence[Host]], tuple[Diagnosis, Sequence[MemberFacts]]]
    local_boot_id: str
    playbook_runner: AnsibleTransport | None = None

    def read_boot_state(self, host: Host) -> BootState | str:
        state = query_host(self.open_remote, host, policy.build_boot_query(), PROBE_TIMEOUT_S)
        if isinstance(state, QueryFailure):
            return describe_failure(state.outcome) or "its output was truncated"
        return state

    def snapshot_cluster(self) -> RebootClusterView:
        nodes: tuple[NodeBootStatus, ...] | str
        try:
            nodes = tuple(map(_build_node_status, self.kube.list_nodes(deadline_s=PROBE_TIMEOUT_S)))
        except KubeError as error:
            nodes = str(error)
        etcd, _ = self.diagnose(list_etcd_hosts(self.hosts))
        return RebootClusterView(self.hosts, nodes, etcd, self.local_boot_id)

    def run(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        with closing(self.open_remote(host)) as remote:
            return remote.run(argv, deadline_s=deadline_s)

    def open_remote(self, host: Host) -> Remote:
        return connect_first_route(self.connect, host, PROBE_TIMEOUT_S)

    def apply_change(self, host: Host, argv: Sequence[str], deadline_s: float) -> CommandOutcome:
        if self.playbook_runner is None:
            return self.run(host, argv, deadline_s)
        request = json.dumps({"host": host.name, "command": shlex.join(argv)})
        try:
            text, detail = self.playbook_runner.collect_answers("host-change", {}, 1, deadline_s, request)
            if text:
                return parse_playbook_outcomes(text)[host.name]["change"]
        except (OSError, ValueError, KeyError) as error:
            detail = f"ansible-runner: {error!r}"
        return Unreachable(host.name, UnreachableReason.LOST, detail)


def _build_node_status(facts: NodeFacts) -> NodeBootStatus:
    return NodeBootStatus(
        name=facts.name,
        boot_id=facts.boot_id,
        ready=facts.ready is True,
        cordoned=facts.unschedulable,
        control_plane=facts.control_plane or not {"master", "etcd"}.isdisjoint(facts.roles),
        addresses=facts.addresses,
    )


@dataclass(slots=True)
class MaintenancePermit:
    """Checks that the maintenance `name` still holds the cluster lock and has not been aborted.

    An abort on this machine arrives at once through the control socket. One from elsewhere finds no guard to trip
    between benchmarks, so its proof files on the hosts are checked before each step. The `control_plane` hosts are
    always checked, because every abort of the cluster reaches them.
    """

    name: str
    holder: str
    kube: Kube
    host_ops: HostOperations
    control_plane: tuple[Host, ...]
    record_note: Callable[[str, str], None]
    _lock: ClusterLock | None = field(default=None, init=False)
    _earlier_aborts: dict[Host, set[str]] = field(default_factory=dict, init=False)

    def acquire(self, hosts: Sequence[Host]) -> None:
        """Lock the cluster and record earlier aborts on `hosts`. Raises LockHeld or MaintenanceHalted."""
        try:
            self._lock = ClusterLock.acquire(self.kube, self.holder, self.name, self.record_note)
        except KubeError as error:
            raise MaintenanceHalted(f"the cluster cannot be locked: {error}") from error
        if errors := self.check_permit(hosts):
            raise MaintenanceHalted("; ".join(errors))

    def release(self) -> None:
        """Idempotent."""
        lock, self._lock = self._lock, None
        if lock is not None:
            lock.release()

    def check_permit(self, hosts: Sequence[Host]) -> list[str]:
        """Return the errors of hosts or the API that could not be checked.

        Raises MaintenanceHalted after an abort, or if the lock is lost.
        """
        return [*self._check_for_aborts(hosts), *self._check_lock()]

    def _check_for_aborts(self, hosts: Sequence[Host]) -> list[str]:
        query, targets = build_abort_query(STATE_DIR, self.name), [*dict.fromkeys((*self.control_plane, *hosts))]
        errors = []
        outcomes = map_hosts(lambda target: self.host_ops.run(target, query.argv, PROBE_TIMEOUT_S), targets)
        for host, outcome in outcomes.items():
            kills = parse_outcome(query, outcome)
            if isinstance(kills, QueryFailure):
                errors.append(f"{host.name}: {describe_failure(outcome)}")
            elif kills - self._earlier_aborts.setdefault(host, kills):
                raise MaintenanceHalted(f"an abort was run on {host.name}", ExitCode.INTERRUPTED)
        return errors

    def _check_lock(self) -> list[str]:
        """The lock expires while the API is down, and another run may then take it."""
        try:
            lease = self.kube.read_lease(deadline_s=API_DEADLINE_S)
        except KubeError as error:
            return [str(error)]
        if lease is None or lease.run != self.name:
            raise MaintenanceHalted("the cluster lock was removed or taken by another run", ExitCode.LOCK_HELD)
        return []
