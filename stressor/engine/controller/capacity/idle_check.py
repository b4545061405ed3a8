"""Watch the cluster without load, until its credit decides: before the first search, after a level that missed, and
after a search.

Each watch must earn its own shortest length. After load, the run must also have its credit. A cluster in debt fails,
and one that cannot earn enough in time is inconclusive. Either way it gets no load, and has no valid answer.
"""

import math
from dataclasses import replace

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStop, RampStopReason, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import proving
from stressor.engine.controller.capacity import credit
from stressor.engine.controller.capacity.request_log import RequestLog
from stressor.engine.controller.capacity.search import describe_counts, sum_run_credit
from stressor.engine.controller.capacity.state import CapacityState, RunningTrial
from stressor.engine.controller.capacity.step_state import compute_probe_wait_s
from stressor.engine.controller.capacity.trial import (
    add_request_counts,
    compute_allowance_per_s,
    compute_credit,
    describe_misses,
    find_capacity_ramp,
    is_check_reusable,
    list_probe_gaps,
    open_request_log,
)
from stressor.engine.controller.dependencies import skip_current_phase
from stressor.engine.controller.probe_grants import MAX_BASELINE_DELAY_S
from stressor.engine.controller.spare_steps import drop_steps, list_spare_steps, take_over_cool_down
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.stop import Decision

_SWITCH_S = 1.0
"""The probe's next grant may be its first that allows writes."""


def is_idle_check_due(state: RunState, at_s: float) -> bool:
    """Return whether a check is running, or the one after a search must begin."""
    if state.capacity.is_checking_idle:
        return True
    return state.capacity.needs_idle_after and at_s - state.stage_since_s >= _compute_rest_s(state)


def _compute_rest_s(state: RunState) -> float:
    """Return the part of a search's last cool-down that precedes the check. The remainder follows it, because it is the
    next phase's baseline, in which the probe may have to send other requests."""
    baseline_s = state.plan.baseline_s if state.upcoming_steps else 0.0
    return max(0.0, state.step.cool_down_s - baseline_s)


def advance_idle_check(state: RunState, at_s: float) -> tuple[RunState, tuple[fx.Effect, ...], bool]:
    """Handle a tick on which a check is due, or the idle period could end. The last value says whether it may."""
    capacity = state.capacity
    if capacity.running is not None and capacity.is_checking_idle:
        return *_advance_trial(state, capacity.running, at_s), False
    if capacity.needs_idle_after:
        return *_begin_check(state, state.step.phase, TrialPurpose.IDLE_AFTER, capacity.hold_s, at_s), False
    has_more_load = len(state.verdicts) < len(state.plan.steps) or bool(state.plan.deferred)
    if state.plan.ends_after_outage and has_more_load and (capacity.idle_problem or state.search.outages.outage):
        return *_skip_remaining_load(state, at_s), False
    first = _find_next_search_step(state)
    if first is None and capacity.idle_problem and state.upcoming_steps:
        return *_skip_unchecked_phase(state, at_s), False
    if first is None or capacity.idle_phase == first.phase:
        return state, (), True
    if is_check_reusable(state.plan, state.capacity.idle_phase, first.phase):
        return *_reuse_check(state, first.phase), False
    if state.probe_until_s is None and at_s - state.stage_since_s < state.plan.baseline_s + MAX_BASELINE_DELAY_S:
        return state, (), False  # The probe is still creating its objects.
    return *_begin_check(state, first.phase, TrialPurpose.IDLE_BEFORE, first.hold_s, at_s), False


def _find_next_search_step(state: RunState) -> Step | None:
    """Return the step that starts next, if it is the first of a capacity search."""
    step = state.step if state.stage is Stage.BASELINE else next(iter(state.upcoming_steps), None)
    if step is None or step.is_spare or find_capacity_ramp(state.plan, step.phase) is None:
        return None
    return step


def _reuse_check(state: RunState, phase: str) -> Decision:
    trials = tuple(replace(trial, purpose=TrialPurpose.IDLE_BEFORE) for trial in state.capacity.passed_idle)
    state = replace(state, capacity=CapacityState(passed_idle=trials, idle_phase=phase))
    decisions = (fx.RecordDecision(phase, f"at the last check, {_describe_trial(t)}", trial=t) for t in trials)
    return state, tuple(decisions)


def _begin_check(state: RunState, phase: str, purpose: TrialPurpose, hold_s: float, at_s: float) -> Decision:
    running = RunningTrial(phase, purpose, credit.compute_shortest_s(purpose, hold_s))
    requests = open_request_log(state.plan, phase, at_s + _SWITCH_S)
    capacity = (
        state.capacity
        if state.capacity.paused
        else CapacityState(hold_s=hold_s, idle_problem=state.capacity.idle_problem)
    )
    state = replace(state, capacity=replace(capacity, running=running, requests=requests, needs_idle_after=False))
    need_s = _compute_need_s(state, running, {})
    return state, (fx.RecordDecision(phase, f"checking the idle cluster for {need_s:.0f} s", next_purpose=purpose),)


def _sum_credit(state: RunState, phase: str, own: credit.Credit) -> credit.Credit:
    """A search that is paused counts up to its next level."""
    loaded = credit.sum_load_credit(state.capacity.trials, state.search.level)
    return credit.add_credits((sum_run_credit(state, phase), loaded, own))


def _compute_need_s(state: RunState, running: RunningTrial, own: credit.Credit) -> float:
    """Earlier credit must not hide harm that outlasts the load, so the watch needs some of its own."""
    hold_s = state.capacity.hold_s
    is_in_doubt = running.purpose is TrialPurpose.IDLE_AFTER or state.capacity.idle_problem
    goal_s = credit.RUN_HOLDS * hold_s if is_in_doubt else 0.0
    own_need_s = credit.compute_need_s(own, credit.compute_shortest_s(running.purpose, hold_s))
    return max(own_need_s, credit.compute_need_s(_sum_credit(state, running.phase, own), goal_s))


def _advance_trial(state: RunState, running: RunningTrial, at_s: float) -> Decision:
    span = (state.capacity.requests.from_s, state.capacity.requests.from_s + running.length_s)
    # The slowest requests are reported last.
    is_reported = min(state.search.probe_until_s.values(), default=0.0) >= span[1]
    if not is_reported and at_s < span[1] + compute_probe_wait_s(state.plan):
        return state, ()
    earned = compute_credit(state, running.phase, running.length_s, span)
    trial = add_request_counts(state, SearchTrial(running.purpose, IDLE_LEVEL, 0.0, TrialOutcome.GOOD), span)
    trial, need_s = replace(trial, credit=earned), _compute_need_s(state, running, earned)
    left_s = credit.compute_watch_limit_s(state.plan.steps, state.plan.ramps) - state.watched_s - running.length_s
    gap = next(list_probe_gaps(state, running, span), "")
    if debt := _describe_debt(state, running):
        trial = replace(trial, outcome=TrialOutcome.MISSED, detail=debt)
    elif gap and (left_s < 1 or running.length_s >= state.capacity.hold_s):
        trial = replace(trial, outcome=TrialOutcome.INVALID, detail=gap, credit={})
    elif need_s > 0 and left_s < 1:
        detail = f"{describe_counts(trial)}; showing the objective would take another {need_s:.0f} s without a miss"
        trial = replace(trial, outcome=TrialOutcome.INVALID, detail=detail)
    elif need_s > 0 or gap:
        shortest_s = credit.compute_shortest_s(running.purpose, state.capacity.hold_s)
        added_s = min(shortest_s if gap else math.ceil(need_s), shortest_s, left_s)
        running = replace(running, length_s=running.length_s + added_s)
        return replace(state, capacity=replace(state.capacity, running=running)), ()
    return _end_watch(state, running, trial, at_s)


def _describe_debt(state: RunState, running: RunningTrial) -> str:
    """Only misses can fail a cluster. Unmeasured requests cannot (I11)."""
    requests, own = state.capacity.requests, compute_credit(state, running.phase, running.length_s)
    debt_s = max(credit.compute_debt_s(own), credit.compute_debt_s(_sum_credit(state, running.phase, own)))
    if not requests.total_misses or debt_s * compute_allowance_per_s(state, running.phase) < credit.MAX_DEBT_MISSES:
        return ""
    return describe_misses(requests, f"in {running.length_s:g} s without load")


def _end_watch(state: RunState, running: RunningTrial, trial: SearchTrial, at_s: float) -> Decision:
    capacity, decision = state.capacity, fx.RecordDecision(running.phase, _describe_trial(trial), trial=trial)
    state = replace(state.add_credit(running.phase, trial.credit or {}), watched_s=state.watched_s + running.length_s)
    if running.purpose is TrialPurpose.IDLE_AFTER and state.upcoming_steps:
        # The check does not count as part of the cool-down.
        state = replace(state, stage_since_s=at_s - _compute_rest_s(state))
    if trial.is_good and capacity.paused:
        capacity = replace(capacity, running=capacity.paused, paused=None, requests=RequestLog())
        decision = replace(decision, next_purpose=TrialPurpose.CONFIRM, next_level=state.search.level)
        return replace(state, capacity=capacity), (decision,)
    if trial.is_good:
        return replace(state, capacity=CapacityState(passed_idle=(trial,), idle_phase=running.phase)), (decision,)
    state = replace(state, capacity=CapacityState(idle_problem=trial.detail))
    if running.purpose is TrialPurpose.IDLE_BEFORE:
        state, skipped = _skip_search(state, trial, at_s)
        return state, (decision, *skipped)
    if capacity.paused:
        spare, stop = list_spare_steps(state), RampStop(RampStopReason.UNCONFIRMED, _describe_trial(trial))
        state, decision = drop_steps(state, spare), replace(decision, dropped_steps=len(spare), stop=stop)
    # Phases that need the search are skipped.
    verdicts = list(state.verdicts)
    verdicts[state.step.index] = Verdict.FAIL if trial.outcome is TrialOutcome.MISSED else Verdict.UNKNOWN
    state, skipped = proving.prepare_next_step(replace(state, verdicts=tuple(verdicts)), at_s)
    return state, (decision, *skipped)


def _skip_search(state: RunState, trial: SearchTrial, at_s: float) -> Decision:
    has_failed = trial.outcome is TrialOutcome.MISSED
    cause = "missed the objective" if has_failed else "could not be judged"
    reason = f"the idle cluster {cause}: {trial.detail}"
    verdicts, skip = skip_current_phase(state.plan, state.verdicts, reason)
    if has_failed:
        verdicts, skip = (*verdicts[:-1], Verdict.FAIL), replace(skip, has_failed=True)
    state = replace(state, verdicts=verdicts)
    if state.stage is Stage.BASELINE:
        # The last step's cool-down is the next phase's baseline.
        state = take_over_cool_down(state, state.plan.steps[len(verdicts) - 1])
        state, skipped = proving.begin_cooldown(state, at_s)
    else:
        state, skipped = proving.prepare_next_step(state, at_s)
    return state, (skip, *skipped)


def _skip_unchecked_phase(state: RunState, at_s: float) -> Decision:
    """Only a search checks the idle cluster itself. Other load would add to a known problem, and be blamed for it."""
    reason = f"the cluster was not well without load: {state.capacity.idle_problem}"
    verdicts, skip = skip_current_phase(state.plan, state.verdicts, reason)
    state, skipped = proving.prepare_next_step(replace(state, verdicts=verdicts), at_s)
    return state, (skip, *skipped)


def _skip_remaining_load(state: RunState, at_s: float) -> Decision:
    """The deferred phases are skipped too, so that no follow-up run starts them."""
    reason = f"no load starts after a failed idle check: {state.capacity.idle_problem}"
    if outage := state.search.outages.outage:
        reason = f"no load starts after an outage: {outage}"
    verdicts, skipped = state.verdicts, []
    while len(verdicts) < len(state.plan.steps):
        verdicts, skip = skip_current_phase(state.plan, verdicts, reason)
        skipped.append(skip)
    skipped += [fx.SkipPhase(phase.name, phase.kind, reason) for phase in state.plan.deferred]
    state = replace(state, verdicts=verdicts, plan=replace(state.plan, deferred=()))
    # The end of the baseline would start the first step.
    return state.enter_stage(Stage.COOLING, at_s), tuple(skipped)


def _describe_trial(trial: SearchTrial) -> str:
    if trial.is_good:
        return f"the idle cluster met the objective: {describe_counts(trial)}"
    return f"the idle cluster was not good: {trial.detail}"
