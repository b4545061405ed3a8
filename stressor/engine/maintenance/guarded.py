"""Benchmarks are load and have the same safeguards: guards first (I1), a marked scope with a deadline (I2), and a
verified kill afterwards (I5)."""

import queue
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

from stressor.core import events as ev
from stressor.core.schedule import START_MARGIN_S
from stressor.engine.abort import SshKiller
from stressor.engine.dialling import NO_THREAD, try_start_thread
from stressor.engine.drill import ARM_WAIT_S, PROOF_WAIT_S, QUIT_WAIT_S
from stressor.engine.fleet import GuardPool
from stressor.engine.host_load import ENTRY_SCRIPT
from stressor.engine.maintenance.course import Course, Halted
from stressor.engine.maintenance.site import LOOK_S, RealSite, each
from stressor.engine.tidy import clean_up_host
from stressor.errors import ExitCode
from stressor.guard.script import STATE_DIR
from stressor.model import PROVEN, Host, TripLimit
from stressor.remote.base import CommandOutcome

COMMAND_S = 60
"""A benchmark is killed after this time."""
BEAT_S = 5.0
"""As in a run, guards kill the load after this long without a heartbeat."""
_TICK_S = 0.5
_ROUND_S = COMMAND_S + LOOK_S + START_MARGIN_S


def most_s(commands: int) -> float:
    """Return how long the guards must stay armed for this many commands."""
    return ARM_WAIT_S + commands * _ROUND_S


@dataclass(slots=True)
class Guarded:
    """Runs benchmarks during one arming of the guards on `hosts`. `guard_pool` must be unused."""

    fleet: GuardPool
    killer: SshKiller
    site: RealSite
    course: Course
    hosts: tuple[Host, ...]
    limits: tuple[TripLimit, ...]
    _loaded: bool = field(default=False, init=False)

    def run(self, hosts: Sequence[Host], commands: Sequence[Sequence[str]]) -> list[dict[Host, CommandOutcome]]:
        """Run the commands in order, each on all `hosts` at once, and return their outcomes.

        All load is always killed and verified afterwards. Raises MaintenanceHalted with exit code 98 if it is not
        proven dead, or 99 if a guard tripped or was lost.
        """
        self.course.begin("", f"arm {len(self.hosts)} guards, run {len(commands)} benchmarks")
        self.fleet.start()
        try:
            self._arm(most_s(len(commands)))
            ended = [self._round(hosts, argv) for argv in commands]
        finally:
            self._stop(hosts)
        # Clean up only on success: after a stop, the tombstones must block a command that is still in flight.
        each(self._tidy, self.hosts)
        return ended

    def _arm(self, left_s: float) -> None:
        waiting = {host.name for host in self.hosts}
        until_s = self.course.now_s() + ARM_WAIT_S
        self.fleet.arm(self.hosts, left_s=left_s, heartbeat_timeout_s=BEAT_S, limits=self.limits)
        while waiting:
            if self.course.now_s() > until_s:
                raise Halted(f"guards did not arm within {ARM_WAIT_S:g} s on {', '.join(sorted(waiting))}")
            self.fleet.send_command("beat", {host.name for host in self.hosts} - waiting)
            self.course.wait(_TICK_S)
            waiting -= {one.host for one in self._heard() if isinstance(one, ev.GuardArmed)}

    def _round(self, hosts: Sequence[Host], argv: Sequence[str]) -> dict[Host, CommandOutcome]:
        ended: dict[Host, CommandOutcome] = {}
        self._beat()
        scoped, until_s = self._scoped(argv), self.course.now_s() + _ROUND_S

        def work(host: Host) -> None:
            ended[host] = self.site.run(host, scoped, COMMAND_S + LOOK_S)

        self._loaded = True
        if not all(try_start_thread(partial(work, host), "benchmark") for host in hosts):
            raise Halted(NO_THREAD)
        while len(ended) < len(hosts):
            if self.course.now_s() > until_s:
                raise Halted(f"{argv[0]} did not finish within {_ROUND_S:g} s")
            self.course.wait(_TICK_S)
            self._beat()
        return ended

    def _beat(self) -> None:
        """Send heartbeats from the controlling thread, so that guards kill the load if it hangs.

        Waiting for one guard must not starve the others.
        """
        silent = self.fleet.find_unresponsive_hosts(tuple(host.name for host in self.hosts), BEAT_S - 1.0)
        self.course.wait()
        self._heard()
        if silent:
            raise Halted(f"the guard on {', '.join(silent)} does not respond", ExitCode.BREACH)

    def _heard(self) -> list[ev.Event]:
        """Return new guard events. Raises MaintenanceHalted if a guard refused, tripped or was lost."""
        events = [*self._events(lambda: 0.0)]
        for one in events:
            if isinstance(one, ev.GuardRefused):
                raise Halted(f"no guard on {one.host}: {one.reason}")
            if isinstance(one, ev.GuardLost | ev.GuardTripped):
                raise Halted(f"the guard on {one.host} has stopped: {one.reason}", ExitCode.BREACH)
        return events

    def _events(self, left_s: Callable[[], float]) -> Iterator[ev.Event]:
        while True:
            try:
                yield self.fleet.events.get(timeout=max(0.0, left_s()))
            except queue.Empty:
                return

    def _scoped(self, argv: Sequence[str]) -> tuple[str, ...]:
        run, start_by = self.fleet.run, int(self.fleet.clock.unix_s() + START_MARGIN_S)
        return (
            *("systemd-run", "--quiet", "--collect", "--scope"),
            f"--unit=stressor-{run}_{secrets.token_hex(3)}",
            f"--property=RuntimeMaxSec={COMMAND_S}",
            *("env", "LC_ALL=C", f"STRESSOR_RUN={run}"),
            *("sh", "-c", ENTRY_SCRIPT, "stressor-load", f"{STATE_DIR}/{run}"),
            *(str(start_by), str(start_by + COMMAND_S), *argv),
        )

    def _stop(self, hosts: Sequence[Host]) -> None:
        """Kill through the guards, and over a new SSH connection where one gives no proof.

        This also runs after success, because a command may have left children.
        """
        loaded = {host.name: host for host in hosts if self._loaded}
        try:
            self.fleet.send_command("kill over", loaded)
            self.fleet.quit({host.name for host in self.hosts} - {*loaded})
            unproven = self._unproven(loaded)
            self.fleet.quit(loaded)
            proofs = each(lambda one: self.killer.kill(one, self.fleet.run, "over", None), unproven)
            self.fleet.wait_for_quit(QUIT_WAIT_S)
        finally:
            self.fleet.close()
        alive = [f"{one.host} {one.state}" for one in proofs.values() if one.state not in PROVEN]
        if alive:
            why = f"load may be alive ({', '.join(alive)}): run stressor abort --run {self.fleet.run}"
            raise Halted(why, ExitCode.NOT_PROVEN_DEAD)

    def _unproven(self, loaded: dict[str, Host]) -> list[Host]:
        waiting, until_s = dict(loaded), self.course.now_s() + PROOF_WAIT_S
        for one in self._events(lambda: until_s - self.course.now_s() if waiting else 0.0):
            if isinstance(one, ev.HostProven) and one.proof.state in PROVEN:
                waiting.pop(one.proof.host, None)
        return [*waiting.values()]

    def _tidy(self, host: Host) -> None:
        with closing(self.site.remote(host)) as remote:
            if why := clean_up_host(remote, host, self.fleet.run):
                raise Halted(f"{why}: a guard cannot be armed there until this is fixed")
