"""Run a crossover on hosts. In each period: switch, wait for the washout, then measure all hosts at once."""

import queue
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

from stressor.access.ssh.base import CommandOutcome
from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.access.ssh.query import get_value, parse_outcome
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import PROVEN
from stressor.base.model.signals import TripLimit
from stressor.engine.controller import events
from stressor.engine.controller.schedule import START_MARGIN_S
from stressor.measure.workloads.control_plane.etcdctl_driver import ENTRY_SCRIPT
from stressor.safety.abort.kill import SshKiller
from stressor.safety.drill.kill_methods import ARM_WAIT_S, QUIT_WAIT_S
from stressor.safety.guard.cleanup import clean_up_host
from stressor.safety.guard.pool import GuardPool
from stressor.safety.guard.script import STATE_DIR
from stressor.track.psi.crossover.analysis import (
    CPU_OUTCOME,
    CPU_QUERY,
    Benchmark,
    CrossoverPeriod,
    compute_cpu_busy_ratio,
)
from stressor.track.psi.reboot.policy import BootState
from stressor.track.psi.reboot.rolling import RollingReboot
from stressor.track.psi.reboot.session import (
    PROBE_TIMEOUT_S,
    MaintenanceHalted,
    MaintenanceSession,
    SshHostOperations,
    describe_failure,
    get_stdout,
    map_hosts,
)

RunAll = Callable[[Sequence[Host], Sequence[Sequence[str]]], Sequence[Mapping[Host, CommandOutcome]]]
"""See `GuardedBenchmarks.run`."""


@dataclass(frozen=True, slots=True)
class CrossoverDesign:
    """The plan of each period: wait `washout_s` after the last reboot, measure CPU usage for `hold_s`, then run each
    benchmark `repeats` times."""

    periods: tuple[CrossoverPeriod, ...]
    benchmarks: tuple[Benchmark, ...]
    washout_s: float
    hold_s: float
    repeats: int

    @property
    def outcomes(self) -> tuple[str, ...]:
        """The names of all measured outcomes."""
        return (CPU_OUTCOME, *(benchmark.name for benchmark in self.benchmarks))


@dataclass(frozen=True, slots=True)
class OutcomeValue:
    """One measurement. If `value` is None, `problem` is the reason."""

    outcome: str
    host: str
    value: float | None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class CrossoverRunner:
    """Runs a design. `initial_boots` is each host's original state; `save_period` stores a period's values."""

    design: CrossoverDesign
    initial_boots: Mapping[Host, BootState]
    rolling: RollingReboot
    run_all: RunAll
    save_period: Callable[[CrossoverPeriod, Sequence[OutcomeValue]], None]

    def run(self) -> None:
        """Run all periods, then restore each host. Raises MaintenanceHalted, after which no host is rebooted."""
        # Try the benchmarks first, so that a missing perf is found before any reboot.
        errors = [f"{v.host}: {v.outcome}: {v.problem}" for v in self._run_benchmarks(1) if v.problem]
        if errors:
            raise MaintenanceHalted("; ".join(errors))
        try:
            for period in self.design.periods:
                self.save_period(period, self._run_period(period))
            for host, boot in self.initial_boots.items():
                self.rolling.switch_psi(host, on=boot.psi is True)
        except MaintenanceHalted:
            self._add_restore_hints()
            raise

    def _add_restore_hints(self) -> None:
        for host, boot in self.initial_boots.items():
            if host.name in self.rolling.leftovers:
                subcommand = "enable" if boot.psi else "disable"
                command = f"stressor psi {subcommand} --for {self.rolling.loader} --host {host.name}"
                self.rolling.leftovers[host.name].append(f"to restore it: {command} --dry-run")

    def _run_period(self, period: CrossoverPeriod) -> list[OutcomeValue]:
        session, design = self.rolling.session, self.design
        session.record_note("", f"block {period.block} of {len(design.periods) // 2}, period {period.number}")
        # Reboot every host, always in the same order, even if its setting stays. A freshly rebooted host has few pods,
        # which must not correlate with the treatment.
        boots = {h: self.rolling.reboot(h, on=h.name in period.treated) for h in self.initial_boots}
        session.record_note("", f"washout {design.washout_s:g} s, then measure CPU usage for {design.hold_s:g} s")
        session.wait(design.washout_s)
        values = [*self._measure_cpu(), *self._run_benchmarks(design.repeats)]
        for host, now in map_hosts(self.rolling.host_ops.read_boot_state, [*boots]).items():
            if isinstance(now, str) or now.boot_id != boots[host].boot_id:
                raise MaintenanceHalted(f"{host.name} rebooted or became unreachable during the measurement")
        for measurement in (measurement for measurement in values if measurement.problem):
            session.record_note(measurement.host, f"no {measurement.outcome}: {measurement.problem}")
        return values

    def _measure_cpu(self) -> Iterator[OutcomeValue]:
        def read_cpu_ticks(host: Host) -> CommandOutcome:
            return self.rolling.host_ops.run(host, CPU_QUERY.argv, PROBE_TIMEOUT_S)

        before = map_hosts(read_cpu_ticks, [*self.initial_boots])
        self.rolling.session.wait(self.design.hold_s)
        for host, after in map_hosts(read_cpu_ticks, [*self.initial_boots]).items():
            first, last = parse_outcome(CPU_QUERY, before[host]), parse_outcome(CPU_QUERY, after)
            ratio = compute_cpu_busy_ratio(get_value(first), get_value(last))
            yield _build_value(CPU_OUTCOME, host, ratio, describe_failure(before[host]) or describe_failure(after))

    def _run_benchmarks(self, repeats: int) -> Iterator[OutcomeValue]:
        sequence = self.design.benchmarks * repeats
        rounds = self.run_all([*self.initial_boots], [benchmark.argv for benchmark in sequence]) if sequence else ()
        for benchmark, outcomes in zip(sequence, rounds, strict=True):
            for host in self.initial_boots:
                value = benchmark.parse_output(get_stdout(outcomes[host]))
                yield _build_value(benchmark.name, host, value, describe_failure(outcomes[host]))


def _build_value(outcome: str, host: Host, value: float | None, reason: str) -> OutcomeValue:
    problem = (reason or "the command printed no number") if value is None else ""
    return OutcomeValue(outcome, host.name, value, problem)


PROOF_WAIT_S = 10.0
"""A host whose guard has sent no proof by then also gets a kill over a new connection."""
BENCHMARK_TIMEOUT_S = 60
"""A benchmark is killed after this time."""
HEARTBEAT_TIMEOUT_S = 5.0
"""As in a run, guards kill the load after this long without a heartbeat."""
_TICK_S = 0.5
_ROUND_S = BENCHMARK_TIMEOUT_S + PROBE_TIMEOUT_S + START_MARGIN_S


def compute_armed_time_s(commands: int) -> float:
    """Return how long the guards must stay armed for this many commands."""
    return ARM_WAIT_S + commands * _ROUND_S


@dataclass(slots=True)
class GuardedBenchmarks:
    """Runs benchmarks during one arming of the guards on `hosts`. `guard_pool` must be unused.

    Benchmarks are load and have the same safeguards: guards first (I1), a marked scope with a deadline (I2), and a
    verified kill afterwards (I5).
    """

    guard_pool: GuardPool
    killer: SshKiller
    host_ops: SshHostOperations
    session: MaintenanceSession
    hosts: tuple[Host, ...]
    limits: tuple[TripLimit, ...]
    _loaded: bool = field(default=False, init=False)

    def run(self, hosts: Sequence[Host], commands: Sequence[Sequence[str]]) -> list[dict[Host, CommandOutcome]]:
        """Run the commands in order, each on all `hosts` at once, and return their outcomes.

        All load is always killed and verified afterwards. Raises MaintenanceHalted with exit code 98 if it is not
        proven dead, or 99 if a guard tripped or was lost.
        """
        self.session.begin_step("", f"arm {len(self.hosts)} guards, run {len(commands)} benchmarks")
        self.guard_pool.start()
        try:
            self._arm_guards(compute_armed_time_s(len(commands)))
            outcomes = [self._run_on_all(hosts, argv) for argv in commands]
        finally:
            self._kill_and_verify(hosts)
        # Clean up only on success: after a stop, the tombstones must block a command that is still in flight.
        map_hosts(self._clean_up_host, self.hosts)
        return outcomes

    def _arm_guards(self, remaining_s: float) -> None:
        waiting = {host.name for host in self.hosts}
        until_s = self.session.now_s() + ARM_WAIT_S
        self.guard_pool.arm(self.hosts, left_s=remaining_s, heartbeat_timeout_s=HEARTBEAT_TIMEOUT_S, limits=self.limits)
        while waiting:
            if self.session.now_s() > until_s:
                raise MaintenanceHalted(f"guards did not arm within {ARM_WAIT_S:g} s on {', '.join(sorted(waiting))}")
            self.guard_pool.send_command("beat", {host.name for host in self.hosts} - waiting)
            self.session.wait(_TICK_S)
            waiting -= {event.host for event in self._check_guard_events() if isinstance(event, events.GuardArmed)}

    def _run_on_all(self, hosts: Sequence[Host], argv: Sequence[str]) -> dict[Host, CommandOutcome]:
        outcomes: dict[Host, CommandOutcome] = {}
        self._send_heartbeats()
        scoped, until_s = self._wrap_in_scope(argv), self.session.now_s() + _ROUND_S

        def run_on_host(host: Host) -> None:
            outcomes[host] = self.host_ops.run(host, scoped, BENCHMARK_TIMEOUT_S + PROBE_TIMEOUT_S)

        self._loaded = True
        if not all(try_start_thread(partial(run_on_host, host), "benchmark") for host in hosts):
            raise MaintenanceHalted(NO_THREAD)
        while len(outcomes) < len(hosts):
            if self.session.now_s() > until_s:
                raise MaintenanceHalted(f"{argv[0]} did not finish within {_ROUND_S:g} s")
            self.session.wait(_TICK_S)
            self._send_heartbeats()
        return outcomes

    def _send_heartbeats(self) -> None:
        """Send heartbeats from the controlling thread, so that guards kill the load if it hangs.

        Waiting for one guard must not starve the others.
        """
        silent = self.guard_pool.find_unresponsive_hosts(
            tuple(host.name for host in self.hosts), HEARTBEAT_TIMEOUT_S - 1.0
        )
        self.session.wait()
        self._check_guard_events()
        if silent:
            raise MaintenanceHalted(f"the guard on {', '.join(silent)} does not respond", ExitCode.BREACH)

    def _check_guard_events(self) -> list[events.Event]:
        """Return new guard events. Raises MaintenanceHalted if a guard refused, tripped or was lost."""
        received = [*self._drain_events(lambda: 0.0)]
        for event in received:
            if isinstance(event, events.GuardRefused):
                raise MaintenanceHalted(f"no guard on {event.host}: {event.reason}")
            if isinstance(event, events.GuardLost | events.GuardTripped):
                raise MaintenanceHalted(f"the guard on {event.host} has stopped: {event.reason}", ExitCode.BREACH)
        return received

    def _drain_events(self, remaining_s: Callable[[], float]) -> Iterator[events.Event]:
        while True:
            try:
                yield self.guard_pool.events.get(timeout=max(0.0, remaining_s()))
            except queue.Empty:
                return

    def _wrap_in_scope(self, argv: Sequence[str]) -> tuple[str, ...]:
        run, start_by = self.guard_pool.run, int(self.guard_pool.clock.unix_s() + START_MARGIN_S)
        return (
            *("systemd-run", "--quiet", "--collect", "--scope"),
            f"--unit=stressor-{run}_{secrets.token_hex(3)}",
            f"--property=RuntimeMaxSec={BENCHMARK_TIMEOUT_S}",
            *("env", "LC_ALL=C", f"STRESSOR_RUN={run}"),
            *("sh", "-c", ENTRY_SCRIPT, "stressor-load", f"{STATE_DIR}/{run}"),
            *(str(start_by), str(start_by + BENCHMARK_TIMEOUT_S), *argv),
        )

    def _kill_and_verify(self, hosts: Sequence[Host]) -> None:
        """Kill through the guards, and over a new SSH connection where one gives no proof.

        This also runs after success, because a command may have left children.
        """
        loaded = {host.name: host for host in hosts if self._loaded}
        try:
            self.guard_pool.send_command("kill over", loaded)
            self.guard_pool.quit({host.name for host in self.hosts} - {*loaded})
            unproven = self._wait_for_proofs(loaded)
            self.guard_pool.quit(loaded)
            proofs = map_hosts(lambda item: self.killer.kill(item, self.guard_pool.run, "over", None), unproven)
            self.guard_pool.wait_for_quit(QUIT_WAIT_S)
        finally:
            self.guard_pool.close()
        alive = [f"{item.host} {item.state}" for item in proofs.values() if item.state not in PROVEN]
        if alive:
            reason = f"load may be alive ({', '.join(alive)}): run `stressor abort --run {self.guard_pool.run}`"
            raise MaintenanceHalted(reason, ExitCode.NOT_PROVEN_DEAD)

    def _wait_for_proofs(self, loaded: dict[str, Host]) -> list[Host]:
        waiting, until_s = dict(loaded), self.session.now_s() + PROOF_WAIT_S
        for event in self._drain_events(lambda: until_s - self.session.now_s() if waiting else 0.0):
            if isinstance(event, events.HostProven) and event.proof.state in PROVEN:
                waiting.pop(event.proof.host, None)
        return [*waiting.values()]

    def _clean_up_host(self, host: Host) -> None:
        with closing(self.host_ops.open_remote(host)) as remote:
            if reason := clean_up_host(remote, host, self.guard_pool.run):
                raise MaintenanceHalted(f"{reason}: a guard cannot be armed there until this is fixed")
