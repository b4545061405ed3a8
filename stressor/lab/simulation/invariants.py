"""Check the invariants from the controller's events and effects alone.

This shares no code or constants with the controller, so that a wrong limit there is not repeated here. The values come
from ARCHITECTURE.md.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import HostProof, HostState
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import Comparison, Gate, GateAction, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.traits import LoadOrigin, TraitsByKind
from stressor.lab.simulation.search_invariants import SearchChecker

SILENCE_S = 3.0
LATENESS_S = 1.0
STALE_PERIODS = 3.0
ABORT_S = 30.0
ARRIVAL_S = 62.0
"""Load may start this long after it was requested. An abort's time limit counts from then."""
RECONNECT_TICKS = 28
"""7 s of controller time: 3 s for a proof, and 3 s more if it is requested again."""
SLACK_S = 0.01


@dataclass(slots=True)
class InvariantChecker:
    """Checks one run.

    `stop_cause` is why it must stop, if it must. Proofs requested before `last_start_s` do not count. `unseen` is
    started load that no guard has seen, unless it was ended early. `waiting` counts the ticks since the stop for which
    a host had neither a proof nor a kill over a new connection. `survivors` holds the arrival time and uptime of each
    host's last survivor report.
    """

    plan: Plan
    traits: TraitsByKind
    step: Step | None = None
    armed_s: dict[str, float] = field(default_factory=dict)
    acknowledged_s: dict[str, float] = field(default_factory=dict)
    sampled_s: dict[tuple[str, str], float] = field(default_factory=dict)
    proven: set[str] = field(default_factory=set)
    reconnected: set[str] = field(default_factory=set)
    waiting: dict[str, int] = field(default_factory=dict)
    unseen: set[tuple[int, str]] = field(default_factory=set)
    survivors: dict[str, tuple[float, float]] = field(default_factory=dict)
    has_unmarked_pod: bool = False
    starts: int = 0
    last_start_s: float = 0.0
    verdict_by_s: float = math.inf
    stop_cause: str = ""
    is_complete: bool = False
    search: SearchChecker = field(default_factory=SearchChecker)

    def observe_event(self, event: ev.Event) -> None:
        self.search.observe_event(event)
        match event:
            case ev.GuardArmed():
                self.armed_s[event.host] = self.acknowledged_s[event.host] = event.at_s
            case ev.GuardAcknowledged():
                self.acknowledged_s[event.host] = event.at_s
            case ev.SampleTaken():
                self._observe_sample(event.sample)
            case ev.HostProven():
                self._observe_proof(event.proof, event.at_s)
            case ev.LoadSeen() if event.processes and self.step is not None:
                self.unseen.discard((self.step.index, event.host))
            case ev.PodsChecked(finding=ev.PodFinding.UNMARKED):
                self.has_unmarked_pod = True
            case ev.StartDropped(created=0):
                self.starts -= 1
            case ev.GuardLost() | ev.GuardTripped() | ev.GuardRefused() | ev.StopRequested():
                self._require_stop(type(event).__name__)
            case ev.Tick() if event.lateness_s > LATENESS_S and self.is_armed():
                if event.lateness_s > (self.plan.tolerate_silence_s or LATENESS_S):
                    self._require_stop("a late tick")
                self.verdict_by_s += event.lateness_s
            case ev.Tick():
                self.waiting = {host: ticks + 1 for host, ticks in self.waiting.items()}
            case _:
                pass

    def check_effect(self, effect: fx.Effect, at_s: float) -> Iterator[str]:
        """Yield the invariants that `effect` violates. Call it for every effect, and exhaust the iterator."""
        if self.plan.is_adaptive:
            yield from self.search.check_effect(self.plan, effect, at_s)
        match effect:
            case fx.StartLoad():
                yield from self._check_start(effect.step, at_s)
            case fx.SendHeartbeat() if not self.is_complete:
                yield from self._check_may_continue(at_s)
            case fx.StopLoad():
                self.proven, self.waiting = set(), dict.fromkeys(self.plan.guarded, 0)
                self.verdict_by_s = max(at_s, self.last_start_s + ARRIVAL_S) + ABORT_S
                self._require_stop("the stop")
            case fx.EndStep():
                self.unseen -= {(effect.step, host) for host in effect.hosts}
            case fx.KillOverSsh():
                yield from self._check_reconnect_kill(effect.host, at_s)
            case fx.CleanUp(suspend_only=False):
                self.is_complete = True
            case fx.Disarm() if self._list_unproven():
                yield f"guards were disarmed without proof of {self._list_unproven()} (I5)"
            case fx.Finish():
                yield from self._check_exit(effect.exit_code)
            case _:
                pass

    def is_armed(self) -> bool:
        return self.armed_s.keys() >= set(self.plan.guarded)

    def _require_stop(self, cause: str) -> None:
        self.stop_cause = self.stop_cause or ("" if self.is_complete else cause)

    def _list_stop_gates(self) -> Iterator[Gate]:
        gates = (self.step or self.plan.steps[0]).gates
        return (gate for gate in gates if gate.action is GateAction.STOP)

    def _list_required_signals(self) -> Iterator[tuple[str, str]]:
        return ((g.signal, source) for g in self._list_stop_gates() for source in self.plan.sources.get(g.signal, ()))

    def _observe_sample(self, sample: Sample) -> None:
        if sample.value is None or not self.is_armed():
            return
        self.sampled_s[sample.signal, sample.source] = sample.at_s
        for gate in self._list_stop_gates():
            is_immediate = gate.signal == sample.signal and not (gate.hold_s or gate.window_s)
            side = 1 if gate.comparison is Comparison.ABOVE else -1
            if is_immediate and side * (sample.value - gate.limit) > 0:
                self._require_stop(f"{gate.signal} broke its limit")

    def _observe_proof(self, proof: HostProof, at_s: float) -> None:
        fresh = proof.took_s is not None and at_s - proof.took_s >= self.last_start_s - SLACK_S
        arrived_s, uptime_s = self.survivors.get(proof.host, (0.0, 0.0))
        requested_later = at_s - (proof.took_s or 0.0) >= arrived_s - SLACK_S
        fresh = fresh and (requested_later or (proof.uptime_s or 0.0) >= uptime_s)
        if proof.state is HostState.SURVIVORS:
            self.survivors[proof.host] = at_s, proof.uptime_s or 0.0
        if proof.state in (HostState.CLEAN, HostState.STOPPED) and fresh:
            self.proven.add(proof.host)
            self.waiting.pop(proof.host, None)
        elif proof.state is HostState.SURVIVORS and proof.host in self.proven:
            self.proven.discard(proof.host)
            self.reconnected.discard(proof.host)
            self.verdict_by_s = max(self.verdict_by_s, at_s)

    def _list_unproven(self) -> list[str]:
        return sorted(set(self.plan.guarded) - self.proven) if self.starts else []

    def _check_start(self, step: Step, at_s: float) -> Iterator[str]:
        if self._list_unproven():
            yield f"a start before the previous load was proven dead on {self._list_unproven()} (I5)"
        self.step, self.starts, self.proven, self.last_start_s = step, self.starts + 1, set(), at_s
        if self.traits[step.kind].origin is not LoadOrigin.API_REQUESTS:
            self.unseen |= {(step.index, node) for node in step.nodes}
        if not self.is_armed():
            yield "a start before every guard is armed (I1)"
        if not self.sampled_s.keys() >= set(self._list_required_signals()):
            yield "a start before every gate has had a value (I1)"
        yield from self._check_may_continue(at_s)

    def _check_may_continue(self, at_s: float) -> Iterator[str]:
        if self.stop_cause:
            yield f"the run continued after {self.stop_cause} (I3)"
        if not self.is_armed():
            return
        if at_s - min(self.acknowledged_s.values()) > (self.plan.tolerate_silence_s or SILENCE_S) + SLACK_S:
            yield "the run continued with a silent guard (I1)"
        for signal, source in self._list_stale_signals(at_s):
            yield f"the run continued without {signal} of {source} (I4)"

    def _list_stale_signals(self, at_s: float) -> Iterator[tuple[str, str]]:
        for signal, source in self._list_required_signals():
            age_s = at_s - self.sampled_s.get((signal, source), max(self.armed_s.values()))
            if age_s > STALE_PERIODS * self.plan.periods_s[signal] + SLACK_S:
                yield signal, source

    def _check_reconnect_kill(self, host: str, at_s: float) -> Iterator[str]:
        self.reconnected.add(host)
        if at_s > self.verdict_by_s + LATENESS_S:
            yield "an abort exceeded its time limit"
        if self.waiting.pop(host, 0) > RECONNECT_TICKS:
            yield f"no new connection to {host} was tried in time (I5)"

    def _check_exit(self, code: int) -> Iterator[str]:
        if self._list_unproven() and code != ExitCode.NOT_PROVEN_DEAD:
            yield f"exit {code} without proof of {self._list_unproven()} (I5)"
        if self.has_unmarked_pod and code != ExitCode.NOT_PROVEN_DEAD:
            yield f"exit {code} although a pod had no marks (I11)"
        if not self.is_complete and not self.reconnected >= set(self._list_unproven()):
            yield "a host was given up, and no new connection was tried (I5)"
        if code == ExitCode.PASS and (self.stop_cause or self.unseen):
            yield f"a pass after {self.stop_cause or 'load that no guard saw'} (I4)"
