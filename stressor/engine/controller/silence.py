"""The rules of `--tolerate-silence`: gaps in a guard's answers, and the stale signals that a gap explains."""

import math
from collections.abc import Iterable
from dataclasses import replace

from stressor.base.model.plans import Plan
from stressor.base.model.signals import Breach, GateAction
from stressor.engine.controller.effects import RecordSilence as Gap
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.thresholds import GateMonitor, GateState, detect_breach, evaluate_gate, get_last_valid_s
from stressor.engine.controller.traits import TraitsByKind

MISSED_HEARTBEAT_S = 1.7
"""A guard answers every second. When a network cut makes a signal stale, its guard has been silent for 2 s or more."""
SCRAPE_TIMEOUT_S = 1.0
RECONNECT_S = 2.0
"""A guard may answer again this long before the scraper has a new connection to its host."""
MEMBER_SIGNAL = "etcd_db_size_bytes"
"""Only the tested cluster's etcd members report this. Bystanders also report ANY_ETCD_SIGNAL."""
ANY_ETCD_SIGNAL = "etcd_has_leader"


def record_ack(state: RunState, host: str, at_s: float) -> tuple[RunState, tuple[Gap, ...]]:
    """Store a guard's answer, and return the gap that it ends, if any."""
    limit_s = state.plan.tolerate_silence_s
    from_s = state.last_ack_s.get(host, at_s)
    answered = state.with_changes(last_ack_s=state.last_ack_s.with_value(host, at_s))
    if limit_s is None or state.stage is Stage.ARMING or at_s - from_s <= MISSED_HEARTBEAT_S:
        return answered, ()
    if at_s - from_s > limit_s:
        # After a stall, an answer can precede the tick. It must not hide the silence from that tick.
        return state, ()
    gap = Gap(host, from_s, at_s)
    return answered.with_changes(last_gaps=state.last_gaps.with_value(host, gap)), (gap,)


def list_current_gaps(state: RunState, at_s: float) -> list[Gap]:
    """Return the gaps that are open (`to_s` is infinite), have just ended, or await a stopping gate's next sample."""
    unsampled_hosts = set()
    for monitor in state.monitors:
        gap = state.last_gaps.get(monitor.source)
        if gap is not None and monitor.gate.action is GateAction.STOP and get_last_valid_s(monitor) < gap.to_s:
            unsampled_hosts.add(gap.host)
    gaps = _list_gaps(state, at_s)
    return [gap for gap in gaps if is_recent(gap, at_s) or gap.host in unsampled_hosts]


def is_recent(gap: Gap, at_s: float) -> bool:
    return at_s <= gap.to_s + RECONNECT_S


def detect_breaches(state: RunState, monitors: Iterable[GateMonitor], at_s: float) -> list[Breach]:
    """Return the breaches of `monitors`, without the stale signals that are tolerated."""
    breached = [(monitor, breach) for monitor in monitors if (breach := detect_breach(monitor, at_s))]
    if not breached or state.plan.tolerate_silence_s is None:
        return [breach for _, breach in breached]
    gaps, unobserved = _list_gaps(state, at_s), _find_unobserved_hosts(state, at_s)
    breaches = []
    for monitor, breach in breached:
        is_explained = breach.stale and any(_is_explained_by(gap, monitor, at_s) for gap in gaps)
        if not is_explained or not _has_observed_majority(state.plan, monitor.source, unobserved):
            breaches.append(breach)
        elif measured := detect_breach(monitor, get_last_valid_s(monitor)):
            # A delayed sample can be both stale and over the limit. A measured breach is never tolerated.
            breaches.append(replace(measured, at_s=at_s))
    return breaches


def suggest_option(plan: Plan, traits: TraitsByKind) -> str:
    """Return the advice that ends the message of a stop for silence. Only a run of soaks gets any."""
    if plan.tolerate_silence_s is not None:
        return "; find the cause, or raise --tolerate-silence (at most 20s)"
    if all(traits[step.kind].is_soak for step in plan.steps):
        return "; a soak without disk or etcd load can allow up to 20s with --tolerate-silence"
    return ""


def explain_stale_stop(state: RunState, source: str, at_s: float) -> str:
    """Return why the option did not cover a stale signal, to end the stop's message."""
    if state.plan.tolerate_silence_s is None:
        return ""
    if not _has_observed_majority(state.plan, source, _find_unobserved_hosts(state, at_s)):
        return "; --tolerate-silence applies only while a majority of etcd's members answer: check them and the network"
    return "; --tolerate-silence applies only while the host's guard is silent too: check the server"


def _list_gaps(state: RunState, at_s: float) -> list[Gap]:
    silent_hosts = state.list_silent_hosts(at_s - MISSED_HEARTBEAT_S)
    open_gaps = [Gap(host, state.last_ack_s.get(host, 0.0), math.inf) for host in silent_hosts]
    return [*open_gaps, *state.last_gaps.iterate_values()]


def _is_explained_by(gap: Gap, monitor: GateMonitor, at_s: float) -> bool:
    if gap.host != monitor.source or monitor.last_good_s is None:
        return False
    # A signal that ended before the gap has another cause. This also keeps a series of gaps from hiding a dead server.
    has_ended_in_gap = gap.from_s - monitor.period_s - SCRAPE_TIMEOUT_S <= monitor.last_good_s < gap.to_s
    return has_ended_in_gap and at_s <= gap.to_s + monitor.period_s + RECONNECT_S


def _find_unobserved_hosts(state: RunState, at_s: float) -> set[str]:
    hosts = set(state.list_silent_hosts(at_s - MISSED_HEARTBEAT_S))
    for monitor in state.monitors:
        if monitor.gate.action is GateAction.STOP and evaluate_gate(monitor, at_s) is GateState.STALE:
            hosts.add(monitor.source)
    return hosts


def _has_observed_majority(plan: Plan, source: str, unobserved: set[str]) -> bool:
    """An overloaded member also falls silent, so load may continue only while the gates still watch a quorum."""
    members = set(plan.sources.get(MEMBER_SIGNAL, ()))
    bystanders = set(plan.sources.get(ANY_ETCD_SIGNAL, ())) - members
    groups = (members, bystanders) if source in bystanders else (members,)
    return all(len(group - unobserved) > len(group) // 2 for group in groups if group)
