"""The controller: the pure state machine `handle_event(state, event) -> (state, effects)` (I9).

A run passes through arming → baseline → (for each step) starting → appearing → loading → proving → cooling, then
cleaning → ended. The ending stage precedes proving if a step is cut short. A step with a fill first passes through
starting → filling. Any failure leads to `controller.stop`, from which no transition restarts load (I3). Times are
seconds on the run's clock and arrive with the events.
"""

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import assert_never

from stressor.base.common.verdict import merge_load_result
from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import Plan
from stressor.base.model.signals import GateAction, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller import (
    health_checks,
    need_hold,
    next_step,
    pod_coverage,
    pod_grants,
    pod_start,
    proving,
    rate_limit,
    silence,
    soak_stages,
    step_end,
    stop,
)
from stressor.engine.controller.capacity import evidence as search_evidence
from stressor.engine.controller.capacity import trial as capacity_trial
from stressor.engine.controller.probe_grants import (
    add_probe_baselines,
    add_probe_effects,
    describe_lost_probe,
    is_waiting_for_probe,
)
from stressor.engine.controller.schedule import validate_plan
from stressor.engine.controller.state import STOPPED_STAGES, RunState, Stage
from stressor.engine.controller.stop import Decision, stop_run
from stressor.engine.controller.thresholds import GateMonitor, apply_sample_to_all
from stressor.engine.controller.traits import TraitsByKind
from stressor.engine.controller.trip_reasons import describe_tombstone_writer, describe_trip_reason, is_automatic_kill

ARMING_LIMIT_S = 45.0
"""Allows two attempts, each a 15 s handshake and a round trip. A slower host counts as unreachable."""
ARMING_PER_HOST_S = 0.5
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
LOADING_SCAN_PERIOD_S = 10.0
"""Scan interval once load runs on all hosts. The guard then reads only the load and new processes, because
monitoring may use 1 % of a core (I10)."""


def start_run(plan: Plan, traits: TraitsByKind) -> Decision:
    """Return the initial state and the request to arm the guards. Refuse a plan that cannot be monitored or stopped."""
    state = RunState(add_probe_baselines(plan), Stage.ARMING, 0.0, traits)
    errors = validate_plan(plan, traits)
    if errors:
        return stop.refuse_run(state, 0.0, "; ".join(errors))
    return state, (fx.ArmGuards(plan.guarded),)


def handle_event(state: RunState, event: ev.Event) -> Decision:
    """Return the next state and the effects to run. No event raises."""
    if state.stage is Stage.ENDED:
        return state, ()
    event = soak_stages.count_filled_nodes(state, event)
    state = soak_stages.record_lost_pods(pod_coverage.record_evidence(state, event), event)
    if state.stage in STOPPED_STAGES:
        return stop.handle_event_after_stop(state, event)
    state, effects = add_probe_effects(event, _dispatch_event(state, event))
    if state.needs_step_evidence or isinstance(event, ev.MemoryChecked):
        state = capacity_trial.record_event(search_evidence.record_event(state, event), event)
    if state.is_need_hold:
        state, decisions = need_hold.advance_watch(state, event.at_s)
        effects += decisions
    return state, effects


def _dispatch_event(state: RunState, event: ev.Event) -> Decision:
    match event:
        case ev.Tick():
            return _handle_tick(state, event)
        case ev.SampleTaken():
            return _handle_sample(state, event.sample, event.at_s)
        case ev.GuardArmed() | ev.GuardRefused() | ev.GuardLost() | ev.GuardTripped():
            return _handle_guard_event(state, event)
        case ev.GuardAcknowledged():
            return silence.record_ack(state, event.host, event.at_s)
        case ev.LoadCreated() | ev.StartDropped() | ev.LoadSeen() | ev.LoadFinished():
            return _handle_load_event(state, event)
        case ev.PodsPending() | ev.PodsChecked() | ev.PodsListed() | ev.PodsFilled():
            return _handle_pods(state, event)
        case ev.HostProven() if state.stage is Stage.ENDING:
            return step_end.handle_kill_result(state, event.proof, event.at_s)
        case ev.HostProven():
            return proving.handle_proof(state, event.proof, event.at_s)
        case ev.StageJudged():
            return soak_stages.handle_verdict(state, event)
        case ev.StopRequested():
            return stop_run(state, event.at_s, event.reason, event.detail, is_automatic=event.is_automatic)
        case ev.CleanupDone() | ev.ProbeMeasured() | ev.MemoryChecked() | ev.LoadMissed():
            return state, ()
        case _:
            assert_never(event)


# --- guards


def _handle_guard_event(
    state: RunState, event: ev.GuardArmed | ev.GuardRefused | ev.GuardLost | ev.GuardTripped
) -> Decision:
    match event:
        case ev.GuardArmed():
            return _handle_guard_armed(state, event)
        case ev.GuardRefused():
            detail = f"{event.host} could not be armed: {event.reason}"
            if event.lock_holder is not None:
                return stop.handle_lock_held(state, event.at_s, detail)
            return stop_run(state, event.at_s, StopReason.GUARD_LOST, detail)
        case ev.GuardLost():
            detail = f"lost the guard of {event.host}: {event.reason}"
            return stop_run(state, event.at_s, StopReason.GUARD_LOST, detail)
        case ev.GuardTripped(reason="tombstone"):
            detail = f"the load on {event.host} was killed by {describe_tombstone_writer(event.tombstone_reason)}"
            is_automatic = is_automatic_kill(event.tombstone_reason)
            return stop_run(state, event.at_s, StopReason.ABORTED_ELSEWHERE, detail, is_automatic=is_automatic)
        case ev.GuardTripped():
            detail = f"the guard of {event.host} killed the load: {describe_trip_reason(event.reason)}"
            return stop_run(state, event.at_s, StopReason.GUARD_TRIPPED, detail)
        case _:
            assert_never(event)


def _handle_guard_armed(state: RunState, event: ev.GuardArmed) -> Decision:
    last_ack_s = state.last_ack_s.with_value(event.host, event.at_s)
    state = replace(state, armed=state.armed | {event.host}, last_ack_s=last_ack_s)
    if state.stage is not Stage.ARMING or not state.armed >= frozenset(state.plan.guarded):
        return state, ()
    state = state.enter_stage(Stage.BASELINE, event.at_s)
    return state.monitor_gates(state.step.gates, event.at_s), ()


# --- samples and gates


def _handle_sample(state: RunState, sample: Sample, at_s: float) -> Decision:
    """Evaluate only the gates of the sample's series; ticks detect stale ones. Evaluating all gates for every sample
    would be quadratic in the number of hosts."""
    monitors, updated = apply_sample_to_all(state.monitors, sample)
    state = health_checks.record_sample(state.with_changes(monitors=monitors), sample)
    return _evaluate_gates(state, updated, at_s)


def _evaluate_gates(state: RunState, monitors: Iterable[GateMonitor], at_s: float) -> Decision:
    breaches = silence.detect_breaches(state, monitors, at_s)
    breaches = [breach for breach in breaches if not health_checks.is_excused(state, breach)]
    if not breaches:
        return state, ()
    stops = [b for b in breaches if b.gate.action is GateAction.STOP]
    if stops:
        return stop.stop_on_breach(state, at_s, min(stops, key=lambda b: b.stale))
    new_warnings = [b for b in breaches if (b.gate.signal, b.source) not in state.warned]
    warned = state.warned | {(b.gate.signal, b.source) for b in new_warnings}
    return replace(state, warned=warned), tuple(fx.WarnOperator(b) for b in new_warnings)


# --- ticks


def _handle_tick(state: RunState, event: ev.Tick) -> Decision:
    lateness_limit_s = state.plan.tolerate_silence_s or LATENESS_LIMIT_S
    if event.lateness_s > lateness_limit_s and state.stage is not Stage.ARMING:
        advice = silence.suggest_option(state.plan, state.traits)
        detail = f"the controller was {event.lateness_s:.1f} s late (limit {lateness_limit_s:g} s){advice}"
        return stop_run(state, event.at_s, StopReason.LATE_TICK, detail)
    silence_limit_s = state.plan.tolerate_silence_s or SILENCE_LIMIT_S
    silent = state.list_silent_hosts(event.at_s - silence_limit_s)
    if silent and state.stage is not Stage.ARMING:
        advice = silence.suggest_option(state.plan, state.traits)
        detail = f"no answer from the guard of {', '.join(silent)} for {silence_limit_s:g} s{advice}"
        return stop_run(state, event.at_s, StopReason.GUARD_LOST, detail)
    state = health_checks.record_margin(state, event.at_s)
    state, warnings = _evaluate_gates(state, state.monitors, event.at_s)
    if state.stage in STOPPED_STAGES:
        return state, warnings
    state, effects = _advance_stage(state, event.at_s)
    heartbeat = () if state.stage in STOPPED_STAGES else (fx.SendHeartbeat(),)
    return state, (*warnings, *effects, *heartbeat)


def _advance_stage(state: RunState, at_s: float) -> Decision:
    if detail := describe_lost_probe(state, at_s):
        return stop_run(state, at_s, StopReason.PROBE_LOST, detail)
    elapsed_s = at_s - state.stage_since_s
    arming_s = max(ARMING_LIMIT_S, ARMING_PER_HOST_S * len(state.plan.guarded))
    match state.stage:
        case Stage.ARMING if elapsed_s > arming_s:
            missing = ", ".join(sorted(frozenset(state.plan.guarded) - state.armed))
            detail = f"{missing} did not arm within {arming_s:.0f} s"
            return stop_run(state, at_s, StopReason.GUARD_LOST, detail)
        case Stage.BASELINE | Stage.COOLING:
            return _advance_idle_stage(state, at_s)
        case Stage.FILLING | Stage.APPEARING | Stage.LOADING if reason := _find_early_end_reason(state):
            return _end_step_early(state, at_s, reason)
        case Stage.FILLING:
            return _supervise_fill(state, at_s)
        case Stage.STARTING | Stage.APPEARING | Stage.LOADING:
            return _supervise_load(state, at_s)
        case Stage.ENDING:
            return step_end.advance_ending(state, at_s)
        case Stage.PROVING:
            return proving.advance_proving(state, at_s)
        case _:
            return state, ()


def _find_early_end_reason(state: RunState) -> str:
    faults = state.search.memory.faults
    find_reason = need_hold.find_early_end_reason if state.is_need_hold else capacity_trial.find_early_end_reason
    reason = faults[0] if faults else state.fill_problem or find_reason(state)
    # Paced pods that cannot start on one node must not go on piling up, so their miss does not wait for LOADING.
    return reason or (state.capacity.load_miss if state.is_paced else "")


def _end_step_early(state: RunState, at_s: float, reason: str) -> Decision:
    if not state.is_pod_fill or capacity_trial.is_kill_needed(state):
        return step_end.end_step(state, at_s, reason)
    return _supervise_load(state, at_s) if state.is_draining else step_end.drain_step(state, at_s, reason)


def _advance_idle_stage(state: RunState, at_s: float) -> Decision:
    state, decisions, may_end = next_step.advance_idle_period(state, at_s)
    if not may_end or is_waiting_for_probe(state, at_s) or not _has_all_gate_samples(state, at_s):
        return state, decisions
    if soak_stages.is_verdict_awaited(state):
        state, effects = soak_stages.await_verdict(state, at_s)
        return state, (*decisions, *effects)
    state, effects = (_begin_step if state.stage is Stage.BASELINE else _advance_to_next_step)(state, at_s)
    return state, (*decisions, *effects)


def _has_all_gate_samples(state: RunState, at_s: float) -> bool:
    """Return whether every stopping gate has a valid sample from each source. Load must not start before that."""
    if state.plan.tolerate_silence_s is not None and silence.list_current_gaps(state, at_s):
        # Samples from before a gap do not count: it may hide a breach, so no step starts and no run passes (I1, I4).
        return False
    if not health_checks.are_services_healthy(state, at_s):
        return False
    stopping = (monitor for monitor in state.monitors if monitor.gate.action is GateAction.STOP)
    return all(monitor.last_good_s is not None for monitor in stopping)


# --- load


def _begin_step(state: RunState, at_s: float) -> Decision:
    state, decisions = next_step.begin_step(state)
    state, effects = _start_load(state, at_s)
    return state, (*decisions, *effects)


def _start_load(state: RunState, at_s: float) -> Decision:
    state = replace(state.enter_stage(Stage.STARTING, at_s), started=True, seen=frozenset())
    state = replace(state, finished=(), proofs={}, load_since_s=at_s, last_scan_s=None)
    state = replace(pod_coverage.expect_pods(state), pending_pods=(), blocked_since_s={})
    # This process sends API load itself, so none can start late on a host.
    # Paced pods get their start deadline with each grant.
    is_granted = rate_limit.is_request_load(state.step, state.traits) or state.is_paced or state.step.has_fill
    until_s = None if is_granted else at_s + stop.START_BY_S
    state = replace(state, pods=1, granted=0, paced_since_s=None, arrivals_until_s=until_s)
    state = replace(state, filled_s=None, is_draining=False, churn_due=0, is_churn_over=False)
    state = replace(state, is_load_added=False, fill_problem="", judging_since_s=None, has_stage_passed=False)
    return next_step.watch_load(state.monitor_gates(state.step.gates, at_s)), (fx.StartLoad(state.step, at_s),)


def _handle_pods(state: RunState, event: ev.PodsPending | ev.PodsChecked | ev.PodsListed | ev.PodsFilled) -> Decision:
    if isinstance(event, ev.PodsFilled):
        return (replace(state, filled_s=event.at_s) if event.step == state.step.index else state), ()
    if isinstance(event, ev.PodsListed):
        return replace(state, has_unfinished_pods=event.has_unfinished), ()
    if isinstance(event, ev.PodsPending):
        return pod_start.handle_pending_pods(state, event)
    if loads := pod_coverage.find_unmarked_load(state):
        detail = pod_coverage.describe_unseen_load(loads)
        return stop_run(state, event.at_s, StopReason.START_FAILED, detail)
    return state, ()


def _supervise_fill(state: RunState, at_s: float) -> Decision:
    """A fill that loses its pods drains them by itself, so the limit covers both."""
    limit_s = state.step.deadline_s - state.step.load_deadline_s
    if at_s - state.stage_since_s > limit_s:
        detail = f"the idle pods of phase {state.step.phase} were neither ready nor gone within {limit_s:g} s"
        return stop_run(state, at_s, StopReason.DEADLINE, detail)
    # The wait also lets the last scan's answers arrive, which must not be taken for the load that follows.
    is_scan_due = state.last_scan_s is None or at_s - state.last_scan_s >= proving.SCAN_PERIOD_S
    if state.filled_s is not None:
        may_start = is_scan_due and _has_all_gate_samples(state, at_s)
        return soak_stages.add_load(state, at_s) if may_start else (state, ())
    state, grants = pod_grants.grant_fill_jobs(state, at_s)
    if not state.unseen or not is_scan_due:
        return state, grants
    return replace(state, last_scan_s=at_s), (*grants, fx.WatchLoad(state.step.nodes))


def _supervise_load(state: RunState, at_s: float) -> Decision:
    elapsed_s = at_s - state.stage_since_s
    if state.load_since_s is not None and at_s - state.load_since_s > state.step.deadline_s:
        detail = f"phase {state.step.phase} is past its deadline of {state.step.deadline_s:g} s"
        return stop_run(state, at_s, StopReason.DEADLINE, detail)
    if state.stage is Stage.STARTING and elapsed_s > STARTING_LIMIT_S:
        detail = f"Job creation was not confirmed within {STARTING_LIMIT_S:.0f} s"
        return stop_run(state, at_s, StopReason.START_FAILED, detail)
    is_overdue = state.stage is Stage.APPEARING and elapsed_s > APPEARING_LIMIT_S + _get_first_round_s(state)
    if is_overdue and (detail := pod_start.describe_timeout(state, APPEARING_LIMIT_S)):
        return stop_run(state, at_s, StopReason.START_FAILED, detail)
    if state.stage is Stage.STARTING:
        return state, ()
    if rate_limit.is_request_load(state.step, state.traits):
        return rate_limit.grant_due_requests(state, at_s)
    if state.stage is Stage.LOADING and at_s >= (state.arrivals_until_s or math.inf):
        state = replace(state, arrivals_until_s=None)
    grant_load = pod_grants.grant_due_jobs if state.is_paced else rate_limit.grant_part_requests
    state, grants = grant_load(state, at_s)
    state, churn_grants = pod_grants.grant_churn_jobs(state, at_s)
    grants += churn_grants
    if soak_stages.is_drain_due(state):
        state, withdrawals = pod_grants.end_fill(state, at_s)
        grants += withdrawals
    period_s = LOADING_SCAN_PERIOD_S if state.stage is Stage.LOADING else proving.SCAN_PERIOD_S
    if state.last_scan_s is not None and at_s - state.last_scan_s < period_s:
        return state, grants
    return replace(state, last_scan_s=at_s), (*grants, fx.WatchLoad(state.step.nodes))


def _get_first_round_s(state: RunState) -> float:
    """Return the time in which every node is granted its first paced Job."""
    schedule = state.pod_schedule
    return 0.0 if schedule is None else len(schedule.nodes) / schedule.jobs_per_s


def _handle_load_event(
    state: RunState, event: ev.LoadCreated | ev.StartDropped | ev.LoadSeen | ev.LoadFinished
) -> Decision:
    is_current = isinstance(event, ev.LoadSeen) or event.step == state.step.index
    match event:
        case ev.LoadCreated() if (
            state.stage is Stage.STARTING and is_current and rate_limit.is_request_load(state.step, state.traits)
        ):
            # API load starts no process on a host, so there is nothing to wait for.
            state = replace(state, seen=frozenset(state.step.nodes))
            return proving.begin_proving(state.enter_stage(Stage.LOADING, event.at_s), event.at_s)
        case ev.LoadCreated() if state.stage is Stage.STARTING and is_current and state.is_fill_pending:
            return state.enter_stage(Stage.FILLING, event.at_s), ()
        case ev.LoadCreated() if state.stage is Stage.STARTING and is_current:
            state = replace(state.enter_stage(Stage.APPEARING, event.at_s), pods=event.pods)
            return proving.begin_proving(state, event.at_s)
        case ev.StartDropped() if state.stage is Stage.STARTING and is_current:
            return stop.handle_dropped_start(state, event)
        case ev.LoadSeen() if state.stage is Stage.APPEARING and event.processes > 0:
            return _handle_load_seen(state, event)
        case ev.LoadSeen() if state.stage is Stage.PROVING and event.processes > 0:
            return proving.handle_load_after_end(state, event)
        case ev.LoadFinished() if is_current:
            finished = merge_load_result(state.finished, event.result)
            return proving.begin_proving(replace(state, finished=finished), event.at_s)
        case _:
            return state, ()


def _handle_load_seen(state: RunState, event: ev.LoadSeen) -> Decision:
    state = replace(state, seen=state.seen | {event.host})
    if state.seen >= frozenset(state.step.nodes):
        # With several pods per node, others may still start after the first.
        until_s = state.arrivals_until_s if state.has_several_pods else None
        state = replace(state.enter_stage(Stage.LOADING, event.at_s), arrivals_until_s=until_s)
    return state, ()


def _advance_to_next_step(state: RunState, at_s: float) -> Decision:
    """Begin the next step or finish."""
    if state.upcoming_steps:
        return _begin_step(replace(state, step_index=state.next_step_index), at_s)
    if not state.started:
        return stop.end_without_phases(state, at_s)
    return state.enter_stage(Stage.CLEANING, at_s), (fx.CleanUp(suspend_only=False),)
