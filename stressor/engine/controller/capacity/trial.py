"""Judge one trial of a capacity search: while it runs, so that it can end early, and when it is over."""

import math
from collections.abc import Iterator
from dataclasses import replace

from stressor.base.common.request_results import RequestType, ServerRequests
from stressor.base.common.search_results import SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.common.text import format_signal_value
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Termination, Verdict
from stressor.base.model.plans import (
    PROBE_WRITE_SHARE,
    SEARCH_PROBE_PER_S,
    LoadLimit,
    Objective,
    Plan,
    Ramp,
    SearchRules,
)
from stressor.base.model.signals import Comparison
from stressor.base.objective.misses import count_misses
from stressor.base.objective.windows import Span, evaluate_server, pool_requests
from stressor.engine.controller import events as ev
from stressor.engine.controller.capacity.backlog import get_max_in_flight, is_backlog_full
from stressor.engine.controller.capacity.evidence import list_load_problems
from stressor.engine.controller.capacity.fill_misses import ToleratedMisses, count_tolerated_misses
from stressor.engine.controller.capacity.request_log import SLOW_SECONDS, SLOW_SHARE, RequestLog, ServerLog
from stressor.engine.controller.capacity.state import CapacityState, RunningTrial
from stressor.engine.controller.capacity.step_state import compute_probe_wait_s
from stressor.engine.controller.capacity.trial_limits import STEERING_PURPOSES, compute_trial_s, count_allowed_misses
from stressor.engine.controller.gate_margin import READY_SIGNAL, describe_unanswered_server
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.engine.controller.state import LOAD_STAGES, RunState, Stage

MIN_HELD_SHARE, MIN_STEERING_HELD_SHARE = 0.8, 0.5
"""Of a trial's length, with the load on all nodes. They do not start together."""
MAX_STEERING_UNKNOWN_SHARE = 0.1
"""A trial that only steers is valid with this share of skipped requests."""
MAX_UNSERVED_SHARE, MIN_UNSERVED_S = 0.01, 1.0
"""A bounded generator may end a confirmation behind by this share of it, and in any case by this time."""


def find_capacity_ramp(plan: Plan, phase: str) -> Ramp | None:
    """Return the phase's ramp if it is a capacity search."""
    ramp = plan.ramps.get(phase)
    return ramp if ramp is not None and ramp.rules is not None else None


def get_judged_type(plan: Plan, phase: str) -> RequestType:
    return RequestType.WRITES if phase in plan.probe_write_phases else RequestType.READS


def is_check_reusable(plan: Plan, checked: str, phase: str) -> bool:
    """The last check of one search also serves the next, unless that one is judged more strictly."""
    if not checked or plan.get_objective(checked) != plan.get_objective(phase):
        return False
    return get_judged_type(plan, checked) is RequestType.WRITES or get_judged_type(plan, phase) is RequestType.READS


def are_searches_judged_alike(plan: Plan, phase: str, other: str) -> bool:
    """Return whether `other` is a search too, and one check of the idle cluster can stand for both."""
    return other in plan.ramps and is_check_reusable(plan, phase, other) and is_check_reusable(plan, other, phase)


def plan_trial(plan: Plan, phase: str, purpose: TrialPurpose, hold_s: float) -> RunningTrial:
    length_s = compute_trial_s(purpose, hold_s)
    share = PROBE_WRITE_SHARE if get_judged_type(plan, phase) is RequestType.WRITES else 1.0
    is_pooled = plan.has_probe_budget(phase)
    rate_per_s = SEARCH_PROBE_PER_S if is_pooled else plan.probe_rate_per_s
    allowed = count_allowed_misses(purpose, share * rate_per_s * length_s, plan.get_objective(phase))
    return RunningTrial(phase, purpose, length_s, allowed, is_pooled)


def open_request_log(plan: Plan, phase: str, from_s: float) -> RequestLog:
    return RequestLog(get_judged_type(plan, phase), plan.get_objective(phase), from_s)


def record_event(state: RunState, event: ev.Event) -> RunState:
    """Record what `event` shows about the running trial. `state` is the state after the event."""
    capacity = state.capacity
    if capacity.running is None:
        return state
    if isinstance(event, ev.Tick):
        state = _record_unanswered_server(state, event.at_s)
    if isinstance(event, ev.ProbeMeasured):
        capacity = _record_probe_windows(state, capacity.running, event)
    elif isinstance(event, ev.LoadMissed) and event.step == state.step.index and state.search.is_pending:
        capacity = replace(capacity, load_miss=capacity.load_miss or event.detail)
        if event.is_margin:
            capacity = replace(capacity, load_margin=event.detail)
    elif state.search.is_pending and math.isinf(capacity.requests.from_s) and state.seen:
        # Misses count from the first load on, so that a warm-up cannot hide them.
        capacity = replace(capacity, requests=open_request_log(state.plan, state.step.phase, event.at_s))
    elif isinstance(event, ev.Tick) and _has_load(state) and not capacity.probe_silence:
        silence = describe_probe_silence(state, event.at_s)
        capacity = replace(capacity, probe_silence=silence) if silence else capacity
    return state if capacity is state.capacity else replace(state, capacity=capacity)


def _has_load(state: RunState) -> bool:
    """The pods of a fill are load too, long before the step's own load is seen."""
    return state.stage is Stage.LOADING or (state.step.has_fill and state.stage in LOAD_STAGES)


def _record_unanswered_server(state: RunState, at_s: float) -> RunState:
    """This margin also counts after the load has ended: the gate stays near until the server has worked off its queue,
    and a repeat of the level could fire it."""
    search = state.search
    if not search.is_pending or search.near_gate:
        return state
    description = describe_unanswered_server(state.monitors, at_s)
    if not description:
        return state
    search = replace(search, near_gate=description, near_signal=READY_SIGNAL, is_near_gate_transient=True)
    return replace(state, search=search)


def describe_probe_silence(state: RunState, at_s: float) -> str:
    """Describe a server whose requests are overdue from the probe, or return ""."""
    limit_s = compute_probe_wait_s(state.plan)
    for server, until_s in state.search.probe_until_s.items():
        if at_s - until_s > limit_s:
            return f"the latency probe reported no request to {server} for over {limit_s:g} s"
    return ""


def _record_probe_windows(state: RunState, running: RunningTrial, event: ev.ProbeMeasured) -> CapacityState:
    capacity = state.capacity
    last_miss_s = capacity.last_miss_s
    for window in event.windows:
        if count_misses(window, state.plan.get_objective(running.phase)).missed:
            last_miss_s = max(last_miss_s, window.to_s)
    to_s = capacity.requests.from_s + running.length_s if capacity.is_checking_idle else _get_load_end_s(state)
    if state.is_draining and state.stage is Stage.LOADING:
        # Pods still run, so slow requests must still reach the margin that kills them.
        to_s = math.inf
    return replace(capacity, requests=capacity.requests.add_windows(event.windows, to_s), last_miss_s=last_miss_s)


def _get_load_end_s(state: RunState) -> float:
    early_end_s = state.capacity.early_end_s
    return state.search.hold.to_s if early_end_s is None else min(early_end_s, state.search.hold.to_s)


def find_early_end_reason(state: RunState) -> str:
    """Return why the running step must end now, or "". Its result can no longer be good."""
    running = state.capacity.running
    if running is None or not state.search.is_pending:
        return ""
    margin = describe_margin(state)
    # A miss is no emergency. Load that has not appeared everywhere could start late, which would delay the proof.
    if margin or state.stage is not Stage.LOADING:
        return margin
    # Without the probe, nothing would end an overload before it fires a gate (I4).
    return _describe_miss(state, running) or state.capacity.probe_silence


def is_kill_needed(state: RunState) -> bool:
    """Return whether load that ends early may not drain: it reached a margin, or nothing would show one (I4)."""
    return bool(describe_margin(state) or state.capacity.probe_silence)


def describe_margin(state: RunState) -> str:
    requests = state.capacity.requests
    if state.search.has_leader_changed:
        # A second change within five minutes fires a gate.
        return "etcd's leader changed"
    if state.search.near_gate:
        return state.search.near_gate
    if state.capacity.load_margin:
        return state.capacity.load_margin
    if server := requests.find_slow_server():
        slow = format_duration(SLOW_SHARE * requests.objective.within_s)
        return f"most {requests.judged} to {server} took over {slow} for {SLOW_SECONDS} s"
    for result in state.finished:
        if result.termination is not None:
            cause = "was evicted" if result.termination is Termination.OTHER_EVICTION else "ran out of memory"
            return f"the load on {result.node} {cause}: {'; '.join(result.problems)}"
    return state.search.outages.outage


def _describe_miss(state: RunState, running: RunningTrial) -> str:
    allowed = running.allowed_misses + sum(_count_tolerated_misses(state, running))
    excess = describe_excess_misses(state.capacity.requests, replace(running, allowed_misses=allowed))
    return excess or state.capacity.load_miss


def _count_tolerated_misses(state: RunState, running: RunningTrial) -> ToleratedMisses:
    # A trial that was ended early stays failed, whatever the requests during its drain show.
    is_full_confirmation = running.purpose is TrialPurpose.CONFIRM and state.capacity.early_end_s is None
    if not (is_full_confirmation and state.is_pod_fill and running.is_pooled) or state.is_fill_measured:
        return ToleratedMisses()
    hold_from_s = math.inf if state.filled_s is None else state.filled_s
    return count_tolerated_misses(state.capacity.requests, running, hold_from_s)


def describe_excess_misses(requests: RequestLog, running: RunningTrial) -> str:
    """Describe the misses if there are more than are allowed, or return ""."""
    missed = requests.total_misses if running.is_pooled else requests.most_misses
    if missed <= running.allowed_misses:
        return ""
    server, log = max(requests.servers.items(), key=lambda entry: entry[1].missed)
    subject = requests.judged.removesuffix("s") if missed == 1 else requests.judged
    within = format_duration(requests.objective.within_s)
    target = server if log.missed == missed else "the API servers"
    text = f"{missed} {subject} to {target} failed or took over {within} (limit {running.allowed_misses})"
    return f"{text}; first error: {log.first_error}" if log.first_error else text


def judge_step(state: RunState, ramp: Ramp, running: RunningTrial) -> SearchTrial:
    """Judge the step that has ended. A margin outranks a miss, and both outrank missing evidence that they caused."""
    assert ramp.rules is not None
    level, to_s = state.search.level, _get_load_end_s(state)
    value = ramp.levels[level].value
    if math.isinf(to_s):
        to_s = state.stage_since_s
    hold = (min(state.search.hold.from_s, to_s), to_s)
    if state.is_fill_measured:
        hold = (min(state.capacity.requests.from_s, to_s), to_s)
    trial = SearchTrial(running.purpose, level, value, TrialOutcome.GOOD, step=state.step.index)
    trial = add_request_counts(state, trial, hold)
    if state.is_fill_measured:
        running = _shorten_to_fill(state, running, trial)
    elif state.is_pod_fill:
        trial = _add_fill_requests(state, running, trial)
    trial = replace(trial, from_s=state.load_since_s or 0.0, achieved=_find_achieved(state, ramp.rules.achieved_metric))
    if margin := describe_margin(state):
        signal = LEADER_CHANGES_SIGNAL if state.search.has_leader_changed else state.search.near_signal
        trial = replace(trial, outcome=TrialOutcome.MARGIN, detail=margin, margin_signal=signal)
        return replace(trial, is_transient=_is_margin_transient(state), failed_service=state.search.failed_service)
    if miss := _describe_miss(state, running):
        return replace(trial, outcome=TrialOutcome.MISSED, detail=miss, is_transient=trial.has_stall)
    if state.capacity.probe_silence:
        # The load was killed for this, so its own result says nothing about its level.
        return replace(trial, outcome=TrialOutcome.INVALID, detail=state.capacity.probe_silence)
    limits = [limit for limit in ramp.rules.limits if not limit.is_shortfall]
    if miss := next(_list_load_misses(state, limits, value), ""):
        return replace(trial, outcome=TrialOutcome.MISSED, detail=miss, is_transient=trial.has_stall)
    gaps = (*list_load_problems(state), *_list_missing_metrics(state, ramp), *list_probe_gaps(state, running, hold))
    if gaps:
        return replace(trial, outcome=TrialOutcome.INVALID, detail=gaps[0])
    return _add_shortfall(state, ramp.rules, running, trial)


def _shorten_to_fill(state: RunState, running: RunningTrial, trial: SearchTrial) -> RunningTrial:
    """A fast node is full before the hold ends. Its fewer requests must still meet the objective."""
    requests = (trial.total_sent or 0) if running.is_pooled else trial.sent
    allowed = math.floor(round((1 - state.capacity.requests.objective.share) * requests, 6))
    if state.capacity.early_end_s is not None:
        allowed = running.allowed_misses  # That is the limit which ended it.
    return replace(running, length_s=trial.held_s, allowed_misses=min(allowed, running.allowed_misses), is_fill=True)


def _add_fill_requests(state: RunState, running: RunningTrial, trial: SearchTrial) -> SearchTrial:
    """Count the fill's requests wherever its misses are counted. They would otherwise seem to be the hold's."""
    since_first_pod = (min(state.capacity.requests.from_s, trial.to_s), trial.to_s)
    whole = replace(add_request_counts(state, trial, since_first_pod), held_s=trial.held_s)
    if state.capacity.early_end_s is not None:
        return whole
    tolerated = _count_tolerated_misses(state, running)
    if tolerated.in_fill:
        trial = replace(trial, sent=whole.sent, total_sent=whole.total_sent)
    return replace(trial, has_stall=trial.has_stall or tolerated.in_stall > 0)


def has_done_harm(state: RunState) -> bool:
    was_terminated = any(result.termination for result in state.finished)
    search = state.search
    return bool(state.capacity.load_margin or was_terminated or search.has_leader_changed or search.outages.outage)


def _is_margin_transient(state: RunState) -> bool:
    """Return whether one stall or one slow fsync explains every margin that the trial reached."""
    search, requests = state.search, state.capacity.requests
    if has_done_harm(state) or requests.has_queue:
        return False
    if requests.find_slow_server() and not requests.has_stall:
        return False
    return search.is_near_gate_transient or not search.near_gate


def _add_shortfall(state: RunState, rules: SearchRules, running: RunningTrial, trial: SearchTrial) -> SearchTrial:
    """Record why a good trial stayed below its level, and whether the cluster was the cause."""
    limits = [limit for limit in rules.limits if limit.is_shortfall]
    if rules.backlog_metric and running.purpose is TrialPurpose.CONFIRM:
        served_share = 1 - max(MAX_UNSERVED_SHARE, MIN_UNSERVED_S / running.length_s)
        limits = [replace(limit, limit=served_share) for limit in limits]
    shortfall = next(_list_exceeded_limits(state, limits, trial.value), "")
    if not shortfall:
        return trial
    trial = replace(trial, shortfall=shortfall, is_transient=trial.has_stall)
    latency_s = _find_achieved(state, rules.backlog_metric)
    if trial.achieved is None or latency_s is None:
        return trial
    if not is_backlog_full(trial.achieved, latency_s, get_max_in_flight(state.step)):
        return trial
    served = f"the API served only {trial.achieved:.0f} a second, in {format_duration(latency_s)} on average"
    return replace(trial, shortfall=served, is_saturated=True)


def add_request_counts(state: RunState, trial: SearchTrial, hold: Span) -> SearchTrial:
    """Add the times, and the worst server's requests. Its misses include those of the warm-up."""
    log = state.capacity.requests
    trial = replace(trial, from_s=hold[0], to_s=hold[1], held_s=hold[1] - hold[0], has_stall=log.has_stall)

    def rank_server(requests: ServerRequests) -> tuple[int, float]:
        return log.servers.get(requests.server, ServerLog()).missed, requests.p99_s or 0.0

    servers = _count_all_servers(state, hold)
    if not servers:
        return trial
    worst = max(servers, key=rank_server)
    unknown = max(requests.unknown for requests in servers)
    missed, _ = rank_server(worst)
    sent = worst.sent + missed - worst.missed
    total_sent = sum(requests.sent - requests.missed for requests in servers) + log.total_misses
    p50_s = max((requests.p50_s for requests in servers if requests.p50_s is not None), default=None)
    trial = replace(trial, total_sent=total_sent, total_missed=log.total_misses, p50_s=p50_s)
    return replace(trial, server=worst.server, sent=sent, missed=missed, p99_s=worst.p99_s, unknown=unknown)


def _count_all_servers(state: RunState, hold: Span) -> list[ServerRequests]:
    """Include every server that the probe ever reported, so that one on which it fell silent cannot pass (I4)."""
    return [state.capacity.requests.count_server_requests(server, hold) for server in state.search.probe_until_s]


def list_probe_gaps(state: RunState, running: RunningTrial, hold: Span) -> Iterator[str]:
    """Yield the reasons why the probe's requests cannot show that the objective was met."""
    log, held_s = state.capacity.requests, hold[1] - hold[0]
    is_steering = running.purpose in STEERING_PURPOSES
    if held_s < (MIN_STEERING_HELD_SHARE if is_steering else MIN_HELD_SHARE) * running.length_s:
        yield f"the load was held on all nodes for only {held_s:.0f} of {running.length_s:g} s"
    servers = _count_all_servers(state, hold)
    if not servers:
        yield "the latency probe measured no request"
    if running.is_pooled and len(servers) > 1:
        # A server without any result owes an unknown number of requests, so the others cannot stand in for it (I4).
        servers = [*(requests for requests in servers if not requests.sent), pool_requests(servers)]
    in_stall = _count_tolerated_misses(state, running).in_stall
    for requests in servers:
        if not _has_enough_results(requests, running, log.objective, in_stall):
            total = requests.sent + requests.unknown
            yield f"the probe measured only {requests.sent} of {total} {log.judged} to {requests.server}"


def _has_enough_results(requests: ServerRequests, running: RunningTrial, objective: Objective, in_stall: int) -> bool:
    if not requests.sent:
        return False
    if running.purpose in STEERING_PURPOSES:
        return requests.unknown <= MAX_STEERING_UNKNOWN_SHARE * (requests.sent + requests.unknown)
    if running.purpose is TrialPurpose.CONFIRM:
        # The allowance was set for the planned requests. Fewer may not show the objective with as many misses.
        is_shown = requests.missed - in_stall <= count_allowed_misses(running.purpose, requests.sent, objective)
        return (is_shown or running.is_fill) and evaluate_server(requests, objective) is Verdict.PASS
    # The trial must hold even if every unknown request missed (I11).
    return requests.missed + requests.unknown <= running.allowed_misses


def _list_load_misses(state: RunState, limits: list[LoadLimit], value: float) -> Iterator[str]:
    yield from _list_exceeded_limits(state, limits, value)
    for result in state.finished:
        if result.verdict is Verdict.FAIL:
            yield ": ".join(filter(None, (f"the load on {result.node} failed", "; ".join(result.problems))))


def _list_exceeded_limits(state: RunState, limits: list[LoadLimit], value: float) -> Iterator[str]:
    for limit in limits:
        bound = limit.limit * value if limit.is_share_of_level else limit.limit
        for result in state.finished:
            measured = result.metrics.get(limit.metric)
            # The metrics of a load that did not run to its end say nothing about its level.
            if measured is None or result.verdict is Verdict.UNKNOWN:
                continue
            is_exceeded = measured > bound if limit.comparison is Comparison.ABOVE else measured < bound
            if is_exceeded:
                shown, shown_bound = (format_signal_value(limit.metric, number) for number in (measured, bound))
                bound_name = "limit" if limit.comparison is Comparison.ABOVE else "minimum"
                yield f"{limit.title} on {result.node}: {shown} ({bound_name} {shown_bound})"


def _list_missing_metrics(state: RunState, ramp: Ramp) -> Iterator[str]:
    """A limit that cannot be checked is not met (I4)."""
    assert ramp.rules is not None
    results = {result.node: result for result in state.finished}
    for node in state.step.nodes:
        if node not in results:
            yield f"no result from {node}"
            continue
        for limit in ramp.rules.limits:
            if limit.metric not in results[node].metrics:
                yield f"the load on {node} did not report {limit.metric}"


def _find_achieved(state: RunState, metric: str) -> float | None:
    values = [result.metrics[metric] for result in state.finished if metric in result.metrics]
    return min(values, default=None)
