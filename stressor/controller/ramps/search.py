"""Ramps and extensions: choose each step's level, repeat undecided steps, and extend idle periods.

The plan holds the most steps that a phase may run. The controller writes the chosen level into its own copy of the
plan, so `RunState.step` is always the step as it runs, and drops the steps that it does not need. Decisions are made
only in the baseline and in cool-downs, when no load exists, and never after a stop (I3). `capacity.search` chooses the
levels of a capacity search, and `ramp` those of every other ramp.
"""

import math
from dataclasses import replace

from stressor.controller import effects as fx
from stressor.controller.capacity import search as capacity_search
from stressor.controller.capacity.idle_check import advance_idle_check, is_idle_check_due
from stressor.controller.capacity.state import CapacityState
from stressor.controller.capacity.trial import open_request_log
from stressor.controller.gate_margin import build_margin_monitors
from stressor.controller.latency_log import LatencyLog, Slowdown, measure_slowdown
from stressor.controller.persistent import MonitorSet
from stressor.controller.proving import prepare_next_step
from stressor.controller.ramps.evidence import (
    evaluate_step,
    is_memory_check_due,
    is_probe_data_due,
    needs_memory_check,
)
from stressor.controller.ramps.ramp import Trial, build_stop, choose_next_level, find_bracket, format_level
from stressor.controller.ramps.state import RECOVERY_LIMIT_S, SearchState
from stressor.controller.schedule import count_steps_per_level
from stressor.controller.spare_steps import drop_steps, list_spare_steps, set_level
from stressor.controller.state import RunState, Stage
from stressor.controller.stop import Decision
from stressor.model import Extension, Ramp, RampStop, RampStopReason, Step, Verdict
from stressor.stats.knee import MIN_SAMPLES
from stressor.stats.sequential import LatencyDecision

CHECK_PERIOD_S = 1.0
"""New latencies arrive once a second, so comparing them on every tick would add nothing."""
RECENT_WINDOWS = 3
"""Latency is still high if the median of the last three seconds is."""
MIN_TAIL_WINDOWS = 5
"""The return to baseline is decided on the second half of a cool-down, as in the analyses, but at least on these."""
_NO_EXTENSION = Extension()


def begin_step(state: RunState, at_s: float) -> Decision:
    """Prepare the current step. Before a phase's first step, fix the baseline and choose a ramp's first level."""
    step, search = state.step, state.search
    if not state.plan.is_adaptive or (step.index and state.plan.steps[step.index - 1].phase == step.phase):
        return state, ()
    from_s = _get_baseline_start_s(state, step)
    baseline = search.idle.restrict_to(from_s, at_s)
    state = replace(state, search=replace(search, baseline=baseline, trials=(), level=0))
    effects: tuple[fx.Effect, ...] = (fx.SetBaseline(step.phase, from_s),) if from_s > search.idle.from_s else ()
    ramp = state.plan.ramps.get(step.phase)
    if ramp is not None and ramp.rules is not None:
        state, decisions = capacity_search.begin_search(state, ramp)
        return state, (*effects, *decisions)
    # After other load, an earlier check of the idle cluster no longer counts.
    state = replace(state, capacity=CapacityState())
    if ramp is None:
        return state, effects
    choice = choose_next_level(ramp, (), ramp.max_steps)
    state = set_level(state, step.index, ramp, choice.level or 0)
    return state, (*effects, fx.RecordDecision(step.phase, choice.text))


def watch_load(state: RunState) -> RunState:
    """Start collecting the evidence of the current step, if a decision depends on it."""
    if not state.plan.is_adaptive:
        return replace(state, search=SearchState())
    step, old = state.step, state.search
    is_pending = step.phase in state.plan.ramps or step.is_spare or any(s.is_spare for s in state.upcoming_steps)
    trials = old.trials if step.is_spare else ()
    if trials and old.outages.outage:
        # The analyses also count an outage late in the cool-down, after the step was evaluated.
        trials = (*trials[:-1], replace(trials[-1], invalid="", overload=old.outages.outage))
    search = SearchState(
        baseline=old.baseline,
        outages=old.outages.begin_step(state.stage_since_s),
        trials=trials,
        level=old.level,
        is_pending=is_pending,
        idle_values=old.idle_values,
        margins=build_margin_monitors(state.plan, step, state.monitors, old.idle_values)
        if is_pending
        else MonitorSet(),
        probe_until_s=old.probe_until_s,
        stalled_phase=old.stalled_phase,
    )
    return replace(state, search=search)


def advance_idle_period(state: RunState, at_s: float) -> tuple[RunState, tuple[fx.Effect, ...], bool]:
    """Handle a tick in the baseline or a cool-down. The last value says whether the idle period may end."""
    if is_idle_check_due(state, at_s):
        return advance_idle_check(state, at_s)
    state, decisions, may_end = _advance_cool_down_or_baseline(state, at_s)
    if not may_end:
        return state, decisions, False
    state, checks, may_end = advance_idle_check(state, at_s)
    return state, (*decisions, *checks), may_end


def _advance_cool_down_or_baseline(state: RunState, at_s: float) -> tuple[RunState, tuple[fx.Effect, ...], bool]:
    if is_memory_check_due(state, at_s):
        return state, (), False
    if needs_memory_check(state) and (stop := state.search.memory.find_ramp_stop()):
        return *_end_memory_phase(state, stop, at_s), False
    is_fixed = all(step.phase not in state.plan.extensions for step in (state.step, *state.upcoming_steps))
    if is_fixed and not state.search.is_pending:
        return state, (), _has_planned_time_passed(state, at_s)
    if at_s - state.search.checked_s < CHECK_PERIOD_S or is_probe_data_due(state, at_s):
        return state, (), False
    state, recent = _check_recent_latency(state, at_s)
    effects: tuple[fx.Effect, ...] = ()
    if state.search.is_pending:
        state, effects = _decide_next_step(state, recent, at_s)
    if state.search.is_pending or not _has_planned_time_passed(state, at_s):
        return state, effects, False
    extension = _find_cool_down_extension(state, at_s) or _find_baseline_extension(state, at_s)
    if extension is None:
        return state, effects, True
    state, announcement = _announce_extension(state, extension)
    return state, (*effects, *announcement), False


def _has_planned_time_passed(state: RunState, at_s: float) -> bool:
    planned_s = state.plan.baseline_s if state.stage is Stage.BASELINE else state.step.cool_down_s
    return at_s - state.stage_since_s >= planned_s


def _check_recent_latency(state: RunState, at_s: float) -> tuple[RunState, Slowdown | None]:
    """Compare the last seconds with the baseline, as long as a decision or an extension can depend on them."""
    search, recent = replace(state.search, checked_s=at_s), None
    limit_s = max(RECOVERY_LIMIT_S if search.is_pending else 0.0, _get_extension(state, state.step).cool_down_s)
    if search.is_pending or at_s - state.stage_since_s < limit_s:
        recent = measure_slowdown(search.baseline, (search.idle.select_latest(RECENT_WINDOWS, at_s),), min_samples=3)
    if recent is not None and recent.is_high:
        search = replace(search, quiet_since_s=at_s)
    return replace(state, search=search), recent


# --- the next step


def _decide_next_step(state: RunState, recent: Slowdown | None, at_s: float) -> Decision:
    """Evaluate the finished step, and choose the next one once latency is no longer high."""
    ramp = state.plan.ramps.get(state.step.phase)
    if ramp is not None and ramp.rules is not None:
        return capacity_search.decide_next_step(state, ramp, at_s)
    may_wait = at_s - state.stage_since_s < RECOVERY_LIMIT_S
    still_high = recent.describe() if recent is not None and recent.is_high else ""
    if not still_high and state.search.outages.is_failing(state.plan.get_objective(state.step.phase)):
        # The next load must not start into an outage, for which its level would then be blamed.
        still_high = "all writes or all reads to an API server still fail or are too slow"
    if ramp is not None and still_high and may_wait:
        extension = fx.ExtendIdle(state.step.phase, "cool-down", RECOVERY_LIMIT_S, still_high)
        return _announce_extension(state, extension) if _has_planned_time_passed(state, at_s) else (state, ())
    trial = evaluate_step(state, ramp.limits if ramp else {})
    if ramp is not None and recent is None and may_wait and trial.pooled is not None and trial.is_bad:
        return state, ()  # Latency was high, and nothing shows yet that it has dropped.
    hold = state.search.hold
    search = replace(state.search, trials=(*state.search.trials, trial), is_pending=False, hold=LatencyLog())
    state = replace(state, search=search)
    if ramp is not None:
        state, decision = _decide_level(state, ramp, still_high)
    elif state.traits[state.step.kind].repeats_only_after_stall:
        state, decision = _decide_repeat_after_stall(state, hold)
    else:
        state, decision = _decide_repeat(state, trial)
    state, skipped = prepare_next_step(state, at_s)
    return state, (decision, *skipped)


def _end_memory_phase(state: RunState, stop: RampStop, at_s: float) -> Decision:
    """Not even a lower level follows, and phases that need this one are skipped. The analysis decides on FAIL."""
    phase, ramp = state.step.phase, state.plan.ramps.get(state.step.phase)
    remaining = tuple(step for step in state.plan.steps[state.next_step_index :] if step.phase == phase)
    text = "the phase ends" if ramp is None else f"the ramp ends at {format_level(ramp, state.search.level)}"
    decision = fx.RecordDecision(phase, f"{text}: {stop.detail}", len(remaining), stop)
    memory = replace(state.search.memory, has_ended_phase=True)
    search = replace(state.search, is_pending=False, hold=LatencyLog(), memory=memory)
    verdicts = list(state.verdicts)
    verdicts[state.step.index] = Verdict.UNKNOWN
    state = replace(state, search=search, capacity=CapacityState(), verdicts=tuple(verdicts))
    state, skipped = prepare_next_step(drop_steps(state, remaining), at_s)
    return state, (decision, *skipped)


def _decide_level(state: RunState, ramp: Ramp, still_high: str) -> tuple[RunState, fx.RecordDecision]:
    step, trials, spare = state.step, state.search.trials, list_spare_steps(state)
    per_level = count_steps_per_level(step.hold_s, _get_extension(state, step))
    choice = choose_next_level(ramp, trials, len(spare), per_level)
    if choice.level is not None and still_high:
        detail = f"{RECOVERY_LIMIT_S:g} s after the load ended, {still_high}"
        choice = build_stop(RampStopReason.NOT_RECOVERED, detail)
    text = f"{format_level(ramp, trials[-1].level)} {_describe_trial(trials[-1])}; {choice.text}"
    state = _accept_load_verdict(state)
    if choice.level is not None:
        return set_level(state, spare[0].index, ramp, choice.level), fx.RecordDecision(step.phase, text)
    is_unmeasured = find_bracket(trials) == (-1, None)
    if is_unmeasured or (choice.stop is not None and choice.stop.reason is RampStopReason.INVALID_STEP):
        state = replace(state, verdicts=(*state.verdicts[:-1], Verdict.UNKNOWN))
    return drop_steps(state, spare), fx.RecordDecision(step.phase, text, len(spare), choice.stop)


def _accept_load_verdict(state: RunState) -> RunState:
    """A level that is not carried is a result, and an invalid step is repeated, so neither decides the run's verdict.
    Load that no guard saw still cannot pass (I4)."""
    verdict = Verdict.PASS if state.seen >= set(state.step.nodes) else Verdict.UNKNOWN
    return replace(state, verdicts=(*state.verdicts[:-1], verdict))


def _decide_repeat(state: RunState, trial: Trial) -> tuple[RunState, fx.RecordDecision]:
    """Repeat a written step while it is undecided and has spare steps."""
    step, spare = state.step, list_spare_steps(state)
    text = f"the load {_describe_trial(trial)}"
    if trial.is_undecided and spare and not trial.near_gate:
        return state, fx.RecordDecision(step.phase, f"{text}; repeating the step")
    if trial.is_undecided:
        text += f"; not repeated, because {trial.near_gate or 'its longest hold is used up'}"
    return drop_steps(state, spare), fx.RecordDecision(step.phase, text, len(spare))


def _decide_repeat_after_stall(state: RunState, hold: LatencyLog) -> tuple[RunState, fx.RecordDecision]:
    """One stall need not come from the load. After a second one, or a sustained margin, no load is added."""
    step, search, spare = state.step, state.search, list_spare_steps(state)
    requests = open_request_log(state.plan, step.phase, hold.from_s).add_windows(hold.list_probe_windows(), hold.to_s)
    has_margin = bool(search.near_gate) and not search.is_near_gate_transient
    is_harmful = has_margin or search.has_leader_changed or bool(search.outages.outage)
    may_repeat = bool(spare) and search.stalled_phase != step.phase and state.verdicts[-1] is not Verdict.FAIL
    if requests.has_only_one_stall and may_repeat and not is_harmful:
        state = replace(_accept_load_verdict(state), search=replace(search, stalled_phase=step.phase))
        return state, fx.RecordDecision(step.phase, "the API stalled once; repeating the step")
    text = f"{requests.total_misses} {requests.judged} missed the objective during the step"
    return drop_steps(state, spare), fx.RecordDecision(step.phase, text, len(spare))


def _describe_trial(trial: Trial) -> str:
    status = "is bad" if trial.is_bad else "is good"
    if trial.invalid or trial.is_undecided:
        status = "was not measured" if trial.invalid else "is undecided"
    return f"{status}: {trial.describe_evidence()}"


# --- longer baselines and cool-downs


def _get_extension(state: RunState, step: Step) -> Extension:
    return state.plan.extensions.get(step.phase, _NO_EXTENSION)


def _find_cool_down_extension(state: RunState, at_s: float) -> fx.ExtendIdle | None:
    """Extend a phase's last cool-down until latency is known to be back at the baseline."""
    search, limit_s = state.search, _get_extension(state, state.step).cool_down_s
    if state.stage is not Stage.COOLING or not state.is_phase_complete or at_s - state.stage_since_s >= limit_s:
        return None
    if search.quiet_since_s < at_s and _is_back_at_baseline(search, at_s):
        return None
    return fx.ExtendIdle(state.step.phase, "cool-down", limit_s, "latency is not yet known to be back at the baseline")


def _is_back_at_baseline(search: SearchState, at_s: float) -> bool:
    """The tail of the cool-down decides. If it is fast but has too few requests, the whole cool-down may."""
    windows = max(MIN_TAIL_WINDOWS, int((at_s - search.idle.from_s) / 2) - 1)
    tail = measure_slowdown(search.baseline, (search.idle.select_latest(windows, at_s),))
    if tail is None or tail.is_high:
        return False
    if not tail.is_from_probe:
        # The analysis of /readyz needs as many fast medians as one median has samples.
        return at_s - max(search.idle.from_s, search.quiet_since_s) >= 2 * MIN_SAMPLES + CHECK_PERIOD_S
    if tail.decision is LatencyDecision.WITHIN:
        return True
    whole = measure_slowdown(search.baseline, (search.idle,))
    return whole is not None and whole.decision is LatencyDecision.WITHIN


def _find_baseline_extension(state: RunState, at_s: float) -> fx.ExtendIdle | None:
    """Extend the idle period before a phase until its baseline is precise."""
    if state.stage is Stage.COOLING and not (state.is_phase_complete and state.upcoming_steps):
        return None
    step = state.step if state.stage is Stage.BASELINE else state.upcoming_steps[0]
    from_s, limit_s = _get_baseline_start_s(state, step), _get_extension(state, step).baseline_s
    if at_s - from_s >= limit_s or not limit_s:
        return None
    if at_s - from_s >= state.plan.baseline_s and state.search.idle.restrict_to(from_s, math.inf).is_precise_baseline():
        return None
    return fx.ExtendIdle(step.phase, "baseline", limit_s, "idle latency is not yet known precisely enough")


def _get_baseline_start_s(state: RunState, step: Step) -> float:
    """Leave out the time in which latency was still high from the previous phase, if the baseline can be extended."""
    search = state.search
    return max(search.idle.from_s, search.quiet_since_s if _get_extension(state, step).baseline_s else 0.0)


def _announce_extension(state: RunState, extension: fx.ExtendIdle) -> Decision:
    if extension.period in state.search.announced:
        return state, ()
    search = replace(state.search, announced=state.search.announced | {extension.period})
    return replace(state, search=search), (extension,)
