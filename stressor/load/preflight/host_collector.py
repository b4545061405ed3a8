"""Collect preflight facts from all hosts concurrently, and from the local machine.

Every route is tried and timed. Findings are yielded as hosts respond, so a dead host delays no others. The evaluation
is in `preflight.checks`.
"""

import os
import secrets
import shutil
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from contextlib import closing
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TypeGuard

from stressor.access.kube.nodes import has_node_role
from stressor.access.ssh.base import (
    CommandOutcome,
    Completed,
    Connect,
    Remote,
    TimedOut,
    Unreachable,
    UnreachableReason,
    list_hops,
)
from stressor.access.ssh.command import extract_command_output, get_last_line, wrap_with_begin_marker
from stressor.access.ssh.tcp_probe import probe_ssh_banner
from stressor.base.common.checks import (
    Check,
    CheckFinding,
    CheckLevel,
    HostCheck,
    HostReading,
    ScriptOutput,
    build_script_argv,
    evaluate_check,
    join_scripts,
    parse_reading,
)
from stressor.base.common.concurrency import ConcurrencyLimiter
from stressor.base.model.hosts import Host, Inventory, Route, Transport
from stressor.base.model.signals import TripLimit
from stressor.engine.controller.election_timeout import DEFAULT_TIMEOUT_S
from stressor.load.preflight.checks import clock_skew, etcd_metrics, guard, routes, scan, ssh
from stressor.load.preflight.checks.registry import HOST_CHECKS
from stressor.load.preflight.checks.routes import (
    LocalMachine,
    SshEndpoint,
    check_routes_through_cluster,
    find_inventory_host,
    find_mount,
)
from stressor.load.preflight.login_collector import LoginCollector
from stressor.safety.abort.kill import KILL_DEADLINE_S
from stressor.safety.cluster.host_merge import SshLogin, list_logins
from stressor.safety.discovery.model import HostDiscovery
from stressor.safety.etcd.probes.discovery import parse_etcd_servers
from stressor.safety.etcd.probes.scripts import build_discovery_command
from stressor.safety.guard import protocol
from stressor.safety.guard.protocol import format_limit_args
from stressor.safety.guard.script import KILL_LIMIT_S, build_guard_command

# sshd penalizes connections that close without a login: it drops new ones above MaxStartups, and from OpenSSH 9.8
# blocks the source (PerSourcePenalties noauth:1, min:15). Probing once for each of 64 hosts behind one jump host would
# lock stressor out.

SshProbe = Callable[[Route, float], UnreachableReason | None]


class SshProbeCache:
    """Probes each first-hop address and port once, and shares the result."""

    def __init__(self, probe: SshProbe) -> None:
        self._probe = probe
        self._lock = threading.Lock()
        self._results: dict[SshEndpoint, Future[UnreachableReason | None]] = {}

    def probe(self, route: Route, deadline_s: float) -> UnreachableReason | None:
        """Probe the route's first hop. A caller that waits `deadline_s` for another's probe gets SILENT."""
        first = list_hops(route)[0]
        with self._lock:
            existing = self._results.get((first.address, first.port))
            result = existing or self._results.setdefault((first.address, first.port), Future())
        if existing is None:
            try:
                result.set_result(self._probe(route, deadline_s))
            except BaseException as error:
                result.set_exception(error)
                raise
        try:
            return result.result(deadline_s)
        except TimeoutError:
            return UnreachableReason.SILENT


SCRIPT_DEADLINE_S = 8.0
"""Deadline for one script."""
SCRIPTS_DEADLINE_S = 20.0
"""Deadline for all scripts in one session. Each limits its own blocking calls to a few seconds."""
CONCURRENT_HANDSHAKES = 4
"""Concurrent logins that a host may get: its guard, the drill, a scrape and a kill."""
CONCURRENT_SESSIONS = {Transport.OPENSSH: 8, Transport.PARAMIKO: 4, Transport.LOCAL: 1}
"""Concurrent sessions on one connection: scrapes plus a kill."""
HOST_DEADLINE_S = 60.0 + KILL_LIMIT_S
"""Total time per host. It covers two unresponsive routes, a slow third one, and the test proof."""
MAX_HOST_THREADS = 256
"""One thread per host. With fewer, dead hosts would hold up live ones until their deadline."""
MAX_CONCURRENT_LOGINS = 6
"""Concurrent logins to hosts that answered the probe. A handshake costs tens of milliseconds of local CPU: on two busy
cores, 50 at once exceeded the login limit and 8 caused slow-login warnings. Six was as fast overall."""
LOGIN_SLOT_TIMEOUT_S = ssh.LOGIN_WARN_S
"""After this time a login is not waiting for local CPU, so another one is admitted. Otherwise a few dead hosts behind a
jump host, or hung sshds, would block all live ones."""
NO_SHELL_REASONS = frozenset({UnreachableReason.PROTOCOL, UnreachableReason.FORBIDDEN, UnreachableReason.LOST})
"""Responses of a correctly restricted jump host, which forwards connections but runs no commands. OpenSSH reports a
refused session as LOST. If the jump host is really at fault, the logins of the hosts behind it fail."""
SUDO = ("sudo", "-n", "--")

Clock = Callable[[], float]


@dataclass(slots=True)
class HostBudget:
    """The time remaining for one host. Waiting for a login slot is not charged."""

    now_s: Clock
    remaining_s: float = HOST_DEADLINE_S

    def run_timed[T](self, call: Callable[[float], T], max_s: float) -> tuple[T, float]:
        """Run `call` with its allowed seconds, and return its result and duration."""
        started_s = self.now_s()
        outcome = call(max(min(max_s, self.remaining_s), 0.001))
        took_s = self.now_s() - started_s
        self.remaining_s -= took_s
        return outcome, took_s

    def run(
        self, remote: Remote, argv: tuple[str, ...], max_s: float, stdin: bytes = b""
    ) -> tuple[CommandOutcome, float]:
        """Run `argv` on the host and return the outcome and duration. Nothing is sent once the time is used up."""
        if self.remaining_s <= 0.0:
            return TimedOut(remote.host.name, 0.0), 0.0
        return self.run_timed(lambda remaining_s: remote.run(argv, deadline_s=remaining_s, stdin=stdin), max_s)


@dataclass(frozen=True, slots=True)
class RouteResult:
    """A login on one route, and the findings collected over it."""

    attempt: ssh.LoginAttempt
    findings: tuple[CheckFinding, ...] = ()

    @property
    def is_reached(self) -> bool:
        """Whether the login succeeded, including sudo if required."""
        return self.attempt.reason is None


@dataclass(frozen=True, slots=True)
class HostInspector:
    """Runs the host checks. Single use: it caches what it learns.

    `only` selects checks (empty: all). `machine` is the local machine (None: not compared), which may be one of the
    hosts if `disposable`. `unix_s` is the wall clock for the clock check, and `now_s` measures durations. `limits` are
    the guard limits to test. `failed_logins` collects the routes that did not work. With `reads_route_boot_ids`,
    `route_boot_ids` collects the boot ID behind each route that did, by host name and route index.
    """

    connect: Connect
    only: frozenset[str] = frozenset()
    machine: LocalMachine | None = None
    disposable: bool = False
    limits: tuple[TripLimit, ...] = ()
    extra_checks: tuple[HostCheck, ...] = ()
    probe: SshProbe = probe_ssh_banner
    unix_s: Clock = time.time
    now_s: Clock = time.monotonic
    login_slots: ConcurrencyLimiter = field(
        default_factory=lambda: ConcurrencyLimiter(MAX_CONCURRENT_LOGINS, LOGIN_SLOT_TIMEOUT_S)
    )
    explain_failure: Callable[[ssh.LoginAttempt, Route], ssh.LoginAttempt] = field(
        default_factory=lambda: LoginCollector({}).explain_failure
    )
    reads_route_boot_ids: bool = False
    route_boot_ids: dict[str, dict[int, str | None]] = field(default_factory=dict, init=False)
    failed_logins: set[SshLogin] = field(default_factory=set, init=False)
    _boot_ids: dict[Host, str] = field(default_factory=dict, init=False)
    _probe_cache: SshProbeCache = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_probe_cache", SshProbeCache(self.probe))

    def inspect_hosts(self, hosts: Sequence[Host]) -> Iterator[tuple[Host, tuple[CheckFinding, ...]]]:
        """Yield each host and jump host with its findings as they complete, then findings that need all results."""
        jumps = count_hosts_behind_jumps(hosts)
        with ThreadPoolExecutor(max_workers=MAX_HOST_THREADS, thread_name_prefix="preflight") as pool:
            futures = {pool.submit(self.inspect_host, host): host for host in hosts}
            futures |= {pool.submit(self.inspect_jump_host, jump_host, n): jump_host for jump_host, n in jumps.items()}
            for done in as_completed(futures):
                yield futures[done], done.result()
        yield from self._check_jump_host_aliases(jumps, hosts)

    def _check_jump_host_aliases(
        self, jumps: Iterable[Host], hosts: Sequence[Host]
    ) -> Iterator[tuple[Host, tuple[CheckFinding, ...]]]:
        """Find jump hosts that are inventory hosts under another address, and hosts that are reachable only through
        them.

        The latter is skipped on disposable clusters, where all hosts may be one machine.
        """
        hosts_by_boot_id = {self._boot_ids[host]: host for host in reversed(hosts) if host in self._boot_ids}
        aliases: dict[SshEndpoint, Host] = {}
        for jump_host in jumps:
            (route,), node = jump_host.routes, hosts_by_boot_id.get(self._boot_ids.get(jump_host, ""))
            if node is not None and find_inventory_host(route, hosts) is None:
                aliases[route.address, route.port] = node
                yield jump_host, (routes.report_jump_host_alias(jump_host.name, node),)
        before = check_routes_through_cluster(hosts)
        after = () if self.disposable else check_routes_through_cluster(hosts, aliases)
        for host in hosts:
            new = tuple(finding for finding in after if finding.host == host.name and finding not in before)
            if new:
                yield host, new

    def inspect_jump_host(self, host: Host, behind: int) -> tuple[CheckFinding, ...]:
        """Check a jump host's login, and that its sshd admits the hosts behind it.

        An abort connects to all of them at once over separate connections. Forwards do not count toward MaxSessions.
        """
        demand = ssh.SshdDemand(max(CONCURRENT_HANDSHAKES, behind), sessions=1, is_jump=True)
        result = self._try_route(host, 0, HostBudget(self.now_s), lambda session: session.run_jump_host_checks(demand))
        if result.attempt.reason in NO_SHELL_REASONS:
            reason = "the jump host runs no commands; see the results of the hosts behind it"
            remedy = f"run `sshd -T` on it and check for MaxStartups {2 * demand.handshakes}:30:{4 * demand.handshakes}"
            return self._filter_findings(
                (Check(ssh.NAME).warn_unknown(reason, remedy, host.name, code="jump-host-config-unknown"),)
            )
        return self._filter_findings((*ssh.check_login(result.attempt), *result.findings))

    def inspect_host(self, host: Host) -> tuple[CheckFinding, ...]:
        """Try every route, and run the other checks over the first one that works."""
        budget, results = HostBudget(self.now_s), list[RouteResult]()
        for route in range(len(host.routes)):
            is_reached = any(result.is_reached for result in results)
            results.append(self._try_route(host, route, budget, None if is_reached else HostSession.run_host_checks))
        tried = zip(list_logins(host), results, strict=True)
        self.failed_logins.update(attempt for attempt, result in tried if not result.is_reached)
        findings = [finding for result in results for finding in ssh.check_login(result.attempt)]
        if host.transport is Transport.LOCAL:
            findings = [Check(ssh.LOGIN_CHECK).skip("this machine: no login", host.name)]
        if not any(result.is_reached for result in results):
            text = "the other checks were skipped because the host is unreachable"
            findings.append(Check("host").skip(text, host.name))
        return self._filter_findings((*findings, *(finding for result in results for finding in result.findings)))

    def is_selected(self, name: str) -> bool:
        return not self.only or name in self.only

    def _filter_findings(self, findings: tuple[CheckFinding, ...]) -> tuple[CheckFinding, ...]:
        return tuple(f for f in findings if self.is_selected(f.check) or f.level is CheckLevel.FAIL)

    def _try_route(self, host: Host, route: int, budget: HostBudget, on_login: OnLogin | None) -> RouteResult:
        """Log in on a route and, on success, run `on_login` over the same connection."""
        route_info = host.routes[route]
        attempt_template = ssh.LoginAttempt(
            host.name, f"{route_info.user}@{route_info.address}:{route_info.port}", become=host.become
        )
        failure = self._probe_route(host, route_info, budget)
        if failure is not None:
            return RouteResult(self.explain_failure(replace(attempt_template, reason=failure.value), route_info))
        # Log in without sudo, so that the login and sudo are timed separately.
        with (
            self.login_slots.acquire_slot() as report_progress,
            closing(self.connect(replace(host, become=False), route)) as remote,
        ):
            attempt = _time_login(remote, attempt_template, budget)
            if attempt.reason is not None:
                return RouteResult(self.explain_failure(attempt, route_info))
            report_progress()
            session = HostSession(self, host, remote, budget)
            # An abort may use any route, so each one must lead to the node.
            if self.reads_route_boot_ids and has_node_role(host):
                self.route_boot_ids.setdefault(host.name, {})[route] = session.read_boot_id()
            return RouteResult(attempt, tuple(on_login(session)) if on_login else ())

    def _probe_route(self, host: Host, route: Route, budget: HostBudget) -> UnreachableReason | None:
        if host.transport is Transport.LOCAL:
            return None
        if budget.remaining_s <= 0.0:
            return UnreachableReason.SILENT
        # Do not share the result of a probe that had less time than usual.
        probe = self.probe if budget.remaining_s < KILL_DEADLINE_S else self._probe_cache.probe
        return budget.run_timed(lambda remaining_s: probe(route, remaining_s), KILL_DEADLINE_S)[0]


def _time_login(remote: Remote, attempt_template: ssh.LoginAttempt, budget: HostBudget) -> ssh.LoginAttempt:
    """Time a login and `sudo -n`."""
    first, login_s = budget.run(remote, ("true",), KILL_DEADLINE_S)
    if not isinstance(first, Completed):
        return replace(attempt_template, reason=_describe_outcome(first), host_line=first.host_line)
    second, took_s = budget.run(remote, ("true",), KILL_DEADLINE_S)
    command_s = took_s if isinstance(second, Completed) else None
    attempt = replace(attempt_template, login_s=login_s, command_s=command_s, noise_bytes=first.noise_bytes)
    return _time_sudo(remote, attempt, budget) if attempt_template.become else attempt


def _time_sudo(remote: Remote, attempt: ssh.LoginAttempt, budget: HostBudget) -> ssh.LoginAttempt:
    outcome, took_s = budget.run(remote, (*SUDO, "true"), KILL_DEADLINE_S)
    if isinstance(outcome, Completed) and outcome.returncode == 0:
        return replace(attempt, sudo_s=took_s)
    if isinstance(outcome, Completed):
        return replace(attempt, reason=UnreachableReason.SUDO.value, host_line=get_last_line(outcome.stderr))
    return replace(attempt, reason=_describe_outcome(outcome), host_line=outcome.host_line)


def _is_limits_ack(message: protocol.GuardMessage) -> TypeGuard[protocol.Ack]:
    return isinstance(message, protocol.Ack) and message.command == "limits"


@dataclass(frozen=True, slots=True)
class HostSession:
    """A logged-in host. `remote` is the user's connection, and commands run as root."""

    inspector: HostInspector
    host: Host
    remote: Remote
    budget: HostBudget

    def run_host_checks(self) -> Iterator[CheckFinding]:
        """Run the clock check alone, because its round trip matters, and all other scripts in one session."""
        is_selected = self.inspector.is_selected
        if is_selected(clock_skew.NAME):
            yield from evaluate_check(clock_skew, self._run_script(clock_skew.build_command(self.host)))
        if is_selected(guard.GUARD_CHECK):
            yield from self._test_guard()
        all_checks = (*HOST_CHECKS, *self.inspector.extra_checks)
        checks = [check for check in all_checks if check is not clock_skew and is_selected(check.NAME)]
        commands = [*(check.build_command(self.host) for check in checks), *self._list_extra_commands()]
        if commands:
            output = self._run_script(join_scripts(commands), SCRIPTS_DEADLINE_S)
            yield from (finding for check in checks for finding in evaluate_check(check, output))
            yield from self._evaluate_extra_output(output)
        if is_selected(scan.NAME):
            yield self._time_proof()

    def _time_proof(self) -> CheckFinding:
        started_s = self.inspector.now_s()
        output = self._run_script(scan.build_command(secrets.token_hex(8)), KILL_LIMIT_S)
        return scan.evaluate_output(output, self.inspector.now_s() - started_s)

    def _test_guard(self) -> tuple[CheckFinding, ...]:
        """Start a guard as a run does, ask which limits it can enforce, and stop it."""
        limits = " ".join(format_limit_args(self.inspector.limits, protocol.format_etcd_source(self.host)))
        host, commands = self.host.name, f"1 beat\n3 limits {limits}\n2 quit\n".encode()
        outcome, took_s = self._run_as_root(build_guard_command(), SCRIPT_DEADLINE_S, commands)
        if not isinstance(outcome, Completed):
            return guard.check_guard_start(host, False, took_s, _describe_outcome(outcome))
        lines = outcome.stdout.decode("utf-8", "replace").splitlines()
        messages = [protocol.parse_guard_line(line) for line in lines]
        limit_facts = tuple(fact for message in messages if _is_limits_ack(message) for fact in message.facts)
        messages = [message for message in messages if not _is_limits_ack(message)]
        expected = [protocol.GuardRefusal(1, "beat", "not-armed"), protocol.Ack(2, "quit")]
        problem = f"output: {' | '.join(lines)[:60] or 'none'} (exit {outcome.returncode})"
        return guard.check_guard_start(host, messages == expected, took_s, problem, limit_facts)

    def run_jump_host_checks(self, demand: ssh.SshdDemand) -> Iterator[CheckFinding]:
        """Check a jump host's sshd settings and record its boot ID."""
        commands = tuple(self._list_extra_commands())
        if commands:
            output = self._run_script(join_scripts(commands))
            self._record_boot_id(parse_reading(routes.ORCHESTRATOR_CHECK, output))
            if self.inspector.is_selected(ssh.NAME):
                yield from ssh.evaluate_output(output, demand)

    def _list_extra_commands(self) -> Iterator[tuple[str, ...]]:
        """Yield the scripts whose evaluation needs more than the host's output."""
        if self.inspector.machine is not None and self.inspector.is_selected(routes.ORCHESTRATOR_CHECK):
            yield routes.build_boot_id_command(self.host)
        if self.inspector.is_selected(ssh.NAME) and self.host.transport is not Transport.LOCAL:
            yield ssh.build_command(self.host)

    def _evaluate_extra_output(self, output: ScriptOutput) -> Iterator[CheckFinding]:
        if self.inspector.machine is not None and self.inspector.is_selected(routes.ORCHESTRATOR_CHECK):
            yield from self._check_separate_machine(output, self.inspector.machine)
        if self.inspector.is_selected(ssh.NAME) and self.host.transport is not Transport.LOCAL:
            yield from ssh.evaluate_output(
                output, ssh.SshdDemand(CONCURRENT_HANDSHAKES, CONCURRENT_SESSIONS[self.host.transport])
            )

    def read_boot_id(self) -> str | None:
        """Return the host's boot ID, or None if it cannot be read."""
        output = self._run_script(routes.build_boot_id_command(self.host))
        reading = parse_reading(routes.ORCHESTRATOR_CHECK, output)
        return None if isinstance(reading, str) else reading.facts.get_last("boot")

    def _record_boot_id(self, reading: HostReading | str) -> None:
        boot = None if isinstance(reading, str) else reading.facts.get_last("boot")
        if boot is not None:
            self.inspector._boot_ids[self.host] = boot

    def _check_separate_machine(self, output: ScriptOutput, machine: LocalMachine) -> tuple[CheckFinding, ...]:
        reading = parse_reading(routes.ORCHESTRATOR_CHECK, output)
        self._record_boot_id(reading)
        disposable = self.inspector.disposable
        if isinstance(reading, str):
            level = routes.choose_same_machine_level(disposable=disposable)
            return (
                Check(routes.ORCHESTRATOR_CHECK).report_unknown(
                    level, reading, "run preflight again", output.host, code="boot-id-unknown"
                ),
            )
        return routes.check_separate_machine(reading, self.host.roles, machine, disposable=disposable)

    def _run_script(self, argv: tuple[str, ...], max_s: float = SCRIPT_DEADLINE_S) -> ScriptOutput:
        """Run a script and return its output up to the deadline, with any problem."""
        unix_s = self.inspector.unix_s
        sent_unix_s = unix_s()
        outcome, _ = self._run_as_root(argv, max_s)
        received_unix_s = unix_s()
        stdout = None if isinstance(outcome, Unreachable) else outcome.stdout.decode("utf-8", "replace")
        problem = "" if isinstance(outcome, Completed) else _describe_outcome(outcome)
        return ScriptOutput(self.host.name, stdout, sent_unix_s, received_unix_s, problem)

    def _run_as_root(self, argv: tuple[str, ...], max_s: float, stdin: bytes = b"") -> tuple[CommandOutcome, float]:
        """Run a command as root, discarding any output from sudo itself."""
        if not self.host.become:
            return self.budget.run(self.remote, argv, max_s, stdin)
        outcome, took_s = self.budget.run(self.remote, wrap_with_begin_marker(self.host, argv), max_s, stdin)
        if isinstance(outcome, Unreachable):
            return outcome, took_s
        stdout = extract_command_output(outcome.stdout)
        if stdout is None and isinstance(outcome, Completed):
            detail = get_last_line(outcome.stderr)
            return Unreachable(self.host.name, UnreachableReason.SUDO, detail), took_s
        return replace(outcome, stdout=stdout or b""), took_s


OnLogin = Callable[[HostSession], Iterator[CheckFinding]]


def count_hosts_behind_jumps(hosts: Sequence[Host]) -> dict[Host, int]:
    """Return each jump host as a Host without sudo, with the number of hosts behind it."""
    jumps: dict[SshEndpoint, Host] = {}
    behind: dict[SshEndpoint, set[str]] = {}
    for host in hosts:
        for route in host.routes:
            for index, hop in enumerate(route.jumps):
                jump_route = replace(hop, jumps=route.jumps[:index])
                jump = Host(f"jump {hop.address}", (jump_route,), transport=host.transport)
                jumps.setdefault((hop.address, hop.port), jump)
                behind.setdefault((hop.address, hop.port), set()).add(host.name)
    return {jump: len(behind[endpoint]) for endpoint, jump in jumps.items()}


def _describe_outcome(outcome: CommandOutcome) -> str:
    if isinstance(outcome, Unreachable):
        return outcome.reason.value
    if isinstance(outcome, TimedOut):
        return UnreachableReason.SILENT.value
    return f"exit {outcome.returncode}"


_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_MOUNTS = Path("/proc/self/mountinfo")
_SYS = Path("/sys")
_MAX_DEVICE_DEPTH = 8
"""Maximum depth of stacked block devices to follow."""


def read_local_machine(state: Path, env: Mapping[str, str]) -> LocalMachine:
    """Read facts about the local machine; None where unreadable, as on macOS. `sys` is the sysfs mount point."""
    mounts = _read_text_or_none(_MOUNTS)
    mount = None if mounts is None else find_mount(os.path.realpath(state), mounts)
    return LocalMachine(
        boot_id=(_read_text_or_none(_BOOT_ID) or "").strip() or None,
        filesystem=None if mount is None else mount.filesystem,
        source=None if mount is None else mount.source,
        in_pod="KUBERNETES_SERVICE_HOST" in env,
        disks=() if mount is None else list_backing_disks(mount.device),
    )


def read_free_bytes(state: Path) -> int | None:
    """Return the free space in `state`, or None if it cannot be read."""
    try:
        return shutil.disk_usage(state).free
    except OSError:
        return None


def list_backing_disks(device: str, sys: Path = _SYS) -> tuple[str, ...]:
    """Return the sorted sysfs paths of block device MAJOR:MINOR and the devices below it (LVM, LUKS, multipath, md).

    Empty if it is not a block device, as for tmpfs.
    """
    return tuple(sorted(set(_walk_block_devices(os.path.realpath(sys / "dev/block" / device), _MAX_DEVICE_DEPTH))))


def _walk_block_devices(path: str, layers: int) -> Iterator[str]:
    if layers and os.path.isdir(path):
        yield path
        try:
            under = os.listdir(os.path.join(path, "slaves"))
        except OSError:
            return
        for name in under:
            yield from _walk_block_devices(os.path.realpath(os.path.join(path, "slaves", name)), layers - 1)


def _read_text_or_none(path: Path) -> str | None:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return None


@dataclass(slots=True)
class EtcdMetricsCheck:
    """The `etcd-metrics` host check, which also needs the inventory."""

    inventory: Inventory
    discoveries: Mapping[str, HostDiscovery] = field(default_factory=dict)
    election_timeout_s: float = DEFAULT_TIMEOUT_S
    NAME: str = etcd_metrics.NAME

    def build_command(self, host: Host) -> tuple[str, ...]:
        """Return the discovery script, or an empty one if the inventory alone decides."""
        if etcd_metrics.is_discovery_needed(host, self.inventory):
            return build_discovery_command(self.NAME)
        return build_script_argv(self.NAME, ":")

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        host = self.inventory.get_host(reading.host)
        discovery = self.discoveries.get(host.name)
        problem = "" if discovery is None else discovery.problem
        coverage = etcd_metrics.check_etcd_metrics_url(host, self.inventory, parse_etcd_servers(reading.facts), problem)
        return (coverage, *etcd_metrics.check_etcd_limits(host, discovery, self.election_timeout_s))
