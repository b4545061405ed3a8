"""Read the pods and events of Jobs that have no running pod."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus

from stressor.access.kube import pod_causes
from stressor.access.kube.model import EventFacts, JobFacts, Kube, KubeRefused, PodFacts
from stressor.base.common.clock import Clock
from stressor.base.errors import KubeError
from stressor.base.model.outcomes import PendingPod

DEADLINE_S = 2.0
LOOKUP_PERIOD_S = 1.9
"""Between two lookups of Jobs and events: every second poll."""


@dataclass(slots=True)
class JobInspector:
    """Diagnoses the Jobs of one run. Raises no KubeError: without an answer no cause is known."""

    kube: Kube
    run: str
    namespace: str
    clock: Clock
    jobs_with_pods: set[str] = field(default_factory=set, init=False)
    _lookup_s: float | None = field(default=None, init=False)
    _events_forbidden: bool = field(default=False, init=False)
    _had_pods: set[str] = field(default_factory=set, init=False)
    _podless: set[str] = field(default_factory=set, init=False)
    _looked_up: dict[str, PendingPod] = field(default_factory=dict, init=False)
    _final: dict[str, PendingPod] = field(default_factory=dict, init=False)

    def diagnose_jobs(self, nodes: Mapping[str, str], pods: Sequence[PodFacts]) -> dict[str, PendingPod]:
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

    def diagnose_now(self, job: str, node: str, pods: Sequence[PodFacts]) -> PendingPod | None:
        """The cause for one Job that has had its time to create a pod, for callers that do not
        poll."""
        self._podless, self._lookup_s = {job}, None
        return self.diagnose_jobs({job: node}, pods).get(job)

    def get_final_cause(self, job: str) -> PendingPod | None:
        """Why Kubernetes ended the Job's pods before they ran; None if it did not."""
        return self._final.get(job)

    def _diagnose_pods(self, job: str, node: str, pods: Sequence[PodFacts]) -> PendingPod | None:
        causes = [cause for pod in pods if (cause := pod_causes.diagnose_pod(node, pod))]
        if len(causes) < len(pods):
            return None
        cause = min(causes, key=lambda cause: cause.blocked)
        if cause.blocked and all(pod.has_load_ended or pod.ended_by for pod in pods):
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

    def _look_up(self, podless: Mapping[str, str]) -> dict[str, PendingPod]:
        listed = self.kube.list_jobs(self.run, self.namespace, deadline_s=DEADLINE_S)
        jobs = [job for job in listed if job.name in podless]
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
