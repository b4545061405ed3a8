"""Grant the Jobs of a step with paced pods, and track until when their pods may start.

No Job is created without a grant, so a hung controller creates nothing (I2). A Job's start deadline counts from the end
of its grant, however long its creation takes. So the controller knows it without any answer from the API (I5).
"""

import math
from dataclasses import replace

from stressor.base.model.plans import Step
from stressor.engine.controller.effects import GrantRequests
from stressor.engine.controller.parts import find_fill_part, find_paced_part
from stressor.engine.controller.pod_schedule import PodSchedule
from stressor.engine.controller.rate_limit import GRANT_LIFETIME_S
from stressor.engine.controller.silence import list_current_gaps
from stressor.engine.controller.state import RunState, Stage

CLOCK_MARGIN_S = 3.0
"""A node's clock may be 2 s behind (`preflight.checks.clock_skew`), and the entry point compares whole seconds."""


def grant_due_jobs(state: RunState, at_s: float) -> tuple[RunState, tuple[GrantRequests, ...]]:
    """Grant the Jobs due since the last grant. There is no large backlog, because a late tick stops the run."""
    schedule = state.pod_schedule
    assert schedule is not None
    if state.filled_s is not None or state.is_draining:
        return state, ()
    since_s = at_s if state.paced_since_s is None else state.paced_since_s
    due = schedule.count_due_jobs(at_s - since_s)
    if due <= state.granted:
        return state, ()
    grant = GrantRequests(state.step.index, due - state.granted, at_s + GRANT_LIFETIME_S, last=due == schedule.grants)
    # From its first grant on, a node may have a pod that scans miss (`pod_coverage`).
    new_nodes = frozenset(schedule.nodes[state.granted : due])
    state = replace(
        state,
        granted=due,
        paced_since_s=since_s,
        unseen=state.unseen | new_nodes,
        arrivals_until_s=grant.until_s + schedule.start_within_s + CLOCK_MARGIN_S,
    )
    return state, (grant,)


def grant_churn_jobs(state: RunState, at_s: float) -> tuple[RunState, tuple[GrantRequests, ...]]:
    """Grant the Jobs of a soak's churn. It begins when the guards have seen the step's own load on every node."""
    part = None if state.is_churn_over else find_paced_part(state.step, state.traits)
    if part is None or state.stage is not Stage.LOADING:
        return state, ()
    schedule, elapsed_s = _schedule_part(state, part), at_s - state.stage_since_s
    if state.churn_due >= schedule.grants and elapsed_s >= part.hold_s + GRANT_LIFETIME_S:
        return end_churn(state, at_s)
    due = schedule.count_due_jobs(elapsed_s)
    state, grants = _grant_part_jobs(state, at_s, schedule, due - state.churn_due, is_churn=True)
    return replace(state, churn_due=due), grants


def grant_fill_jobs(state: RunState, at_s: float) -> tuple[RunState, tuple[GrantRequests, ...]]:
    """Grant the Jobs of a stage's idle pods, until the fill is done."""
    part = find_fill_part(state.step)
    assert part is not None
    schedule = _schedule_part(state, part)
    due = schedule.count_due_jobs(at_s - state.stage_since_s)
    state, grants = _grant_part_jobs(state, at_s, schedule, due - state.granted, is_churn=False)
    return replace(state, granted=due), grants


def _schedule_part(state: RunState, part: Step) -> PodSchedule:
    schedule_pods = state.traits[part.kind].schedule_pods
    assert schedule_pods is not None
    return schedule_pods(part)


def _grant_part_jobs(
    state: RunState, at_s: float, schedule: PodSchedule, due: int, *, is_churn: bool
) -> tuple[RunState, tuple[GrantRequests, ...]]:
    # What fell due during a tolerated stall is dropped. A burst would be more load than was planned.
    count = min(due, math.ceil(schedule.jobs_per_s * GRANT_LIFETIME_S))
    if count <= 0:
        return state, ()
    # No new load may start while a guard or a gate is out of contact (I1).
    if state.plan.tolerate_silence_s is not None and list_current_gaps(state, at_s):
        return state, ()
    grant = GrantRequests(state.step.index, count, at_s + GRANT_LIFETIME_S, is_churn=is_churn)
    start_by_s = grant.until_s + schedule.start_within_s + CLOCK_MARGIN_S
    return replace(state, arrivals_until_s=max(start_by_s, state.arrivals_until_s or 0.0)), (grant,)


def end_fill(state: RunState, at_s: float) -> tuple[RunState, tuple[GrantRequests, ...]]:
    """Withdraw the grants of a stage's idle pods, if it has any. They are then deleted in turn."""
    if state.is_draining or not state.step.has_fill:
        return state, ()
    return replace(state, is_draining=True), (GrantRequests(state.step.index, 0, at_s, last=True),)


def end_churn(state: RunState, at_s: float) -> tuple[RunState, tuple[GrantRequests, ...]]:
    """Withdraw the grants of the step's churn, if it has one."""
    if state.is_churn_over or find_paced_part(state.step, state.traits) is None:
        return state, ()
    return replace(state, is_churn_over=True), (GrantRequests(state.step.index, 0, at_s, last=True, is_churn=True),)
