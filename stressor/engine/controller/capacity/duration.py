"""How long a capacity search usually takes, and how long it may take. Most of its planned steps never run."""

import math

from stressor.base.common.search_results import IDLE_LEVEL, TrialPurpose
from stressor.base.model.plans import Phase, Plan, Ramp, Step
from stressor.engine.controller.capacity import credit
from stressor.engine.controller.capacity.rule import list_rises
from stressor.engine.controller.capacity.shared_fill import find_rate_step
from stressor.engine.controller.capacity.trial import is_check_reusable, is_search_alone
from stressor.engine.controller.traits import TraitsByKind

USUAL_STEP_OVERHEAD_S = 4.0
"""What a step takes on the lab beyond its planned time: starting its pods, and proving that they have ended."""
MIN_TIME_BUDGET_S = 50 * 60.0
"""With this, the six built-in searches end within a credential's common 8 hours."""
_BUDGET_HOLDS, _BUDGET_USUAL_TIMES = 25, 2
_PURPOSES_IN_ORDER = tuple(TrialPurpose)


def compute_time_budget_s(ramp: Ramp, phase: Phase) -> float:
    """Return how long a search may go on choosing trials. Long holds, and nodes that fill slowly, get more time."""
    usual_s = estimate_search_s(ramp, phase)
    return max(MIN_TIME_BUDGET_S, _BUDGET_HOLDS * phase.hold_s, _BUDGET_USUAL_TIMES * usual_s)


def estimate_search_s(ramp: Ramp, planned: Phase | Step, *, is_alone: bool = False) -> float:
    """Return the time of a whole search. `planned` gives its warm-up, hold and cool-down."""
    first = TrialPurpose.IDLE_BEFORE
    first_s = estimate_trial_s(ramp, planned, first, IDLE_LEVEL)
    return first_s + estimate_later_s(ramp, planned, first, IDLE_LEVEL, is_alone=is_alone)


def estimate_search_in_plan_s(plan: Plan, traits: TraitsByKind, phase: str) -> float:
    """Return the time of a search, without the idle check and the fill that it usually shares with the one before."""
    ramp, first = plan.ramps[phase], next(step for step in plan.steps if step.phase == phase)
    previous = plan.steps[first.index - 1].phase if first.index else ""
    if previous and find_rate_step(plan, traits, previous):
        return 0.0
    search_s = estimate_search_s(ramp, first, is_alone=is_search_alone(plan, phase))
    if previous in plan.ramps and is_check_reusable(plan, previous, phase):
        search_s -= estimate_trial_s(ramp, first, TrialPurpose.IDLE_BEFORE, IDLE_LEVEL)
    return search_s


def estimate_later_s(
    ramp: Ramp, planned: Phase | Step, purpose: TrialPurpose, level: int, *, is_alone: bool = False
) -> float:
    """Return the time of the trials that usually follow the one with this purpose and level."""
    total_s = 0.0
    for other_purpose, other_level in _list_usual_trials(ramp):
        is_higher_rise = other_purpose is purpose is TrialPurpose.RISE and other_level > level
        if is_higher_rise or _PURPOSES_IN_ORDER.index(other_purpose) > _PURPOSES_IN_ORDER.index(purpose):
            total_s += estimate_trial_s(ramp, planned, other_purpose, other_level, is_alone=is_alone)
    return total_s


def estimate_trial_s(
    ramp: Ramp, planned: Phase | Step, purpose: TrialPurpose, level: int, *, is_alone: bool = False
) -> float:
    """Return the time of a rise, a watch, or all holds of a level. A lone search's watch earns the rest of the run's
    credit."""
    holds = credit.LONE_HOLDS if is_alone and not (ramp.rules and ramp.rules.is_self_paced) else 1
    length_s, steps = credit.compute_shortest_s(purpose, planned.hold_s), 1
    if purpose is TrialPurpose.IDLE_AFTER and is_alone:
        rises_s = (len(list_rises(ramp)) - 1) * credit.compute_shortest_s(TrialPurpose.RISE, planned.hold_s)
        length_s = max(length_s, (credit.RUN_HOLDS - holds) * planned.hold_s - rises_s - length_s)
    if level == IDLE_LEVEL:
        return USUAL_STEP_OVERHEAD_S + length_s
    if purpose is TrialPurpose.CONFIRM:
        length_s, steps = holds * planned.hold_s, math.ceil(holds)
    level_warm_up_s = ramp.levels[level].warm_up_s
    around_s = (planned.warm_up_s if level_warm_up_s is None else level_warm_up_s) + ramp.levels[level].wind_down_s
    if (fill_s := ramp.levels[level].usual_fill_s) is not None:
        around_s = 2 * fill_s
    return length_s + steps * (around_s + USUAL_STEP_OVERHEAD_S + planned.cool_down_s)


def _list_usual_trials(ramp: Ramp) -> list[tuple[TrialPurpose, int]]:
    """List the trials of a search that rises to its ceiling."""
    rises = list_rises(ramp)
    is_rate = ramp.rules is not None and ramp.rules.is_rate
    trials = [(TrialPurpose.IDLE_BEFORE, IDLE_LEVEL)]
    trials += [(TrialPurpose.RISE, level) for level in (rises if is_rate else rises[:-1])]
    return [*trials, (TrialPurpose.CONFIRM, rises[-1]), (TrialPurpose.IDLE_AFTER, IDLE_LEVEL)]
