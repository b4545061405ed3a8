"""Simulated runs with a health check: a soak with churn, and a search that overloads the service."""

import math
import random
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Plan
from stressor.base.model.signals import HEALTH_GATE, HEALTH_SIGNAL
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.parts import find_paced_part, format_result_source
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import make_cpu_search
from stressor.lab.simulation.cluster import SimFault
from stressor.lab.simulation.invariants import SLACK_S, InvariantChecker
from stressor.lab.simulation.scenarios import NODES
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.soak.parts import plan_parts
from stressor.measure.workloads.base.soak_part import CHURN_PER_S
from tests.support.capacity_plans import NODE_CORES, SHORT_HOLD_S, make_short_plan
from tests.support.silent_soak import SilenceChecker, SilentSoak, create_silent_soak

SERVICE = "shop"
# The checkers' limits come from docs/health-checks.md and docs/reference/soak-rules.md, not from the controller.
STOP_AFTER_S, RECOVERY_S, START_WITHIN_S, POD_LIFE_S = 6.0, 60.0, 17.0, 5.0
WORKERS = Inventory("c", tuple(Host(name, (), frozenset({Role.WORKER})) for name in NODES))


def add_health_check(plan: Plan) -> Plan:
    steps = tuple(replace(step, gates=(*step.gates, HEALTH_GATE)) for step in plan.steps)
    sources, periods_s = {**plan.sources, HEALTH_SIGNAL: (SERVICE,)}, {**plan.periods_s, HEALTH_SIGNAL: 2.0}
    return replace(plan, steps=steps, sources=sources, periods_s=periods_s)


def add_churn(plan: Plan, rate_per_s: float, hold_s: float = 60.0) -> Plan:
    steps = [
        replace(step, params={CHURN_PER_S: rate_per_s}, hold_s=hold_s, deadline_s=hold_s + 60.0) for step in plan.steps
    ]
    return replace(plan, steps=tuple(replace(step, parts=plan_parts(step, WORKERS)) for step in steps))


@dataclass
class ServiceRules:
    """`recovery_s` is how long the service may fail once no load runs."""

    recovery_s: float = 0.0
    good_s: float | None = None
    is_failing: bool = True
    is_loaded: bool = False
    is_running: bool = False

    def observe_event(self, event: ev.Event) -> None:
        if isinstance(event, ev.SampleTaken) and event.sample.signal == HEALTH_SIGNAL:
            self.is_failing = event.sample.value != 1.0
            self.good_s = self.good_s if self.is_failing else event.at_s

    def check_effect(self, effect: fx.Effect, at_s: float) -> Iterator[str]:
        if isinstance(effect, fx.StartLoad) and self.is_failing:
            yield "a start while the service fails (I1)"
        if isinstance(effect, fx.StartLoad | fx.EndStep | fx.ProveClean | fx.CleanUp):
            self.is_loaded = isinstance(effect, fx.StartLoad)
        limit_s = STOP_AFTER_S + (0.0 if self.is_loaded else self.recovery_s) + SLACK_S
        # No gate is watched while the guards are being armed. Until the first start, I1 is the rule.
        if isinstance(effect, fx.StartLoad | fx.StopLoad | fx.CleanUp):
            self.is_running = isinstance(effect, fx.StartLoad)
        if isinstance(effect, fx.SendHeartbeat) and self.is_running and self.good_s and at_s - self.good_s > limit_s:
            yield f"the run continued {at_s - self.good_s:.1f} s after the service's last good answer (I4)"


@dataclass
class ChurnChecker(SilenceChecker):
    service: ServiceRules = field(default_factory=ServiceRules)

    def observe_event(self, event: ev.Event) -> None:
        self.service.observe_event(event)
        super().observe_event(event)

    def check_effect(self, effect: fx.Effect, at_s: float) -> Iterator[str]:
        yield from self.service.check_effect(effect, at_s)
        if isinstance(effect, fx.GrantRequests) and effect.is_churn and effect.count:
            self.last_start_s, self.proven = at_s, set()
            if self.plan.tolerate_silence_s and self._list_open_gaps(at_s):
                yield "a pod was granted during a gap (I1)"
            if effect.count > math.ceil(self.step.params[CHURN_PER_S] * (effect.until_s - at_s) - SLACK_S):
                yield f"{effect.count} pods were granted at once, which is more than the planned rate"
            yield from self._check_may_continue(at_s)
        yield from super().check_effect(effect, at_s)


@dataclass
class ChurningSoak(SilentSoak):
    """The service answers with `bad_value` within `outage_s`. A pod may start as late as its entry point allows."""

    outage_s: tuple[float, float] = (math.inf, math.inf)
    bad_value: float | None = 0.0
    churn_starts_s: list[float] = field(default_factory=list)

    def read_signal(self, signal: str, source: str) -> float | None:
        if signal != HEALTH_SIGNAL:
            return super().read_signal(signal, source)
        return self.bad_value if self.outage_s[0] <= self.at_s < self.outage_s[1] else 1.0

    def _create_checker(self) -> InvariantChecker:
        return ChurnChecker(self.plan, TRAITS_BY_KIND)

    def _apply_other_effect(self, effect: fx.Effect) -> None:
        if isinstance(effect, fx.GrantRequests) and effect.is_churn:
            part = find_paced_part(self.plan.steps[effect.step], TRAITS_BY_KIND)
            start_by_s = effect.until_s + START_WITHIN_S
            for _ in range(effect.count):
                after_s = self.rng.choice((1.0, self.rng.uniform(1.0, START_WITHIN_S + 6.0)))
                self._schedule(after_s, partial(self._start_churn_pod, self.rng.choice(part.nodes), start_by_s))
            for node in part.nodes if effect.last else ():
                result = LoadResult(format_result_source(node, part.kind), Verdict.PASS)
                self._report_result(self.rng.uniform(0.0, 10.0), effect.step, result)
        super()._apply_other_effect(effect)

    def _start_churn_pod(self, name: str, start_by_s: float) -> None:
        host = self._hosts[name]
        if host.is_frozen(self.at_s) or self.at_s + host.clock_ahead_s > start_by_s or self._api_suspended:
            return
        if self.exit_code not in (None, 98):
            self._raise_violation(f"a pod of the churn started on {name} after the run was verified (I3)")
        self.churn_starts_s.append(self.at_s)
        if not host.has_load(self.at_s):
            host.started_s, host.load_until_s = self.at_s, self.at_s + POD_LIFE_S


def create_churning_soak(seed: int) -> ChurningSoak:
    """Add churn and a service to a silent soak. A third of them tolerate no silence, and have no cuts."""
    soak = create_silent_soak(seed)
    rng, plan, cuts = soak.rng, replace(soak.plan, steps=soak.plan.steps[:1]), soak.cuts
    if rng.random() < 1 / 3:
        plan, cuts = replace(plan, tolerate_silence_s=None, beat_timeout_s=5.0), ()
    plan = add_health_check(add_churn(plan, rng.choice((0.2, 1.0, 2.0))))
    from_s = rng.choice((math.inf, rng.uniform(0.0, 70.0)))
    outage_s = (from_s, from_s + rng.choice((1.0, 4.0, 30.0)))
    options = {"cuts": cuts, "frozen_servers": soak.frozen_servers, "outage_s": outage_s}
    return ChurningSoak(seed, rng, plan, soak.faults, bad_value=rng.choice((0.0, None)), **options)


@dataclass
class SearchServiceChecker(InvariantChecker):
    service: ServiceRules = field(default_factory=lambda: ServiceRules(RECOVERY_S))

    def observe_event(self, event: ev.Event) -> None:
        self.service.observe_event(event)
        super().observe_event(event)

    def check_effect(self, effect: fx.Effect, at_s: float) -> Iterator[str]:
        yield from self.service.check_effect(effect, at_s)
        yield from super().check_effect(effect, at_s)

    def _list_stale_signals(self, at_s: float) -> Iterator[tuple[str, str]]:
        """ServiceRules has the limits of the health check."""
        return (stale for stale in super()._list_stale_signals(at_s) if stale[0] != HEALTH_SIGNAL)


@dataclass(slots=True)
class ServiceSearch(CapacityCluster):
    """Above `service_limit`, a share of the ceiling, the service fails until `recovery_s` after that load.

    It also fails once for 2 s from `blip_s`, and `failed_share` of its requests at random.
    """

    service_limit: float = math.inf
    recovery_s: float = 0.0
    bad_value: float | None = 0.0
    blip_s: float = math.inf
    failed_share: float = 0.0
    _overloaded_s: float = -math.inf

    def read_signal(self, signal: str, source: str) -> float | None:
        if signal != HEALTH_SIGNAL:
            return CapacityCluster.read_signal(self, signal, source)
        if self._find_load(self.at_s) > self.service_limit:
            self._overloaded_s = self.at_s
        is_failing = self.at_s <= self._overloaded_s + self.recovery_s or 0.0 <= self.at_s - self.blip_s < 2.0
        return self.bad_value if is_failing or self.rng.random() < self.failed_share else 1.0

    def _create_checker(self) -> InvariantChecker:
        return SearchServiceChecker(self.plan, TRAITS_BY_KIND)


def create_service_search(seed: int, **service: object) -> ServiceSearch:
    """Without `service`, its behaviour and up to two faults are drawn from the seed."""
    rng, faults = random.Random(seed), {}
    plan = add_health_check(make_short_plan(make_cpu_search(rng.choice(NODE_CORES), SHORT_HOLD_S, start="30%")))
    if not service:
        faults = {fault: round(rng.uniform(0.0, 150.0), 2) for fault in rng.sample(tuple(SimFault), rng.randint(0, 2))}
        service = {
            "service_limit": rng.uniform(0.2, 1.1),
            "recovery_s": rng.choice((0.0, rng.uniform(0.0, 50.0), 100.0)),
            "bad_value": rng.choice((0.0, None)),
            "failed_share": rng.choice((0.0, 0.005, 0.1)),
        }
    return ServiceSearch(seed, rng, plan, faults, **service)
