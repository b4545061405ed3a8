"""Grants for the latency probe, which is load: it runs only while the controller is armed and ticking (I1, I2)."""

from dataclasses import replace
from itertools import pairwise

from stressor.base.model.plans import DEFAULT_OBJECTIVE, SEARCH_PROBE_PER_S, Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.capacity.step_state import compute_probe_wait_s
from stressor.engine.controller.rate_limit import GRANT_LIFETIME_S
from stressor.engine.controller.state import STOPPED_STAGES, RunState, Stage
from stressor.engine.controller.stop import Decision

MAX_BASELINE_DELAY_S = 10.0
"""With the time limit for arming, this fits the allowance that a run's deadline makes before the baseline."""
ARMING_AND_DELAY_S = 55.0
"""That allowance. A soak gives its probe what arming has left of it, because a throttled set-up can take 40 s."""
PROBE_SILENCE_LIMIT_S = 10.0
"""A soak cannot pass once this much of its load has no result from the probe."""


def add_probe_baselines(plan: Plan) -> Plan:
    """Return the plan as it runs. The idle time between two phases is one's cool-down and the other's baseline. If the
    probe writes in only one of them, they need different requests, so a separate baseline follows the cool-down."""
    writes = plan.probe_write_phases
    switches = {a.index for a, b in pairwise(plan.steps) if (a.phase in writes) != (b.phase in writes)}
    steps = (replace(s, cool_down_s=s.cool_down_s + plan.baseline_s) if s.index in switches else s for s in plan.steps)
    return replace(plan, steps=tuple(steps)) if switches else plan


def add_probe_effects(event: ev.Event, decision: Decision) -> Decision:
    """Add to the decision of a run that had not stopped: a grant on each tick, or the probe's final stop (I3).

    A grant comes first, so that writes end before storage load starts. The stop follows the kill of the load.
    """
    state, effects = decision
    if not state.plan.probe_rate_per_s:
        return decision
    if state.stage in STOPPED_STAGES:
        kills = tuple(effect for effect in effects if isinstance(effect, fx.StopLoad))
        return state, (*kills, fx.StopProbe(), *(effect for effect in effects if effect not in kills))
    if isinstance(event, ev.ProbeMeasured) and event.windows:
        has_result = any(window.counts or window.timeouts or window.errors for window in event.windows)
        if not has_result and _is_probe_required(state):
            # A probe without a valid credential or tunnel skips every request. The soak has then lost it.
            return decision
        if state.probe_until_s is None:
            state = _restart_baseline(state, event)
        return state.with_changes(probe_until_s=event.windows[-1].to_s), effects
    # An abort may have happened during a tolerated stall. The guards get one tick to report it (I3).
    if isinstance(event, ev.Tick) and state.stage is not Stage.ARMING and event.lateness_s <= GRANT_LIFETIME_S:
        return state, (_build_grant(state, event.at_s), *effects)
    return decision


def is_waiting_for_probe(state: RunState, at_s: float) -> bool:
    """Return whether the last cool-down must go on, because the probe has not yet reported the end of the load.

    Timeouts are reported last, so stopping the probe now would lose exactly the misses. A stop never waits for this.
    A soak's baseline also goes on until the probe's first result, and a stage is not judged before that report.
    """
    if state.stage is Stage.BASELINE:
        return _is_probe_required(state) and state.probe_until_s is None
    if state.stage is not Stage.COOLING or state.probe_until_s is None:
        return False
    if state.upcoming_steps and not state.step.verdict_limit_s:
        return False
    is_reported = state.probe_until_s >= state.stage_since_s
    return not is_reported and at_s - state.stage_since_s < compute_probe_wait_s(state.plan)


def describe_lost_probe(state: RunState, at_s: float) -> str:
    """Return why a soak must stop for lack of probe results, or "". Failed requests are results too."""
    if not _is_probe_required(state):
        return ""
    plan = state.plan
    if state.stage is Stage.BASELINE and state.probe_until_s is None:
        delay_s = max(MAX_BASELINE_DELAY_S, round(ARMING_AND_DELAY_S - state.stage_since_s))
        silent_s, limit_s = at_s - state.stage_since_s, plan.baseline_s + delay_s
    elif state.stage is Stage.LOADING:
        # A longer timeout delays the results of a hanging server, and the probe pauses during a tolerated stall.
        extra_timeout_s = max(plan.probe_limits_s) - DEFAULT_OBJECTIVE.within_s
        limit_s = PROBE_SILENCE_LIMIT_S + extra_timeout_s + (plan.tolerate_silence_s or 0.0)
        silent_s = at_s - (state.probe_until_s or 0.0)
    else:
        return ""
    if silent_s <= limit_s:
        return ""
    return (
        f"no result from the latency probe for {silent_s:.1f} s (limit {limit_s:g} s), so the soak cannot pass;"
        " check the run's probe messages, the API credential and any SSH tunnel"
    )


def _is_probe_required(state: RunState) -> bool:
    return bool(state.plan.probe_rate_per_s) and state.traits[state.step.kind].is_soak


def _restart_baseline(state: RunState, first: ev.ProbeMeasured) -> RunState:
    """The probe's objects are created only once the run is armed. That time does not count as baseline."""
    delay_s = min((window.from_s for window in first.windows), default=0.0) - state.stage_since_s
    if state.stage is not Stage.BASELINE or delay_s <= 0:
        return state
    return replace(state, stage_since_s=state.stage_since_s + min(delay_s, MAX_BASELINE_DELAY_S))


def _build_grant(state: RunState, at_s: float) -> fx.GrantProbe:
    plan, phase = state.plan, _find_probed_phase(state, at_s)
    rate_per_s = None
    if plan.has_probe_budget(phase):
        # Behind a proxy the probe has one series, however many servers were planned.
        servers = len(state.search.probe_until_s)
        rate_per_s = SEARCH_PROBE_PER_S / servers if servers else plan.search_probe_rate_per_s
    return fx.GrantProbe(at_s + GRANT_LIFETIME_S, phase in plan.probe_write_phases, rate_per_s)


def _find_probed_phase(state: RunState, at_s: float) -> str:
    """The end of a cool-down is the next phase's baseline, and gets the same requests as that phase."""
    if state.capacity.running is not None and state.capacity.is_checking_idle:
        return state.capacity.running.phase
    step = state.step
    if state.stage is Stage.COOLING and at_s - state.stage_since_s >= step.cool_down_s - state.plan.baseline_s:
        step = next(iter(state.upcoming_steps), step)
    return step.phase
