"""Watch the hold of the need with the margins of a search's trial, so that a weak cluster fires no gate.

The watch lasts from the start of the fill until the need has been held for MIN_HOLD_S. Later only the gates apply, as
in any soak. Unlike a trial, the hold cannot be repeated. So misses and one or two slow fsyncs do not end it, and the
report judges them.
"""

from dataclasses import replace

from stressor.base.common.need import MIN_HOLD_S
from stressor.base.common.search_results import TrialPurpose
from stressor.base.model.plans import RampStop, RampStopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller.capacity.state import CapacityState, RunningTrial
from stressor.engine.controller.capacity.step_state import Hold
from stressor.engine.controller.capacity.trial import describe_margin, open_request_log
from stressor.engine.controller.persistent import MonitorSet
from stressor.engine.controller.state import LOAD_STAGES, STOPPED_STAGES, RunState
from stressor.engine.controller.stop import Decision

_TEXTS = {
    RampStopReason.NEAR_GATE: "the load reached a safety margin, so the hold ends",
    RampStopReason.INVALID_STEP: "the latency probe is silent, so the hold ends",
}


def begin_watch(state: RunState) -> RunState:
    step = state.step
    running = RunningTrial(step.phase, TrialPurpose.CONFIRM, min(step.hold_s, MIN_HOLD_S))
    requests = open_request_log(state.plan, step.phase, state.stage_since_s)
    return replace(state, capacity=CapacityState(running=running, requests=requests))


def find_early_end_reason(state: RunState) -> str:
    stop = _find_stop(state)
    return "" if stop is None else stop.detail


def _find_stop(state: RunState) -> RampStop | None:
    """Return why the hold must end now, if it is still watched."""
    if not state.search.is_pending:
        return None
    if margin := describe_margin(state):
        return RampStop(RampStopReason.NEAR_GATE, margin)
    # Without the probe, nothing would end an overload before it fires a gate (I4).
    if silence := state.capacity.probe_silence:
        return RampStop(RampStopReason.INVALID_STEP, silence)
    return None


def advance_watch(state: RunState, at_s: float) -> Decision:
    """After each event, record why the hold ends, or end the watch when its time is over."""
    search, running = state.search, state.capacity.running
    if running is None or not search.is_pending or search.has_recorded_stop or state.stage in STOPPED_STAGES:
        return state, ()
    if stop := _find_stop(state):
        # A gate may still fire before the load is dead, so the cause does not wait for the cool-down.
        decision = fx.RecordDecision(state.step.phase, _TEXTS[stop.reason], stop=stop)
        return replace(state, search=replace(search, has_recorded_stop=True)), (decision,)
    is_over = state.stage not in LOAD_STAGES or at_s >= search.hold.from_s + running.length_s
    return end_watch(state) if is_over else state, ()


def end_watch(state: RunState) -> RunState:
    """Drop the requests and margins. An outage and a service's time to recover still count for later phases."""
    search = replace(state.search, is_pending=False, hold=Hold(), margins=MonitorSet())
    return replace(state, search=search, capacity=CapacityState())
