"""The controller: the pure state machine `handle_event(state, event) -> (state, effects)` (I9).

A run passes through arming → baseline → (for each step) starting → appearing → loading → proving → cooling, then
cleaning → ended. The moving stage precedes a step that needs a specific etcd leader, and follows the last such step.
Any failure leads to `controller.stop`, from which no transition restarts load (I3). Times are seconds on the run's
clock and arrive with the events.
"""

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import assert_never

from stressor.core import api_load, leadership, pod_start, proving, stopping, unseen
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.needs import give_up
from stressor.core.schedule import flaws
from stressor.core.state import STOPPED, RunState, Stage
from stressor.core.stopping import Decision
from stressor.core.thresholds import Watch, breach, observe, observed
from stressor.core.trips import described
from stressor.core.verdict import worse
from stressor.model import (
    GateAction,
    Plan,
    Sample,
    StopReason,
)

ARMING_LIMIT_S = 45.0
"""Allows two attempts, each a 15 s handshake and a round trip. A slower host counts as unreachable."""
ARMING_EACH_S = 0.5
"""Applies if the total is larger: 200 hosts took a minute on two cores (bench/abort). The run's deadline is not
extended."""
STARTING_LIMIT_S = 55.0
"""A start expires after 2 s, each API request times out after 5 s, and load waits at most 30 s for its peer's address.
After this limit the launcher is presumed hung."""
APPEARING_LIMIT_S = 45.0
"""Time from Job creation to the first load process on each host. Images are pulled beforehand; a slow kubelet took up
to 30 s. One pod per host is enough: the analysis reports on late ones."""
SILENCE_LIMIT_S = 3.0
"""Three missed 1 Hz heartbeats. TCP keepalives needed at least 3.9 s to detect a frozen peer."""
LATENESS_LIMIT_S = 1.0
"""A longer delay may mean that the operator's machine was suspended."""
LOADING_LOOK_PERIOD_S = 10.0
"""Scan interval once load runs on all hosts. A scan costs a host 20 to 90 ms of CPU, and monitoring may use 1 % of a
core (I10)."""


def begin(plan: Plan) -> Decision:
    """Return the initial state and the request to arm the guards. Refuse a plan that cannot be monitored or stopped."""
    state = RunState(plan, Stage.ARMING, 0.0)
    found = flaws(plan)
    if found:
        return stopping.refuse(state, 0.0, "; ".join(found))
    return state, (fx.ArmGuards(plan.guarded),)


def step(state: RunState, event: ev.Event) -> Decision:
    """Return the next state and the effects to run. No event raises."""
    if state.stage is Stage.ENDED:
        return state, ()
    state = unseen.record_evidence(state, event)
    if state.stage in STOPPED:
        return stopping.step(state, event)
    return _running(state, event)


def _running(state: RunState, event: ev.Event) -> Decision:
    match event:
        case ev.Tick():
            return _tick(state, event)
        case ev.SampleTaken():
            return _sample(state, event.sample, event.at_s)
        case ev.GuardArmed() | ev.GuardRefused() | ev.GuardLost() | ev.GuardTripped():
            return _guard(state, event)
        case ev.GuardAcknowledged():
            return _acknowledged(state, event.host, event.at_s), ()
        case ev.LoadCreated() | ev.StartDropped() | ev.LoadSeen() | ev.LoadFinished():
            return _load(state, event)
        case ev.PodsPending() | ev.PodsChecked():
            return _handle_pods(state, event)
        case ev.LeaderMoved():
            return _led(state, event)
        case ev.HostProven():
            return proving.take(state, event.proof, event.at_s)
        case ev.StopRequested():
            return stopping.stop(state, event.at_s, event.reason, event.detail)
        case ev.CleanupDone():
            return state, ()
        case _:
            assert_never(event)


def _acknowledged(state: RunState, host: str, at_s: float) -> RunState:
    return replace(state, last_ack_s={**state.last_ack_s, host: at_s})


# --- guards


def _guard(state: RunState, event: ev.GuardArmed | ev.GuardRefused | ev.GuardLost | ev.GuardTripped) -> Decision:
    match event:
        case ev.GuardArmed():
            return _armed(state, event)
        case ev.GuardRefused():
            why = f"{event.host} could not be armed: {event.reason}"
            if event.lock_holder is not None:
                return stopping.lock_held(state, event.at_s, why)
            return stopping.stop(state, event.at_s, StopReason.GUARD_LOST, why)
        case ev.GuardLost():
            why = f"lost the guard of {event.host}: {event.reason}"
            return stopping.stop(state, event.at_s, StopReason.GUARD_LOST, why)
        case ev.GuardTripped():
            reason = StopReason.GUARD_TRIPPED
            if event.reason == "tombstone":
                reason = StopReason.ABORTED_ELSEWHERE
            why = f"the guard of {event.host} killed the load: {described(event.reason)}"
            return stopping.stop(state, event.at_s, reason, why)
        case _:
            assert_never(event)


def _armed(state: RunState, event: ev.GuardArmed) -> Decision:
    state = _acknowledged(state, event.host, event.at_s)
    state = replace(state, armed=state.armed | {event.host})
    if state.stage is not Stage.ARMING or not state.armed >= frozenset(state.plan.guarded):
        return state, ()
    state = state.entering(Stage.BASELINE, event.at_s)
    return state.watching(state.step.gates, event.at_s), ()


# --- samples and gates


def _sample(state: RunState, sample: Sample, at_s: float) -> Decision:
    """Evaluate only the gates of the sample's source; ticks detect stale ones. Evaluating all gates for every sample
    would be quadratic in the number of hosts."""
    lead, sample = leadership.excuse(state.lead, sample)
    watches, own = observed(state.watches, sample)
    return _judge(replace(state, lead=lead, watches=watches), own, at_s)


def _judge(state: RunState, watches: Iterable[Watch], at_s: float) -> Decision:
    breaches = [b for b in (breach(w, at_s) for w in watches) if b is not None]
    if not breaches:
        return state, ()
    stops = [b for b in breaches if b.gate.action is GateAction.STOP]
    if stops:
        return stopping.breached(state, at_s, min(stops, key=lambda b: b.stale))
    fresh = [b for b in breaches if (b.gate.signal, b.source) not in state.warned]
    warned = state.warned | {(b.gate.signal, b.source) for b in fresh}
    return replace(state, warned=warned), tuple(fx.WarnOperator(b) for b in fresh)


# --- ticks


def _tick(state: RunState, event: ev.Tick) -> Decision:
    if event.lateness_s > LATENESS_LIMIT_S and state.stage is not Stage.ARMING:
        why = f"the controller was {event.lateness_s:.1f} s late (limit {LATENESS_LIMIT_S:g} s)"
        return stopping.stop(state, event.at_s, StopReason.LATE_TICK, why)
    silent = state.silent(event.at_s - SILENCE_LIMIT_S)
    if silent and state.stage is not Stage.ARMING:
        why = f"no answer from the guard of {', '.join(silent)} for {SILENCE_LIMIT_S:.0f} s"
        return stopping.stop(state, event.at_s, StopReason.GUARD_LOST, why)
    state, warnings = _judge(state, state.watches, event.at_s)
    if state.stage in STOPPED:
        return state, warnings
    state, effects = _advance(state, event.at_s)
    beat = () if state.stage in STOPPED else (fx.Beat(),)
    return state, (*warnings, *effects, *beat)


def _advance(state: RunState, at_s: float) -> Decision:
    elapsed_s = at_s - state.stage_since_s
    arming_s = max(ARMING_LIMIT_S, ARMING_EACH_S * len(state.plan.guarded))
    match state.stage:
        case Stage.ARMING if elapsed_s > arming_s:
            missing = ", ".join(sorted(frozenset(state.plan.guarded) - state.armed))
            why = f"{missing} did not arm within {arming_s:.0f} s"
            return stopping.stop(state, at_s, StopReason.GUARD_LOST, why)
        case Stage.BASELINE if elapsed_s >= state.plan.baseline_s and _all_measured(state):
            return _begin(state, at_s)
        case Stage.MOVING:
            return _settle(state, at_s)
        case Stage.STARTING | Stage.APPEARING | Stage.LOADING:
            return _supervise(state, at_s)
        case Stage.PROVING:
            return proving.go_on(state, at_s)
        case Stage.COOLING if elapsed_s >= state.step.cool_down_s and _all_measured(state):
            return _next(state, at_s)
        case _:
            return state, ()


def _all_measured(state: RunState) -> bool:
    """Whether every stopping gate has a valid sample from each source. Load must not start before that."""
    stops = (w for w in state.watches if w.gate.action is GateAction.STOP)
    return all(w.last_good_s is not None for w in stops)


# --- etcd leader transfer


def _begin(state: RunState, at_s: float) -> Decision:
    """Start the current step, after a leader transfer if it needs one."""
    to = state.step.leader
    return _move(state, to, at_s) if to else _start(state, at_s)


def _move(state: RunState, to: str, at_s: float, *, back: bool = False) -> Decision:
    state = replace(state, lead=state.lead.ordered(to, state.plan.members, back=back))
    return state.entering(Stage.MOVING, at_s), (fx.MoveLeader(to, at_s),)


def _led(state: RunState, event: ev.LeaderMoved) -> Decision:
    if state.stage is not Stage.MOVING or not state.lead.pending or event.to != state.lead.wanted:
        return state, ()
    watches = state.watches
    for sample in leadership.not_ordered(state.lead, state.plan.members, event):
        # The next tick evaluates these before it starts anything.
        watches = tuple(observe(watch, sample) for watch in watches)
    state = replace(state, lead=state.lead.answered(event), watches=watches)
    return _not_led(state, event.at_s, event.problem) if event.problem else (state, ())


def _settle(state: RunState, at_s: float) -> Decision:
    lead = state.lead
    if lead.since_s is None:
        if at_s - state.stage_since_s <= leadership.ANSWER_S:
            return state, ()
        why = f"no transfer result within {leadership.ANSWER_S:.0f} s"
        return _not_led(replace(state, lead=lead.unanswered()), at_s, why)
    if at_s - lead.since_s < leadership.SETTLE_S or not _all_measured(state):
        return state, ()
    state = replace(state, lead=lead.settled())
    return _next(state, at_s) if lead.back else _start(state, at_s)


def _not_led(state: RunState, at_s: float, why: str) -> Decision:
    """Skip the rest of the phase rather than retry. A failed restore is reported at the end of the run."""
    if state.lead.back:
        return _next(state, at_s)
    why = f"etcd leader transfer to {state.lead.wanted} failed: {why}"
    verdicts, given_up = give_up(state.plan, state.verdicts, why)
    state, effects = proving.cool(replace(state, verdicts=verdicts), at_s)
    return state, (given_up, *effects)


# --- load


def _start(state: RunState, at_s: float) -> Decision:
    state = replace(state.entering(Stage.STARTING, at_s), started=True, seen=frozenset())
    state = replace(state, finished=(), proofs={}, load_since_s=at_s, looked_s=None)
    state = replace(unseen.expect_pods(state), pending_pods=(), blocked_since_s={})
    # This process sends API load itself, so none can start late on a host.
    until_s = None if api_load.is_api(state.step) else at_s + stopping.START_BY_S
    state = replace(state, pods=1, granted=0, arrivals_until_s=until_s)
    return state.watching(state.step.gates, at_s), (fx.StartLoad(state.step, at_s),)


def _handle_pods(state: RunState, event: ev.PodsPending | ev.PodsChecked) -> Decision:
    if isinstance(event, ev.PodsPending):
        return pod_start.handle_pending_pods(state, event)
    if loads := unseen.find_unmarked_load(state):
        why = unseen.describe_unseen_load(loads)
        return stopping.stop(state, event.at_s, StopReason.START_FAILED, why)
    return state, ()


def _supervise(state: RunState, at_s: float) -> Decision:
    elapsed_s = at_s - state.stage_since_s
    if state.load_since_s is not None and at_s - state.load_since_s > state.step.deadline_s:
        why = f"phase {state.step.phase} is past its deadline of {state.step.deadline_s:g} s"
        return stopping.stop(state, at_s, StopReason.DEADLINE, why)
    if state.stage is Stage.STARTING and elapsed_s > STARTING_LIMIT_S:
        why = f"Job creation was not confirmed within {STARTING_LIMIT_S:.0f} s"
        return stopping.stop(state, at_s, StopReason.START_FAILED, why)
    if state.stage is Stage.APPEARING and elapsed_s > APPEARING_LIMIT_S:
        why = pod_start.describe_timeout(state, APPEARING_LIMIT_S)
        return stopping.stop(state, at_s, StopReason.START_FAILED, why)
    if state.stage is Stage.STARTING:
        return state, ()
    if api_load.is_api(state.step):
        return api_load.grant(state, at_s)
    if state.stage is Stage.LOADING and at_s >= (state.arrivals_until_s or math.inf):
        state = replace(state, arrivals_until_s=None)
    period_s = LOADING_LOOK_PERIOD_S if state.stage is Stage.LOADING else proving.LOOK_PERIOD_S
    if state.looked_s is not None and at_s - state.looked_s < period_s:
        return state, ()
    return replace(state, looked_s=at_s), (fx.WatchLoad(state.step.nodes),)


def _load(state: RunState, event: ev.LoadCreated | ev.StartDropped | ev.LoadSeen | ev.LoadFinished) -> Decision:
    ours = isinstance(event, ev.LoadSeen) or event.step == state.step.index
    match event:
        case ev.LoadCreated() if state.stage is Stage.STARTING and ours and api_load.is_api(state.step):
            # API load starts no process on a host, so there is nothing to wait for.
            state = replace(state, seen=frozenset(state.step.nodes))
            return proving.begin(state.entering(Stage.LOADING, event.at_s), event.at_s)
        case ev.LoadCreated() if state.stage is Stage.STARTING and ours:
            state = replace(state.entering(Stage.APPEARING, event.at_s), pods=event.pods)
            return proving.begin(state, event.at_s)
        case ev.StartDropped() if state.stage is Stage.STARTING and ours:
            return stopping.dropped(state, event)
        case ev.LoadSeen() if state.stage is Stage.APPEARING and event.processes > 0:
            return _seen(state, event)
        case ev.LoadSeen() if state.stage is Stage.PROVING and event.processes > 0:
            return proving.seen(state, event)
        case ev.LoadFinished() if ours:
            finished = worse(state.finished, event.result)
            return proving.begin(replace(state, finished=finished), event.at_s)
        case _:
            return state, ()


def _seen(state: RunState, event: ev.LoadSeen) -> Decision:
    state = replace(state, seen=state.seen | {event.host})
    if state.seen >= frozenset(state.step.nodes):
        # With several pods per node, others may still start after the first.
        until_s = None if state.pods == 1 else state.arrivals_until_s
        state = replace(state.entering(Stage.LOADING, event.at_s), arrivals_until_s=until_s)
    return state, ()


def _next(state: RunState, at_s: float) -> Decision:
    """Begin the next step or finish. Restore the original etcd leader first, unless the next step transfers it."""
    if state.lead.owed and not any(step.leader for step in state.upcoming):
        return _move(state, state.lead.owed, at_s, back=True)
    if state.upcoming:
        return _begin(replace(state, step_index=state.following), at_s)
    if not state.started:
        return stopping.refuse(state, at_s, f"no phase could start; {state.lead.told()}")
    return state.entering(Stage.CLEANING, at_s), (fx.CleanUp(suspend_only=False),)
