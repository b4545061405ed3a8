"""Collect from events the evidence of a step that decides the next one.

A hold is timed as `report.phases` times it, so that the search and the analyses judge the same requests.
"""

import math
from collections.abc import Iterator
from dataclasses import replace

from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import Sample
from stressor.engine.controller import events as ev
from stressor.engine.controller import rate_limit
from stressor.engine.controller.capacity.step_state import Hold, SearchState, compute_probe_wait_s
from stressor.engine.controller.gate_margin import check_margins, record_idle_value
from stressor.engine.controller.memory_check import MEMORY_CHECK_WAIT_S
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.engine.controller.state import RunState, Stage

_IS_LEADER_SIGNAL = "etcd_is_leader"


def record_event(state: RunState, event: ev.Event) -> RunState:
    """Record what `event` shows. `state` is the state after the event."""
    search = state.search
    match event:
        case ev.ProbeMeasured():
            search = _record_probe_windows(state, event)
        case ev.SampleTaken():
            search = _record_sample(state, event.sample)
        case ev.MemoryChecked() if event.step == state.step.index:
            search = replace(search, memory=search.memory.add_event(event))
        case ev.LoadSeen() | ev.Tick() if search.is_pending and math.isinf(search.hold.from_s):
            search = _begin_hold(state, event.at_s)
        case ev.LoadFinished() if search.is_pending and state.finished and event.at_s < search.hold.to_s:
            # The other loads of a need go on when one of them ends, so they must still be watched.
            if not state.is_need_hold:
                search = replace(search, hold=Hold(min(search.hold.from_s, event.at_s), event.at_s))
        case _:
            pass
    return state if search is state.search else state.with_changes(search=search)


def _record_probe_windows(state: RunState, event: ev.ProbeMeasured) -> SearchState:
    search = state.search
    windows = search.windows
    if search.is_pending and state.step.phase in state.plan.stall_repeat_phases:
        hold = search.hold
        windows += tuple(window for window in event.windows if hold.from_s <= window.from_s < hold.to_s)
    return replace(
        search,
        windows=windows,
        outages=search.outages.add_windows(event.windows, state.plan.get_objective(state.step.phase)),
        probe_until_s={**search.probe_until_s, **{window.server: window.to_s for window in event.windows}},
    )


def _record_sample(state: RunState, sample: Sample) -> SearchState:
    search = state.search
    if not search.is_pending:
        is_before_phase = state.stage is Stage.BASELINE or (state.stage is Stage.COOLING and state.is_phase_complete)
        # Without a new check, the next samples still show the last load, and would move the margins towards the gates.
        if not is_before_phase or state.capacity.passed_idle:
            return search
        return replace(search, idle_values=record_idle_value(search.idle_values, sample))
    search = record_margins(search, sample, ignores_transient=state.is_need_hold)
    if sample.signal == LEADER_CHANGES_SIGNAL and sample.value:
        return replace(search, has_leader_changed=True)
    if sample.signal == _IS_LEADER_SIGNAL and sample.value is not None:
        has_changed = search.has_leader_changed or search.leaders.get(sample.source, sample.value) != sample.value
        return replace(search, leaders={**search.leaders, sample.source: sample.value}, has_leader_changed=has_changed)
    return search


def record_margins(search: SearchState, sample: Sample, *, ignores_transient: bool = False) -> SearchState:
    """Apply a sample to the step's margins, and keep the first one that is reached."""
    margins, reached = check_margins(search.margins, sample)
    search = replace(search, margins=margins)
    if reached is None or (reached.is_transient and ignores_transient):
        return search
    # A transient margin lets the level run again, so it must not hide a sustained one that follows.
    replaces_transient = search.is_near_gate_transient and not reached.is_transient
    if search.near_gate and not replaces_transient:
        return search
    return replace(
        search, near_gate=reached.description, near_signal=reached.signal, is_near_gate_transient=reached.is_transient
    )


def _begin_hold(state: RunState, at_s: float) -> SearchState:
    """The hold lasts from the end of the last node's warm-up until the first node's load is due to end."""
    search, step = state.search, state.step
    if rate_limit.is_request_load(step, state.traits):
        return replace(search, hold=Hold(at_s, at_s + step.hold_s)) if state.granted else search
    if state.is_pod_fill:
        filled_s, hold_s = state.filled_s, 0.0 if state.is_fill_measured else step.hold_s
        return search if filled_s is None else replace(search, hold=Hold(filled_s, filled_s + hold_s))
    if state.seen and search.first_seen_s is None:
        search = replace(search, first_seen_s=at_s)
    # Paced pods reach their nodes in turn, and that is already their full load.
    if search.first_seen_s is None or (state.stage is not Stage.LOADING and not state.is_paced):
        return search
    # A server's load ends with its client's, which starts last.
    began_s = at_s if state.traits[step.kind].is_client_server else search.first_seen_s
    return replace(search, hold=Hold(at_s + step.warm_up_s, began_s + step.warm_up_s + step.hold_s))


def is_probe_data_due(state: RunState, at_s: float) -> bool:
    """Return whether windows of the hold may still arrive. The slowest windows arrive last."""
    end_s = state.search.hold.to_s
    may_wait = end_s <= at_s < end_s + compute_probe_wait_s(state.plan)
    return may_wait and any(until_s < end_s for until_s in state.search.probe_until_s.values())


def needs_memory_check(state: RunState) -> bool:
    """A memory search needs the final check of every step. Written steps need it after a fault, to name the victims."""
    ramp, memory = state.plan.ramps.get(state.step.phase), state.search.memory
    if ramp is None:
        return bool(memory.faults) and not memory.has_ended_phase
    return ramp.fills_memory and state.search.is_pending


def is_memory_check_due(state: RunState, at_s: float) -> bool:
    """Return whether the final check is needed, and may still arrive."""
    may_arrive = not state.search.memory.is_final and at_s - state.stage_since_s < MEMORY_CHECK_WAIT_S
    return may_arrive and needs_memory_check(state)


def list_load_problems(state: RunState) -> Iterator[str]:
    for result in state.finished:
        if result.verdict is not Verdict.PASS:
            yield f"no valid result from {result.node}{': ' if result.problems else ''}{'; '.join(result.problems)}"
    yield from (f"no guard saw the load on {node}" for node in state.step.nodes if node not in state.seen)
