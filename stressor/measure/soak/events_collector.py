"""Poll for a soak's events at its start, at least every five minutes and at its end.

Each poll runs in a thread and writes one journal record, so a stopped or killed run keeps what it has collected.
"""

import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.access.kube.model import Kube, NodeFacts
from stressor.access.ssh.base import Remote
from stressor.base import wire
from stressor.base.common.clock import Clock
from stressor.base.common.need import holds_need
from stressor.base.model.hosts import Host, Role
from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.silence import list_current_gaps
from stressor.engine.controller.state import LOAD_STAGES, RunState, Stage
from stressor.measure.soak import events_model as model
from stressor.measure.soak.events_api import ApiPoller
from stressor.measure.soak.events_hosts import HostPoller, is_control_plane_or_etcd
from stressor.measure.soak.kernel_limits import READS_KERNEL_LIMITS
from stressor.measure.soak.light_load import sum_node_sizes
from stressor.measure.soak.node_state import NodeRecorder, compute_poll_period_s
from stressor.measure.soak.parts import get_spec
from stressor.measure.workloads.base.collector_threads import start_collector
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.base.leftovers import MAX_SEARCHED_NODES

MAX_EVENTS_PER_CAUSE = 50
"""Per step, cause, scope and tested host, so that a flood of harmless events never displaces one that counts."""
FINAL_ATTEMPTS, RETRY_DELAY_S = 3, 2.0
"""No later poll covers the last one, so it is retried."""
MAX_TURN_S = 5.0
"""Between the logins of one poll: the time that a pod may take to start."""
FIRST_LIMITS_AFTER_S = 120.0
"""Of the hold, or half of a shorter one. A closed connection stays in the conntrack table for this long."""


@dataclass(slots=True)
class _PollRunner:
    """Runs the polls of one source, one at a time, and records them."""

    poll: Callable[[Callable[[], bool]], model.Poll]
    record: Callable[[Mapping[str, object]], None]
    period_s: float
    due_s: float = field(default=-math.inf, init=False)
    lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _counts: Counter[tuple[model.Cause, model.HostScope, str]] = field(default_factory=Counter, init=False)

    def start_poll(self, is_cancelled: Callable[[], bool], attempts: int = 1) -> None:
        start_collector(partial(self._run_poll, is_cancelled, attempts), "soak-events")

    def _run_poll(self, is_cancelled: Callable[[], bool], attempts: int) -> None:
        with self.lock:
            for attempt in range(attempts):
                if attempt:
                    time.sleep(RETRY_DELAY_S)
                if is_cancelled():
                    return
                poll = self.poll(is_cancelled)
                self.record(wire.to_dict(self._limit_events(poll)))
                if not poll.pending:
                    return

    def _limit_events(self, poll: model.Poll) -> model.Poll:
        events = []
        for event in sorted(poll.events, key=lambda event: event.at_s):
            # Bystanders are polled as tested hosts, and must not use up the limit of the others.
            host = event.host if event.scope is model.HostScope.TESTED else ""
            self._counts[event.cause, event.scope, host] += 1
            if self._counts[event.cause, event.scope, host] <= MAX_EVENTS_PER_CAUSE:
                events.append(event)
        return replace(poll, events=tuple(events), omitted=len(poll.events) - len(events))


@dataclass(slots=True)
class _StepPolls:
    api: _PollRunner
    hosts: _PollRunner
    nodes: NodeRecorder
    reads_limits: bool
    limits_due_s: float | None = None


@dataclass(slots=True)
class SoakEventCollector:
    """An observer of the controller that never blocks. `hostnames` maps inventory names to hostname labels."""

    hosts: Mapping[str, Host]
    hostnames: Mapping[str, str]
    kube: Kube
    connect: Callable[[Host], Remote]
    clock: Clock
    record_fact: FactRecorder
    soak_kinds: frozenset[str]
    _polls: _StepPolls | None = field(default=None, init=False)
    _stopped: threading.Event = field(default_factory=threading.Event, init=False)
    _has_load_ended: threading.Event = field(default_factory=threading.Event, init=False)
    _ended_uids: dict[str, set[str]] = field(default_factory=dict, init=False)

    def add_ended_pod(self, node: str, uid: str) -> None:
        """Whatever a pod of the churn still has on its node is a leftover from now on."""
        self._ended_uids.setdefault(node, set()).add(uid)

    def observe_event(self, state: RunState, event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        if self._polls is not None and self._polls.reads_limits:
            _schedule_limits(self._polls, state, event.at_s)
        if state.stop is not None or state.stage not in LOAD_STAGES:
            self._has_load_ended.set()
        if state.stop is not None:
            # From here on, polls start no login or request that could compete with the kill.
            self._stopped.set()
            self._poll_after_stop(state, state.stop.reason)
        elif state.stage in LOAD_STAGES and state.step.kind in self.soak_kinds:
            self._polls = self._polls or self._prepare_polls(state.step, state.plan.guarded, event.at_s)
            self._poll_if_due(self._polls, event.at_s)
        elif self._polls is not None and not _is_waiting_for_host(state, event.at_s):
            for runner in (self._polls.api, self._polls.hosts):
                runner.start_poll(self._stopped.is_set, FINAL_ATTEMPTS)
            self._polls = None

    def _poll_if_due(self, polls: _StepPolls, at_s: float) -> None:
        for runner in (polls.api, polls.hosts):
            if at_s < runner.due_s:
                continue
            runner.due_s = at_s + runner.period_s
            if not runner.lock.locked():
                runner.start_poll(self._stopped.is_set)

    def _poll_after_stop(self, state: RunState, reason: StopReason) -> None:
        """Poll once more when the load is proven dead. The run does not wait for the answer."""
        if self._polls is None or state.stage is not Stage.CLEANING or state.list_unproven(state.plan.guarded):
            return
        if reason in (StopReason.THRESHOLD, StopReason.STALE):
            # A restart or an OOM kill may have fired the gate. The API is left alone, because etcd may be struggling.
            self._polls.hosts.start_poll(lambda: False)
        elif reason is StopReason.OPERATOR:
            # The hosts are left alone, because `stressor abort` may still be logging in to them.
            self._polls.api.start_poll(lambda: False)
        self._polls = None

    def _prepare_polls(self, step: Step, guarded: tuple[str, ...], at_s: float) -> _StepPolls:
        record = partial(self.record_fact, step.index)

        def record_sizes(nodes: Mapping[str, NodeFacts]) -> None:
            record(model.SIZES_TOPIC, sum_node_sizes(nodes, step.nodes))

        tested = self._list_tested_hosts(step)
        unloaded, reads_limits = sorted(set(guarded) - tested), step.has_fill or holds_need(step.params)
        record(
            model.HOSTS_TOPIC, {"unloaded": unloaded, "reads_node_programs": True, READS_KERNEL_LIMITS: reads_limits}
        )
        hosts_by_label = {label: name for name, label in self.hostnames.items()}
        api = ApiPoller(self.kube, self.clock, at_s, tested, hosts_by_label, record_sizes)
        ending = [part for part in step.parts if get_spec(part).has_ending_pods]
        churn_nodes = {node for part in ending for node in part.nodes[:MAX_SEARCHED_NODES]}
        control_plane = frozenset(
            name for name, host in self.hosts.items() if host.roles & {Role.CONTROL_PLANE, Role.ETCD}
        )
        nodes = NodeRecorder(frozenset(step.nodes), frozenset(churn_nodes), control_plane, record, self._ended_uids)
        polled = [self.hosts[name] for name in guarded if name in tested]
        host_period_s = compute_poll_period_s(step.hold_s, len(polled), has_churn=bool(churn_nodes))
        # A need times every pod start. Logins to all hosts at once delay one, where nodes share a hypervisor's cores.
        turn_s = min(MAX_TURN_S, host_period_s / 2 / len(polled)) if holds_need(step.params) else 0.0
        has_ended = self._has_load_ended = threading.Event()
        hosts = HostPoller(polled, self.connect, self.clock, at_s, nodes, lambda count: has_ended.wait(count * turn_s))
        return _StepPolls(
            api=_PollRunner(api.poll, partial(record, model.API_POLL_TOPIC), model.POLL_PERIOD_S),
            hosts=_PollRunner(hosts.poll, partial(record, model.HOST_POLL_TOPIC), host_period_s),
            nodes=nodes,
            reads_limits=reads_limits,
        )

    def _list_tested_hosts(self, step: Step) -> frozenset[str]:
        names = set(step.nodes)
        for part in step.parts:
            names.update(part.nodes)
        for host in self.hosts.values():
            if is_control_plane_or_etcd(host):
                names.add(host.name)
        return frozenset(names)


def _schedule_limits(polls: _StepPolls, state: RunState, at_s: float) -> None:
    """Have the kernel limits read while the pods are held, and at most every five minutes (I10)."""
    if state.stop is not None or state.stage is not Stage.LOADING or state.is_draining:
        # A node without its pods would seem to have room to spare.
        polls.nodes.limits_due = set()
    elif polls.limits_due_s is None:
        polls.limits_due_s = at_s + state.step.warm_up_s + min(FIRST_LIMITS_AFTER_S, state.step.hold_s / 2)
    elif at_s >= polls.limits_due_s and not polls.hosts.lock.locked():
        polls.limits_due_s = at_s + model.POLL_PERIOD_S
        polls.nodes.limits_due = set(state.step.nodes)
        # The next regular poll may come after the hold.
        polls.hosts.due_s = at_s


def _is_waiting_for_host(state: RunState, at_s: float) -> bool:
    """A tolerated gap can outlast all attempts of the last poll, so that poll waits, at most until the cleanup."""
    if state.plan.tolerate_silence_s is None or state.stage is Stage.CLEANING:
        return False
    return bool(list_current_gaps(state, at_s))
