"""A simulated cluster for capacity searches: the probe and the readiness checks follow an `ApiModel`."""

import math
from dataclasses import dataclass, field

from stressor.controller import events as ev
from stressor.controller.gate_margin import READY_SIGNAL
from stressor.lab.simulation.api_models import SIGMA, STALL_RANGE_S, UNREADY_DELAY_S, ApiModel, Curve
from stressor.lab.simulation.capacity_invariants import LEADER_CHANGES_SIGNAL, find_step_level
from stressor.lab.simulation.cluster import SimCluster, SimFault
from stressor.lab.simulation.memory_ramp import MemoryRampCluster
from stressor.model import DEFAULT_OBJECTIVE, PROBE_WRITE_SHARE, LoadResult, ProbeVerb, ProbeWindow, Step, Verdict
from stressor.stats.latency import count_by_bucket

TIMEOUT_REPORT_DELAY_S = 1.25
"""The real probe reports a second with a timeout this long after its end, at the latest."""


@dataclass(frozen=True, slots=True)
class RequestSlot:
    """A request's latency is log-normal around `median_s`, plus `wait_s`."""

    median_s: float
    wait_s: float


@dataclass(slots=True)
class CapacityCluster(MemoryRampCluster):
    """The load of a ramp slows all API servers alike. At `leader_change_load` and above, each step causes an election.

    From `unhealthy_s` on, every request fails. Memory is checked as in any memory ramp.
    """

    api: ApiModel = field(default_factory=lambda: ApiModel(Curve.FLAT))
    leader_change_load: float = math.inf
    unhealthy_s: float = math.inf
    _queue_s: float = field(default=0.0, init=False)
    _stall: tuple[float, float] = field(default=(0.0, 0.0), init=False)
    _slots: tuple[RequestSlot, ...] = field(default=(), init=False)
    _reported_s: float = field(default=0.0, init=False)
    _loads: dict[int, float] = field(default_factory=dict, init=False)
    _election_s: dict[int, float] = field(default_factory=dict, init=False)

    def read_signal(self, signal: str, source: str) -> float | None:
        if self._has_fault(SimFault.PROBE_NONE):
            return None
        if signal == READY_SIGNAL:
            return float(self._queue_s <= UNREADY_DELAY_S)
        if signal == LEADER_CHANGES_SIGNAL:
            return float(self.at_s in self._election_s.values())
        return SimCluster.read_signal(self, signal, source)

    def _build_load_result(self, node: str, step: Step) -> LoadResult:
        """The simulated load always reaches its level."""
        ramp = self.plan.ramps.get(step.phase)
        if ramp is None or ramp.rules is None or not ramp.rules.achieved_metric:
            return LoadResult(node, Verdict.PASS)
        level = ramp.levels[find_step_level(ramp, step) or 0]
        return LoadResult(node, Verdict.PASS, metrics={ramp.rules.achieved_metric: level.value})

    def _take_samples(self) -> None:
        self._simulate_last_second()
        MemoryRampCluster._take_samples(self)

    def _simulate_last_second(self) -> None:
        """Advance the queue and the stalls, in one slot for each of the probe's requests to a server."""
        count, slots = round(self.plan.probe_rate_per_s), []
        for number in range(count):
            due_s = self.at_s - 1.0 + (number + 0.5) / count
            load = self._find_load(due_s)
            self._queue_s = self.api.advance_queue(self._queue_s, load, 1.0 / count)
            wait_s = self.api.link_s + self._queue_s + self._find_stall_wait_s(due_s)
            slots.append(RequestSlot(self.api.compute_median_s(load), wait_s))
        self._slots = tuple(slots)
        if self._find_load(self.at_s) >= self.leader_change_load:
            self._election_s.setdefault(self._state.step.index, self.at_s)

    def _find_load(self, at_s: float) -> float:
        """Return the level of the load that ran at `at_s`, as a share of its ramp's ceiling."""
        for name, (step, until_s) in self._last_loads.items():
            ramp = self.plan.ramps.get(step.phase)
            if ramp is None or not self._hosts[name].started_s <= at_s < until_s:
                continue
            if step.index not in self._loads:
                self._loads[step.index] = ramp.levels[find_step_level(ramp, step) or 0].value / ramp.levels[-1].value
            return self._loads[step.index]
        return 0.0

    def _find_stall_wait_s(self, at_s: float) -> float:
        if math.isinf(self.api.stall_period_s):
            return 0.0
        if at_s >= self._stall[1]:
            start_s = at_s + self.rng.expovariate(1.0 / self.api.stall_period_s)
            self._stall = start_s, start_s + self.rng.uniform(*STALL_RANGE_S)
        start_s, end_s = self._stall
        return end_s - at_s if at_s >= start_s else 0.0

    def _measure_probe(self) -> None:
        if not self._probe.is_sending(self.at_s) or self.at_s >= self.latency.probe_until_s:
            return
        writes = round(PROBE_WRITE_SHARE * len(self._slots)) if self._probe.may_write else 0
        windows: list[ProbeWindow] = []
        for server in self.plan.sources[READY_SIGNAL]:
            slots = self.rng.sample(self._slots, len(self._slots))
            windows.append(self._draw_window(server, ProbeVerb.GET, slots[writes:]))
            if writes:
                windows.append(self._draw_window(server, ProbeVerb.WRITE, slots[:writes]))
        delay_s = TIMEOUT_REPORT_DELAY_S if any(window.timeouts for window in windows) else 0.05
        # Seconds are reported in order, so a late one holds back the next.
        self._reported_s = max(self._reported_s + 0.001, self.at_s + delay_s)
        self._schedule(
            self._reported_s - self.at_s, lambda: self._dispatch_event(ev.ProbeMeasured(self.at_s, tuple(windows)))
        )

    def _draw_window(self, server: str, verb: ProbeVerb, slots: list[RequestSlot]) -> ProbeWindow:
        error_share = 1.0 if self.at_s >= self.unhealthy_s else self.api.error_share
        latencies_s, timeouts, errors = [], 0, 0
        for slot in slots:
            latency_s = slot.wait_s + slot.median_s * self.rng.lognormvariate(0.0, SIGMA)
            if self.rng.random() < error_share:
                errors += 1
            elif latency_s > DEFAULT_OBJECTIVE.within_s:
                timeouts += 1
            else:
                latencies_s.append(latency_s)
        return ProbeWindow(server, verb, self.at_s - 1.0, self.at_s, count_by_bucket(latencies_s), timeouts, errors)
