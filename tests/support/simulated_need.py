"""A simulated run of the suite `readiness` with a short hold, for seeded faults and margins."""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from stressor.base.common.need import NEED, RequiredPods
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Phase, Plan
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.engine.controller import effects as fx
from stressor.engine.controller.parts import format_result_source
from stressor.engine.controller.schedule import compute_run_deadline_s
from stressor.lab.simulation.cluster import API_DOWN_FAULTS
from stressor.lab.simulation.invariants import InvariantChecker
from stressor.lab.simulation.latency import LatencyModel
from stressor.lab.simulation.scenarios import FSYNC_GATE, NODES
from stressor.load.plan.need import apply_requirements
from stressor.load.plan.stages import allow_stage_time
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.model import Requirements
from stressor.measure.soak.parts import plan_parts
from stressor.measure.workloads.base import need_params
from stressor.measure.workloads.service_traffic import spec as traffic_spec
from tests.support.simulated_services import RECOVERY_S, WORKERS, ServiceRules, create_churning_soak
from tests.support.simulated_stages import StageChecker, StagedSoak

HOLD_S, PODS_PER_NODE = 60.0, 4
NEAR_FSYNC_S = 0.08


def add_need(plan: Plan, pod_nodes: tuple[str, ...] = NODES) -> Plan:
    """Make the plan's first step the hold of the default need, with a few pods on `pod_nodes`."""
    phase = apply_requirements(Phase("soak", "soak", NODES, HOLD_S, 0.0, params={NEED: True}), Requirements(), None)
    layout = need_params.format_layout(dict.fromkeys(pod_nodes, (RequiredPods(PODS_PER_NODE, 0, 0),)))
    params = {**phase.params, need_params.POD_LAYOUT: layout}
    step = replace(plan.steps[0], params=params, warm_up_s=5.0, hold_s=HOLD_S, deadline_s=HOLD_S + 120.0)
    steps = allow_stage_time((replace(step, parts=plan_parts(step, WORKERS)),))
    return replace(plan, suite="readiness", steps=steps, deadline_s=compute_run_deadline_s(plan.baseline_s, steps))


@dataclass
class NeedChecker(StageChecker):
    service: ServiceRules = field(default_factory=lambda: ServiceRules(RECOVERY_S))
    has_margin: bool = False

    def check_effect(self, effect: fx.Effect, at_s: float) -> Iterator[str]:
        is_added = isinstance(effect, fx.AddLoad) or (isinstance(effect, fx.GrantRequests) and effect.count)
        if is_added and self.has_margin:
            yield "load was added after a safety margin"
        if isinstance(effect, fx.RecordDecision) and effect.stop is not None:
            self.has_margin = True
        yield from super().check_effect(effect, at_s)

    def _list_stale_signals(self, at_s: float) -> Iterator[tuple[str, str]]:
        """ServiceRules has the limits of the health check."""
        return (stale for stale in super()._list_stale_signals(at_s) if stale[0] != HEALTH_SIGNAL)


@dataclass
class NeedSoak(StagedSoak):
    """From `near_gate_s` on, fsyncs are past halfway to their gate."""

    near_gate_s: float = math.inf

    def read_signal(self, signal: str, source: str) -> float | None:
        value = super().read_signal(signal, source)
        if signal == FSYNC_GATE.signal and value is not None and self.at_s >= self.near_gate_s:
            return max(value, NEAR_FSYNC_S)
        return value

    def _create_checker(self) -> InvariantChecker:
        return NeedChecker(self.plan, TRAITS_BY_KIND)

    def _end_pod_load(self, name: str, effect: fx.StartLoad) -> None:
        super()._end_pod_load(name, effect)
        if not self._list_active_faults() & API_DOWN_FAULTS:
            result = LoadResult(format_result_source(name, traffic_spec.KIND), Verdict.PASS)
            self._report_result(0.0, effect.step.index, result)


def create_need_soak(seed: int) -> NeedSoak:
    """Give a churning soak the need. A margin or a silent probe may come in its fill, its launch or its hold."""
    soak = create_churning_soak(seed)
    rng = soak.rng
    return NeedSoak(
        seed,
        rng,
        add_need(soak.plan, rng.choice((NODES, NODES[1:]))),
        soak.faults,
        cuts=soak.cuts,
        frozen_servers=soak.frozen_servers,
        outage_s=soak.outage_s,
        bad_value=soak.bad_value,
        latency=LatencyModel(probe_until_s=rng.uniform(0.0, 70.0) if rng.random() < 0.1 else math.inf),
        eviction_s=rng.uniform(0.0, 70.0) if rng.random() < 0.1 else None,
        near_gate_s=rng.choice((math.inf, math.inf, rng.uniform(4.0, 20.0), rng.uniform(20.0, 80.0))),
    )
