"""Check searches and repeated steps from the controller's events and effects alone, without its code."""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import Comparison, GateAction, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.capacity_invariants import MAX_IN_FLIGHT, CapacityChecker

NEAR_RATIO = 0.75
"""Simulated signals idle near zero, so this is past halfway to a limit."""


@dataclass(slots=True)
class SearchChecker:
    """`step` started last, and `passed` has its nodes with a passing result. `ended` holds the phases whose search has
    ended. `is_near_gate`: a signal reached NEAR_RATIO of a stopping gate's limit while load was running in this step.
    """

    step: Step | None = None
    passed: set[str] = field(default_factory=set)
    ended: set[str] = field(default_factory=set)
    is_stopped: bool = False
    is_near_gate: bool = False
    capacity: CapacityChecker = field(default_factory=CapacityChecker)

    def observe_event(self, event: ev.Event) -> None:
        self.capacity.observe_event(event, is_near_gate=self.is_near_gate)
        if isinstance(event, ev.SampleTaken) and self.step is not None and not self.passed:
            self.is_near_gate |= _is_near_gate(self.step, event.sample)
        if not isinstance(event, ev.LoadFinished) or self.step is None:
            return
        if event.step == self.step.index and event.result.verdict is Verdict.PASS:
            self.passed.add(event.result.node)

    def check_effect(self, plan: Plan, effect: fx.Effect, at_s: float) -> Iterator[str]:
        """Yield the rules that `effect` violates."""
        yield from self.capacity.check_effect(plan, effect, at_s)
        match effect:
            case fx.StartLoad():
                yield from self._check_start(plan, effect.step, at_s)
                self.step, self.passed, self.is_near_gate = effect.step, set(), False
            case fx.StopLoad():
                self.is_stopped = True
            case fx.RecordDecision() if self.is_stopped:
                yield "the search continued after a stop (I3)"
            case fx.RecordDecision() if effect.stop is not None:
                self.ended.add(effect.phase)
            case fx.CleanUp(suspend_only=False) if at_s > plan.deadline_s:
                yield f"the last cool-down ended after the run's deadline of {plan.deadline_s:g} s (I2)"
            case _:
                pass

    def _check_start(self, plan: Plan, step: Step, at_s: float) -> Iterator[str]:
        planned, ramp = plan.steps[step.index], plan.ramps.get(step.phase)
        if self.step is not None and step.index <= self.step.index:
            yield f"step {step.index} started after step {self.step.index}"
        if at_s + step.deadline_s > plan.deadline_s:
            yield f"step {step.index} could outlive the run's deadline (I2)"
        if not _is_as_planned(plan, step):
            yield f"step {step.index} differs from the plan"
        if ramp is None:
            return
        if step.phase in self.ended:
            yield "a step started after its ramp had ended"
        params = [{**planned.params, **level.params} for level in ramp.levels]
        # CapacityChecker has the rule for the one parameter that a search adds.
        level_params = {name: value for name, value in step.params.items() if name != MAX_IN_FLIGHT}
        if level_params not in params:
            yield f"{step.params} is not a level of the ramp, and may exceed its ceiling"


def _is_as_planned(plan: Plan, step: Step) -> bool:
    """Return whether the step differs from its plan only as a search may make it. Its level is checked separately."""
    planned, ramp = plan.steps[step.index], plan.ramps.get(step.phase)
    if step.cool_down_s == planned.cool_down_s + plan.baseline_s:
        # Where the probe starts or stops writing, the next phase gets a baseline of its own.
        planned = replace(planned, cool_down_s=step.cool_down_s)
    if ramp is None:
        return step == planned
    if step.hold_s < planned.hold_s:
        # A short trial must lose as much of its deadline as of its hold.
        saved_s = planned.hold_s - step.hold_s
        planned = replace(planned, hold_s=step.hold_s, deadline_s=planned.deadline_s - saved_s)
    return planned == replace(step, params=planned.params, warm_up_s=max(step.warm_up_s, planned.warm_up_s))


def _is_near_gate(step: Step, sample: Sample) -> bool:
    return any(
        (sample.value or 0.0) >= NEAR_RATIO * gate.limit > 0
        for gate in step.gates
        if (gate.signal, gate.action, gate.comparison, gate.hold_s)
        == (sample.signal, GateAction.STOP, Comparison.ABOVE, 0)
    )
