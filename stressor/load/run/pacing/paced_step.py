"""Run one step with paced pods: create the granted Jobs, have their pods judged, and delete them again.

One thread calls `advance`, and only that thread changes the state. Each API request runs in a thread of its own and
answers through the inbox, so that a slow API delays neither a grant nor the report of a miss.
"""

import math
import queue
import threading
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.access.kube.job import Manifest, build_job_name
from stressor.access.kube.model import AdmissionChanged, JobFacts, Kube, KubeRefused, NodeFacts, PodFacts, QuotaConflict
from stressor.access.kube.pod_causes import shorten_sandbox_error
from stressor.access.kube.priority import describe_preemption
from stressor.access.kube.throttling import get_poll_delay_s
from stressor.access.ssh.dialer import NO_THREAD
from stressor.base import wire
from stressor.base.common.clock import Clock
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.errors import KubeError
from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.parts import format_result_source
from stressor.engine.controller.rate_limit import GRANT_LIFETIME_S
from stressor.load.run.load_creation import PacedOrder, is_final_refusal
from stressor.load.run.pod_monitor import describe_unmarked_pod
from stressor.measure.workloads.base import pod_fill
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.base.paced_pods import (
    PACED_TOPIC,
    SANDBOX_FAILURE,
    NodeOutcome,
    PodPacing,
    StepFault,
    find_obstacle,
)
from stressor.measure.workloads.base.pod_ledger import PacedJob, PodLedger
from stressor.safety.guard.script import is_pod_uid

API_DEADLINE_S = 5.0
NODE_CHECK_PERIOD_S = 10.0
"""As for a memory ramp. A node stays unready for much longer than this."""
CREATE_ATTEMPTS = DELETE_ATTEMPTS = 3
DELETE_RETRY_S = 2.0
MIN_GRANT_LEFT_S = 0.2
"""A Job is created only while its grant lasts (I2), and its thread must start first."""
MAX_DELETIONS_IN_FLIGHT = 4
"""Through a distant proxy, one at a time falls behind a drain. Many would burden an etcd that has just been slow."""
_GRANT_EXPIRED = "a Job's grant expired before stressor could send it; its machine is too busy"
_QUOTA_CONFLICT = "the API server could not update the namespace's quota for a new Job"

ThreadStarter = Callable[[Callable[[], None], str], bool]


@dataclass(frozen=True, slots=True)
class PacerContext:
    """What all paced steps of a run share. The first stop sets `halted` permanently (I3)."""

    plan: Plan
    clock: Clock
    events: EventQueue
    kube: Kube
    hostname: Callable[[str], str]
    record_fact: FactRecorder
    halted: threading.Event
    start_thread: ThreadStarter
    report_half_filled: Callable[[Step, float], None] = lambda step, took_s: None
    """Called once in a fill, with the time that its first half took. It must not block."""
    report_ended_pod: Callable[[str, str], None] = lambda node, uid: None
    """Called for each pod of a soak's churn."""


@dataclass
class PacedStep:
    """Sends LoadMissed as soon as a miss is known, and LoadFinished for each node once the API shows no pod running.

    `ready_nodes` are the Nodes that must stay ready. `add_grant`, `add_list`, `add_watched_pod` and `add_problem` may
    be called from any thread.
    """

    context: PacerContext
    ledger: PodLedger
    pacing: PodPacing
    build_manifest: Callable[[PacedOrder], Manifest]
    ready_nodes: frozenset[str] = frozenset()
    is_closed: bool = field(default=False, init=False)
    """No further Job is created, and the verdict is final."""
    is_done: bool = field(default=False, init=False)
    _inbox: queue.SimpleQueue[Callable[[], None]] = field(default_factory=queue.SimpleQueue, init=False)
    _withdrawn: threading.Event = field(default_factory=threading.Event, init=False)
    _fault: StepFault | None = field(default=None, init=False)
    _metrics_at_fault: dict[str, Mapping[str, float]] = field(default_factory=dict, init=False)
    _requests: Counter[str] = field(default_factory=Counter, init=False)
    _stored: dict[str, JobFacts] = field(default_factory=dict, init=False)
    _failed_deletions: Counter[str] = field(default_factory=Counter, init=False)
    _delete_after_s: float = field(default=0.0, init=False)
    _next_node_check_s: float = field(default=0.0, init=False)
    _has_reported_no_pods: bool = field(default=False, init=False)
    _is_half_filled: bool = field(default=False, init=False)
    _has_read_events: bool = field(default=False, init=False)
    _has_finished: bool = field(default=False, init=False)
    _kept_grants: list[tuple[int, float]] = field(default_factory=list, init=False)
    _unmarked_uids: set[str] = field(default_factory=set, init=False)

    def add_grant(self, grant: fx.GrantRequests) -> None:
        if grant.count:
            self._inbox.put(partial(self._use_grant, grant))
        else:
            # This takes effect at once, even for a request whose thread has already been started.
            self._withdrawn.set()

    def add_list(self, at_s: float, pods: Sequence[PodFacts]) -> None:
        self._inbox.put(partial(self.ledger.add_list, at_s, pods))

    def add_watched_pod(self, at_s: float, pod: PodFacts) -> None:
        self._inbox.put(partial(self._record_watched_pod, at_s, pod))

    def add_problem(self, problem: str) -> None:
        """End the step without a measurement."""
        self._inbox.put(partial(self._close, StepFault(Verdict.UNKNOWN, problem)))

    def advance(self) -> None:
        # Read the clock first, so that no pod is judged late while the news of its start waits in the inbox.
        at_s = self.context.clock.now_s()
        while not self._inbox.empty():
            self._inbox.get()()
        if self._is_barred():
            self._close(StepFault(Verdict.UNKNOWN, "its load was ended early"))
        if not self.is_closed:
            self._use_kept_grants(at_s)
        if not self.is_closed:
            self._judge_pods(at_s)
        elif self._is_draining() and not self.context.halted.is_set():
            self._advance_drain(at_s)
        self.ledger.close_jobs(at_s)
        if self.is_closed and not self._requests["create"]:
            self._report_nodes_without_jobs()
        if self.context.halted.is_set():
            # The stop path suspends the Jobs. They stay, because they show whether a node ever had a pod.
            self.is_done = self._has_reported_no_pods
            return
        deletable = self._list_deletable_jobs()
        if deletable and not self._requests["delete"] and at_s >= self._delete_after_s:
            for first in range(min(len(deletable), MAX_DELETIONS_IN_FLIGHT)):
                share = deletable[first::MAX_DELETIONS_IN_FLIGHT]
                self._send("delete", partial(self._delete_jobs, share))
        if self.is_closed and not self._has_finished:
            self._finish_when_drained()
        self.is_done = self._has_finished and not deletable

    def _is_barred(self) -> bool:
        return self.context.halted.is_set() or self._withdrawn.is_set()

    def _send(self, name: str, request: Callable[[], None]) -> bool:
        """Run `request` in a thread. It counts as pending until its answers have been taken from the inbox."""

        def run_request() -> None:
            try:
                request()
            finally:
                self._inbox.put(partial(self._requests.subtract, (name,)))

        self._requests[name] += 1
        if self.context.start_thread(run_request, f"pods-{name}"):
            return True
        self._requests[name] -= 1
        self._close(StepFault(Verdict.UNKNOWN, NO_THREAD))
        return False

    # --- creating

    def _use_grant(self, grant: fx.GrantRequests) -> None:
        ledger = self.ledger
        if ledger.began_s is None:
            ledger.began_s = grant.until_s - GRANT_LIFETIME_S
        first = ledger.granted
        ledger.granted += grant.count
        for number in range(first, min(ledger.granted, ledger.schedule.grants)):
            if not self.is_closed:
                self._order_job(number, grant.until_s)

    def _use_kept_grants(self, at_s: float) -> None:
        """Replace a started pod at once. Waiting for the next grant would lower the rate that the fill measures."""
        kept, self._kept_grants = self._kept_grants, []
        for number, until_s in kept:
            if not self.is_closed and until_s - at_s >= MIN_GRANT_LEFT_S:
                self._order_job(number, until_s)

    def _order_job(self, number: int, until_s: float) -> None:
        ledger, at_s = self.ledger, self.context.clock.now_s()
        node, size = ledger.schedule.get_node(number), ledger.schedule.count_job_pods(number)
        if ledger.schedule.is_fill and not pod_fill.is_job_wanted(ledger, node):
            if ledger.schedule.is_timed:
                self._kept_grants.append((number, until_s))
            return
        if reason := self.pacing.find_hold_back_reason(ledger, node, size, at_s):
            ledger.held_back.setdefault(node, reason)
            return
        # The controller derives the same start deadline from the grant (`controller.pod_grants`).
        start_by_s = until_s + ledger.schedule.start_within_s
        run_s = self.pacing.compute_run_s(ledger, node, at_s)
        end_by_s = self.pacing.compute_end_by_s(ledger, node, at_s)
        step, hostname = ledger.step, self.context.hostname(node)
        name = build_job_name(self.context.plan.run, step.index, hostname, step.part, number=number)
        job = PacedJob(name, node, size, at_s, end_by_s)
        order = PacedOrder(number, node, size, run_s, start_by_s, end_by_s)
        if ledger.schedule.requests_by_node is not None:
            job.position = ledger.find_open_position(node)
            order = replace(order, requests=ledger.schedule.requests_by_node[node][job.position])
        ledger.add_job(job)
        if not self._send("create", partial(self._create_job, job, order, until_s)):
            self._forget_job(job, _GRANT_EXPIRED)

    def _create_job(self, job: PacedJob, order: PacedOrder, until_s: float) -> None:
        """Runs in a request's thread. Creation is idempotent, so it is repeated while the grant lasts.

        Under this much churn, the API server sometimes loses the race to update the namespace's quota. That quota is
        the run's own, so a Job that loses every time is left out, and is no miss.
        """
        context = self.context
        first_error: KubeError | None = None
        left_out_reason = _GRANT_EXPIRED
        for _ in range(CREATE_ATTEMPTS):
            try:
                manifest = self.build_manifest(order)
                # Check last, because this thread may have been suspended since the grant (I2, I3).
                if self._is_barred() or context.clock.now_s() >= until_s:
                    break
                stored = context.kube.create_job(manifest, deadline_s=API_DEADLINE_S)
            except AdmissionChanged as error:
                # The Job exists, and its deadlines or marks cannot be relied on.
                context.events.put(ev.StopRequested(context.clock.now_s(), StopReason.START_FAILED, str(error)))
                first_error = error
                break
            except QuotaConflict:
                left_out_reason = _QUOTA_CONFLICT
            except KubeError as error:
                # Only the first answer can show that the Job does not exist, so a refusal is not repeated.
                first_error = first_error or error
                if is_refused(error):
                    break
            else:
                self._inbox.put(partial(self._record_stored_job, job, stored))
                return
        if first_error is None:
            self._inbox.put(partial(self._forget_job, job, left_out_reason))
        else:
            self._inbox.put(partial(self._handle_failed_creation, job, first_error))

    def _record_stored_job(self, job: PacedJob, stored: JobFacts) -> None:
        self._stored[job.name] = stored

    def _forget_job(self, job: PacedJob, reason: str) -> None:
        """Remove a Job that certainly does not exist."""
        self.ledger.held_back.setdefault(job.node, reason)
        self.ledger.remove_job(job)

    def _handle_failed_creation(self, job: PacedJob, error: KubeError) -> None:
        self._close(StepFault(Verdict.UNKNOWN, f"a Job for {job.node} could not be created: {error}"))
        if is_refused(error):
            self.ledger.remove_job(job)

    def _report_nodes_without_jobs(self) -> None:
        """The controller expects a pod wherever it granted one, and would leave such a node unproven (I5)."""
        if self._has_reported_no_pods:
            return
        self._has_reported_no_pods = True
        step, nodes_with_jobs = self.ledger.step, {job.node for job in self.ledger.jobs.values()}
        # The idle pods of a soak may be planned for only some of its nodes.
        whole = next((other for other in self.context.plan.steps if other.index == step.index and step.part), step)
        for node in whole.nodes:
            if node not in nodes_with_jobs:
                self.context.events.put(
                    ev.PodsChecked(self.context.clock.now_s(), step.index, node, ev.PodFinding.NO_POD)
                )

    # --- judging

    def _record_watched_pod(self, at_s: float, pod: PodFacts) -> None:
        if self.ledger.add_pod(at_s, pod) is None or not pod.can_evade_guard or pod.uid in self._unmarked_uids:
            return
        # No list may ever show this pod, because its Job is deleted soon.
        self._unmarked_uids.add(pod.uid)
        node, uids = self.ledger.jobs[pod.job].node, (pod.uid,) if is_pod_uid(pod.uid) else ()
        finding, detail = ev.PodFinding.UNMARKED, describe_unmarked_pod(pod)
        self.context.events.put(ev.PodsChecked(at_s, self.ledger.step.index, node, finding, uids, detail))

    def _judge_pods(self, at_s: float) -> None:
        ledger = self.ledger
        for job in self.pacing.list_stuck_jobs(ledger, at_s):
            job.abandon()
        if ledger.began_s is not None and not self._is_half_filled and pod_fill.is_half_filled(ledger):
            self._is_half_filled = True
            self.context.report_half_filled(ledger.step, at_s - ledger.began_s)
        if fault := _find_preemption(ledger) or self.pacing.find_fault(ledger, at_s):
            self._close(fault)
        elif ledger.schedule.is_fill and ledger.filled_s is None and pod_fill.is_fill_done(ledger, at_s):
            pod_fill.end_fill(ledger, at_s)
            self._begin_hold(at_s)
        elif self.pacing.is_complete(ledger, at_s):
            self._close(None)
        elif self.pacing.needs_node_checks:
            # One check falls on the end of the hold, and is repeated every second if it fails.
            self._check_nodes(at_s, next_by_s=ledger.hold_end_s if at_s < ledger.hold_end_s else at_s + 1.0)

    def _begin_hold(self, at_s: float) -> None:
        self._next_node_check_s = min(self._next_node_check_s, self.ledger.hold_end_s)
        self.context.events.put(ev.PodsFilled(at_s, self.ledger.step.index))

    def _check_nodes(self, at_s: float, next_by_s: float = math.inf) -> None:
        if at_s >= self._next_node_check_s and not self._requests["nodes"]:
            self._next_node_check_s = min(at_s + NODE_CHECK_PERIOD_S, next_by_s)
            self._send("nodes", partial(self._list_nodes, at_s))

    def _list_nodes(self, requested_s: float) -> None:
        """Runs in a request's thread. Without an answer, the kind's rules find that the last check is too old."""
        try:
            nodes = self.context.kube.list_nodes(deadline_s=API_DEADLINE_S)
        except KubeError:
            return
        self._inbox.put(partial(self._record_nodes, requested_s, nodes))

    def _record_nodes(self, requested_s: float, nodes: Sequence[NodeFacts]) -> None:
        self.ledger.nodes_listed_s = requested_s
        self.ledger.unready_nodes = sorted(self.ready_nodes - {node.name for node in nodes if node.ready})

    def _close(self, fault: StepFault | None) -> None:
        if self.is_closed:
            return
        self.is_closed = True
        if fault is None:
            return
        if self.ledger.schedule.is_fill:
            # A search chooses its next level below the count that the fill reached.
            for node in self.ledger.step.nodes:
                self._metrics_at_fault[node] = self.pacing.build_metrics(self.ledger, node)
        self._report_fault(fault)

    def _report_fault(self, fault: StepFault) -> None:
        self._fault = fault
        if fault.job is not None:
            fault.job.abandon()
        if fault.verdict is Verdict.FAIL:
            at_s = self.context.clock.now_s()
            self.context.events.put(ev.LoadMissed(at_s, self.ledger.step.index, fault.detail, fault.is_margin))

    # --- deleting

    def _is_draining(self) -> bool:
        """After a margin, the pods of a fill must go at once instead."""
        has_margin = self._fault is not None and self._fault.is_margin
        return self.is_closed and self.ledger.schedule.is_fill and not has_margin

    def _advance_drain(self, at_s: float) -> None:
        # A fault may be the first sign of overload, so its drain is never faster than the fill was.
        keeps_fill_pace = self.pacing.drains_at_fill_pace or self._fault is not None
        pod_fill.release_due_jobs(self.ledger, at_s, keeps_fill_pace=keeps_fill_pace)
        if self._fault is None or not self.ledger.open_jobs:
            return
        # A miss can be the first sign of a failing node, which must not keep its pods for a whole drain.
        if margin := pod_fill.find_node_margin(self.ledger):
            self._report_fault(margin)
        else:
            self._check_nodes(at_s)

    def _list_deletable_jobs(self) -> list[JobFacts]:
        """Return the Jobs that have ended or were given up, and all of them after a fault, unless they are drained."""
        deletable = []
        open_names = {job.name for job in self.ledger.open_jobs}
        for name, stored in self._stored.items():
            job = self.ledger.jobs[name]
            # Until a list has shown that the node's pods kept their marks, its Jobs are the only evidence (I5).
            if job.node not in self.ledger.listed_nodes or self._failed_deletions[name] >= DELETE_ATTEMPTS:
                continue
            if self._is_draining():
                is_unwanted = job.released_s is not None or not job.has_started
            else:
                is_unwanted = self._fault is not None
            if is_unwanted or job.is_abandoned or name not in open_names:
                deletable.append(stored)
        # The newest go first, because their pods are still queued.
        return deletable[::-1]

    def _delete_jobs(self, jobs: Sequence[JobFacts]) -> None:
        """Runs in a request's thread. A Job that stays ends by its deadlines, and the run's cleanup removes it."""
        for job in jobs:
            if self.context.halted.is_set():
                return
            try:
                self.context.kube.delete_job(job, deadline_s=API_DEADLINE_S)
            except KubeError as error:
                self._inbox.put(partial(self._record_failed_deletion, job.name, get_poll_delay_s(error)))
                return
            self._inbox.put(partial(self._record_deletion, job.name, self.context.clock.now_s()))

    def _record_deletion(self, name: str, at_s: float) -> None:
        self.ledger.jobs[name].deleted_s = at_s
        del self._stored[name]

    def _record_failed_deletion(self, name: str, requested_wait_s: float) -> None:
        self._failed_deletions[name] += 1
        retry_at_s = self.context.clock.now_s() + max(DELETE_RETRY_S, requested_wait_s)
        self._delete_after_s = max(self._delete_after_s, retry_at_s)

    # --- reporting

    def _finish_when_drained(self) -> None:
        if not self._has_read_events and any(job.is_abandoned for job in self.ledger.jobs.values()):
            self._has_read_events = True
            self._send("events", self._list_sandbox_errors)
        if self.ledger.open_jobs or self._requests["create"] or self._requests["events"]:
            return
        self._has_finished = True
        index = self.ledger.step.index
        for node in self.ledger.step.nodes:
            self.context.record_fact(index, PACED_TOPIC, wire.to_dict(self._build_outcome(node)))
            result = replace(self._build_result(node), node=format_result_source(node, self.ledger.step.part))
            self.context.events.put(ev.LoadFinished(self.context.clock.now_s(), index, result))

    def _list_sandbox_errors(self) -> None:
        """Runs in a request's thread. The permission is optional: without events, a limit merely has no reason."""
        try:
            events = self.context.kube.list_events(
                self.context.plan.namespace, SANDBOX_FAILURE, deadline_s=API_DEADLINE_S
            )
        except KubeError:
            return
        messages = {event.name: shorten_sandbox_error(event.message) for event in events}
        self._inbox.put(partial(self.ledger.sandbox_errors.update, messages))

    def _build_outcome(self, node: str) -> NodeOutcome:
        ledger = self.ledger
        pods, shortfall = self.pacing.count_pods(ledger, node), ledger.held_back.get(node, "")
        obstacles = [find_obstacle(ledger, job) for job in ledger.iter_node_jobs(node) if job.is_abandoned]
        metrics = self._build_result(node).metrics if ledger.schedule.is_timed else {}
        if not obstacles:
            return NodeOutcome(node, pods, shortfall, metrics=metrics)
        obstacle = max(obstacles, key=lambda candidate: bool(candidate.reason))
        shortfall = shortfall or "a pod did not start in time"
        return NodeOutcome(node, pods, shortfall, obstacle.component, obstacle.reason, obstacle.is_node_full, metrics)

    def _build_result(self, node: str) -> LoadResult:
        ledger, fault = self.ledger, self._fault
        if fault is not None:
            # The rate of a step that was cut short says nothing about its level, so only a fill has metrics.
            return LoadResult(node, fault.verdict, self._metrics_at_fault.get(node, {}), (fault.detail,))
        if not self.pacing.count_pods(ledger, node):
            return LoadResult(
                node, Verdict.UNKNOWN, {}, (f"it got no pod: {ledger.held_back.get(node, 'none was due')}",)
            )
        return LoadResult(node, Verdict.PASS, self.pacing.build_metrics(ledger, node))


def _find_preemption(ledger: PodLedger) -> StepFault | None:
    """A pod that gave way to another (I13) is lost, but is no miss. The drain still looks for harm to the nodes."""
    for job in ledger.open_jobs:
        if job.is_preempted:
            return StepFault(Verdict.UNKNOWN, describe_preemption(job.node))
    return None


def is_refused(error: KubeError) -> bool:
    return isinstance(error, KubeRefused) and is_final_refusal(error)


@dataclass
class HeldStep(PacedStep):
    """Holds the idle pods of a soak's stage, from their fill until the step's other load has ended.

    The controller ends the hold by withdrawing its grants. The pods are then deleted in turn.
    """

    @property
    def is_holding(self) -> bool:
        return self.ledger.filled_s is not None and not self.is_closed

    def _begin_hold(self, at_s: float) -> None:
        """A stage with too few pods could not pass (I12), so it gets no other load."""
        ledger = self.ledger
        # A need has no pod to spare.
        share = MIN_DELIVERED_RATIO if ledger.schedule.requests_by_node is None else 1.0
        for node in ledger.step.nodes:
            ready, planned = self.pacing.count_pods(ledger, node), pod_fill.count_wanted_pods(ledger, node)
            if ready < share * planned:
                detail = f"{node} started only {ready} of {planned} pods (limit {share:.0%})"
                # Without a stuck pod, the node may only be slow, or stressor may have been.
                verdict = Verdict.FAIL if pod_fill.is_node_stuck(ledger, node) else Verdict.UNKNOWN
                self._close(
                    StepFault(verdict, f"{detail}: {ledger.held_back.get(node, 'a pod was not ready in time')}")
                )
                return
        super()._begin_hold(at_s)

    def _close(self, fault: StepFault | None) -> None:
        is_hold_over = self.is_holding and self._withdrawn.is_set() and not self.context.halted.is_set()
        super()._close(None if is_hold_over else fault)

    def _report_nodes_without_jobs(self) -> None:
        if self.ledger.filled_s is None:
            super()._report_nodes_without_jobs()
        # After the fill, even a node without idle pods may have the step's own pod (I5).
        self._has_reported_no_pods = True
