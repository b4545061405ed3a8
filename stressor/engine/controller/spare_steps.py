"""Change the controller's own copy of the plan: give a step its level, or drop spare steps that are not needed."""

from dataclasses import replace
from itertools import takewhile

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue, Ramp, Step
from stressor.engine.controller.state import RunState


def list_spare_steps(state: RunState) -> tuple[Step, ...]:
    return tuple(takewhile(lambda step: step.is_spare, state.plan.steps[state.step.index + 1 :]))


def set_level(state: RunState, index: int, ramp: Ramp, level: int) -> RunState:
    step, chosen = state.plan.steps[index], ramp.levels[level]
    # A level can only shorten the warm-up, because the deadline was planned for the ceiling's (I2).
    warm_up_s = step.warm_up_s if chosen.warm_up_s is None else min(step.warm_up_s, chosen.warm_up_s)
    state = _replace_step(state, replace(step, params={**step.params, **chosen.params}, warm_up_s=warm_up_s))
    return replace(state, search=replace(state.search, level=level))


def set_param(state: RunState, index: int, name: str, value: ParamValue) -> RunState:
    step = state.plan.steps[index]
    return _replace_step(state, replace(step, params={**step.params, name: value}))


def shorten_hold(state: RunState, index: int, hold_s: float) -> RunState:
    """Shorten the deadline too, so that the load of a short trial cannot run for as long as a confirmation (I2)."""
    step = state.plan.steps[index]
    saved_s = max(0.0, step.hold_s - hold_s)
    return _replace_step(state, replace(step, hold_s=step.hold_s - saved_s, deadline_s=step.deadline_s - saved_s))


def drop_steps(state: RunState, steps: tuple[Step, ...]) -> RunState:
    """Skip `steps` without affecting the verdict. The current step takes over the last one's cool-down, which may be
    the next phase's baseline."""
    if not steps:
        return state
    state = take_over_cool_down(state, steps[-1])
    verdicts = (*state.verdicts, *(Verdict.PASS,) * len(steps))
    return replace(state, verdicts=verdicts, dropped_steps=state.dropped_steps + len(steps))


def take_over_cool_down(state: RunState, skipped: Step) -> RunState:
    return _replace_step(state, replace(state.step, cool_down_s=skipped.cool_down_s))


def _replace_step(state: RunState, step: Step) -> RunState:
    steps = state.plan.steps
    return replace(state, plan=replace(state.plan, steps=(*steps[: step.index], step, *steps[step.index + 1 :])))
