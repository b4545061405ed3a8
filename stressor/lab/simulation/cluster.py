"""A simulated cluster that drives the real controller in virtual time, with seeded faults.

`SimCluster` simulates the event loop, guards (heartbeat timeout, deadline, tombstone), hosts, load, fsync samples and
the API. Invariants are checked after every event. A run is deterministic for its seed.
"""

import heapq
import math
import random
from collections.abc import Callable, Iterator, Set
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import HostProof, HostState, LoadResult, PendingPod, StopReason, Survivor, Verdict
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import handle_event, start_run
from stressor.engine.controller.schedule import START_MARGIN_S
from stressor.engine.controller.state import STOPPED_STAGES, RunState
from stressor.lab.simulation.invariants import InvariantChecker
from stressor.lab.simulation.latency import LatencyModel
from stressor.lab.simulation.probe import SimProbe
from stressor.lab.simulation.scenarios import HOSTS, make_plan, make_step
from stressor.measure.registry import TRAITS_BY_KIND

# Simulated hosts and faults. Times are absolute.

LOAD_PROCESSES = 4
"""Load processes per host."""
SURVIVOR = Survivor(4711, "fio", "D", "blk_mq_get_tag", 9.0)


class SimFault(StrEnum):
    """Faults that a simulated run can have, up to three at a time."""

    SLOW_FSYNC = "slow_fsync"
    PROBE_DEAD = "probe_dead"
    PROBE_NONE = "probe_none"
    CHANNEL_FROZEN = "channel_frozen"
    CHANNEL_CLOSED = "channel_closed"
    HOST_FROZEN = "host_frozen"
    D_STATE = "d_state"
    API_REFUSES = "api_refuses"
    API_SLOW = "api_slow"
    API_SILENT = "api_silent"
    DECIDER_PAUSED = "decider_paused"
    ORCHESTRATOR_KILLED = "orchestrator_killed"
    PROOF_LATE = "proof_late"
    LOAD_NEVER_SEEN = "load_never_seen"
    LOAD_ENDS_EARLY = "load_ends_early"
    LOAD_OVERRUNS = "load_overruns"
    OPERATOR_STOPS = "operator_stops"
    ABORTED_ELSEWHERE = "aborted_elsewhere"
    HOST_REBOOTS = "host_reboots"
    ARMING_SLOW = "arming_slow"
    PROOF_CUT = "proof_cut"
    PROOF_REPEATED = "proof_repeated"
    API_SAYS_ENDED = "api_says_ended"
    JOURNAL_DISK_FULL = "journal_disk_full"
    CLOCK_SKEWED = "clock_skewed"
    API_THROTTLES = "api_throttles"
    API_GONE = "api_gone"
    API_HALF_OPEN = "api_half_open"
    API_NONSENSE = "api_nonsense"
    POD_BLOCKED = "pod_blocked"
    POD_UNMARKED = "pod_unmarked"
    PROOFS_REORDERED = "proofs_reordered"


@dataclass(slots=True)
class SimHost:
    """A host's load and guard state.

    `has_stale_guard`: an earlier process's guard is running. `unmarked`: its load has no marker and the guard lacks the
    pod's UID, so scans and kills miss it.
    """

    name: str
    has_stale_guard: bool = False
    armed: bool = False
    tombstone: bool = False
    quit: bool = False
    heartbeat_s: float = 0.0
    load_until_s: float | None = None
    started_s: float = 0.0
    deadline_s: float = 0.0
    scanned_s: float = 0.0
    stuck_until_s: float = 0.0
    frozen_until_s: float = 0.0
    channel_frozen_s: float | None = None
    channel_open: bool = True
    proof_delay_s: float = 0.0
    cuts_proofs: bool = False
    clock_ahead_s: float = 0.0
    unmarked: bool = False
    booted_s: float = -86400.0

    def apply_fault(self, fault: SimFault, at_s: float, rng: random.Random) -> None:
        """Apply a fault that produces no event."""
        match fault:
            case SimFault.CHANNEL_FROZEN:
                self.channel_frozen_s = at_s
            case SimFault.HOST_FROZEN:
                self.frozen_until_s = at_s + rng.uniform(1.0, 90.0)
            case SimFault.D_STATE:
                self.stuck_until_s = at_s + rng.uniform(1.0, 60.0)
            case SimFault.PROOF_LATE:
                self.proof_delay_s = rng.uniform(0.5, 15.0)
            case SimFault.PROOF_CUT:
                self.cuts_proofs = True
            case SimFault.CLOCK_SKEWED:
                # A clock further behind would start load after the last proof (docs/abort.md).
                self.clock_ahead_s = rng.choice((-2.0, 30.0, 3600.0))
            case SimFault.HOST_REBOOTS:
                # The guard, tombstone and timer were in memory. A pending pod may still start.
                self.armed = self.tombstone = False
                self.load_until_s, self.frozen_until_s = None, at_s + rng.uniform(10.0, 200.0)
                self.booted_s = at_s
            case _:
                pass

    def copy_for_next_run(self, at_s: float) -> SimHost:
        """Return this host as seen by a process that starts at `at_s`, with times relative to that.

        Its load counts as marked: a run that dies before it sends a pod's UID is not simulated.
        """
        return SimHost(
            self.name,
            has_stale_guard=self.armed and not self.quit,
            tombstone=self.tombstone,
            load_until_s=None if self.load_until_s is None else self.load_until_s - at_s,
            deadline_s=self.deadline_s - at_s,
            stuck_until_s=self.stuck_until_s - at_s,
            frozen_until_s=self.frozen_until_s - at_s,
            clock_ahead_s=self.clock_ahead_s,
        )

    def arm(self, at_s: float) -> ev.Event:
        """Return the host's response to an arm request."""
        if self.is_frozen(at_s) or not self.channel_open:
            return ev.GuardRefused(at_s, self.name, "unreachable")
        if self.has_stale_guard:
            return ev.GuardRefused(at_s, self.name, "held", lock_holder="earlier")
        if self.tombstone:
            return ev.GuardRefused(at_s, self.name, "tombstone")
        self.armed, self.heartbeat_s = True, at_s
        return ev.GuardArmed(at_s, self.name, ())

    def make_proof(self, at_s: float, *, kill: bool, cold: bool) -> HostProof:
        """Return the host's response to a kill or scan, without its duration."""
        return replace(self._scan_load(at_s, kill=kill, cold=cold), uptime_s=at_s - self.booted_s)

    def _scan_load(self, at_s: float, *, kill: bool, cold: bool) -> HostProof:
        had_load = kill and self.kill(at_s)
        if self.cuts_proofs and not cold:
            return HostProof(self.name, HostState.UNVERIFIED, detail="half a line")
        if self.has_load(at_s) and not self.unmarked:
            return HostProof(self.name, HostState.SURVIVORS, LOAD_PROCESSES * had_load, (SURVIVOR,))
        return HostProof(self.name, HostState.STOPPED if had_load else HostState.CLEAN, LOAD_PROCESSES * had_load)

    def has_load(self, at_s: float) -> bool:
        """Return whether load is alive, including frozen or stuck load."""
        return self.load_until_s is not None and (
            at_s < self.load_until_s or at_s < self.stuck_until_s or self.is_frozen(at_s)
        )

    def is_frozen(self, at_s: float) -> bool:
        return at_s < self.frozen_until_s

    def is_reachable(self, at_s: float) -> bool:
        """Return whether the guard responds on the armed channel."""
        silent = self.channel_frozen_s is not None and at_s >= self.channel_frozen_s
        return self.armed and self.channel_open and not silent and not self.is_frozen(at_s)

    def kill(self, at_s: float) -> bool:
        """Kill the load if possible. Return whether there was any."""
        self.tombstone = True
        had_load = self.load_until_s is not None and not self.unmarked
        if had_load and at_s >= self.stuck_until_s:
            self.load_until_s = None
        elif had_load:
            self.load_until_s = self.stuck_until_s
        return had_load


# The simulated API and its client, which never retries, times out after 5 s and lists pods every second.

CANCEL_WINDOW_S = 2.0
"""A create request slower than this has been sent and cannot be cancelled."""
API_TIMEOUT_S = 5.0
POD_UID = "0b5f6a0e-3c1d-4e7a-9f20-5d8c7b6a4e31"
API_DOWN_FAULTS = frozenset({SimFault.API_REFUSES, SimFault.API_SILENT, SimFault.API_HALF_OPEN})
"""Faults under which cleanup fails."""


@dataclass(frozen=True, slots=True)
class JobCreation:
    """The outcome of creating Jobs: those of `nodes` are stored after `after_s`, plus at most `stored_s`.

    `problem` is the client's error, "" for success, or None if no response arrives.
    """

    after_s: float
    nodes: tuple[str, ...]
    problem: str | None = ""
    stored_s: float = 0.0

    def to_event(self, at_s: float, step: int) -> ev.Event | None:
        """Return the event that the controller receives, if any."""
        if self.problem:
            return ev.StartDropped(at_s, step, self.problem, len(self.nodes))
        return None if self.problem is None else ev.LoadCreated(at_s, step)


def simulate_job_creation(nodes: tuple[str, ...], faults: Set[SimFault], rng: random.Random) -> JobCreation:
    slow = faults & {SimFault.API_SILENT, SimFault.API_SLOW}
    after_s = rng.uniform(CANCEL_WINDOW_S, 20.0) if slow else rng.uniform(0.1, 0.8)
    if SimFault.API_REFUSES in faults:
        return JobCreation(after_s, (), "refused")
    if SimFault.API_HALF_OPEN in faults:
        sent = nodes[: rng.randint(1, len(nodes))]
        return JobCreation(API_TIMEOUT_S, sent, "timed out", stored_s=60.0)
    if SimFault.API_THROTTLES in faults and (accepted := rng.randint(0, len(nodes))) < len(nodes):
        return JobCreation(after_s, nodes[:accepted], "429 Too Many Requests")
    return JobCreation(after_s, nodes, None if SimFault.API_SILENT in faults else "")


def block_pod(step: int, node: str, at_s: float, rng: random.Random) -> tuple[int, list[ev.PodsPending]]:
    """A pod that is unschedulable from `at_s` on: for how many seconds, and each poll's report. The
    block may end within the grace period, after the run was stopped, or too late for any load."""
    blocked_s = rng.choice((rng.randint(1, 9), rng.randint(12, 55), 90))
    pod = PendingPod(node, "Unschedulable", "untolerated taint", "tolerate it", blocked=True)
    reports = [ev.PodsPending(at_s + second, step, (pod,)) for second in range(blocked_s)]
    return blocked_s, [*reports, ev.PodsPending(at_s + blocked_s, step, ())]


def check_pod(at_s: float, step: int, node: str, *, unmarked: bool) -> ev.PodsChecked:
    """Return the pod check result for the first list that shows the node's pod."""
    if unmarked:
        return ev.PodsChecked(at_s, step, node, ev.PodFinding.UNMARKED, (POD_UID,), "no marks")
    return ev.PodsChecked(at_s, step, node, ev.PodFinding.MARKED)


def draw_result_delay_s(faults: Set[SimFault], rng: random.Random) -> float | None:
    """Return the delay until a pod list shows the pod's exit, or None if it never does."""
    if SimFault.API_HALF_OPEN in faults:
        return None
    failing = faults & {SimFault.API_THROTTLES, SimFault.API_GONE}
    return rng.expovariate(0.2) if failing else 0.0


def generate_bogus_results(step: Step, rng: random.Random) -> Iterator[tuple[float, int, LoadResult]]:
    """Yield (delay, step, result) for results that are early, repeated, conflicting or for unknown nodes."""
    for _ in range(rng.randint(1, 12)):
        index = rng.choice((step.index, step.index, step.index - 1, step.index + 1, 99))
        result = LoadResult(rng.choice((*step.nodes, "", "nobody")), rng.choice(tuple(Verdict)))
        yield rng.uniform(0.0, 15.0), index, result


TICK_S = 0.25
HEARTBEAT_S = 1.0
END_LIMIT_S = 600.0
"""Far longer than any simulated plan without a search. A run that is still going by then, and past its own deadline,
has hung."""
READYZ_SIGNAL = "apiserver_readyz_s"
POST_RUN_WATCH_S = 120.0
"""How long hosts are checked after the run ends."""
RESCAN_S = 5.0
"""How often a guard scans for late-starting load after a kill."""
STEP_END_LIMIT_S = 4.0
"""How long the load of an ended step may live on a healthy host. Overload then has little time to fire a gate."""


class InvariantViolation(AssertionError):
    """An invariant was violated. The message has the seed and a replay command."""


HistoryEntry = tuple[str, object]
Action = Callable[[], None]


@dataclass(slots=True)
class SimCluster:
    """One seeded run. `rng` is the only source of randomness; `history` lists events and effects.

    `initial_hosts` is the state left by an earlier process. `leftover_hosts` is what this one leaves, shortly after it
    is killed or when it ends without proof. `latency` applies to /readyz, and to the latency probe if the plan has one.
    `ended_steps` has the time at which each step was ended early.
    """

    seed: int
    rng: random.Random
    plan: Plan = field(
        default_factory=lambda: make_plan(
            make_step(deadline_s=20.0, hold_s=8.0), make_step(1, deadline_s=20.0, hold_s=8.0), probe_rate_per_s=10.0
        )
    )
    faults: dict[SimFault, float] = field(default_factory=dict)
    initial_hosts: tuple[SimHost, ...] = ()
    leftover_hosts: tuple[SimHost, ...] = ()
    history: list[HistoryEntry] = field(default_factory=list)
    at_s: float = 0.0
    exit_code: int | None = None
    killed_s: float | None = None
    ended_s: float | None = None
    stop_sent: bool = False
    latency: LatencyModel = field(default_factory=LatencyModel)
    ended_steps: dict[int, float] = field(default_factory=dict, init=False)
    _last_loads: dict[str, tuple[Step, float]] = field(default_factory=dict, init=False)
    _probe: SimProbe = field(default_factory=SimProbe, init=False)
    _state: RunState = field(init=False)
    _observer: InvariantChecker = field(init=False)
    _hosts: dict[str, SimHost] = field(init=False)
    _queue: list[tuple[float, int, Action]] = field(default_factory=list, init=False)
    _serial: int = 0
    _heartbeat_s: float = -HEARTBEAT_S
    _tick_s: float = 0.0
    _resume_s: float = 0.0
    _api_suspended: bool = False
    _faulty_host: str = HOSTS[0]
    _stalled_until_s: float = 0.0

    def run(self) -> int | None:
        """Run until the controller and all load end. Return the exit code, or None if the controller was killed."""
        self._hosts = {name: SimHost(name) for name in self.plan.guarded}
        self._hosts |= {host.name: replace(host) for host in self.initial_hosts}
        self._faulty_host = self.rng.choice(self.plan.guarded)
        self._observer = self._create_checker()
        for fault, at_s in self.faults.items():
            self._schedule(at_s, partial(self._inject_fault, fault))
        self._state, effects = start_run(self.plan, TRAITS_BY_KIND)
        self._schedule(0.0, self._run_tick)
        self._schedule(0.0, self._step_guards)
        self._schedule(0.5, self._take_samples)
        self._perform_effects(effects)
        limit_s = max(END_LIMIT_S, self.plan.deadline_s + POST_RUN_WATCH_S if self.plan.is_adaptive else 0.0)
        while self._queue and self.at_s <= limit_s:
            self.at_s, _, action = heapq.heappop(self._queue)
            action()
            self._check_invariants()
        if self.exit_code is None and self.killed_s is None:
            self._raise_violation(f"still running after {limit_s:g} s, in {self._state.stage}")
        return self.exit_code

    def _create_checker(self) -> InvariantChecker:
        return InvariantChecker(self.plan, TRAITS_BY_KIND)

    # --- the loop

    def _schedule(self, after_s: float, action: Action) -> None:
        self._serial += 1
        heapq.heappush(self._queue, (self.at_s + after_s, self._serial, action))

    def _is_running(self) -> bool:
        return self.exit_code is None and self.killed_s is None

    def _run_tick(self) -> None:
        if self._is_running():
            if self.at_s < self._resume_s:
                self._schedule(self._resume_s - self.at_s, self._run_tick)
                return
            lateness_s = max(0.0, self.at_s - self._tick_s)
            self._tick_s = self.at_s + TICK_S
            self._dispatch_event(ev.Tick(self.at_s, lateness_s))
            self._schedule(TICK_S, self._run_tick)

    def _dispatch_event(self, event: ev.Event) -> None:
        if not self._is_running():
            return
        if self.at_s < self._resume_s:
            self._schedule(self._resume_s - self.at_s, partial(self._dispatch_event, event))
            return
        previous_stage = self._state.stage
        self._state, effects = handle_event(self._state, event)
        self.history.append(("event", event))
        self._observer.observe_event(event)
        self._probe.observe_event(event)
        if self._state.stop is not None and self._state.stage not in STOPPED_STAGES:
            self._raise_violation("a stopped run continued (I3)")
        if previous_stage in STOPPED_STAGES and self._state.stage not in STOPPED_STAGES:
            self._raise_violation(f"{previous_stage} was left for {self._state.stage} (I3)")
        self._perform_effects(effects)

    def _perform_effects(self, effects: tuple[fx.Effect, ...]) -> None:
        for effect in effects:
            if isinstance(effect, fx.SendHeartbeat) and self.at_s - self._heartbeat_s < HEARTBEAT_S:
                continue
            self.history.append(("effect", effect))
            if self.stop_sent and isinstance(effect, fx.StartLoad | fx.ArmGuards | fx.SendHeartbeat):
                self._raise_violation(f"{type(effect).__name__} after the stop (I3)")
            for message in self._observer.check_effect(effect, self.at_s):
                self._raise_violation(message)
            self._probe.apply_effect(effect)
            self._apply_guard_effect(effect)
        if effects:
            for message in self._probe.check_requests(self.plan, self.at_s, is_armed=self._observer.is_armed()):
                self._raise_violation(message)

    def _apply_guard_effect(self, effect: fx.Effect) -> None:
        match effect:
            case fx.ArmGuards():
                slowest_s = 2.0 + 1.5 * self.faults.get(SimFault.ARMING_SLOW, 0.0)
                for host in self._hosts.values():
                    self._schedule(self.rng.uniform(0.05, slowest_s), partial(self._arm_guard, host))
            case fx.SendHeartbeat():
                self._heartbeat_s = self.at_s
                for host in self._hosts.values():
                    self._schedule(0.01, partial(self._deliver_heartbeat, host))
            case fx.WatchLoad():
                for name in effect.hosts:
                    self._schedule(0.05, partial(self._poll_load, name))
            case fx.StopLoad():
                self.stop_sent = True
                for name in self._hosts:
                    self._send_order(name, kill=True)
            case fx.KillOverSsh():
                self._send_order(effect.host, kill=True, cold=True, by_uid=bool(effect.pod_uids))
            case _:
                self._apply_other_effect(effect)

    def _apply_other_effect(self, effect: fx.Effect) -> None:
        match effect:
            case fx.StartLoad():
                self._start_load(effect)
            case fx.EndStep():
                self.ended_steps.setdefault(effect.step, self.at_s)
                for name in effect.hosts:
                    self._schedule(0.02, partial(self._end_load, name, self.at_s))
            case fx.ProveClean():
                for name in effect.hosts:
                    self._send_order(name, kill=False)
            case fx.Disarm():
                for host in self._hosts.values():
                    host.quit = host.is_reachable(self.at_s)
            case fx.CleanUp():
                self._schedule(1.0, self._clean_up)
            case fx.Finish():
                self._finish_run(effect.exit_code)
            case _:
                pass

    def _finish_run(self, code: int) -> None:
        self.exit_code, self.ended_s = code, self.at_s
        alive = [h.name for h in self._hosts.values() if h.has_load(self.at_s)]
        if code == ExitCode.NOT_PROVEN_DEAD:
            self._snapshot_hosts()
        elif alive and (self._observer.step is not None or not self.initial_hosts):
            self._raise_violation(f"exit {code} while load is alive on {', '.join(alive)} (I5)")

    def _snapshot_hosts(self) -> None:
        self.leftover_hosts = tuple(host.copy_for_next_run(self.at_s) for host in self._hosts.values())

    # --- hosts and guards

    def _arm_guard(self, host: SimHost) -> None:
        self._dispatch_event(host.arm(self.at_s))

    def _deliver_heartbeat(self, host: SimHost) -> None:
        if host.is_reachable(self.at_s):
            host.heartbeat_s = self.at_s
            self._dispatch_event(ev.GuardAcknowledged(self.at_s, host.name, "beat", 0.01))

    def _step_guards(self) -> None:
        """Simulate each guard every 250 ms: heartbeat timeout, deadline and rescans."""
        for host in self._hosts.values():
            if not host.armed or host.quit or host.is_frozen(self.at_s):
                continue
            silent_s = self.at_s - host.heartbeat_s
            reason = "beat" if silent_s > self.plan.beat_timeout_s else "deadline"
            should_trip = reason == "beat" or self.at_s > self.plan.deadline_s or not host.channel_open
            if host.tombstone:
                if self.at_s - host.scanned_s >= RESCAN_S:
                    host.scanned_s = self.at_s
                    host.kill(self.at_s)
            elif should_trip or (not self._is_running() and host.is_reachable(self.at_s)):
                host.kill(self.at_s)
                if host.is_reachable(self.at_s):
                    self._dispatch_event(ev.GuardTripped(self.at_s, host.name, reason))
        end_s = self.killed_s if self.killed_s is not None else self.ended_s
        if end_s is None or self.at_s < end_s + POST_RUN_WATCH_S:
            self._schedule(TICK_S, self._step_guards)

    def _send_order(self, name: str, *, kill: bool, cold: bool = False, by_uid: bool = False) -> None:
        host, sent_s = self._hosts[name], self.at_s
        # The guard gets its order late, and the reply over the new connection is delayed even longer.
        reordered = kill and name == self._faulty_host and self._has_fault(SimFault.PROOFS_REORDERED)

        def receive_order() -> None:
            if host.is_frozen(self.at_s) or not (cold or host.is_reachable(self.at_s)):
                return
            host.unmarked = host.unmarked and not by_uid
            if kill and not cold:
                self._dispatch_event(ev.GuardAcknowledged(self.at_s, name, "kill", self.at_s - sent_s))
            delay_s = 0.6 + host.proof_delay_s
            if reordered and cold:
                delay_s += 4.0
                self._stalled_until_s = self.at_s + delay_s
            elif reordered:
                self._start_straggler(host, self.at_s + delay_s)
            answer = partial(deliver_proof, host.make_proof(self.at_s, kill=kill, cold=cold))
            self._schedule(delay_s, answer)
            if self._has_fault(SimFault.PROOF_REPEATED):
                self._schedule(self.rng.uniform(1.0, 20.0), answer)

        def deliver_proof(proof: HostProof) -> None:
            self._dispatch_event(ev.HostProven(self.at_s, replace(proof, took_s=self.at_s - sent_s), cold))

        self._schedule(1.0 if cold else 2.5 if reordered else 0.02, receive_order)

    def _end_load(self, name: str, sent_s: float) -> None:
        """Imitate the guard's `end`: a kill that leaves no tombstone."""
        host = self._hosts[name]
        if not host.is_reachable(self.at_s):
            return
        if host.tombstone:
            self._dispatch_event(ev.GuardTripped(self.at_s, name, "tombstone"))
            return
        proof = host.make_proof(self.at_s, kill=True, cold=False)
        host.tombstone = False
        if proof.stopped and name in self._last_loads:
            step, until_s = self._last_loads[name]
            self._last_loads[name] = step, min(until_s, self.at_s)
            self._report_result(1.0, step.index, LoadResult(name, Verdict.UNKNOWN, problems=("exit code 137",)))

        def deliver_proof() -> None:
            self._dispatch_event(ev.HostProven(self.at_s, replace(proof, took_s=self.at_s - sent_s)))

        self._schedule(0.6 + host.proof_delay_s, deliver_proof)

    def _start_straggler(self, host: SimHost, reported_s: float) -> None:
        """Start an unkillable process after a clean scan whose answer is still on its way. Only
        where the guard's report arrives before that answer: otherwise no controller could know."""
        is_first = reported_s < self._stalled_until_s and host.name not in self._observer.proven
        is_reported = not host.cuts_proofs and SimFault.POD_UNMARKED not in self.faults
        if is_first and is_reported and self._is_running():
            host.load_until_s = host.stuck_until_s = self.at_s + self.rng.uniform(5.0, 60.0)

    def _poll_load(self, name: str) -> None:
        host = self._hosts[name]
        if host.is_reachable(self.at_s):
            hidden = SimFault.LOAD_NEVER_SEEN in self.faults or host.unmarked
            count = LOAD_PROCESSES if host.has_load(self.at_s) and not hidden else 0
            self._dispatch_event(ev.LoadSeen(self.at_s, name, count, ("fio",) if count else ()))

    # --- load and API

    def _start_load(self, effect: fx.StartLoad) -> None:
        if self.ended_steps and any(host.has_load(self.at_s) for host in self._hosts.values()):
            self._raise_violation("a step started while the load of an ended step was alive (I5)")
        creation = simulate_job_creation(effect.step.nodes, self._list_active_faults(), self.rng)
        index, last_s = effect.step.index, effect.issued_at_s + START_MARGIN_S

        def create_jobs() -> None:
            if creation.after_s <= CANCEL_WINDOW_S and (self.stop_sent or self.killed_s is not None):
                self._dispatch_event(ev.StartDropped(self.at_s, index, "stopped", 0))
                return
            for node in creation.nodes:
                self._admit_pod(index, node, is_first=node == creation.nodes[0])
                after_s = self.rng.uniform(0.2, 6.0 + creation.stored_s)
                if self._has_fault(SimFault.POD_BLOCKED) and node == creation.nodes[0]:
                    blocked_s, reports = block_pod(index, node, self.at_s, self.rng)
                    after_s += blocked_s
                    for report in reports:
                        self._schedule(report.at_s - self.at_s, partial(self._dispatch_event, report))
                self._schedule(after_s, partial(self._start_pod_load, node, effect, last_s))
            if (event := creation.to_event(self.at_s, index)) is not None:
                self._dispatch_event(event)

        self._schedule(creation.after_s, create_jobs)

    def _admit_pod(self, index: int, node: str, *, is_first: bool) -> None:
        unmarked = self._hosts[node].unmarked = is_first and self._has_fault(SimFault.POD_UNMARKED)
        if (after_s := draw_result_delay_s(self._list_active_faults(), self.rng)) is not None:
            check = check_pod(self.at_s + after_s, index, node, unmarked=unmarked)
            self._schedule(after_s, partial(self._dispatch_event, check))

    def _start_pod_load(self, name: str, effect: fx.StartLoad, last_s: float) -> None:
        host = self._hosts[name]
        if host.is_frozen(self.at_s):
            self._schedule(
                max(0.1, host.frozen_until_s - self.at_s), partial(self._start_pod_load, name, effect, last_s)
            )
            return
        if self.at_s + host.clock_ahead_s > last_s or self._api_suspended:
            return
        if self.exit_code is not None and host.quit:
            self._raise_violation(f"load started on {name} after its guard was disarmed (I5)")
        hold_s = effect.step.warm_up_s + effect.step.hold_s
        if SimFault.LOAD_ENDS_EARLY in self.faults:
            hold_s = 0.3
        host.deadline_s = effect.issued_at_s + effect.step.deadline_s
        hold_s = 1000000.0 if SimFault.LOAD_OVERRUNS in self.faults else min(hold_s, host.deadline_s - self.at_s)
        if hold_s <= 0.0:
            return
        host.started_s = self.at_s
        host.load_until_s = self.at_s + hold_s
        self._last_loads[name] = effect.step, host.load_until_s
        self._schedule(hold_s + 0.5, partial(self._end_pod_load, name, effect))

    def _end_pod_load(self, name: str, effect: fx.StartLoad) -> None:
        host = self._hosts[name]
        is_replaced = effect.step.index in self.ended_steps and self._last_loads[name][0] != effect.step
        if is_replaced or host.load_until_s is None or host.has_load(self.at_s):
            return
        host.load_until_s = None
        if (after_s := draw_result_delay_s(self._list_active_faults(), self.rng)) is not None:
            self._report_result(after_s, effect.step.index, self._build_load_result(name, effect.step))

    def _build_load_result(self, node: str, step: Step) -> LoadResult:
        return LoadResult(node, Verdict.PASS)

    def _report_result(self, after_s: float, index: int, result: LoadResult) -> None:
        self._schedule(after_s, lambda: self._dispatch_event(ev.LoadFinished(self.at_s, index, result)))

    def _clean_up(self) -> None:
        dead = bool(self._list_active_faults() & API_DOWN_FAULTS)
        self._api_suspended = self._api_suspended or (self.stop_sent and not dead)
        self._dispatch_event(ev.CleanupDone(self.at_s, not dead, ""))

    # --- signals and faults

    def read_signal(self, signal: str, source: str) -> float | None:
        """Return the current value of a signal."""
        if self._has_fault(SimFault.PROBE_NONE):
            return None
        if signal == READYZ_SIGNAL:
            return self.latency.draw_latency_s(self.rng)
        if self._has_fault(SimFault.SLOW_FSYNC):
            return 0.6
        return self.latency.compute_fsync_s(self.find_slowing_step(source))

    def find_slowing_step(self, host: str) -> Step | None:
        """Return the step whose load slows the host's disk, if any, in the middle of the last second."""
        step, until_s = self._last_loads.get(host, (None, 0.0))
        return step if self.at_s - 0.5 < until_s else None

    def _measure_probe(self) -> None:
        rate_per_s = self._probe.get_rate_per_s(self.plan)
        if not self._probe.is_sending(self.at_s) or self.at_s >= self.latency.probe_until_s:
            return
        windows = (
            window
            for server in self.plan.sources.get(READYZ_SIGNAL, ())
            for window in self.latency.draw_windows(server, self.at_s, rate_per_s, self.rng)
        )
        if measured := tuple(windows):
            self._dispatch_event(ev.ProbeMeasured(self.at_s, measured))

    def _read_samples(self) -> Iterator[Sample]:
        for signal, sources in self.plan.sources.items():
            for source in sources:
                yield Sample(self.at_s, signal, source, self.read_signal(signal, source))

    def _take_samples(self) -> None:
        if not self._is_running():
            return
        if not self._has_fault(SimFault.PROBE_DEAD):
            for sample in self._read_samples():
                self._dispatch_event(ev.SampleTaken(self.at_s, sample))
        self._measure_probe()
        self._schedule(1.0, self._take_samples)

    def _has_fault(self, fault: SimFault) -> bool:
        return fault in self.faults and self.at_s >= self.faults[fault]

    def _list_active_faults(self) -> set[SimFault]:
        return set(filter(self._has_fault, self.faults))

    def _inject_fault(self, fault: SimFault) -> None:
        host = self._hosts[self._faulty_host]
        match fault:
            case SimFault.CHANNEL_CLOSED if host.armed:
                host.channel_open = False
                self._dispatch_event(ev.GuardLost(self.at_s, host.name, "eof"))
            case SimFault.JOURNAL_DISK_FULL:
                self._dispatch_event(ev.StopRequested(self.at_s, StopReason.LATE_JOURNAL, "no space"))
            case SimFault.API_SAYS_ENDED if (current_step := self._observer.step) is not None:
                for node in current_step.nodes:
                    self._report_result(0.0, current_step.index, LoadResult(node, Verdict.PASS))
            case SimFault.API_NONSENSE if (current_step := self._observer.step) is not None:
                for report in generate_bogus_results(current_step, self.rng):
                    self._report_result(*report)
            case SimFault.DECIDER_PAUSED:
                self._resume_s = self.at_s + self.rng.uniform(0.5, 20.0)
            case SimFault.ORCHESTRATOR_KILLED if self._is_running():
                self.killed_s = self.at_s
                self._schedule(self.rng.expovariate(0.5), self._snapshot_hosts)
            case SimFault.OPERATOR_STOPS:
                self._dispatch_event(ev.StopRequested(self.at_s, StopReason.OPERATOR, "^C"))
            case SimFault.ABORTED_ELSEWHERE if host.armed:
                host.kill(self.at_s)
                if host.is_reachable(self.at_s):
                    self._dispatch_event(ev.GuardTripped(self.at_s, host.name, "tombstone"))
            case _:
                host.apply_fault(fault, self.at_s, self.rng)

    # --- invariants

    def _check_invariants(self) -> None:
        for host in self._hosts.values():
            excused = host.is_frozen(self.at_s) or self.at_s < host.stuck_until_s + TICK_S
            if excused or host.has_stale_guard or host.unmarked or not host.has_load(self.at_s):
                continue
            gone_s = self.plan.beat_timeout_s + 1.0
            grace_s = gone_s if SimFault.LOAD_OVERRUNS in self.faults else 0.0
            limit_s = max(host.deadline_s, host.started_s, host.frozen_until_s)
            if self.at_s > max(limit_s, host.stuck_until_s) + 2.0 + grace_s:
                self._raise_violation(f"load on {host.name} outlived its deadline (I2)")
            thawed_s = max(self.killed_s or 0.0, host.frozen_until_s, host.started_s, host.stuck_until_s)
            if self.killed_s is not None and self.at_s > thawed_s + gone_s:
                self._raise_violation(f"load on {host.name} outlived its orchestrator")
            if not self.faults and self.at_s > max(self._find_early_end_s(host), host.started_s) + STEP_END_LIMIT_S:
                self._raise_violation(f"load on {host.name} lived for over {STEP_END_LIMIT_S:g} s after its step's end")

    def _find_early_end_s(self, host: SimHost) -> float:
        """Return when the step of the host's last load was ended early, or infinity."""
        step, _ = self._last_loads.get(host.name, (None, 0.0))
        return math.inf if step is None else self.ended_steps.get(step.index, math.inf)

    def _raise_violation(self, message: str) -> None:
        last = "\n".join(str(item) for item in self.history[-12:])
        raise InvariantViolation(
            f"{message}\nat {self.at_s:.2f} s, seed {self.seed}, faults {self.faults}\n{last}\n"
            f"replay: STRESSOR_SIM_SEEDS={self.seed}:{self.seed + 1} python -m pytest tests/sim"
        )
