"""One fill for both pod answers: a search for pods held, and the search for the pod start rate that follows it.

The first fill runs at the pace of the second search. That search is in the plan only if its writes are allowed, so
without it the node is filled slowly.
"""

from dataclasses import replace

from stressor.common.search_results import SearchTrial, TrialOutcome
from stressor.controller.capacity.step_state import Hold
from stressor.controller.capacity.trial import find_capacity_ramp, judge_step
from stressor.controller.state import RunState
from stressor.controller.traits import TraitsByKind
from stressor.model import Plan, Step

MIN_PODS = 24
"""Four pods start alone and the others in groups of four, so fewer pods give no steady rate."""


def find_rate_step(plan: Plan, traits: TraitsByKind, phase: str) -> Step | None:
    """Return the first step of the search for the start rate, if the first fill of `phase` can take its place."""
    held = next(step for step in reversed(plan.steps) if step.phase == phase)
    if held is plan.steps[-1]:
        return None
    timed = plan.steps[held.index + 1]
    held_ramp, timed_ramp = find_capacity_ramp(plan, phase), find_capacity_ramp(plan, timed.phase)
    schedule_held, schedule_timed = traits[held.kind].schedule_pods, traits[timed.kind].schedule_pods
    if held_ramp is None or timed_ramp is None or schedule_held is None or schedule_timed is None:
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


def is_pace_suspected(state: RunState, trial: SearchTrial) -> bool:
    """Return whether the speed of a shared fill can explain its failure, so that a slow fill must decide.

    A level is never repeated after it has harmed a node or the API, or has reached a margin while its pods were held.
    """
    if trial.is_good or not is_shared_fill(state):
        return False
    has_done_harm = state.capacity.load_margin or state.search.outages.outage
    has_ended_in_hold = 0 < round(trial.held_s, 3) < state.step.hold_s
    return trial.outcome is not TrialOutcome.MARGIN or not (has_done_harm or has_ended_in_hold)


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
