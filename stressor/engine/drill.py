"""Run a drill: kill a canary on every host with each abort method, and test the fence commands.

The three methods run in sequence, on all hosts at once: an armed guard, a new SSH connection, and the abort script.
Each uses its own run ID, because a tombstone would make the next guard refuse. A method is proven when the host reports
that it killed something and nothing is left, and an independent check finds the canary gone. A guard must have seen the
canary before the kill.
"""

import queue
from collections.abc import Callable, Iterator, Sequence
from concurrent import futures
from dataclasses import dataclass, field
from pathlib import Path

from stressor.core import events as ev
from stressor.engine import sleeper as sleeping
from stressor.engine.abort import SshKiller
from stressor.engine.clock import Clock
from stressor.engine.drill_crew import INTERRUPTED, Crew
from stressor.engine.drill_script import proof_in, script_lines, script_proof
from stressor.engine.drill_trial import Kill, Told, Trial, Way, judge, silent
from stressor.engine.fleet import GuardPool
from stressor.engine.loop import EventQueue
from stressor.engine.sleeper import SLEEP_S, Sleeper
from stressor.engine.tidy import clean_up_host
from stressor.guard.script import build_guard_command
from stressor.model import PROVEN, Host
from stressor.remote.base import Remote

BEAT_S = float(SLEEP_S)
"""Drills send no heartbeats, so a guard trips if the drill takes longer than this."""
ARM_WAIT_S = 25.0
SEE_WAIT_S = 6.0
"""Three scans. A guard answers each within 2 s."""
LOOK_AGAIN_S = 2.0
PROOF_WAIT_S = 10.0
"""A guard reports survivors for the last time 5 s after its kill."""
QUIT_WAIT_S = 12.0
SCRIPT_WAIT_S = float(SLEEP_S)
"""All canaries have expired by then. The script gives each route at most 20 s."""
WAY_WAIT_S = 180.0
"""Longer than any method takes. Hosts that have not answered by then are reported as unverified."""
HASTE_S = 1.0
"""Time for guards to acknowledge a quit after an interrupt. A live guard needs milliseconds."""


@dataclass(frozen=True, slots=True)
class Drill:
    """Tests the kill methods under run IDs that begin with `name`. `script` is the abort script."""

    name: str
    connect: Callable[[Host], Remote]
    killer: SshKiller
    clock: Clock
    holder: str
    script: Path
    see_wait_s: float = SEE_WAIT_S
    crew: Crew = field(default_factory=Crew)

    def run(self, hosts: Sequence[Host]) -> Iterator[Trial]:
        """Yield results as they arrive, method by method. Finally remove the drill's files from proven hosts."""
        proven: list[Trial] = []
        for trials in (
            self._guarded(hosts),
            self._way(hosts, Way.COLD, self._kill_cold),
            self._way(hosts, Way.SCRIPT, self._call_script),
        ):
            for trial in trials:
                proven += [trial] if trial.proven else []
                yield trial
        self._tidy(hosts, proven)

    def _run_of(self, way: Way) -> str:
        return f"{self.name}{way[0]}"

    def _way(self, hosts: Sequence[Host], way: Way, kill: Callable[[Sequence[Sleeper], Told], None]) -> Iterator[Trial]:
        """Start a canary on each host, kill it and verify the kill."""
        begun = self.crew.each(lambda host: self._sleep(host, self._run_of(way)), hosts)
        for host, sleeper in zip(hosts, begun, strict=True):
            if isinstance(sleeper, str):
                yield Trial(host.name, way, False, None, detail=sleeper)
        sleepers = tuple(sleeper for sleeper in begun if isinstance(sleeper, Sleeper))
        if sleepers:
            yield from self._killed(way, sleepers, kill)

    def _killed(
        self,
        way: Way,
        sleepers: Sequence[Sleeper],
        kill: Callable[[Sequence[Sleeper], Told], None],
    ) -> Iterator[Trial]:
        """Yield one result per canary. A hung host does not delay the others."""
        waiting = {sleeper.host.name: sleeper for sleeper in sleepers}
        trials = queue.SimpleQueue[Trial]()

        def look(told: Kill, sleeper: Sleeper) -> None:
            trials.put(judge(way, told, self._gone(sleeper), sleeper))

        def tell(told: Kill) -> None:
            sleeper = waiting.pop(told.proof.host, None)
            if sleeper is not None:
                self.crew.queue(lambda: look(told, sleeper))

        def work() -> None:
            try:
                kill(sleepers, tell)
            finally:
                for host in tuple(waiting):
                    tell(Kill(silent(host, "no proof arrived"), None))

        working = self.crew.start(work)
        yield from self._collected(trials, way, sleepers)
        if futures.wait((working,), HASTE_S).done:
            working.result()

    def _collected(self, trials: "queue.SimpleQueue[Trial]", way: Way, sleepers: Sequence[Sleeper]) -> Iterator[Trial]:
        missing = {sleeper.host.name: sleeper for sleeper in sleepers}
        until_s = self.clock.now_s() + WAY_WAIT_S
        while missing:
            try:
                trial = trials.get(timeout=max(0.01, until_s - self.clock.now_s()))
            except queue.Empty:
                break
            del missing[trial.host]
            yield trial
        for host, sleeper in missing.items():
            yield judge(way, Kill(silent(host, "the host did not answer"), None), None, sleeper)

    def _guarded(self, hosts: Sequence[Host]) -> Iterator[Trial]:
        """Arm all guards in one pool, as a run does, then have them kill their canaries."""
        events = queue.SimpleQueue[ev.Event]()
        fleet = GuardPool(
            self._run_of(Way.GUARD),
            self.clock,
            events,
            self.connect,
            self.killer.verify_abort_route,
            build_guard_command(),
            self.holder,
            self.killer.dialer,
        )
        fleet.start()
        wait_s = HASTE_S
        try:
            fleet.arm(hosts, left_s=SLEEP_S * 2.0, heartbeat_timeout_s=BEAT_S)
            refused = self._arming(events, hosts)
            yield from refused.values()
            armed = [host for host in hosts if host.name not in refused]
            yield from self._way(armed, Way.GUARD, lambda found, tell: self._order(fleet, events, found, tell))
            wait_s = QUIT_WAIT_S
        except BaseException:
            fleet.send_command("kill interrupted")
            raise
        finally:
            fleet.quit()
            fleet.wait_for_quit(wait_s)
            fleet.close()

    def _arming(self, events: EventQueue, hosts: Sequence[Host]) -> dict[str, Trial]:
        """Wait until every host is armed or has refused. Return a failed result for each unarmed host."""
        waiting = {host.name for host in hosts}
        refused: dict[str, Trial] = {}
        until_s = self.clock.now_s() + ARM_WAIT_S
        while waiting and (event := self._next(events, until_s)) is not None:
            if isinstance(event, ev.GuardArmed):
                waiting.discard(event.host)
            elif isinstance(event, ev.GuardRefused | ev.GuardLost) and event.host in waiting:
                waiting.discard(event.host)
                refused[event.host] = _unarmed(event.host, event.reason)
        return refused | {name: _unarmed(name, "the guard did not arm in time") for name in waiting}

    def _order(self, fleet: GuardPool, events: EventQueue, sleepers: Sequence[Sleeper], tell: Told) -> None:
        """Send the kill once every guard has seen its canary. Report each proof on arrival, and the last status of
        unproven hosts at the end."""
        hosts = tuple(sleeper.host.name for sleeper in sleepers)
        seen = self._seen(fleet, events, hosts)
        began_s, last = self.clock.now_s(), dict[str, Kill]()
        fleet.send_command("kill drill", hosts)
        open_hosts = set(hosts)
        while open_hosts and (event := self._next(events, began_s + PROOF_WAIT_S)) is not None:
            if not isinstance(event, ev.HostProven):
                continue
            host = event.proof.host
            last[host] = Kill(event.proof, self.clock.now_s() - began_s, host in seen)
            if event.proof.state in PROVEN and host in open_hosts:
                open_hosts.discard(host)
                tell(last[host])
        for host in open_hosts & last.keys():
            tell(last[host])

    def _seen(self, fleet: GuardPool, events: EventQueue, hosts: Sequence[str]) -> frozenset[str]:
        """Return the hosts whose guard sees the canary. A kill proves nothing on the others."""
        unseen = set(hosts)
        until_s = self.clock.now_s() + self.see_wait_s
        while unseen and self.clock.now_s() < until_s:
            fleet.send_command("watch", tuple(unseen))
            again_s = min(until_s, self.clock.now_s() + LOOK_AGAIN_S)
            while unseen and (event := self._next(events, again_s)) is not None:
                if isinstance(event, ev.LoadSeen) and event.processes > 0:
                    unseen.discard(event.host)
        return frozenset(hosts) - unseen

    def _next(self, events: EventQueue, until_s: float) -> ev.Event | None:
        """Return the next event, even after `until_s` if it is already queued, or None on timeout."""
        try:
            return events.get(timeout=max(0.01, until_s - self.clock.now_s()))
        except queue.Empty:
            return None

    def _kill_cold(self, sleepers: Sequence[Sleeper], tell: Told) -> None:
        def kill(sleeper: Sleeper) -> None:
            began_s = self.clock.now_s()
            proof = self.killer.kill(sleeper.host, sleeper.run, "drill", 0.0)
            tell(Kill(proof, self.clock.now_s() - began_s))

        self.crew.each(kill, sleepers)

    def _call_script(self, sleepers: Sequence[Sleeper], tell: Told) -> None:
        """Call the script once. It kills on every host in the lifeline file, whether drilled or not."""
        began_s = self.clock.now_s()
        until_s = began_s + SCRIPT_WAIT_S
        waiting = [sleeper.host.name for sleeper in sleepers]
        argv = ("sh", str(self.script), self._run_of(Way.SCRIPT), "0")

        def left_s() -> float:
            return 0.0 if self.crew.stopping else until_s - self.clock.now_s()

        for line in script_lines(argv, left_s):
            took_s = self.clock.now_s() - began_s
            for name in [name for name in waiting if proof_in(name, line) is not None]:
                waiting.remove(name)
                tell(Kill(script_proof(name, line), took_s))

    def _sleep(self, host: Host, run: str) -> Sleeper | str:
        if not self.crew.begin(host, run):
            return INTERRUPTED
        with self.crew.visit(self.connect(host)) as remote:
            sleeper = sleeping.begin(remote, run)
        if isinstance(sleeper, Sleeper):
            self.crew.asleep(sleeper)
        return sleeper

    def _gone(self, sleeper: Sleeper) -> bool | None:
        with self.crew.visit(self.connect(sleeper.host)) as remote:
            gone = sleeping.gone(remote, sleeper)
        if gone:
            self.crew.ended(sleeper.host, sleeper.run)
        return gone

    def _tidy(self, hosts: Sequence[Host], proven: Sequence[Trial]) -> None:
        """Remove the drill's run directories. Any that remain are harmless tombstones, which preflight lists."""
        by_name = {host.name: host for host in hosts}

        def one(trial: Trial) -> None:
            with self.crew.visit(self.connect(by_name[trial.host])) as remote:
                clean_up_host(remote, by_name[trial.host], self._run_of(trial.way))

        self.crew.each(one, proven)


def _unarmed(host: str, reason: str) -> Trial:
    return Trial(host, Way.GUARD, False, None, detail=reason)
