"""The guard pool of a run: one channel per host, with replies converted to controller events.

Sending never blocks. A command is written to every channel, and one reader thread collects the replies. (Writing and
reading host by host let one frozen host delay each healthy one by a second.) Only an acknowledgement shows that a
command arrived.

A guard is armed over the route that was verified, or else the next one that works. GuardArmed records the route.
"""

import selectors
import shlex
import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import assert_never

from stressor.access.ssh.base import Channel, Remote
from stressor.access.ssh.dialer import NO_THREAD, ChannelOpener, Dialer, try_start_thread
from stressor.base.common.clock import Clock
from stressor.base.common.concurrency import WakeupPipe
from stressor.base.errors import ChannelClosed
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import HostProof, Survivor
from stressor.base.model.signals import TripLimit
from stressor.engine.controller import events as ev
from stressor.engine.controller.election_timeout import DEFAULT_TIMEOUT_S, adjust_limits
from stressor.engine.controller.events import EventQueue
from stressor.engine.signals import psi
from stressor.safety.guard import protocol

SentCommand = tuple[str, float] | None
"""The name and send time of the command that a reply answers; None if it is unsolicited."""


@dataclass(slots=True)
class GuardTranslator:
    """Converts one guard's messages to events: matches replies, computes PSI deltas and collects survivors."""

    host: str
    node_boot_id: str | None = None
    _totals: psi.PsiTotals | None = field(default=None, init=False)
    _survivors: dict[int, list[Survivor]] = field(default_factory=dict, init=False)
    _tombstone_reason: str = field(default="", init=False)

    def translate_message(
        self, message: protocol.GuardMessage, request: SentCommand, at_s: float
    ) -> tuple[ev.Event, ...]:
        """Return the controller events for a message received at `at_s`."""
        match message:
            case protocol.Ack():
                return self._translate_ack(message, request, at_s)
            case protocol.GuardRefusal():
                return self._translate_refusal(message, request, at_s)
            case protocol.GuardSample():
                return (*self._translate_round_trip("sample", request, at_s), *self._translate_sample(message, at_s))
            case protocol.WatchReport():
                return self._translate_watch(message, at_s)
            case protocol.SurvivorLine():
                self._survivors.setdefault(message.sequence, []).append(message.survivor)
                return ()
            case protocol.ProofLine():
                return self._translate_proof(message, request, at_s)
            case protocol.Tripped():
                return (ev.GuardTripped(at_s, self.host, message.reason, self._tombstone_reason),)
            case protocol.EarlierKill():
                self._tombstone_reason = message.reason
                return ()
            case protocol.LateLoadKilled() | protocol.LateKillerActive() | protocol.Noise():
                return ()
            case _:
                assert_never(message)

    def _translate_round_trip(self, command: str, request: SentCommand, at_s: float) -> tuple[ev.Event, ...]:
        if request is None:
            return ()
        return (ev.GuardAcknowledged(at_s, self.host, command, at_s - request[1]),)

    def _translate_ack(self, ack: protocol.Ack, request: SentCommand, at_s: float) -> tuple[ev.Event, ...]:
        if request is not None and ack.command == request[0] == "arm":
            if self.node_boot_id is not None:
                # A guard on another machine could neither see nor kill the node's load (I1).
                problem = protocol.find_boot_id_problem(ack.facts, self.node_boot_id)
                if problem is not None:
                    return (ev.GuardRefused(at_s, self.host, problem),)
            return (ev.GuardArmed(at_s, self.host, ack.facts),)
        return self._translate_round_trip(ack.command, request, at_s)

    def _translate_refusal(
        self, refusal: protocol.GuardRefusal, request: SentCommand, at_s: float
    ) -> tuple[ev.Event, ...]:
        if request is None:
            return ()
        if request[0] == "arm":
            kind, *holder = refusal.reason.split()
            if kind == "held" and len(holder) == 2:
                run, user = holder
                reason = f"locked by run {run} of {user}; `stressor abort --run {shlex.quote(run)}`"
                return (ev.GuardRefused(at_s, self.host, reason, run),)
            return (ev.GuardRefused(at_s, self.host, refusal.reason),)
        return (ev.GuardTripped(at_s, self.host, refusal.reason.removeprefix("tripped "), self._tombstone_reason),)

    def _translate_watch(self, report: protocol.WatchReport, at_s: float) -> tuple[ev.Event, ...]:
        if report.processes is None:
            return ()
        return (ev.LoadSeen(at_s, self.host, report.processes, report.commands),)

    def _translate_sample(self, sample: protocol.GuardSample, at_s: float) -> tuple[ev.Event, ...]:
        after = psi.PsiTotals(
            sample.boot_s,
            cpu_some_us=sample.cpu_some_us,
            io_some_us=sample.io_some_us,
            io_full_us=sample.io_full_us,
            memory_some_us=sample.memory_some_us,
            memory_full_us=sample.memory_full_us,
        )
        before, self._totals = self._totals, after
        if before is None:
            return ()
        samples = psi.compute_psi_samples(before, after, source=self.host, at_s=at_s)
        return tuple(ev.SampleTaken(at_s, psi_sample) for psi_sample in samples)

    def _translate_proof(self, line: protocol.ProofLine, request: SentCommand, at_s: float) -> tuple[ev.Event, ...]:
        survivors = tuple(self._survivors.pop(line.sequence, ()))
        proof = protocol.build_host_proof(self.host, line, survivors)
        return (ev.HostProven(at_s, backdate_proof(proof, None if request is None else request[1], at_s)),)


def backdate_proof(proof: HostProof, requested_s: float | None, at_s: float) -> HostProof:
    """Extend `took_s` back to the request time, so that a delayed proof cannot cover later events (I5)."""
    if requested_s is None or proof.took_s is None:
        return proof
    return replace(proof, took_s=max(proof.took_s, at_s - requested_s))


ARM_DEADLINE_S = 20.0
"""Covers the handshake, sudo and the guard's first reply. A slower host is refused."""
PENDING_LIMIT = 256
"""Unanswered commands remembered per host. A frozen host gets at most four a second."""
COMMANDS_WITH_PROOF = frozenset({"kill", "end", "prove"})
SELECT_S = 0.5
MIN_GUARDS_TO_HOLD = 16
"""With this many guards, scans wait for the kills. Hosts may share CPUs, as virtual machines do, and the scans of the
first hosts then delay the kill on the last ones."""
HOLD_QUIET_S = 0.1
"""If no guard sends anything for this long, each has reported its kill or is presumed frozen."""


@dataclass(slots=True)
class GuardConnection:
    """The channel to one host's guard.

    `pending` maps the sequence numbers of unanswered commands to their name and send time. `proofs` does the same for
    commands that a proof follows. `answered_s` is the send time of the latest answered command, because the reply may
    have been delayed.
    """

    host: str
    remote: Remote
    channel: Channel
    descriptor: int
    translator: GuardTranslator
    route_facts: tuple[str, ...] = ()
    sequence: int = 0
    pending: dict[int, tuple[str, float]] = field(default_factory=dict)
    proofs: dict[int, tuple[str, float]] = field(default_factory=dict)
    answered_s: float = 0.0
    lock: threading.RLock = field(default_factory=threading.RLock)

    def send_command(self, command: str, at_s: float) -> int:
        """Send a command and return its sequence number. Raises ChannelClosed."""
        with self.lock:
            self.sequence += 1
            request = self.pending[self.sequence] = (command.split(" ", 1)[0], at_s)
            if request[0] in COMMANDS_WITH_PROOF:
                self.proofs[self.sequence] = request
            for table in (self.pending, self.proofs):
                while len(table) > PENDING_LIMIT:
                    del table[next(iter(table))]
            self.channel.send(f"{self.sequence} {command}")
            return self.sequence

    def close(self) -> None:
        """Close the channel and its connection without blocking. With OpenSSH this also removes temporary files."""
        self.channel.close()
        self.remote.close()

    def record_reply(self, sequence: int, *, succeeded: bool) -> SentCommand:
        """Return the name and send time of the answered command, or None. Only a success counts as a sign of life."""
        with self.lock:
            request = self.pending.pop(sequence, None)
            if succeeded and request is not None:
                self.answered_s = max(self.answered_s, request[1])
            return request


@dataclass(slots=True)
class GuardPool:
    """All guards of one run.

    `verify_route` tests a host's abort route and returns any error. It must share `dialer`, which caches the route that
    worked. `holder` identifies the operator to other runs that the guards refuse. `late_s` holds how long each host
    keeps killing late-starting load after its guard quit. A host in `node_boot_ids` counts as armed only if its guard
    reports that boot ID.
    """

    run: str
    clock: Clock
    events: EventQueue
    connect: Callable[[Host], Remote]
    verify_route: Callable[[Host], str | None]
    guard_argv: tuple[str, ...]
    holder: str = "-"
    dialer: Dialer = field(default_factory=Dialer)
    node_boot_ids: Mapping[str, str] = field(default_factory=dict)
    connections: dict[str, GuardConnection] = field(default_factory=dict, init=False)
    late_s: dict[str, float] = field(default_factory=dict, init=False)
    _selector: selectors.BaseSelector = field(default_factory=selectors.DefaultSelector, init=False)
    _wakeup: WakeupPipe = field(default_factory=WakeupPipe.create, init=False)
    _joining: list[GuardConnection] = field(default_factory=list, init=False)
    _lost_connections: list[GuardConnection] = field(default_factory=list, init=False)
    _answered: threading.Condition = field(default_factory=threading.Condition, init=False)
    _is_holding_scans: bool = field(default=False, init=False)
    _quitting: bool = field(default=False, init=False)
    _closing: bool = field(default=False, init=False)

    def start(self) -> None:
        """Start the reader thread."""
        self._selector.register(self._wakeup.reader, selectors.EVENT_READ, None)
        threading.Thread(target=self._run_reader, name="guards", daemon=True).start()

    def arm(
        self,
        hosts: Iterable[Host],
        *,
        left_s: float,
        heartbeat_timeout_s: float,
        limits: tuple[TripLimit, ...] = (),
        election_timeout_s: float = DEFAULT_TIMEOUT_S,
    ) -> None:
        """Verify and arm each host in a separate thread.

        Results arrive as GuardArmed, which lists the `limits` that the host can enforce, or GuardRefused.
        `election_timeout_s` is the setting that `limits` were derived from.
        """
        args = ("arm", self.run, f"{left_s:.0f}", f"{heartbeat_timeout_s:.0f}", self.holder)
        for host in hosts:
            host_limits = adjust_limits(limits, host, election_timeout_s)
            command = " ".join((*args, *protocol.format_limit_args(host_limits, protocol.format_etcd_source(host))))
            if not try_start_thread(partial(self._arm_host, host, command), f"arm-{host.name}"):
                self.events.put(ev.GuardRefused(self.clock.now_s(), host.name, NO_THREAD))

    def send_command(self, command: str, hosts: Iterable[str] | None = None) -> None:
        """Send a command to all guards, or to those on `hosts`, without blocking."""
        self._send_commands((command,), self.connections if hosts is None else hosts)

    def send_kill(self, reason: str) -> None:
        """Send `kill` to all guards, without blocking. Each kills its recorded cgroups at once.

        A guard that holds back its scan starts it unasked within 1.5 s, so this process cannot prevent a scan.
        """
        if len(self.connections) < MIN_GUARDS_TO_HOLD:
            self.send_command(f"kill {reason}")
            return
        self.send_command(f"kill {reason} hold")
        self._is_holding_scans = True
        self._wakeup.wake()

    def send_heartbeat(self) -> None:
        """Send `beat` and `sample` to each guard in turn, so that they usually share a packet."""
        self._send_commands(("beat", "sample"), self.connections)

    def _send_commands(self, commands: tuple[str, ...], names: Iterable[str]) -> None:
        for name in tuple(names):
            connection = self.connections.get(name)
            if connection is None:
                continue
            try:
                for command in commands:
                    connection.send_command(command, self.clock.now_s())
            except ChannelClosed as error:
                self._mark_lost(connection, str(error))

    def find_unresponsive_hosts(self, hosts: tuple[str, ...], deadline_s: float) -> tuple[str, ...]:
        """Send a heartbeat to `hosts` and return those that do not reply in time."""
        sent_s = self.clock.now_s()
        self.send_command("beat", hosts)
        with self._answered:
            self._answered.wait_for(lambda: not self._list_silent_hosts(hosts, sent_s), timeout=deadline_s)
        return self._list_silent_hosts(hosts, sent_s)

    def quit(self, hosts: Iterable[str] | None = None) -> None:
        """Send `quit` without blocking, and cancel arming in progress: such a guard would hold its host until the
        deadline."""
        self._quitting = True
        self.send_command("quit", hosts)

    def wait_for_quit(self, deadline_s: float) -> None:
        """Wait up to `deadline_s` for every `quit` to be acknowledged."""
        with self._answered:
            self._answered.wait_for(self._have_all_quit, timeout=deadline_s)

    def _have_all_quit(self) -> bool:
        # Copy first: the reader thread removes guards as their channels close.
        connections = tuple(self.connections.values())
        return "quit" not in (name for guard in connections for name, _ in tuple(guard.pending.values()))

    def close(self) -> None:
        """Close every channel without blocking. Guards that did not receive `quit` kill the load."""
        self._closing = True
        self._wakeup.wake()
        for connection in (*tuple(self.connections.values()), *tuple(self._lost_connections)):
            connection.close()

    def _list_silent_hosts(self, hosts: tuple[str, ...], sent_s: float) -> tuple[str, ...]:
        connections = {name: self.connections.get(name) for name in hosts}
        return tuple(name for name, guard in connections.items() if guard is None or guard.answered_s < sent_s)

    def _arm_host(self, host: Host, command: str) -> None:
        problem = self.verify_route(host)
        error = self._open_guard(host, command) if problem is None else f"abort route check failed: {problem}"
        if error is not None:
            self.events.put(ev.GuardRefused(self.clock.now_s(), host.name, error))

    def _open_guard(self, host: Host, command: str) -> str | None:
        opener = ChannelOpener(self.connect, self.dialer, self.guard_argv)
        opened = opener.open(host, ARM_DEADLINE_S)
        if isinstance(opened, str):
            return opened
        descriptor = opened.channel.fileno()
        translator = GuardTranslator(host.name, self.node_boot_ids.get(host.name))
        # This may read known_hosts. In the reader thread, a hung disk would delay every guard's messages.
        facts = opened.candidate.list_facts()
        connection = GuardConnection(host.name, opened.remote, opened.channel, descriptor, translator, facts)
        # Hold the lock so that `arm` is sent before any broadcast. A guard rejects commands until it is armed.
        with connection.lock:
            self.connections[host.name] = connection
            if self._quitting or self._closing:
                # Shutdown may have missed this connection. Never arm a guard for a finished run.
                connection.close()
                return "the run ended during arming"
            self._joining.append(connection)
            self._wakeup.wake()
            try:
                connection.send_command(command, self.clock.now_s())
            except ChannelClosed as error:
                return str(error)
        return None

    def _run_reader(self) -> None:
        try:
            self._read_until_closed()
        except Exception as error:  # noqa: BLE001  thread entry point: report every guard as lost
            for connection in tuple(self.connections.values()):
                self._mark_lost(connection, f"guard reader thread failed: {type(error).__name__}: {error}")

    def _read_until_closed(self) -> None:
        while not self._closing:
            self._register_new_connections()
            is_holding = self._is_holding_scans
            ready = self._selector.select(HOLD_QUIET_S if is_holding else SELECT_S)
            if is_holding and not ready:
                self._is_holding_scans = False
                self.send_command("scan")
            for key, _ in ready:
                if isinstance(key.data, GuardConnection):
                    self._receive_lines(key.data)
                else:
                    self._wakeup.drain()

    def _register_new_connections(self) -> None:
        while self._joining:
            connection = self._joining.pop()
            self._selector.register(connection.descriptor, selectors.EVENT_READ, connection)

    def _receive_lines(self, connection: GuardConnection) -> None:
        try:
            lines = connection.channel.receive()
        except ChannelClosed as error:
            self._selector.unregister(connection.descriptor)
            self._mark_lost(connection, str(error))
            return
        at_s = self.clock.now_s()
        for line in lines:
            self._handle_message(connection, protocol.parse_guard_line(line), at_s)

    def _handle_message(self, connection: GuardConnection, message: protocol.GuardMessage, at_s: float) -> None:
        request = None
        if isinstance(message, protocol.Ack | protocol.GuardRefusal | protocol.GuardSample):
            succeeded = not isinstance(message, protocol.GuardRefusal)
            if isinstance(message, protocol.Ack):
                self._record_late_killer(connection.host, message)
            request = connection.record_reply(message.sequence, succeeded=succeeded)
            with self._answered:
                self._answered.notify_all()
        if isinstance(message, protocol.ProofLine):
            if message.sequence > connection.sequence:
                # This sequence number has not been sent yet, so the line is not evidence (I5).
                return
            request = connection.proofs.get(message.sequence)
        for event in connection.translator.translate_message(message, request, at_s):
            self.events.put(_add_route_facts(event, connection.route_facts))

    def _record_late_killer(self, host: str, ack: protocol.Ack) -> None:
        late_s = protocol.parse_late_kill_seconds(ack) if ack.command == "quit" else None
        if late_s is not None:
            self.late_s[host] = late_s

    def _mark_lost(self, connection: GuardConnection, reason: str) -> None:
        if not self._closing and self.connections.pop(connection.host, None) is not None:
            self._lost_connections.append(connection)
            self.events.put(ev.GuardLost(self.clock.now_s(), connection.host, reason))


def _add_route_facts(event: ev.Event, facts: tuple[str, ...]) -> ev.Event:
    """Add the transport and route to GuardArmed, for the report (I1)."""
    if isinstance(event, ev.GuardArmed):
        return replace(event, facts=(*event.facts, *facts))
    return event
