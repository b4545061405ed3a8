"""One fill for both pod answers: a search for pods held, and the search for the pod start rate that follows it.

The first fill runs at the pace of the second search. That search is in the plan only if its writes are allowed, so
without it the node is filled slowly.
"""

from dataclasses import replace

from stressor.base.common.search_results import SearchTrial, TrialOutcome
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller.capacity.step_state import Hold
from stressor.engine.controller.capacity.trial import count_hold_misses, find_capacity_ramp, has_done_harm, judge_step
from stressor.engine.controller.spare_steps import set_param
from stressor.engine.controller.state import RunState
from stressor.engine.controller.traits import TraitsByKind

MIN_PODS = 24
"""Four pods start alone and the others in groups of four, so fewer pods give no steady rate."""


def find_rate_step(plan: Plan, traits: TraitsByKind, phase: str) -> Step | None:
    """Return the first step of the search for the start rate, if the first fill of `phase` can take its place."""
    held = next(step for step in reversed(plan.steps) if step.phase == phase)
    if held is plan.steps[-1]:
        return None
    timed = plan.steps[held.index + 1]
    held_ramp, timed_ramp = find_capacity_ramp(plan, phase), find_capacity_ramp(plan, timed.phase)
    if held_ramp is None or timed_ramp is None:
        return None
    schedule_held, schedule_timed = traits[held.kind].schedule_pods, traits[timed.kind].schedule_pods
    if schedule_held is None or schedule_timed is None:
        return None
    slow, fast = schedule_held(held), schedule_timed(timed)
    # A lower ceiling for the rate could not fill the node within the warm-up.
    can_be_timed = slow.is_held and fast.is_timed and fast.jobs_per_s >= slow.jobs_per_s
    # The faster load runs only where, when and under the limits that its own phase allows.
    is_alike = (held.nodes, held.gates, plan.get_objective(phase)) == (
        timed.nodes,
        timed.gates,
        plan.get_objective(timed.phase),
    )
    is_allowed = is_alike and timed.phase not in plan.needs
    return timed if can_be_timed and is_allowed and held_ramp.levels[-1].value >= MIN_PODS else None


def is_shared_fill(state: RunState) -> bool:
    schedule = state.pod_schedule
    return schedule is not None and schedule.is_held and schedule.is_timed


def share_fill(state: RunState, rate_step: Step) -> RunState:
    """Give the current step the pace of `rate_step`, and its search the margins that this pace needs."""
    for name, value in rate_step.params.items():
        state = set_param(state, state.step.index, name, value)
    ramps = state.plan.ramps
    ramp, rate_rules = ramps[state.step.phase], ramps[rate_step.phase].rules
    assert ramp.rules is not None
    assert rate_rules is not None
    ramp = replace(ramp, rules=replace(ramp.rules, margins=(*ramp.rules.margins, *rate_rules.margins)))
    return replace(state, plan=replace(state.plan, ramps={**ramps, state.step.phase: ramp}))


def _has_failed_at_pace(state: RunState, trial: SearchTrial) -> bool:
    """Return whether a shared fill failed while pods were added or deleted. A failure in the hold is the level's."""
    if trial.is_good or not is_shared_fill(state):
        return False
    held_s = round(trial.held_s, 3)
    if trial.outcome is TrialOutcome.MARGIN:
        # Misses count only until the hold ends, so only a margin can come from the deletion.
        return held_s == 0 or held_s >= state.step.hold_s
    are_most_misses_early = 2 * count_hold_misses(state, trial) < (trial.total_missed or 0)
    return held_s == 0 or (are_most_misses_early and not state.capacity.load_miss)


def is_pace_suspected(state: RunState, trial: SearchTrial) -> bool:
    """Return whether the speed of a shared fill can explain its failure, so that a slow fill must decide.

    A level is never repeated after it has done harm. That includes an election, because the next one fires a gate.
    """
    return _has_failed_at_pace(state, trial) and not has_done_harm(state)


def pass_on_margin(state: RunState, trial: SearchTrial) -> RunState:
    """Make a margin of the fast fill the first trial of the search for the start rate, which would repeat that pace."""
    if trial.outcome is not TrialOutcome.MARGIN or not _has_failed_at_pace(state, trial):
        return state
    rate_step = find_rate_step(state.plan, state.traits, state.step.phase)
    assert rate_step is not None
    levels = state.plan.ramps[rate_step.phase].levels
    trial = replace(trial, level=len(levels) - 1, value=levels[-1].value, achieved=None, is_pace_suspected=False)
    return replace(state, failed_fills={rate_step.phase: trial})


def judge_fill(state: RunState, rate_step: Step) -> SearchTrial:
    """Judge the fill of the step that has ended as if `rate_step` had run it. That allows fewer misses than a hold."""
    capacity, ramp, filled_s = state.capacity, state.plan.ramps[rate_step.phase], state.search.hold.from_s
    assert capacity.running is not None
    windows = [window for log in capacity.requests.servers.values() for window in log.windows]
    requests = replace(capacity.requests, servers={}).add_windows(windows, filled_s)
    search = replace(state.search, level=len(ramp.levels) - 1, hold=Hold(filled_s, filled_s))
    at_fill_end = replace(
        state, step_index=rate_step.index, search=search, capacity=replace(capacity, requests=requests)
    )
    return replace(judge_step(at_fill_end, ramp, capacity.running), step=state.step.index)
