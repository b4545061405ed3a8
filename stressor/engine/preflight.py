"""Collect preflight facts from all hosts concurrently, and from the local machine.

Every route is tried and timed. Findings are yielded as hosts respond, so a dead host delays no others. The evaluation
is in `preflight.checks`.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import TypeGuard, TypeVar

from stressor.checks import CHECKS, blast_radius, clock, guard_trip, login, sshd
from stressor.checks.base import (
    Answer,
    Check,
    Finding,
    Level,
    Reading,
    joined,
    judge,
    read,
    unknown,
)
from stressor.checks.blast_radius import Own
from stressor.checks.routes import Door, judge_caught, standing_at
from stressor.core.stored_hosts import SshLogin, list_logins
from stressor.engine.abort import KILL_DEADLINE_S
from stressor.engine.doors import Doors, Knock
from stressor.engine.keys import locked
from stressor.engine.turns import Turns
from stressor.guard import protocol
from stressor.guard.limits import limit_words
from stressor.guard.script import guard_argv
from stressor.model import Host, Route, Transport, TripLimit
from stressor.remote.base import (
    Completed,
    Outcome,
    Remote,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.remote.command import begun, last_line, own_output
from stressor.remote.knock import knock

SCRIPT_DEADLINE_S = 8.0
"""Deadline for one script."""
SCRIPTS_DEADLINE_S = 20.0
"""Deadline for all scripts in one session. Each limits its own blocking calls to a few seconds."""
HANDSHAKES = 4
"""Concurrent logins that a host may get: its guard, the drill, a scrape and a kill."""
SESSIONS = {Transport.OPENSSH: 8, Transport.PARAMIKO: 4, Transport.LOCAL: 1}
"""Concurrent sessions on one connection: scrapes plus a kill."""
HOST_DEADLINE_S = 60.0
"""Total time per host. It covers two unresponsive routes and a slow third one."""
AT_ONCE = 256
"""One thread per host. With fewer, dead hosts would hold up live ones until their deadline."""
WORKING = 6
"""Concurrent logins to hosts that answered the probe. A handshake costs tens of milliseconds of local CPU: on two busy
cores, 50 at once exceeded the login limit and 8 caused slow-login warnings. Six was as fast overall."""
PATIENCE_S = login.WARN_S
"""After this time a login is not waiting for local CPU, so another one is admitted. Otherwise a few dead hosts behind a
jump host, or hung sshds, would block all live ones."""
NO_SHELL = frozenset({UnreachableReason.PROTOCOL, UnreachableReason.FORBIDDEN})
"""Responses of a correctly restricted jump host, which forwards connections but runs no commands."""
SUDO = ("sudo", "-n", "--")

T = TypeVar("T")
Connect = Callable[[Host, int], Remote]
Clock = Callable[[], float]


@dataclass(slots=True)
class Budget:
    """The time remaining for one host. Waiting for a login slot is not charged."""

    now_s: Clock
    left_s: float = HOST_DEADLINE_S

    def charge(self, call: Callable[[float], T], most_s: float) -> tuple[T, float]:
        """Run `call` with its allowed seconds, and return its result and duration."""
        began_s = self.now_s()
        outcome = call(max(min(most_s, self.left_s), 0.001))
        took_s = self.now_s() - began_s
        self.left_s -= took_s
        return outcome, took_s

    def run(self, remote: Remote, argv: tuple[str, ...], most_s: float, stdin: bytes = b"") -> tuple[Outcome, float]:
        """Run `argv` on the host and return the outcome and duration. Nothing is sent once the time is used up."""
        if self.left_s <= 0.0:
            return TimedOut(remote.host.name, 0.0), 0.0
        return self.charge(lambda left_s: remote.run(argv, deadline_s=left_s, stdin=stdin), most_s)


@dataclass(frozen=True, slots=True)
class Visit:
    """A login on one route, and the findings collected over it."""

    trial: login.LoginTrial
    found: tuple[Finding, ...] = ()

    @property
    def reached(self) -> bool:
        """Whether the login succeeded, including sudo if required."""
        return self.trial.reason is None


@dataclass(frozen=True, slots=True)
class Inspector:
    """Runs the host checks. Single use: it caches what it learns.

    `only` selects checks (empty: all). `machine` is the local machine (None: not compared), which may be one of the
    hosts if `disposable`. `unix_s` is the wall clock for the clock check, and `now_s` measures durations. `limits` are
    the guard limits to test. `failed_logins` collects the routes that did not work.
    """

    connect: Connect
    only: frozenset[str] = frozenset()
    own: Own | None = None
    disposable: bool = False
    limits: tuple[TripLimit, ...] = ()
    more: tuple[Check, ...] = ()
    knock: Knock = knock
    unix_s: Clock = time.time
    now_s: Clock = time.monotonic
    turns: Turns = field(default_factory=lambda: Turns(WORKING, PATIENCE_S))
    failed_logins: set[SshLogin] = field(default_factory=set, init=False)
    _kernels: dict[Host, str] = field(default_factory=dict, init=False)
    _doors: Doors = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_doors", Doors(self.knock))

    def inspect(self, hosts: Sequence[Host]) -> Iterator[tuple[Host, tuple[Finding, ...]]]:
        """Yield each host and jump host with its findings as they complete, then findings that need all results."""
        gates = jump_hosts(hosts)
        with ThreadPoolExecutor(max_workers=AT_ONCE, thread_name_prefix="preflight") as pool:
            asked = {pool.submit(self.host, host): host for host in hosts}
            asked |= {pool.submit(self.jump, gate, n): gate for gate, n in gates.items()}
            for done in as_completed(asked):
                yield asked[done], done.result()
        yield from self._disguised(gates, hosts)

    def _disguised(self, gates: Iterable[Host], hosts: Sequence[Host]) -> Iterator[tuple[Host, tuple[Finding, ...]]]:
        """Find jump hosts that are inventory hosts under another address, and hosts that are reachable only through
        them.

        The latter is skipped on disposable clusters, where all hosts may be one machine.
        """
        who = {self._kernels[host]: host for host in reversed(hosts) if host in self._kernels}
        found: dict[Door, Host] = {}
        for gate in gates:
            (way,), node = gate.routes, who.get(self._kernels.get(gate, ""))
            if node is not None and standing_at(way, hosts) is None:
                found[way.address, way.port] = node
                yield gate, (blast_radius.judge_gate(gate.name, node),)
        before = judge_caught(hosts)
        after = () if self.disposable else judge_caught(hosts, found)
        for host in hosts:
            new = tuple(one for one in after if one.host == host.name and one not in before)
            if new:
                yield host, new

    def jump(self, host: Host, behind: int) -> tuple[Finding, ...]:
        """Check a jump host's login, and that its sshd admits the hosts behind it.

        An abort connects to all of them at once over separate connections. Forwards do not count toward MaxSessions.
        """
        load = sshd.Load(max(HANDSHAKES, behind), sessions=1, is_jump=True)
        visit = self._visit(host, 0, Budget(self.now_s), lambda asking: asking.gate(load))
        if visit.trial.reason in NO_SHELL:
            why = "the jump host runs no commands; see the results of the hosts behind it"
            remedy = f"run sshd -T on it and check for MaxStartups {2 * load.handshakes}:30:{4 * load.handshakes}"
            return self._kept(
                (unknown(sshd.NAME, host.name, Level.WARN, why, remedy, code="jump-host-config-unknown"),)
            )
        return self._kept((*login.judge_login(visit.trial), *visit.found))

    def host(self, host: Host) -> tuple[Finding, ...]:
        """Try every route, and run the other checks over the first one that works."""
        budget, visits = Budget(self.now_s), list[Visit]()
        for route in range(len(host.routes)):
            known = any(visit.reached for visit in visits)
            visits.append(self._visit(host, route, budget, _nothing if known else Asking.scripts))
        tried = zip(list_logins(host), visits, strict=True)
        self.failed_logins.update(attempt for attempt, visit in tried if not visit.reached)
        found = [one for visit in visits for one in login.judge_login(visit.trial)]
        if host.transport is Transport.LOCAL:
            found = [Finding(login.NAME, host.name, Level.SKIP, "this machine: no login")]
        if not any(visit.reached for visit in visits):
            text = "the other checks were skipped because the host is unreachable"
            found.append(Finding("host", host.name, Level.SKIP, text))
        return self._kept((*found, *(one for visit in visits for one in visit.found)))

    def wants(self, name: str) -> bool:
        return not self.only or name in self.only

    def _kept(self, found: tuple[Finding, ...]) -> tuple[Finding, ...]:
        return tuple(f for f in found if self.wants(f.check) or f.level is Level.FAIL)

    def _visit(self, host: Host, route: int, budget: Budget, then: "Then") -> Visit:
        """Log in on a route and, on success, run `on_login` over the same connection."""
        way = host.routes[route]
        blank = login.LoginTrial(host.name, f"{way.user}@{way.address}:{way.port}", become=host.become)
        silent = self._knock(host, way, budget)
        if silent is not None:
            return Visit(replace(blank, reason=silent.value))
        # Log in without sudo, so that the login and sudo are timed separately.
        connect = self.connect
        with (
            self.turns.turn() as alive,
            closing(connect(replace(host, become=False), route)) as remote,
        ):
            trial = _login(remote, blank, budget)
            if trial.reason == UnreachableReason.AUTH and locked(way):
                return Visit(replace(trial, reason=login.LOCKED))
            if trial.reason is not None:
                return Visit(trial)
            alive()
            return Visit(trial, tuple(then(Asking(self, host, remote, budget))))

    def _knock(self, host: Host, way: Route, budget: Budget) -> UnreachableReason | None:
        if host.transport is Transport.LOCAL:
            return None
        if budget.left_s <= 0.0:
            return UnreachableReason.SILENT
        # Do not share the result of a probe that had less time than usual.
        knock = self.knock if budget.left_s < KILL_DEADLINE_S else self._doors.knock
        return budget.charge(lambda left_s: knock(way, left_s), KILL_DEADLINE_S)[0]


def _login(remote: Remote, blank: login.LoginTrial, budget: Budget) -> login.LoginTrial:
    """Time a login and `sudo -n`."""
    first, login_s = budget.run(remote, ("true",), KILL_DEADLINE_S)
    if not isinstance(first, Completed):
        return replace(blank, reason=_reason(first))
    second, took_s = budget.run(remote, ("true",), KILL_DEADLINE_S)
    command_s = took_s if isinstance(second, Completed) else None
    known = replace(blank, login_s=login_s, command_s=command_s, noise_bytes=first.noise_bytes)
    return _sudo(remote, known, budget) if blank.become else known


def _sudo(remote: Remote, known: login.LoginTrial, budget: Budget) -> login.LoginTrial:
    outcome, took_s = budget.run(remote, (*SUDO, "true"), KILL_DEADLINE_S)
    if isinstance(outcome, Completed) and outcome.returncode == 0:
        return replace(known, sudo_s=took_s)
    refused = isinstance(outcome, Completed)
    return replace(known, reason=UnreachableReason.SUDO.value if refused else _reason(outcome))


def _of_limits(message: protocol.Message) -> TypeGuard[protocol.Ack]:
    return isinstance(message, protocol.Ack) and message.verb == "limits"


@dataclass(frozen=True, slots=True)
class Asking:
    """A logged-in host. `remote` is the user's connection, and commands run as root."""

    inspector: Inspector
    host: Host
    remote: Remote
    budget: Budget

    def scripts(self) -> Iterator[Finding]:
        """Run the clock check alone, because its round trip matters, and all other scripts in one session."""
        wants = self.inspector.wants
        if wants(clock.NAME):
            yield from judge(clock, self._answer(clock.argv(self.host)))
        if wants(guard_trip.NAME):
            yield from self._guard()
        known = (*CHECKS, *self.inspector.more)
        rest = [one for one in known if one is not clock and wants(one.NAME)]
        asked = [*(one.argv(self.host) for one in rest), *self._further()]
        if asked:
            answer = self._answer(joined(asked), SCRIPTS_DEADLINE_S)
            yield from (finding for one in rest for finding in judge(one, answer))
            yield from self._judge_further(answer)

    def _guard(self) -> tuple[Finding, ...]:
        """Start a guard as a run does, ask which limits it can enforce, and stop it."""
        limits = " ".join(limit_words(self.inspector.limits, self.host.etcd_metrics_url))
        host, orders = self.host.name, f"1 beat\n3 limits {limits}\n2 quit\n".encode()
        outcome, took_s = self._as_root(guard_argv(), SCRIPT_DEADLINE_S, orders)
        if not isinstance(outcome, Completed):
            return guard_trip.judge(host, False, took_s, _reason(outcome))
        said = outcome.stdout.decode("utf-8", "replace").splitlines()
        words = [protocol.parse(line) for line in said]
        held = tuple(fact for one in words if _of_limits(one) for fact in one.facts)
        words = [one for one in words if not _of_limits(one)]
        wanted = [protocol.Refusal(1, "beat", "not-armed"), protocol.Ack(2, "quit")]
        problem = f"output: {' | '.join(said)[:60] or 'none'} (exit {outcome.returncode})"
        return guard_trip.judge(host, words == wanted, took_s, problem, held)

    def gate(self, load: sshd.Load) -> Iterator[Finding]:
        """Check a jump host's sshd settings and record its boot ID."""
        asked = tuple(self._further())
        if asked:
            answer = self._answer(joined(asked))
            self._kernel(read(blast_radius.NAME, answer))
            if self.inspector.wants(sshd.NAME):
                yield from _judge_sshd(answer, load)

    def _further(self) -> Iterator[tuple[str, ...]]:
        """Yield the scripts whose evaluation needs more than the host's output."""
        if self.inspector.own is not None and self.inspector.wants(blast_radius.NAME):
            yield blast_radius.argv(self.host)
        if self.inspector.wants(sshd.NAME) and self.host.transport is not Transport.LOCAL:
            yield sshd.argv(self.host)

    def _judge_further(self, answer: Answer) -> Iterator[Finding]:
        if self.inspector.own is not None and self.inspector.wants(blast_radius.NAME):
            yield from self._place(answer, self.inspector.own)
        if self.inspector.wants(sshd.NAME) and self.host.transport is not Transport.LOCAL:
            yield from _judge_sshd(answer, sshd.Load(HANDSHAKES, SESSIONS[self.host.transport]))

    def _kernel(self, reading: Reading | str) -> None:
        boot = None if isinstance(reading, str) else reading.facts.one("boot")
        if boot is not None:
            self.inspector._kernels[self.host] = boot

    def _place(self, answer: Answer, own: Own) -> tuple[Finding, ...]:
        reading = read(blast_radius.NAME, answer)
        self._kernel(reading)
        disposable = self.inspector.disposable
        if isinstance(reading, str):
            level = blast_radius.choose_level(disposable=disposable)
            return (
                unknown(blast_radius.NAME, answer.host, level, reading, "run preflight again", code="boot-id-unknown"),
            )
        return blast_radius.judge_host(reading, self.host.roles, own, disposable=disposable)

    def _answer(self, argv: tuple[str, ...], most_s: float = SCRIPT_DEADLINE_S) -> Answer:
        """Run a script and return its output up to the deadline, with any problem."""
        unix_s = self.inspector.unix_s
        sent_unix_s = unix_s()
        outcome, _ = self._as_root(argv, most_s)
        received_unix_s = unix_s()
        said = None if isinstance(outcome, Unreachable) else outcome.stdout.decode("utf-8", "replace")
        problem = "" if isinstance(outcome, Completed) else _reason(outcome)
        return Answer(self.host.name, said, sent_unix_s, received_unix_s, problem)

    def _as_root(self, argv: tuple[str, ...], most_s: float, stdin: bytes = b"") -> tuple[Outcome, float]:
        """Run a command as root, discarding any output from sudo itself."""
        if not self.host.become:
            return self.budget.run(self.remote, argv, most_s, stdin)
        outcome, took_s = self.budget.run(self.remote, begun(self.host, argv), most_s, stdin)
        if isinstance(outcome, Unreachable):
            return outcome, took_s
        own = own_output(outcome.stdout)
        if own is None and isinstance(outcome, Completed):
            detail = last_line(outcome.stderr)
            return Unreachable(self.host.name, UnreachableReason.SUDO, detail), took_s
        return replace(outcome, stdout=own or b""), took_s


Then = Callable[[Asking], Iterator[Finding]]


def _nothing(_: Asking) -> Iterator[Finding]:
    return iter(())


def _judge_sshd(answer: Answer, load: sshd.Load) -> tuple[Finding, ...]:
    reading = read(sshd.NAME, answer)
    if isinstance(reading, str):
        return (
            unknown(sshd.NAME, answer.host, Level.WARN, reading, "run sshd -T as root", code="sshd-config-unknown"),
        )
    return sshd.judge(reading, load)


def jump_hosts(hosts: Sequence[Host]) -> dict[Host, int]:
    """Return each jump host as a Host without sudo, with the number of hosts behind it."""
    found: dict[Door, Host] = {}
    behind: dict[Door, set[str]] = {}
    for host in hosts:
        for route in host.routes:
            for at, hop in enumerate(route.jumps):
                way = replace(hop, jumps=route.jumps[:at])
                jump = Host(f"jump {hop.address}", (way,), transport=host.transport)
                found.setdefault((hop.address, hop.port), jump)
                behind.setdefault((hop.address, hop.port), set()).add(host.name)
    return {jump: len(behind[door]) for door, jump in found.items()}


def _reason(outcome: Outcome) -> str:
    if isinstance(outcome, Unreachable):
        return outcome.reason.value
    if isinstance(outcome, TimedOut):
        return UnreachableReason.SILENT.value
    return f"exit {outcome.returncode}"
