"""Report to the controller why Jobs have no running pod, and whether stored pods kept their marks.

Pod status comes from the caller's pod list. Jobs and events are listed only while a Job has no pod at all, so a healthy
start costs no further request (I10).
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from http import HTTPStatus

from stressor.common.clock import Clock
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.pod_start import list_awaited_nodes
from stressor.core.state import RunState
from stressor.engine import pod_causes
from stressor.engine.looks import RunObserver
from stressor.engine.loop import EventQueue
from stressor.engine.pod_checks import PodChecker
from stressor.errors import KubeError
from stressor.kube.base import JobFacts, Kube, KubeRefused, PodFacts
from stressor.kube.events import EventFacts
from stressor.model import Plan, Step
from stressor.workloads import get_workload, is_podless_step
from stressor.workloads.job import build_job_name

DEADLINE_S = 2.0
LOOKUP_PERIOD_S = 1.9
"""Between two lookups of Jobs and events: every second poll."""
SLOW_START_S = 20.0
"""Pods that make progress are reported only after this long, to explain a later timeout."""


@dataclass(slots=True)
class JobInspector:
    """Diagnoses the Jobs of one run. Raises no KubeError: without an answer no cause is known."""

    kube: Kube
    run: str
    clock: Clock
    jobs_with_pods: set[str] = field(default_factory=set, init=False)
    _lookup_s: float | None = field(default=None, init=False)
    _events_forbidden: bool = field(default=False, init=False)
    _had_pods: set[str] = field(default_factory=set, init=False)
    _podless: set[str] = field(default_factory=set, init=False)
    _looked_up: dict[str, ev.PendingPod] = field(default_factory=dict, init=False)
    _final: dict[str, ev.PendingPod] = field(default_factory=dict, init=False)

    def diagnose_jobs(self, nodes: Mapping[str, str], pods: Sequence[PodFacts]) -> dict[str, ev.PendingPod]:
        """The cause for each Job in `nodes` (Job name to node) that has no started pod. A Job with
        several pods is blocked only if all of them are."""
        by_job: dict[str, list[PodFacts]] = {}
        for pod in pods:
            by_job.setdefault(pod.job, []).append(pod)
        self._had_pods.update(by_job)
        podless = {job: nodes[job] for job in nodes if job not in by_job and job not in self._final}
        self._refresh_lookups(podless)
        causes = {job: self._looked_up[job] for job in podless if job in self._looked_up}
        causes |= {job: self._final[job] for job in nodes if job in self._final}
        for job in nodes.keys() & by_job.keys():
            cause = self._diagnose_pods(job, nodes[job], by_job[job])
            if cause is not None:
                causes[job] = cause
        return {job: causes[job] for job in nodes if job in causes}

    def diagnose_now(self, job: str, node: str, pods: Sequence[PodFacts]) -> ev.PendingPod | None:
        """The cause for one Job that has had its time to create a pod, for callers that do not
        poll."""
        self._podless, self._lookup_s = {job}, None
        return self.diagnose_jobs({job: node}, pods).get(job)

    def get_final_cause(self, job: str) -> ev.PendingPod | None:
        """Why Kubernetes ended the Job's pods before they ran; None if it did not."""
        return self._final.get(job)

    def _diagnose_pods(self, job: str, node: str, pods: Sequence[PodFacts]) -> ev.PendingPod | None:
        causes = [cause for pod in pods if (cause := pod_causes.diagnose_pod(node, pod))]
        if len(causes) < len(pods):
            return None
        cause = min(causes, key=lambda cause: cause.blocked)
        if cause.blocked and all(pod.finished or pod.ended_by for pod in pods):
            self._final[job] = cause
        return cause

    def _refresh_lookups(self, podless: Mapping[str, str]) -> None:
        """A new Job gets one poll's time to create its pod. A pod that vanished is looked up at
        once, because its step may end with this poll."""
        now_s, before, self._podless = self.clock.now_s(), self._podless, set(podless)
        vanished = (self._podless - before) & self._had_pods
        due = self._lookup_s is None or now_s - self._lookup_s >= LOOKUP_PERIOD_S
        if not vanished and not (due and before & self._podless):
            return
        self._lookup_s = now_s
        try:
            self._looked_up = self._look_up(podless)
        except KubeError:
            self._looked_up = {}

    def _look_up(self, podless: Mapping[str, str]) -> dict[str, ev.PendingPod]:
        jobs = [j for j in self.kube.list_jobs(self.run, deadline_s=DEADLINE_S) if j.name in podless]
        self.jobs_with_pods.update(job.name for job in jobs if job.has_pods)
        lost = [job for job in jobs if job.name in self._had_pods or job.failed]
        evictions = self._list_events(lost, pod_causes.TAINT_EVICTION)
        refusals = self._list_events([j for j in jobs if j not in lost], pod_causes.FAILED_CREATE)
        causes = {}
        for job in jobs:
            node = podless[job.name]
            evicted = [event for event in evictions if event.name.startswith(f"{job.name}-")]
            messages = [event.message for event in refusals if event.name == job.name]
            if evicted:
                cause = self._final[job.name] = pod_causes.diagnose_eviction(node, evicted[0].message)
            elif messages and not job.active:
                cause = pod_causes.diagnose_failed_create(node, messages)
            else:
                cause = pod_causes.diagnose_job(node, job, events_forbidden=self._events_forbidden)
            causes[job.name] = cause
        return causes

    def _list_events(self, jobs: Sequence[JobFacts], reason: str) -> tuple[EventFacts, ...]:
        if not jobs or self._events_forbidden:
            return ()
        try:
            return self.kube.list_events(jobs[0].namespace, reason, deadline_s=DEADLINE_S)
        except KubeRefused as error:
            if error.status != HTTPStatus.FORBIDDEN:
                raise
            self._events_forbidden = True
            return ()


@dataclass(slots=True)
class PodMonitor:
    """Sends PodsPending for the nodes on which the controller waits for load, and PodsChecked.

    `observe_state` runs in the controller's thread and only stores values; `report_pods` runs in the polling thread.
    """

    plan: Plan
    clock: Clock
    events: EventQueue
    inspector: JobInspector
    hostname: Callable[[str], str]
    _awaited: tuple[Step, tuple[str, ...], float] | None = field(default=None, init=False)
    _has_reported: bool = field(default=False, init=False)
    _state: RunState | None = field(default=None, init=False)
    _checker: PodChecker = field(init=False)

    def __post_init__(self) -> None:
        kube, jobs_with_pods = self.inspector.kube, self.inspector.jobs_with_pods
        self._checker = PodChecker(kube, self.clock, self.events, self.hostname, jobs_with_pods)

    def observe_state(self, state: RunState) -> None:
        """Store the current step, its nodes without load, and when it was ordered."""
        self._state, nodes = state, list_awaited_nodes(state)
        self._awaited = (state.step, nodes, state.load_since_s or 0.0) if nodes else None

    def wrap_observer(self, observer: RunObserver) -> RunObserver:
        """Wrap `observer` to call `observe_state` after it."""

        def observe_both(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            observer(state, event, effects)
            self.observe_state(state)

        return observe_both

    def report_pods(self, pods: Sequence[PodFacts]) -> None:
        """Evaluate a fresh list of all pods of the run. An empty report is sent once, to withdraw
        the one before it."""
        if (state := self._state) is not None:
            self._checker.check_pods(state, pods)
        awaited = self._awaited
        if awaited is None or is_podless_step(awaited[0]):
            return
        step, nodes, requested_s = awaited
        jobs = {build_job_name(self.plan.run, step.index, self.hostname(node)): node for node in nodes}
        causes = [self._allow_capacity_wait(c, step, pods) for c in self.inspector.diagnose_jobs(jobs, pods).values()]
        now_s = self.clock.now_s()
        pending = tuple(c for c in causes if c.blocked or now_s - requested_s >= SLOW_START_S)
        if pending or self._has_reported:
            self.events.put(ev.PodsPending(now_s, step.index, pending))
        self._has_reported = bool(pending)

    def _allow_capacity_wait(self, cause: ev.PendingPod, step: Step, pods: Sequence[PodFacts]) -> ev.PendingPod:
        """A full node does not block a step that fills it on purpose, nor one that waits for the
        pods of an earlier step to release their resources."""
        if not pod_causes.is_capacity_shortage(cause):
            return cause
        hostname = self.hostname(cause.node)
        earlier = {build_job_name(self.plan.run, index, hostname) for index in range(step.index)}
        releasing = any(pod.job in earlier and not pod.finished for pod in pods)
        if releasing or get_workload(step.kind).get_requirements(step.params).may_wait:
            return replace(cause, blocked=False)
        return cause
