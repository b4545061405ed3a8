"""Check that the cluster meets the objective without load: before the first search, after one with a miss or a margin,
and after the last.

A cluster that misses it while idle gets no load. One that misses it afterwards has no valid answer.
"""

from dataclasses import replace

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import proving
from stressor.engine.controller.capacity.search import describe_counts
from stressor.engine.controller.capacity.state import QUIET_S, CapacityState, RunningTrial
from stressor.engine.controller.capacity.step_state import compute_probe_wait_s
from stressor.engine.controller.capacity.trial import (
    add_request_counts,
    describe_excess_misses,
    find_capacity_ramp,
    is_check_reusable,
    list_probe_gaps,
    open_request_log,
    plan_trial,
)
from stressor.engine.controller.capacity.trial_limits import TRIES, compute_long_idle_check_s
from stressor.engine.controller.dependencies import skip_current_phase
from stressor.engine.controller.probe_grants import MAX_BASELINE_DELAY_S
from stressor.engine.controller.spare_steps import take_over_cool_down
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
    running = plan_trial(state.plan, phase, purpose, hold_s)
    requests = open_request_log(state.plan, phase, at_s + _SWITCH_S)
    has_stalled = purpose is TrialPurpose.IDLE_AFTER and state.capacity.has_search_stalled
    capacity = CapacityState(hold_s=hold_s, running=running, requests=requests, has_search_stalled=has_stalled)
    state = replace(state, capacity=capacity)
    return state, (
        fx.RecordDecision(phase, f"checking the idle cluster for {running.length_s:g} s", next_purpose=purpose),
    )


def _advance_trial(state: RunState, running: RunningTrial, at_s: float) -> Decision:
    trial = _judge_if_over(state, running, at_s)
    if trial is None:
        return state, ()
    trials = (*state.capacity.trials, trial)
    decision = fx.RecordDecision(running.phase, _describe_trial(trial), trial=trial)
    if running.purpose is TrialPurpose.IDLE_AFTER and state.upcoming_steps:
        # The check does not count as part of the cool-down.
        state = replace(state, stage_since_s=at_s - _compute_rest_s(state))
    if trial.is_good:
        return replace(state, capacity=CapacityState(passed_idle=trials, idle_phase=running.phase)), (decision,)
    if len(trials) < TRIES:
        return _repeat_check(state, running, trials, at_s), (decision,)
    state = replace(state, capacity=CapacityState(idle_problem=trial.detail))
    if running.purpose is TrialPurpose.IDLE_AFTER:
        state, skipped = _withdraw_answer(state, at_s)
    else:
        state, skipped = _skip_search(state, trials, at_s)
    return state, (decision, *skipped)


def _repeat_check(state: RunState, running: RunningTrial, trials: tuple[SearchTrial, ...], at_s: float) -> RunState:
    capacity = state.capacity
    if capacity.has_search_stalled and trials[-1].has_stall:
        # The stalls recur, and without load. The confirmation may have fallen between them, as a short try would (I12).
        running = replace(running, length_s=compute_long_idle_check_s(capacity.hold_s))
    # The pause keeps one stall from failing both tries.
    requests = open_request_log(state.plan, running.phase, at_s + QUIET_S)
    return replace(state, capacity=replace(capacity, trials=trials, running=running, requests=requests))


def _judge_if_over(state: RunState, running: RunningTrial, at_s: float) -> SearchTrial | None:
    requests = state.capacity.requests
    end_s = requests.from_s + running.length_s
    trial = SearchTrial(running.purpose, IDLE_LEVEL, 0.0, TrialOutcome.GOOD)
    if miss := describe_excess_misses(requests, running):
        trial = add_request_counts(state, trial, (requests.from_s, min(at_s, end_s)))
        return replace(trial, outcome=TrialOutcome.MISSED, detail=miss)
    # The slowest requests are reported last.
    is_reported = min(state.search.probe_until_s.values(), default=0.0) >= end_s
    if not is_reported and at_s < end_s + compute_probe_wait_s(state.plan):
        return None
    span = (requests.from_s, end_s)
    trial = add_request_counts(state, trial, span)
    if gap := next(list_probe_gaps(state, running, span), ""):
        return replace(trial, outcome=TrialOutcome.INVALID, detail=gap)
    return trial


def _withdraw_answer(state: RunState, at_s: float) -> Decision:
    """Phases that need the search are skipped."""
    verdicts = list(state.verdicts)
    verdicts[state.step.index] = Verdict.UNKNOWN
    return proving.prepare_next_step(replace(state, verdicts=tuple(verdicts)), at_s)


def _skip_search(state: RunState, trials: tuple[SearchTrial, ...], at_s: float) -> Decision:
    has_failed = all(trial.outcome is TrialOutcome.MISSED for trial in trials)
    cause = "missed the objective" if has_failed else "could not be judged"
    reason = f"the idle cluster {cause}: {trials[-1].detail}"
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
