"""Run a capacity search within its planned steps: record each trial, and prepare the one that the rule chooses."""

from collections.abc import Sequence
from dataclasses import replace

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose, find_idle_check
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Ramp, RampStop, RampStopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller.capacity import credit, shared_fill
from stressor.engine.controller.capacity.backlog import MAX_IN_FLIGHT, compute_max_in_flight
from stressor.engine.controller.capacity.levels import format_level
from stressor.engine.controller.capacity.rule import NextTrial, choose_next_trial
from stressor.engine.controller.capacity.state import QUIET_LIMIT_S, QUIET_S, CapacityState, RunningTrial
from stressor.engine.controller.capacity.step_state import Hold
from stressor.engine.controller.capacity.trial import (
    are_searches_judged_alike,
    describe_probe_silence,
    is_search_alone,
    judge_step,
)
from stressor.engine.controller.health_checks import are_services_healthy
from stressor.engine.controller.proving import prepare_next_step
from stressor.engine.controller.spare_steps import drop_steps, list_spare_steps, set_level, set_param, shorten_hold
from stressor.engine.controller.state import RunState
from stressor.engine.controller.stop import Decision

_ACTIONS = {TrialPurpose.RISE: "rising to", TrialPurpose.CONFIRM: "confirming"}
_OUTCOMES = {
    TrialOutcome.GOOD: "is good",
    TrialOutcome.MISSED: "missed",
    TrialOutcome.MARGIN: "reached a safety margin",
    TrialOutcome.INVALID: "was not measured",
}


def begin_search(state: RunState, ramp: Ramp) -> Decision:
    """Prepare the phase's first step. The idle cluster has just passed its check."""
    step = state.step
    trials = state.capacity.passed_idle
    if failed_fill := state.failed_fills.get(step.phase):
        trials = (*trials, failed_fill)
    state = replace(state, capacity=CapacityState(trials, step.hold_s))
    first = _choose_trial(state, ramp, trials)
    assert isinstance(first, NextTrial), "validate_ramp checks that the budget allows the first trial"
    state = _prepare_trial(state, ramp, step.index, first)
    if rate_step := shared_fill.find_rate_step(state.plan, state.traits, step.phase):
        state = shared_fill.share_fill(state, rate_step)
    text = f"starting at {format_level(ramp, first.level)}"
    if failed_fill:
        text = f"in the shared fill, {_describe_trial(ramp, failed_fill)}; {text}"
    decision = fx.RecordDecision(step.phase, text, trial=failed_fill)
    return state, (replace(decision, next_purpose=first.purpose, next_level=first.level),)


def decide_next_step(state: RunState, ramp: Ramp, at_s: float) -> Decision:
    """Judge the step that has ended. The search goes on only once the API has been free of misses for a while."""
    capacity = state.capacity
    assert capacity.running is not None
    is_quiet = _is_quiet(state, at_s)
    # The next step can wait only briefly for these pods, and is not measured if they remain.
    is_draining = state.is_paced and state.has_unfinished_pods
    if (is_draining or not is_quiet) and at_s - state.stage_since_s < QUIET_LIMIT_S:
        return state, ()
    # This ends within the service's time to recover, because its gate then stops the run.
    if not are_services_healthy(state, at_s):
        return state, ()
    trial = judge_step(state, ramp, capacity.running)
    trial = replace(trial, is_pace_suspected=shared_fill.is_pace_suspected(state, trial))
    state = shared_fill.pass_on_margin(state, trial)
    trials = (*capacity.trials, trial)
    choice = _choose_trial(state, ramp, trials)
    if isinstance(choice, NextTrial):
        choice = _find_time_budget_stop(ramp, trials, at_s) or choice
    if not is_quiet:
        detail = f"{QUIET_LIMIT_S:g} s after the load ended, requests still missed or were not measured"
        choice = RampStop(RampStopReason.NOT_RECOVERED, detail, limit_step=trial.step)
    rate_decisions = _decide_start_rate(state, trial, choice)
    search = replace(state.search, is_pending=False, hold=Hold())
    # A level that is not good is a result. Load that no guard saw still cannot pass (I4), unless a margin ended it
    # before it could appear. No answer rests on such a trial.
    is_accounted_for = state.seen >= set(state.step.nodes) or trial.outcome is TrialOutcome.MARGIN
    verdicts = (*state.verdicts[:-1], Verdict.PASS if is_accounted_for else Verdict.UNKNOWN)
    state = replace(state, search=search, verdicts=verdicts, capacity=replace(capacity, trials=trials))
    if isinstance(choice, RampStop):
        return _end_search(state, ramp, trial, choice, rate_decisions, at_s)
    state, decision = _continue_search(state, ramp, trial, choice)
    state, skipped = prepare_next_step(state, at_s)
    return state, (decision, *skipped)


def _choose_trial(state: RunState, ramp: Ramp, trials: Sequence[SearchTrial]) -> NextTrial | RampStop:
    is_alone = is_search_alone(state.plan, state.step.phase)
    return choose_next_trial(ramp, state.capacity.hold_s, trials, is_alone=is_alone)


def _decide_start_rate(state: RunState, held: SearchTrial, choice: NextTrial | RampStop) -> list[fx.RecordDecision]:
    """End the search for the start rate too, if a shared fill has its answer, or a margin that allows no other fill."""
    step = shared_fill.find_rate_step(state.plan, state.traits, state.step.phase)
    if step is None or isinstance(choice, NextTrial):
        return []
    ramp, trial = state.plan.ramps[step.phase], state.failed_fills.get(step.phase)
    if trial is None:
        has_enough_pods = choice.confirmed_level is not None and (held.achieved or 0) >= shared_fill.MIN_PODS
        if not has_enough_pods or not shared_fill.is_shared_fill(state):
            return []
        trial = shared_fill.judge_fill(state, step)
    stop = choose_next_trial(ramp, step.hold_s, (trial,))
    if isinstance(stop, NextTrial) or (stop.confirmed_level is None and trial.outcome is not TrialOutcome.MARGIN):
        return []
    text = f"{_describe_trial(ramp, trial)}; that was the fill of {state.step.phase}, and no other follows"
    return [fx.RecordDecision(step.phase, text, ramp.max_steps, stop, trial)]


def _find_time_budget_stop(ramp: Ramp, trials: Sequence[SearchTrial], at_s: float) -> RampStop | None:
    """End a search that has used its time. The run's deadline does not allow for another step (I2)."""
    assert ramp.rules is not None
    budget_s = ramp.rules.time_budget_s
    loaded = [trial for trial in trials if trial.level != IDLE_LEVEL]
    elapsed_s = at_s - loaded[0].from_s
    if budget_s is None or elapsed_s < budget_s:
        return None
    detail = f"no level was confirmed within {elapsed_s / 60:.1f} min (limit {budget_s / 60:.1f} min)"
    return RampStop(RampStopReason.STEP_LIMIT, detail)


def _is_quiet(state: RunState, at_s: float) -> bool:
    """After a miss or an early end, every server must have answered for QUIET_S. Silence is not health (I4)."""
    capacity = state.capacity
    since_s = capacity.last_miss_s
    if capacity.early_end_s is not None:
        since_s = max(since_s, state.stage_since_s)
    reported_until_s = min(state.search.probe_until_s.values(), default=at_s)
    return not describe_probe_silence(state, at_s) and reported_until_s - since_s >= QUIET_S


def _prepare_trial(state: RunState, ramp: Ramp, index: int, trial: NextTrial) -> RunState:
    capacity = state.capacity
    running = RunningTrial(state.step.phase, trial.purpose, trial.length_s)
    state = shorten_hold(set_level(state, index, ramp, trial.level), index, running.length_s)
    if ramp.rules is not None and ramp.rules.backlog_metric:
        objective = state.plan.get_objective(running.phase)
        bound = compute_max_in_flight(ramp.levels[trial.level].value, capacity.trials, objective)
        state = set_param(state, index, MAX_IN_FLIGHT, bound)
    capacity = CapacityState(capacity.trials, capacity.hold_s, running, last_miss_s=capacity.last_miss_s)
    if trial.needs_watch:
        capacity = replace(capacity, running=None, paused=running, needs_idle_after=True)
    return replace(state, capacity=capacity)


def _continue_search(
    state: RunState, ramp: Ramp, trial: SearchTrial, choice: NextTrial
) -> tuple[RunState, fx.RecordDecision]:
    state = _prepare_trial(state, ramp, state.step.index + 1, choice)
    action = _ACTIONS[choice.purpose]
    if choice.purpose is trial.purpose and choice.level == trial.level:
        action = "repeating" if choice.purpose is TrialPurpose.RISE else f"holding for another {choice.length_s:g} s at"
        action = "filling more slowly to" if trial.is_pace_suspected else action
    elif choice.purpose is TrialPurpose.RISE and choice.level < trial.level:
        action = "trying"
    text = f"{_describe_trial(ramp, trial)}; {action} {format_level(ramp, choice.level)}"
    good, bad = (None if level is None else ramp.levels[level].value for level in (choice.good, choice.bad))
    decision = fx.RecordDecision(state.step.phase, text, trial=trial, good=good, bad=bad)
    return state, replace(decision, next_purpose=choice.purpose, next_level=choice.level)


def _end_search(
    state: RunState,
    ramp: Ramp,
    trial: SearchTrial,
    stop: RampStop,
    rate_decisions: Sequence[fx.RecordDecision],
    at_s: float,
) -> Decision:
    spare, ended, phase = list_spare_steps(state), state.capacity, state.step.phase
    has_answer = stop.confirmed_level is not None
    verdicts = state.verdicts if has_answer else (*state.verdicts[:-1], Verdict.UNKNOWN)
    state = drop_steps(replace(state, verdicts=verdicts), spare)
    for rate_decision in rate_decisions:
        state = drop_steps(state, state.plan.steps[state.next_step_index :][: rate_decision.dropped_steps])
    state, skipped = prepare_next_step(state, at_s)
    if stop.confirmed_level is not None:
        state = state.add_credit(phase, credit.sum_load_credit(ended.trials, stop.confirmed_level))
    idle_check = find_idle_check(ended.trials)
    if has_answer and idle_check is not None and not rate_decisions and _can_watch_wait(state, ended.hold_s):
        stop = replace(stop, skips_idle_check=True)
        capacity = CapacityState(passed_idle=(idle_check,), idle_phase=phase)
    else:
        capacity = CapacityState(hold_s=ended.hold_s, needs_idle_after=True)
    if stop.reason is RampStopReason.NOT_RECOVERED:
        capacity = CapacityState(idle_problem=stop.detail)
    text = f"{_describe_trial(ramp, trial)}; the search ends: {stop.detail}"
    decision = fx.RecordDecision(phase, text, len(spare), stop, trial)
    return replace(state, capacity=capacity), (decision, *rate_decisions, *skipped)


def sum_run_credit(state: RunState, phase: str) -> credit.Credit:
    """Return what the run has earned under the objective of `phase`."""
    alike = (earned for other, earned in state.credits if are_searches_judged_alike(state.plan, phase, other))
    return credit.add_credits(alike)


def _can_watch_wait(state: RunState, hold_s: float) -> bool:
    """The run still lacks credit, which the next search will earn. This answer then stands or falls with its watch."""
    phase, following = state.step.phase, next(iter(state.upcoming_steps), None)
    if following is None or not are_searches_judged_alike(state.plan, phase, following.phase):
        return False
    return credit.compute_need_s(sum_run_credit(state, phase), credit.RUN_HOLDS * hold_s) > 0


def _describe_trial(ramp: Ramp, trial: SearchTrial) -> str:
    evidence = trial.detail or trial.shortfall or describe_counts(trial)
    outcome = "was not reached" if trial.shortfall else _OUTCOMES[trial.outcome]
    if ramp.rules is not None and ramp.rules.is_self_paced and trial.achieved:
        return f"a fill at {trial.achieved:g} {ramp.unit} {outcome}: {evidence}"
    return f"{format_level(ramp, trial.level)} {outcome}: {evidence}"


def describe_counts(trial: SearchTrial) -> str:
    p99 = "" if trial.p99_s is None else f", p99 {format_duration(trial.p99_s)}"
    return f"{trial.total_missed} of {trial.total_sent} missed in {trial.held_s:.0f} s{p99}"
