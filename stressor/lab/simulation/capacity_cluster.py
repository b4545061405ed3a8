"""A simulated cluster for capacity searches: the probe and the readiness checks follow an `ApiModel`."""

import math
import random
from collections.abc import Iterator
from dataclasses import dataclass, field

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Step
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.engine.signals.sampler import READYZ_DEADLINE_S, SCRAPE_PERIOD_S
from stressor.lab.simulation.api_generator import ApiGenerator
from stressor.lab.simulation.api_models import (
    PAUSE_RANGE_S,
    SIGMA,
    SLOT_S,
    SLOTS_PER_S,
    STALL_RANGE_S,
    ApiModel,
    Curve,
    RequestSlot,
)
from stressor.lab.simulation.capacity_invariants import LEADER_CHANGES_SIGNAL, find_step_level
from stressor.lab.simulation.cluster import SimCluster, SimFault
from stressor.lab.simulation.memory_ramp import MemoryRampCluster
from stressor.measure.probe.spec import VERB_MIX
from stressor.measure.workloads.api_distributed.spec import count_connections
from stressor.measure.workloads.base import api_rate

TIMEOUT_REPORT_DELAY_S = 1.25
"""The real probe reports a second with a timeout this long after its end, at the latest."""


@dataclass(frozen=True, slots=True)
class Interruption:
    """A stall of the API servers, or a pause of the generator."""

    from_s: float = 0.0
    length_s: float = 0.0

    def compute_wait_s(self, at_s: float) -> float:
        return max(0.0, self.from_s + self.length_s - at_s) if at_s >= self.from_s else 0.0

    def draw_next(self, at_s: float, period_s: float, range_s: tuple[float, float], rng: random.Random) -> Interruption:
        """Return this interruption until it is over, and then the next."""
        if math.isinf(period_s) or at_s < self.from_s + self.length_s:
            return self
        return Interruption(at_s + rng.expovariate(1.0 / period_s), rng.uniform(*range_s))


@dataclass(slots=True)
class ProbeSchedule:
    """The probe's requests to one server. As in the real probe, their intervals and their order are random."""

    offset_s: float = 0.0
    verbs: list[ProbeVerb] = field(default_factory=list)

    def draw_second(self, rate_per_s: float, rng: random.Random) -> Iterator[tuple[float, ProbeVerb]]:
        """Yield each request's time within the second, and its verb."""
        while self.offset_s < 1.0:
            if not self.verbs:
                self.verbs = rng.sample(VERB_MIX, len(VERB_MIX))
            yield self.offset_s, self.verbs.pop()
            self.offset_s += rng.uniform(0.5, 1.5) / rate_per_s
        self.offset_s -= 1.0


@dataclass(slots=True)
class CapacityCluster(MemoryRampCluster):
    """The load of a ramp slows all API servers alike. At `leader_change_load` and above, each step causes an election.

    From `unhealthy_s` on, every request fails. `single_stall` comes in addition to the model's stalls. Memory is
    checked as in any memory ramp.
    """

    api: ApiModel = field(default_factory=lambda: ApiModel(Curve.FLAT))
    leader_change_load: float = math.inf
    unhealthy_s: float = math.inf
    single_stall: Interruption = field(default_factory=Interruption)
    _queue_s: float = field(default=0.0, init=False)
    _stall: Interruption = field(default_factory=Interruption, init=False)
    _pause: Interruption = field(default_factory=Interruption, init=False)
    _generators: dict[int, ApiGenerator] = field(default_factory=dict, init=False)
    _schedules: dict[str, ProbeSchedule] = field(default_factory=dict, init=False)
    _slots: tuple[RequestSlot, ...] = field(default=(), init=False)
    _reported_s: float = field(default=0.0, init=False)
    _loads: dict[int, float] = field(default_factory=dict, init=False)
    _election_s: dict[int, float] = field(default_factory=dict, init=False)
    _readyz_requests: dict[str, tuple[float, float]] = field(default_factory=dict, init=False)

    def read_signal(self, signal: str, source: str) -> float | None:
        if self._has_fault(SimFault.PROBE_NONE):
            return None
        if signal == READY_SIGNAL:
            return self._poll_readyz(source)
        if signal == LEADER_CHANGES_SIGNAL:
            return float(self.at_s in self._election_s.values())
        return SimCluster.read_signal(self, signal, source)

    def _poll_readyz(self, server: str) -> float | None:
        """An overloaded server does not report that it is unready. It answers late, and gives no value until then."""
        if server not in self._readyz_requests:
            self._readyz_requests[server] = (self.at_s, self._draw_latency_s(self._slots[0]))
        sent_s, took_s = self._readyz_requests[server]
        if min(took_s, READYZ_DEADLINE_S) > self.at_s - sent_s + SCRAPE_PERIOD_S:
            return None
        del self._readyz_requests[server]
        return 1.0 if took_s <= READYZ_DEADLINE_S else None

    def _build_load_result(self, node: str, step: Step) -> LoadResult:
        """All load but the API generator's reaches its level."""
        if step.index in self._generators:
            metrics = self._generators[step.index].build_metrics(self.api.error_share)
            return LoadResult(node, Verdict.PASS, metrics=metrics)
        ramp = self.plan.ramps.get(step.phase)
        if ramp is None or ramp.rules is None or not ramp.rules.achieved_metric:
            return LoadResult(node, Verdict.PASS)
        level = ramp.levels[find_step_level(ramp, step) or 0]
        return LoadResult(node, Verdict.PASS, metrics={ramp.rules.achieved_metric: level.value})

    def _take_samples(self) -> None:
        self._simulate_last_second()
        MemoryRampCluster._take_samples(self)

    def _simulate_last_second(self) -> None:
        """Advance the load, the queue and the stalls."""
        api, slots = self.api.apply_drift(self.at_s), []
        for number in range(SLOTS_PER_S):
            due_s = self.at_s - 1.0 + (number + 0.5) * SLOT_S
            self._stall = self._stall.draw_next(due_s, api.stall_period_s, STALL_RANGE_S, self.rng)
            self._pause = self._pause.draw_next(due_s, api.pause_period_s, PAUSE_RANGE_S, self.rng)
            if (
                api.stalls_above_knee
                and self._stall.compute_wait_s(due_s)
                and self._find_load(self._stall.from_s) <= api.knee
            ):
                self._stall = Interruption()
            stall_s = max(self._stall.compute_wait_s(due_s), self.single_stall.compute_wait_s(due_s))
            load = self._find_load(due_s)
            if load and (generator := self._generators.get(self._state.step.index)):
                load = generator.send_requests(api, self._queue_s, stall_s, self._pause.compute_wait_s(due_s))
            self._queue_s = api.advance_queue(self._queue_s, load, SLOT_S)
            slots.append(RequestSlot(api.compute_median_s(load), api.link_s + self._queue_s + stall_s))
        self._slots = tuple(slots)
        if self._find_load(self.at_s) >= self.leader_change_load:
            self._election_s.setdefault(self._state.step.index, self.at_s)

    def _find_load(self, at_s: float) -> float:
        """Return the level of the load that ran at `at_s`, as a share of its ramp's ceiling."""
        for name, (step, until_s) in self._last_loads.items():
            ramp = self.plan.ramps.get(step.phase)
            if ramp is None or not self._hosts[name].started_s <= at_s < until_s:
                continue
            loaded_s = at_s - self._hosts[name].started_s
            if ramp.fills_memory and loaded_s < step.warm_up_s:
                return self._loads[step.index] * loaded_s / step.warm_up_s
            return self._loads[step.index]
        return 0.0

    def _start_load(self, effect: fx.StartLoad) -> None:
        step, ramp = effect.step, self.plan.ramps.get(effect.step.phase)
        if ramp is not None:
            value, ceiling = ramp.levels[find_step_level(ramp, step) or 0].value, ramp.levels[-1].value
            self._loads[step.index] = value / ceiling
            if ramp.rules is not None and ramp.rules.achieved_metric == api_rate.OFFERED:
                self._generators[step.index] = ApiGenerator(value, ceiling, count_connections(step.params))
        SimCluster._start_load(self, effect)

    def _measure_probe(self) -> None:
        if not self._probe.is_sending(self.at_s) or self.at_s >= self.latency.probe_until_s:
            return
        windows: list[ProbeWindow] = []
        for server in self.plan.sources[READY_SIGNAL]:
            for verb, slots in self._draw_requests(server).items():
                windows.append(self._draw_window(server, verb, slots))
        delay_s = TIMEOUT_REPORT_DELAY_S if any(window.timeouts for window in windows) else 0.05
        # Seconds are reported in order, so a late one holds back the next.
        self._reported_s = max(self._reported_s + 0.001, self.at_s + delay_s)
        self._schedule(
            self._reported_s - self.at_s, lambda: self._dispatch_event(ev.ProbeMeasured(self.at_s, tuple(windows)))
        )

    def _draw_requests(self, server: str) -> dict[ProbeVerb, list[RequestSlot]]:
        """At a low rate, some seconds have no write."""
        requests: dict[ProbeVerb, list[RequestSlot]] = {}
        schedule = self._schedules.setdefault(server, ProbeSchedule())
        for offset_s, due_verb in schedule.draw_second(self._probe.get_rate_per_s(self.plan), self.rng):
            verb = due_verb if due_verb is ProbeVerb.WRITE and self._probe.may_write else ProbeVerb.GET
            requests.setdefault(verb, []).append(self._slots[int(offset_s * SLOTS_PER_S)])
        return requests

    def _draw_latency_s(self, slot: RequestSlot) -> float:
        return slot.wait_s + slot.median_s * self.rng.lognormvariate(0.0, SIGMA)

    def _draw_window(self, server: str, verb: ProbeVerb, slots: list[RequestSlot]) -> ProbeWindow:
        error_share = 1.0 if self.at_s >= self.unhealthy_s else self.api.error_share
        if server == self.plan.sources[READY_SIGNAL][-1]:
            error_share += self.api.one_server_error_share
        latencies_s, timeouts, errors = [], 0, 0
        for slot in slots:
            latency_s = self._draw_latency_s(slot)
            if self.rng.random() < error_share:
                errors += 1
            elif latency_s > DEFAULT_OBJECTIVE.within_s:
                timeouts += 1
            else:
                latencies_s.append(latency_s)
        return ProbeWindow(server, verb, self.at_s - 1.0, self.at_s, count_by_bucket(latencies_s), timeouts, errors)
