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
    Plan,
    Ramp,
    SearchRules,
)
from stressor.base.model.signals import Comparison
from stressor.base.objective.misses import count_misses
from stressor.base.objective.windows import Span, pool_requests
from stressor.engine.controller import events as ev
from stressor.engine.controller.capacity.backlog import get_max_in_flight, is_backlog_full
from stressor.engine.controller.capacity.credit import MAX_DEBT_MISSES, Credit
from stressor.engine.controller.capacity.evidence import list_load_problems
from stressor.engine.controller.capacity.request_log import (
    SLOW_SECONDS,
    SLOW_SHARE,
    STALL_MISSES,
    RequestLog,
    ServerLog,
)
from stressor.engine.controller.capacity.state import CapacityState, RunningTrial
from stressor.engine.controller.capacity.step_state import compute_probe_wait_s
from stressor.engine.controller.gate_margin import READY_SIGNAL, describe_unanswered_server
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.engine.controller.state import LOAD_STAGES, RunState, Stage

MIN_HELD_SHARE, MIN_STEERING_HELD_SHARE = 0.8, 0.5
"""Of a trial's length, with the load on all nodes. They do not start together."""
MAX_UNKNOWN_SHARE = 0.1
"""A trial is valid with this share of unmeasured requests. Each costs as much credit as a miss (I11)."""
_BURST_ALLOWANCE_S = 30.0
"""A loose objective allows many misses. They are a burst only if it would allow as many in this time."""
_MIN_MISS_SHARE = 1e-6
"""Keeps the price of a miss finite under an objective of 100%."""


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


def is_search_alone(plan: Plan, phase: str) -> bool:
    """Return whether no other search adds to the credit that this one's answer needs."""
    return not any(other != phase and are_searches_judged_alike(plan, phase, other) for other in plan.ramps)


def compute_allowance_per_s(state: RunState, phase: str) -> float:
    """Return the misses a second that the objective allows on all API servers together."""
    plan = state.plan
    share = PROBE_WRITE_SHARE if get_judged_type(plan, phase) is RequestType.WRITES else 1.0
    servers = max(1, len(state.search.probe_until_s))
    rate_per_s = SEARCH_PROBE_PER_S if plan.has_probe_budget(phase) else plan.probe_rate_per_s * servers
    return max(_MIN_MISS_SHARE, 1 - plan.get_objective(phase).share) * share * rate_per_s


def compute_credit(state: RunState, phase: str, earned_s: float, span: Span | None = None) -> Credit:
    """Charge each server for its misses, and for its unmeasured requests during `span`."""
    log, servers = state.capacity.requests, state.search.probe_until_s
    allowance_per_s, credit = compute_allowance_per_s(state, phase), {}
    for server in servers:
        charged = log.servers.get(server, ServerLog()).missed
        if span is not None:
            charged += log.count_server_requests(server, span).unknown
        credit[server] = round(earned_s - charged * len(servers) / allowance_per_s, 3)
    return credit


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
    # A trial that ended early pays for the rest of its stall or queue. While its pods drain, slow requests must also
    # still reach the margin that kills them.
    to_s = math.inf if capacity.is_checking_idle or capacity.early_end_s is not None else state.search.hold.to_s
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
    return _describe_miss(state, running, running.length_s, MAX_DEBT_MISSES) or state.capacity.probe_silence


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


def _describe_miss(state: RunState, running: RunningTrial, length_s: float, spare_misses: int) -> str:
    """A hold may have `spare_misses` more than the objective allows in `length_s`. Its credit pays for them."""
    requests = state.capacity.requests
    if not requests.total_misses:
        return state.capacity.load_miss
    allowance_per_s = compute_allowance_per_s(state, running.phase)
    allowed = math.floor(round(allowance_per_s * length_s, 6))
    allowed += spare_misses if running.purpose is TrialPurpose.CONFIRM else 0
    if requests.total_misses > allowed:
        return describe_misses(requests, f"(limit {allowed})")
    # A burst may be the start of an overload, which would fire a gate. Idle pods cause none, and refill slowly.
    is_held_pods = state.is_pod_fill and not state.is_fill_measured
    burst_misses = max(STALL_MISSES, math.ceil(allowance_per_s * _BURST_ALLOWANCE_S))
    if not is_held_pods and requests.has_judged_burst(burst_misses):
        return describe_misses(requests, "in a burst")
    return state.capacity.load_miss


def describe_misses(requests: RequestLog, limit: str) -> str:
    missed = requests.total_misses
    server, log = max(requests.servers.items(), key=lambda entry: entry[1].missed)
    subject = requests.judged.removesuffix("s") if missed == 1 else requests.judged
    within = format_duration(requests.objective.within_s)
    target = server if log.missed == missed else "the API servers"
    text = f"{missed} {subject} to {target} failed or took over {within} {limit}"
    return f"{text}; first error: {log.first_error}" if log.first_error else text


def judge_step(state: RunState, ramp: Ramp, running: RunningTrial) -> SearchTrial:
    """Judge the step that has ended, and give it its credit."""
    assert ramp.rules is not None
    level, to_s = state.search.level, _get_load_end_s(state)
    if math.isinf(to_s):
        to_s = state.stage_since_s
    hold = (min(state.search.hold.from_s, to_s), to_s)
    # The API is busiest while pods are added, so a fill earns credit from its first pod on.
    measured = (min(state.capacity.requests.from_s, to_s), to_s) if state.is_pod_fill else hold
    if state.is_fill_measured:
        # A fast node is full before the hold ends.
        hold, running = measured, replace(running, length_s=to_s - measured[0])
    trial = SearchTrial(running.purpose, level, ramp.levels[level].value, TrialOutcome.GOOD, step=state.step.index)
    trial = add_request_counts(state, trial, measured)
    achieved = _find_achieved(state, ramp.rules.achieved_metric)
    trial = replace(trial, from_s=state.load_since_s or 0.0, held_s=hold[1] - hold[0], achieved=achieved)
    earned_s = measured[1] - measured[0]
    trial = _add_outcome(state, ramp, running, trial, max(earned_s, running.length_s))
    has_load_missed = state.capacity.early_end_s is None and any(_list_load_misses(state, ramp.rules, trial.value))
    if trial.outcome is TrialOutcome.INVALID or has_load_missed or state.capacity.load_miss:
        # These seconds do not show that the level holds, even if a stall lets it resume (I12).
        return replace(trial, credit=compute_credit(state, running.phase, 0.0))
    if trial.is_good and running.purpose is TrialPurpose.CONFIRM:
        # A guard sees the load a little late. That must not cost a hold another step.
        earned_s = max(earned_s, running.length_s)
    return replace(trial, credit=compute_credit(state, running.phase, earned_s, measured))


def _add_outcome(
    state: RunState, ramp: Ramp, running: RunningTrial, trial: SearchTrial, length_s: float
) -> SearchTrial:
    """A margin outranks a miss, and both outrank missing evidence that they caused."""
    assert ramp.rules is not None
    if margin := describe_margin(state):
        signal = LEADER_CHANGES_SIGNAL if state.search.has_leader_changed else state.search.near_signal
        trial = replace(trial, outcome=TrialOutcome.MARGIN, detail=margin, margin_signal=signal)
        return replace(trial, is_transient=_is_margin_transient(state), failed_service=state.search.failed_service)
    if state.is_pod_fill and not trial.has_stall and 2 * count_hold_misses(state, trial) > (trial.total_missed or 0):
        length_s = running.length_s  # The seconds with fewer pods must not hide steady misses with all of them.
    if miss := _describe_miss(state, running, length_s, STALL_MISSES - 1):
        return replace(trial, outcome=TrialOutcome.MISSED, detail=miss, is_transient=trial.has_stall)
    if state.capacity.probe_silence:
        # The load was killed for this, so its own result says nothing about its level.
        return replace(trial, outcome=TrialOutcome.INVALID, detail=state.capacity.probe_silence)
    if miss := next(_list_load_misses(state, ramp.rules, trial.value), ""):
        return replace(trial, outcome=TrialOutcome.MISSED, detail=miss, is_transient=trial.has_stall)
    hold = _get_hold_span(trial)
    gaps = (*list_load_problems(state), *_list_missing_metrics(state, ramp), *list_probe_gaps(state, running, hold))
    if gaps:
        return replace(trial, outcome=TrialOutcome.INVALID, detail=gaps[0])
    return _add_shortfall(state, ramp.rules, trial)


def count_hold_misses(state: RunState, trial: SearchTrial) -> int:
    """Leave out those of the fill or warm-up."""
    return sum(requests.missed for requests in _count_all_servers(state, _get_hold_span(trial)))


def _get_hold_span(trial: SearchTrial) -> Span:
    return trial.to_s - trial.held_s, trial.to_s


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


def _add_shortfall(state: RunState, rules: SearchRules, trial: SearchTrial) -> SearchTrial:
    """Record why a good trial stayed below its level, and whether the cluster was the cause."""
    limits = [limit for limit in rules.limits if limit.is_shortfall]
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
    trial = replace(
        trial, from_s=hold[0], to_s=hold[1], held_s=hold[1] - hold[0], has_stall=log.has_stall, stalls=log.list_stalls()
    )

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
    is_steering = running.purpose is TrialPurpose.RISE
    if held_s < (MIN_STEERING_HELD_SHARE if is_steering else MIN_HELD_SHARE) * running.length_s:
        yield f"the load was held on all nodes for only {held_s:.0f} of {running.length_s:g} s"
    servers = _count_all_servers(state, hold)
    if not servers:
        yield "the latency probe measured no request"
    if len(servers) > 1:
        # A server without any result owes an unknown number of requests, so the others cannot stand in for it (I4).
        servers = [*(requests for requests in servers if not requests.sent), pool_requests(servers)]
    for requests in servers:
        total = requests.sent + requests.unknown
        if not requests.sent or requests.unknown > MAX_UNKNOWN_SHARE * total:
            yield f"the probe measured only {requests.sent} of {total} {log.judged} to {requests.server}"


def _list_load_misses(state: RunState, rules: SearchRules, value: float) -> Iterator[str]:
    yield from _list_exceeded_limits(state, [limit for limit in rules.limits if not limit.is_shortfall], value)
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
