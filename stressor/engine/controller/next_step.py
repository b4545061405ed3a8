"""Choose the next step of a capacity search, repeat a step after a stall, and decide when an idle period may end.

The plan holds the most steps that a phase may run. The controller writes the chosen level into its own copy of the
plan, so `RunState.step` is always the step as it runs, and drops the steps that it does not need. Decisions are made
only in the baseline and in cool-downs, when no load exists, and never after a stop (I3).
"""

from dataclasses import replace

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStop
from stressor.engine.controller import effects as fx
from stressor.engine.controller import need_hold
from stressor.engine.controller.capacity import search as capacity_search
from stressor.engine.controller.capacity.evidence import is_memory_check_due, is_probe_data_due, needs_memory_check
from stressor.engine.controller.capacity.idle_check import advance_idle_check, is_idle_check_due
from stressor.engine.controller.capacity.levels import format_level
from stressor.engine.controller.capacity.state import CapacityState
from stressor.engine.controller.capacity.step_state import Hold, SearchState
from stressor.engine.controller.capacity.trial import open_request_log
from stressor.engine.controller.gate_margin import build_margin_monitors
from stressor.engine.controller.persistent import MonitorSet
from stressor.engine.controller.proving import prepare_next_step
from stressor.engine.controller.spare_steps import drop_steps, list_spare_steps
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.stop import Decision


def begin_step(state: RunState) -> Decision:
    """Prepare the current step. Before a search's first step, choose its level."""
    step = state.step
    if step.index and state.plan.steps[step.index - 1].phase == step.phase:
        return state, ()
    ramp = state.plan.ramps.get(step.phase)
    if ramp is not None:
        return capacity_search.begin_search(state, ramp)
    # After other load, an earlier check of the idle cluster no longer counts.
    return replace(state, capacity=CapacityState()), ()


def watch_load(state: RunState) -> RunState:
    """Start collecting the evidence of the current step, if a decision depends on it."""
    if not state.needs_step_evidence:
        return replace(state, search=SearchState())
    step, old = state.step, state.search
    is_pending = step.phase in state.plan.ramps or step.phase in state.plan.stall_repeat_phases or state.is_need_hold
    margins = build_margin_monitors(state.plan, step, state.monitors, old.idle_values) if is_pending else MonitorSet()
    search = SearchState(
        outages=old.outages.begin_step(state.stage_since_s),
        level=old.level,
        is_pending=is_pending,
        idle_values=old.idle_values,
        margins=margins,
        probe_until_s=old.probe_until_s,
        stalled_phase=old.stalled_phase,
    )
    state = replace(state, search=search)
    return need_hold.begin_watch(state) if state.is_need_hold else state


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
    effects: tuple[fx.Effect, ...] = ()
    if state.search.is_pending and not is_probe_data_due(state, at_s):
        state, effects = _decide_next_step(state, at_s)
    planned_s = state.plan.baseline_s if state.stage is Stage.BASELINE else state.step.cool_down_s
    return state, effects, not state.search.is_pending and at_s - state.stage_since_s >= planned_s


def _decide_next_step(state: RunState, at_s: float) -> Decision:
    ramp = state.plan.ramps.get(state.step.phase)
    if ramp is not None:
        return capacity_search.decide_next_step(state, ramp, at_s)
    if state.is_need_hold:
        return prepare_next_step(need_hold.end_watch(state), at_s)
    state, decision = _decide_repeat_after_stall(state)
    state = replace(state, search=replace(state.search, is_pending=False, hold=Hold(), windows=()))
    state, skipped = prepare_next_step(state, at_s)
    return state, (decision, *skipped)


def _end_memory_phase(state: RunState, stop: RampStop, at_s: float) -> Decision:
    """Not even a lower level follows, and phases that need this one are skipped. The analysis decides on FAIL."""
    phase, ramp = state.step.phase, state.plan.ramps.get(state.step.phase)
    remaining = tuple(step for step in state.plan.steps[state.next_step_index :] if step.phase == phase)
    text = "the phase ends" if ramp is None else f"the ramp ends at {format_level(ramp, state.search.level)}"
    decision = fx.RecordDecision(phase, f"{text}: {stop.detail}", len(remaining), stop)
    memory = replace(state.search.memory, has_ended_phase=True)
    search = replace(state.search, is_pending=False, hold=Hold(), memory=memory)
    verdicts = list(state.verdicts)
    verdicts[state.step.index] = Verdict.UNKNOWN
    # The answer of an earlier search may still wait for a watch of the idle cluster.
    needs_watch = ramp is not None and any(other != phase for other, _ in state.credits)
    capacity = CapacityState(hold_s=state.capacity.hold_s, needs_idle_after=needs_watch)
    state = replace(state, search=search, capacity=capacity, verdicts=tuple(verdicts))
    state, skipped = prepare_next_step(drop_steps(state, remaining), at_s)
    return state, (decision, *skipped)


def _accept_load_verdict(state: RunState) -> RunState:
    """A step that is repeated does not decide the run's verdict. Load that no guard saw still cannot pass (I4)."""
    verdict = Verdict.PASS if state.seen >= set(state.step.nodes) else Verdict.UNKNOWN
    return replace(state, verdicts=(*state.verdicts[:-1], verdict))


def _decide_repeat_after_stall(state: RunState) -> tuple[RunState, fx.RecordDecision]:
    """One stall need not come from the load. After a second one, or a sustained margin, no load is added."""
    step, search, spare = state.step, state.search, list_spare_steps(state)
    requests = open_request_log(state.plan, step.phase, search.hold.from_s)
    requests = requests.add_windows(search.windows, search.hold.to_s)
    has_margin = bool(search.near_gate) and not search.is_near_gate_transient
    is_harmful = has_margin or search.has_leader_changed or bool(search.outages.outage)
    may_repeat = bool(spare) and search.stalled_phase != step.phase and state.verdicts[-1] is not Verdict.FAIL
    if requests.has_only_one_burst and may_repeat and not is_harmful:
        state = replace(_accept_load_verdict(state), search=replace(search, stalled_phase=step.phase))
        return state, fx.RecordDecision(step.phase, "the API stalled once; repeating the step")
    text = f"{requests.total_misses} {requests.judged} missed the objective during the step"
    return drop_steps(state, spare), fx.RecordDecision(step.phase, text, len(spare))
