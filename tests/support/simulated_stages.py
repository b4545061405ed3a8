"""A simulated soak in stages, with churn, a service and silence: fills, drains, and verdicts that may never come."""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.parts import find_fill_part, format_result_source
from stressor.engine.controller.schedule import compute_run_deadline_s
from stressor.lab.simulation.cluster import API_DOWN_FAULTS, SimFault
from stressor.lab.simulation.invariants import SLACK_S, InvariantChecker
from stressor.load.plan.stages import allow_stage_time
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.soak.parts import plan_parts
from tests.support.simulated_services import WORKERS, ChurnChecker, ChurningSoak, create_churning_soak

SHARES = (25, 50, 75)
# The checker's limits come from docs/reference/soak-rules.md, not from the controller.
HELD_START_WITHIN_S, HELD_JOBS_PER_S = 20.0, 2
STAGE_S = 55.0
"""About what a simulated stage takes."""


def add_stages(plan: Plan, hold_s: float = 35.0, pods: int = 8) -> Plan:
    """Repeat the plan's first step as three stages. `pods` on each node stand for 100%."""
    steps = []
    for index, share in enumerate(SHARES):
        params = {**plan.steps[0].params, "stage": f"{share}%", "held_pods": pods * share // 100}
        step = replace(plan.steps[0], index=index, params=params, hold_s=hold_s, deadline_s=hold_s + 75.0)
        steps.append(replace(step, parts=plan_parts(step, WORKERS)))
    staged = allow_stage_time(tuple(steps))
    return replace(plan, steps=staged, deadline_s=compute_run_deadline_s(plan.baseline_s, staged))


@dataclass
class StageChecker(ChurnChecker):
    """`asked` are the steps whose verdict was requested, and `verdicts` has the first answer to each."""

    asked: set[int] = field(default_factory=set)
    verdicts: dict[int, Verdict] = field(default_factory=dict)
    filled: set[int] = field(default_factory=set)
    began_s: float = 0.0

    def observe_event(self, event: ev.Event) -> None:
        if isinstance(event, ev.StageJudged) and event.step in self.asked:
            self.verdicts.setdefault(event.step, event.verdict)
        if isinstance(event, ev.PodsFilled):
            self.filled.add(event.step)
        super().observe_event(event)

    def check_effect(self, effect: fx.Effect, at_s: float) -> Iterator[str]:
        if isinstance(effect, fx.StartLoad):
            self.began_s = at_s
            if any(self.verdicts.get(index) is not Verdict.PASS for index in range(effect.step.index)):
                yield "a higher stage started after one that had not passed (I11)"
        if isinstance(effect, fx.JudgeStage):
            self.asked.add(effect.step)
            if self._list_unproven():
                yield "a stage was judged before its load was proven dead (I5)"
        if isinstance(effect, fx.AddLoad):
            self.starts += 1
            if effect.step.index not in self.filled:
                yield "a stage's load started before its pods were ready"
            if at_s + effect.step.deadline_s > self.began_s + self.step.deadline_s + SLACK_S:
                yield "a stage's load may outlive the step's deadline (I2)"
        is_fill_grant = isinstance(effect, fx.GrantRequests) and effect.count and not effect.is_churn
        if is_fill_grant and effect.count > HELD_JOBS_PER_S:
            yield f"{effect.count} idle pods were granted at once, which is more than the planned rate"
        if is_fill_grant or isinstance(effect, fx.AddLoad):
            self.last_start_s, self.proven = at_s, set()
            if self.plan.tolerate_silence_s and self._list_open_gaps(at_s):
                yield "load was added during a gap (I1)"
            yield from self._check_may_continue(at_s)
        yield from super().check_effect(effect, at_s)


@dataclass
class StagedSoak(ChurningSoak):
    """`verdicts` are the judge's, by stage. None never arrives. An idle pod is evicted at `eviction_s`."""

    verdicts: tuple[Verdict | None, ...] = (Verdict.PASS,) * len(SHARES)
    eviction_s: float | None = None
    _held_until_s: float = 0.0
    _granted: int = 0

    def run(self) -> int | None:
        if self.eviction_s is not None:
            self._schedule(self.eviction_s, self._evict_pod)
        return super().run()

    def _evict_pod(self) -> None:
        self._dispatch_event(ev.LoadMissed(self.at_s, self._state.step.index, "evicted", is_margin=True))

    def _create_checker(self) -> InvariantChecker:
        return StageChecker(self.plan, TRAITS_BY_KIND)

    def _apply_other_effect(self, effect: fx.Effect) -> None:
        match effect:
            case fx.StartLoad():
                self._held_until_s, self._granted = effect.issued_at_s + effect.step.deadline_s, 0
                self._schedule(self.rng.uniform(0.1, 2.0), partial(self._prepare_fill, effect.step.index))
            case fx.AddLoad():
                self._start_load(fx.StartLoad(effect.step, effect.issued_at_s))
            case fx.GrantRequests(is_churn=False, count=0):
                self._schedule(self.rng.uniform(1.0, 6.0), partial(self._drain_pods, effect.step))
            case fx.GrantRequests(is_churn=False):
                self._create_held_pods(effect)
            case fx.JudgeStage():
                # An answer for another stage comes first, and must not count.
                self._schedule(0.1, partial(self._report_verdict, effect.step - 1, Verdict.PASS))
                self._schedule(self.rng.uniform(0.2, 8.0), partial(self._report_verdict, effect.step, None))
            case _:
                super()._apply_other_effect(effect)

    def _report_verdict(self, index: int, verdict: Verdict | None) -> None:
        if verdict := verdict or self.verdicts[index]:
            self._dispatch_event(ev.StageJudged(self.at_s, index, verdict, "planted"))

    def _prepare_fill(self, index: int) -> None:
        is_dropped = self.stop_sent or self._has_fault(SimFault.API_REFUSES)
        self._dispatch_event(
            ev.StartDropped(self.at_s, index, "no", 0) if is_dropped else ev.LoadCreated(self.at_s, index)
        )

    def _create_held_pods(self, grant: fx.GrantRequests) -> None:
        step = find_fill_part(self.plan.steps[grant.step])
        wanted = step.params["held_pods"] * len(step.nodes)
        for number in range(self._granted, min(wanted, self._granted + grant.count)):
            node, start_by_s = step.nodes[number % len(step.nodes)], grant.until_s + HELD_START_WITHIN_S
            after_s = self.rng.choice((1.0, 1.0, self.rng.uniform(1.0, HELD_START_WITHIN_S + 6.0)))
            if number < len(step.nodes):
                self._admit_pod(step.index, node, is_first=number == 0)
            self._schedule(after_s, partial(self._start_held_pod, node, start_by_s))
            if number == wanted - 1:
                self._schedule(2.0, lambda: self._dispatch_event(ev.PodsFilled(self.at_s, step.index)))
        self._granted += grant.count

    def _start_held_pod(self, name: str, start_by_s: float) -> None:
        host = self._hosts[name]
        if host.is_frozen(self.at_s) or self.at_s + host.clock_ahead_s > start_by_s or self._api_suspended:
            return
        if self.exit_code not in (None, 98):
            self._raise_violation(f"an idle pod started on {name} after the run was verified (I3)")
        host.started_s = self.at_s
        host.load_until_s = host.deadline_s = self._held_until_s

    def _start_pod_load(self, name: str, effect: fx.StartLoad, last_s: float) -> None:
        host = self._hosts[name]
        has_idle_pods = host.load_until_s == self._held_until_s
        super()._start_pod_load(name, effect, last_s)
        if has_idle_pods:
            host.load_until_s = host.deadline_s = self._held_until_s

    def _end_pod_load(self, name: str, effect: fx.StartLoad) -> None:
        if self._hosts[name].load_until_s != self._held_until_s:
            super()._end_pod_load(name, effect)
        elif not self._list_active_faults() & API_DOWN_FAULTS:
            self._report_result(0.0, effect.step.index, LoadResult(name, Verdict.PASS))

    def _drain_pods(self, index: int) -> None:
        if self.stop_sent or self._list_active_faults() & API_DOWN_FAULTS or index != self._state.step.index:
            return
        for name in find_fill_part(self.plan.steps[index]).nodes:
            host = self._hosts[name]
            if host.load_until_s == self._held_until_s and SimFault.LOAD_OVERRUNS not in self.faults:
                host.load_until_s = self.at_s
            self._report_result(1.0, index, LoadResult(format_result_source(name, "pods_held"), Verdict.PASS))


def create_staged_soak(seed: int) -> StagedSoak:
    """Divide a churning soak into stages, and move its trouble to any of them."""
    soak = create_churning_soak(seed)
    rng = soak.rng
    delay_s = rng.randrange(len(SHARES)) * STAGE_S
    return StagedSoak(
        seed,
        rng,
        add_stages(soak.plan),
        {fault: at_s + delay_s for fault, at_s in soak.faults.items()},
        cuts=tuple(replace(cut, from_s=cut.from_s + delay_s, to_s=cut.to_s + delay_s) for cut in soak.cuts),
        frozen_servers={host: at_s + delay_s for host, at_s in soak.frozen_servers.items()},
        outage_s=(soak.outage_s[0] + delay_s, soak.outage_s[1] + delay_s),
        bad_value=soak.bad_value,
        verdicts=tuple(rng.choices((*Verdict, None), (12, 2, 1, 1), k=len(SHARES))),
        eviction_s=rng.uniform(0.0, 3 * STAGE_S) if rng.random() < 0.1 else None,
    )
