"""Benchmarks are load and have the same safeguards: guards first (I1), a marked scope with a deadline (I2), and a
verified kill afterwards (I5)."""

import queue
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

from stressor.abort.kill import SshKiller
from stressor.controller import events as ev
from stressor.controller.schedule import START_MARGIN_S
from stressor.drill.service import ARM_WAIT_S, PROOF_WAIT_S, QUIT_WAIT_S
from stressor.engine.maintenance.course import MaintenanceHalted, MaintenanceSession
from stressor.engine.maintenance.site import PROBE_TIMEOUT_S, SshHostOperations, map_hosts
from stressor.errors import ExitCode
from stressor.guard.cleanup import clean_up_host
from stressor.guard.pool import GuardPool
from stressor.guard.script import STATE_DIR
from stressor.model import PROVEN, Host, TripLimit
from stressor.ssh.base import CommandOutcome
from stressor.ssh.dialer import NO_THREAD, try_start_thread
from stressor.workloads.control_plane.etcdctl_driver import ENTRY_SCRIPT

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
    """Runs benchmarks during one arming of the guards on `hosts`. `guard_pool` must be unused."""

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
            waiting -= {event.host for event in self._check_guard_events() if isinstance(event, ev.GuardArmed)}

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

    def _check_guard_events(self) -> list[ev.Event]:
        """Return new guard events. Raises MaintenanceHalted if a guard refused, tripped or was lost."""
        events = [*self._drain_events(lambda: 0.0)]
        for event in events:
            if isinstance(event, ev.GuardRefused):
                raise MaintenanceHalted(f"no guard on {event.host}: {event.reason}")
            if isinstance(event, ev.GuardLost | ev.GuardTripped):
                raise MaintenanceHalted(f"the guard on {event.host} has stopped: {event.reason}", ExitCode.BREACH)
        return events

    def _drain_events(self, remaining_s: Callable[[], float]) -> Iterator[ev.Event]:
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
            reason = f"load may be alive ({', '.join(alive)}): run stressor abort --run {self.guard_pool.run}"
            raise MaintenanceHalted(reason, ExitCode.NOT_PROVEN_DEAD)

    def _wait_for_proofs(self, loaded: dict[str, Host]) -> list[Host]:
        waiting, until_s = dict(loaded), self.session.now_s() + PROOF_WAIT_S
        for event in self._drain_events(lambda: until_s - self.session.now_s() if waiting else 0.0):
            if isinstance(event, ev.HostProven) and event.proof.state in PROVEN:
                waiting.pop(event.proof.host, None)
        return [*waiting.values()]

    def _clean_up_host(self, host: Host) -> None:
        with closing(self.host_ops.open_remote(host)) as remote:
            if reason := clean_up_host(remote, host, self.guard_pool.run):
                raise MaintenanceHalted(f"{reason}: a guard cannot be armed there until this is fixed")
