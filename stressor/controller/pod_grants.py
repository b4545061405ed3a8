"""Grant the Jobs of a step with paced pods, and track until when their pods may start.

No Job is created without a grant, so a hung controller creates nothing (I2). A Job's start deadline counts from the end
of its grant, however long its creation takes. So the controller knows it without any answer from the API (I5).
"""

from dataclasses import replace

from stressor.controller.effects import GrantRequests
from stressor.controller.rate_limit import GRANT_LIFETIME_S
from stressor.controller.state import RunState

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
