"""A simulated cluster that drives the real controller in virtual time, with seeded faults.

`SimCluster` simulates the event loop, guards (heartbeat timeout, deadline, tombstone), hosts, load, fsync samples and
the API. Invariants are checked after every event. A run is deterministic for its seed.
"""

import heapq
import random
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.run import handle_event, start_run
from stressor.core.schedule import START_MARGIN_S
from stressor.core.state import STOPPED_STAGES, RunState
from stressor.errors import ExitCode
from stressor.model import HostProof, LoadResult, Plan, Sample, StopReason, Verdict
from stressor.testing import simapi
from stressor.testing.observer import Observer
from stressor.testing.simhost import PROCESSES, Fault, SimHost
from stressor.testing.story import HOSTS, a_plan, one_step

TICK_S = 0.25
BEAT_S = 1.0
END_LIMIT_S = 600.0
"""Far longer than any simulated plan. A run that is still going by then has hung."""
AFTERMATH_S = 120.0
"""How long hosts are checked after the run ends."""
WATCHER_S = 5.0
"""How often a guard scans for late-starting load after a kill."""


class Violation(AssertionError):
    """An invariant was violated. The message has the seed and a replay command."""


Record = tuple[str, object]
Action = Callable[[], None]


@dataclass(slots=True)
class SimCluster:
    """One seeded run. `rng` is the only source of randomness; `history` lists events and effects.

    `initial_hosts` is the state left by an earlier process. `leftover_hosts` is what this one leaves, shortly after it
    is killed or when it ends without proof.
    """

    seed: int
    rng: random.Random
    plan: Plan = field(
        default_factory=lambda: a_plan(one_step(deadline_s=20.0, hold_s=8.0), one_step(1, deadline_s=20.0, hold_s=8.0))
    )
    faults: dict[Fault, float] = field(default_factory=dict)
    found: tuple[SimHost, ...] = ()
    left: tuple[SimHost, ...] = ()
    history: list[Record] = field(default_factory=list)
    at_s: float = 0.0
    exit_code: int | None = None
    killed_s: float | None = None
    ended_s: float | None = None
    stop_sent: bool = False
    _state: RunState = field(init=False)
    _observer: Observer = field(init=False)
    _hosts: dict[str, SimHost] = field(init=False)
    _due: list[tuple[float, int, Action]] = field(default_factory=list, init=False)
    _serial: int = 0
    _beat_s: float = -BEAT_S
    _tick_s: float = 0.0
    _resume_s: float = 0.0
    _api_suspended: bool = False
    _lame: str = HOSTS[0]
    _stalled_until_s: float = 0.0

    @classmethod
    def seeded(cls, seed: int) -> "SimCluster":
        """Create a cluster with up to three faults drawn from the seed."""
        rng = random.Random(seed)
        chosen = rng.sample(tuple(Fault), rng.randint(0, 3))
        faults = {fault: round(rng.uniform(0.0, 40.0), 2) for fault in chosen}
        return cls(seed, rng, faults=faults)

    def run(self) -> int | None:
        """Run until the controller and all load end. Return the exit code, or None if the controller was killed."""
        self._hosts = {name: SimHost(name) for name in self.plan.guarded}
        self._hosts |= {host.name: replace(host) for host in self.found}
        self._lame = self.rng.choice(self.plan.guarded)
        self._observer = Observer(self.plan)
        for fault, at_s in self.faults.items():
            self._later(at_s, partial(self._break, fault))
        self._state, effects = start_run(self.plan)
        self._later(0.0, self._pulse)
        self._later(0.0, self._guards)
        self._later(0.5, self._sample)
        self._perform(effects)
        while self._due and self.at_s <= END_LIMIT_S:
            self.at_s, _, action = heapq.heappop(self._due)
            action()
            self._check()
        if self.exit_code is None and self.killed_s is None:
            self._fail(f"still running after {END_LIMIT_S:g} s, in {self._state.stage}")
        return self.exit_code

    # --- the loop

    def _later(self, after_s: float, action: Action) -> None:
        self._serial += 1
        heapq.heappush(self._due, (self.at_s + after_s, self._serial, action))

    def _running(self) -> bool:
        return self.exit_code is None and self.killed_s is None

    def _pulse(self) -> None:
        if self._running():
            if self.at_s < self._resume_s:
                self._later(self._resume_s - self.at_s, self._pulse)
                return
            lateness_s = max(0.0, self.at_s - self._tick_s)
            self._tick_s = self.at_s + TICK_S
            self._tell(ev.Tick(self.at_s, lateness_s))
            self._later(TICK_S, self._pulse)

    def _tell(self, event: ev.Event) -> None:
        if not self._running():
            return
        if self.at_s < self._resume_s:
            self._later(self._resume_s - self.at_s, partial(self._tell, event))
            return
        was = self._state.stage
        self._state, effects = handle_event(self._state, event)
        self.history.append(("event", event))
        self._observer.hear(event)
        if self._state.stop is not None and self._state.stage not in STOPPED_STAGES:
            self._fail("a stopped run continued (I3)")
        if was in STOPPED_STAGES and self._state.stage not in STOPPED_STAGES:
            self._fail(f"{was} was left for {self._state.stage} (I3)")
        self._perform(effects)

    def _perform(self, effects: tuple[fx.Effect, ...]) -> None:
        for effect in effects:
            if isinstance(effect, fx.SendHeartbeat) and self.at_s - self._beat_s < BEAT_S:
                continue
            self.history.append(("effect", effect))
            if self.stop_sent and isinstance(effect, fx.StartLoad | fx.ArmGuards | fx.SendHeartbeat):
                self._fail(f"{type(effect).__name__} after the stop (I3)")
            for what in self._observer.broken(effect, self.at_s):
                self._fail(what)
            self._act(effect)

    def _act(self, effect: fx.Effect) -> None:
        match effect:
            case fx.ArmGuards():
                slowest_s = 2.0 + 1.5 * self.faults.get(Fault.ARMING_SLOW, 0.0)
                for host in self._hosts.values():
                    self._later(self.rng.uniform(0.05, slowest_s), partial(self._arm, host))
            case fx.SendHeartbeat():
                self._beat_s = self.at_s
                for host in self._hosts.values():
                    self._later(0.01, partial(self._beat, host))
            case fx.WatchLoad():
                for name in effect.hosts:
                    self._later(0.05, partial(self._look, name))
            case fx.StopLoad():
                self.stop_sent = True
                for name in self._hosts:
                    self._order(name, kill=True)
            case fx.KillOverSsh():
                self._order(effect.host, kill=True, cold=True, by_uid=bool(effect.pod_uids))
            case _:
                self._act_further(effect)

    def _act_further(self, effect: fx.Effect) -> None:
        match effect:
            case fx.StartLoad():
                self._start(effect)
            case fx.ProveClean():
                for name in effect.hosts:
                    self._order(name, kill=False)
            case fx.Disarm():
                for host in self._hosts.values():
                    host.quit = host.reachable(self.at_s)
            case fx.CleanUp():
                self._later(1.0, self._clean)
            case fx.Finish():
                self._finish(effect.exit_code)
            case _:
                pass

    def _finish(self, code: int) -> None:
        self.exit_code, self.ended_s = code, self.at_s
        alive = [h.name for h in self._hosts.values() if h.loaded(self.at_s)]
        if code == ExitCode.NOT_PROVEN_DEAD:
            self._leave()
        elif alive and (self._observer.step is not None or not self.found):
            self._fail(f"exit {code} while load is alive on {', '.join(alive)} (I5)")

    def _leave(self) -> None:
        self.left = tuple(host.inherited(self.at_s) for host in self._hosts.values())

    # --- hosts and guards

    def _arm(self, host: SimHost) -> None:
        self._tell(host.arm(self.at_s))

    def _beat(self, host: SimHost) -> None:
        if host.reachable(self.at_s):
            host.beat_s = self.at_s
            self._tell(ev.GuardAcknowledged(self.at_s, host.name, "beat", 0.01))

    def _guards(self) -> None:
        """Simulate each guard every 250 ms: heartbeat timeout, deadline and rescans."""
        for host in self._hosts.values():
            if not host.armed or host.quit or host.frozen(self.at_s):
                continue
            silent_s = self.at_s - host.beat_s
            why = "beat" if silent_s > self.plan.beat_timeout_s else "deadline"
            due = why == "beat" or self.at_s > self.plan.deadline_s or not host.channel_open
            if host.tombstone:
                if self.at_s - host.looked_s >= WATCHER_S:
                    host.looked_s = self.at_s
                    host.kill(self.at_s)
            elif due or (not self._running() and host.reachable(self.at_s)):
                host.kill(self.at_s)
                if host.reachable(self.at_s):
                    self._tell(ev.GuardTripped(self.at_s, host.name, why))
        over_s = self.killed_s if self.killed_s is not None else self.ended_s
        if over_s is None or self.at_s < over_s + AFTERMATH_S:
            self._later(TICK_S, self._guards)

    def _order(self, name: str, *, kill: bool, cold: bool = False, by_uid: bool = False) -> None:
        host, sent_s = self._hosts[name], self.at_s
        # The guard gets its order late, and the reply over the new connection is delayed even longer.
        reordered = kill and name == self._lame and self._broken(Fault.PROOFS_REORDERED)

        def arrive() -> None:
            if host.frozen(self.at_s) or not (cold or host.reachable(self.at_s)):
                return
            host.unmarked = host.unmarked and not by_uid
            if kill and not cold:
                self._tell(ev.GuardAcknowledged(self.at_s, name, "kill", self.at_s - sent_s))
            delay_s = 0.6 + host.proof_delay_s
            if reordered and cold:
                delay_s += 4.0
                self._stalled_until_s = self.at_s + delay_s
            elif reordered:
                self._start_straggler(host, self.at_s + delay_s)
            answer = partial(answered, host.proof(self.at_s, kill=kill, cold=cold))
            self._later(delay_s, answer)
            if self._broken(Fault.PROOF_REPEATED):
                self._later(self.rng.uniform(1.0, 20.0), answer)

        def answered(proof: HostProof) -> None:
            self._tell(ev.HostProven(self.at_s, replace(proof, took_s=self.at_s - sent_s), cold))

        self._later(1.0 if cold else 2.5 if reordered else 0.02, arrive)

    def _start_straggler(self, host: SimHost, reported_s: float) -> None:
        """Start an unkillable process after a clean scan whose answer is still on its way. Only
        where the guard's report arrives before that answer: otherwise no controller could know."""
        is_first = reported_s < self._stalled_until_s and host.name not in self._observer.proven
        is_reported = not host.cuts_proofs and Fault.POD_UNMARKED not in self.faults
        if is_first and is_reported and self._running():
            host.load_until_s = host.stuck_until_s = self.at_s + self.rng.uniform(5.0, 60.0)

    def _look(self, name: str) -> None:
        host = self._hosts[name]
        if host.reachable(self.at_s):
            hidden = Fault.LOAD_NEVER_SEEN in self.faults or host.unmarked
            count = PROCESSES if host.loaded(self.at_s) and not hidden else 0
            self._tell(ev.LoadSeen(self.at_s, name, count, ("fio",) if count else ()))

    # --- load and API

    def _start(self, effect: fx.StartLoad) -> None:
        made = simapi.creation(effect.step.nodes, self._suffered(), self.rng)
        index, last_s = effect.step.index, effect.issued_at_s + START_MARGIN_S

        def create() -> None:
            if made.after_s <= simapi.VOID_S and (self.stop_sent or self.killed_s is not None):
                self._tell(ev.StartDropped(self.at_s, index, "stopped", 0))
                return
            for node in made.nodes:
                self._admit_pod(index, node, is_first=node == made.nodes[0])
                after_s = self.rng.uniform(0.2, 6.0 + made.stored_s)
                if self._broken(Fault.POD_BLOCKED) and node == made.nodes[0]:
                    blocked_s, reports = simapi.block_pod(index, node, self.at_s, self.rng)
                    after_s += blocked_s
                    for report in reports:
                        self._later(report.at_s - self.at_s, partial(self._tell, report))
                self._later(after_s, partial(self._appear, node, effect, last_s))
            if (word := made.word(self.at_s, index)) is not None:
                self._tell(word)

        self._later(made.after_s, create)

    def _admit_pod(self, index: int, node: str, *, is_first: bool) -> None:
        unmarked = self._hosts[node].unmarked = is_first and self._broken(Fault.POD_UNMARKED)
        if (after_s := simapi.result_after_s(self._suffered(), self.rng)) is not None:
            check = simapi.check_pod(self.at_s + after_s, index, node, unmarked=unmarked)
            self._later(after_s, partial(self._tell, check))

    def _appear(self, name: str, effect: fx.StartLoad, last_s: float) -> None:
        host = self._hosts[name]
        if host.frozen(self.at_s):
            self._later(
                max(0.1, host.frozen_until_s - self.at_s),
                partial(self._appear, name, effect, last_s),
            )
            return
        if self.at_s + host.clock_ahead_s > last_s or self._api_suspended:
            return
        if self.exit_code is not None and host.quit:
            self._fail(f"load started on {name} after its guard was disarmed (I5)")
        hold_s = effect.step.hold_s
        if Fault.LOAD_ENDS_EARLY in self.faults:
            hold_s = 0.3
        host.deadline_s = effect.issued_at_s + effect.step.deadline_s
        if Fault.LOAD_OVERRUNS in self.faults:
            hold_s = 1e6
        else:
            hold_s = min(hold_s, host.deadline_s - self.at_s)
        if hold_s <= 0.0:
            return
        host.started_s = self.at_s
        host.load_until_s = self.at_s + hold_s
        self._later(hold_s + 0.5, partial(self._ended, name, effect))

    def _ended(self, name: str, effect: fx.StartLoad) -> None:
        host = self._hosts[name]
        if host.load_until_s is None or host.loaded(self.at_s):
            return
        host.load_until_s = None
        if (after_s := simapi.result_after_s(self._suffered(), self.rng)) is not None:
            self._report(after_s, effect.step.index, LoadResult(name, Verdict.PASS))

    def _report(self, after_s: float, index: int, result: LoadResult) -> None:
        self._later(after_s, lambda: self._tell(ev.LoadFinished(self.at_s, index, result)))

    def _clean(self) -> None:
        dead = bool(self._suffered() & simapi.DEAD)
        self._api_suspended = self._api_suspended or (self.stop_sent and not dead)
        self._tell(ev.CleanupDone(self.at_s, not dead, ""))

    # --- signals and faults

    def reading(self, signal: str, source: str) -> float | None:
        """Return the current value of a signal."""
        if self._broken(Fault.PROBE_NONE):
            return None
        return 0.6 if self._broken(Fault.SLOW_FSYNC) else 0.005

    def _sample(self) -> None:
        if not self._running():
            return
        if not self._broken(Fault.PROBE_DEAD):
            for signal, sources in self.plan.sources.items():
                for source in sources:
                    reading = Sample(self.at_s, signal, source, self.reading(signal, source))
                    self._tell(ev.SampleTaken(self.at_s, reading))
        self._later(1.0, self._sample)

    def _broken(self, fault: Fault) -> bool:
        return fault in self.faults and self.at_s >= self.faults[fault]

    def _suffered(self) -> set[Fault]:
        return set(filter(self._broken, self.faults))

    def _break(self, fault: Fault) -> None:
        host = self._hosts[self._lame]
        match fault:
            case Fault.CHANNEL_CLOSED if host.armed:
                host.channel_open = False
                self._tell(ev.GuardLost(self.at_s, host.name, "eof"))
            case Fault.JOURNAL_DISK_FULL:
                self._tell(ev.StopRequested(self.at_s, StopReason.LATE_JOURNAL, "no space"))
            case Fault.API_SAYS_ENDED if (on := self._observer.step) is not None:
                for node in on.nodes:
                    self._report(0.0, on.index, LoadResult(node, Verdict.PASS))
            case Fault.API_NONSENSE if (on := self._observer.step) is not None:
                for told in simapi.nonsense(on, self.rng):
                    self._report(*told)
            case Fault.DECIDER_PAUSED:
                self._resume_s = self.at_s + self.rng.uniform(0.5, 20.0)
            case Fault.ORCHESTRATOR_KILLED if self._running():
                self.killed_s = self.at_s
                self._later(self.rng.expovariate(0.5), self._leave)
            case Fault.OPERATOR_STOPS:
                self._tell(ev.StopRequested(self.at_s, StopReason.OPERATOR, "^C"))
            case Fault.ABORTED_ELSEWHERE if host.armed:
                host.kill(self.at_s)
                if host.reachable(self.at_s):
                    self._tell(ev.GuardTripped(self.at_s, host.name, "tombstone"))
            case _:
                host.suffer(fault, self.at_s, self.rng)

    # --- invariants

    def _check(self) -> None:
        for host in self._hosts.values():
            excused = host.frozen(self.at_s) or self.at_s < host.stuck_until_s + TICK_S
            if excused or host.held or host.unmarked or not host.loaded(self.at_s):
                continue
            gone_s = self.plan.beat_timeout_s + 1.0
            grace_s = gone_s if Fault.LOAD_OVERRUNS in self.faults else 0.0
            limit_s = max(host.deadline_s, host.started_s, host.frozen_until_s)
            if self.at_s > max(limit_s, host.stuck_until_s) + 2.0 + grace_s:
                self._fail(f"load on {host.name} outlived its deadline (I2)")
            thawed_s = max(self.killed_s or 0.0, host.frozen_until_s, host.started_s, host.stuck_until_s)
            if self.killed_s is not None and self.at_s > thawed_s + gone_s:
                self._fail(f"load on {host.name} outlived its orchestrator")

    def _fail(self, what: str) -> None:
        last = "\n".join(str(item) for item in self.history[-12:])
        raise Violation(
            f"{what}\nat {self.at_s:.2f} s, seed {self.seed}, faults {self.faults}\n{last}\n"
            f"replay: STRESSOR_SIM_SEEDS={self.seed}:{self.seed + 1} python -m pytest tests/sim"
        )
