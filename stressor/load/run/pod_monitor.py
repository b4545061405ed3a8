"""Report to the controller why Jobs have no running pod, and whether stored pods kept their marks.

Pod status comes from the caller's pod list. Jobs and events are listed only while a Job has no pod at all, so a healthy
start costs no further request (I10).
"""

from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.access.kube.job import RUN_LABEL, build_job_name, strip_job_number
from stressor.access.kube.job_inspector import JobInspector
from stressor.access.kube.model import Kube, PodFacts
from stressor.base.common.clock import Clock
from stressor.base.errors import KubeError
from stressor.base.model.outcomes import PendingPod
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue, PodFinding
from stressor.engine.controller.parts import list_part_steps
from stressor.engine.controller.pod_coverage import UIDS_LIMIT, has_pods
from stressor.engine.controller.pod_start import list_awaited_nodes
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.stop import START_BY_S
from stressor.measure.registry import POD_STARTUP_KINDS, get_workload, is_podless_step
from stressor.safety.guard.script import is_pod_uid

JOB_LIST_DEADLINE_S = 2.0
INVISIBLE_AFTER_S = 10.0
"""How long a pod may run without its guard seeing it. Guards scan every second, and after a kill
they end a late pod within 5 s."""
PACED_INVISIBLE_AFTER_S = 3.0
"""The same for paced pods while the guards scan, because such a pod may live for only 5 s."""
LIST_GAP_S = 5.0
"""After a longer gap between two pod lists, a pod may have run and been deleted unnoticed."""
SLOW_START_S = 20.0
"""Pods that make progress are reported only after this long, to explain a later timeout."""
_STEADY_STAGES = frozenset({Stage.ARMING, Stage.BASELINE, Stage.LOADING, Stage.COOLING})


@dataclass(slots=True)
class PodChecker:
    """Compares the current step's stored pods with what was requested, and sends PodsChecked when a finding changes.

    Its only request lists Jobs at the end of an abort, if a node never had a pod. Without an answer it reports nothing,
    and the host stays unproven. `jobs_with_pods` are the Jobs known to have had a pod; JobInspector adds to it too.
    """

    kube: Kube
    clock: Clock
    events: EventQueue
    hostname: Callable[[str], str]
    jobs_with_pods: set[str]
    _listed_s: float | None = field(default=None, init=False)
    _gap_ended_s: float = field(default=0.0, init=False)
    _running_since_s: dict[str, float] = field(default_factory=dict, init=False)
    _sent: dict[str, ev.PodsChecked] = field(default_factory=dict, init=False)

    def check_pods(self, state: RunState, pods: Sequence[PodFacts]) -> None:
        """Evaluate a fresh list of all pods with the run's label. Only those that the step's Jobs
        own are evidence or get killed by UID."""
        now_s = self.clock.now_s()
        # The step's pods cannot exist before its request, so the rarer lists of the idle time leave no gap.
        if now_s - max(self._listed_s or 0.0, state.load_since_s or 0.0) > LIST_GAP_S:
            self._gap_ended_s = now_s
        self._listed_s = now_s
        if not state.started or not has_pods(state.step, state.traits):
            return
        by_job: dict[str, list[PodFacts]] = {}
        main_jobs = self._map_part_jobs(state)
        for pod in pods:
            name = _get_checked_name(state, pod.job, main_jobs)
            self.jobs_with_pods.add(name)
            if pod.is_owned_by_job:
                by_job.setdefault(main_jobs.get(name, name), []).append(pod)
        run, index = state.plan.run, state.step.index
        nodes = {build_job_name(run, index, self.hostname(node)): node for node in state.step.nodes}
        for job, node in nodes.items():
            if job in by_job:
                self._check_job(state, job, node, by_job[job])
        for job in self._list_jobs_without_pods(state, nodes):
            self._send_if_changed(job, ev.PodsChecked(now_s, index, nodes[job], PodFinding.NO_POD))

    def _map_part_jobs(self, state: RunState) -> dict[str, str]:
        """Map the Job of each part to the step's own Job on that node. All pods of a node get one finding."""
        name_job = partial(build_job_name, state.plan.run, state.step.index)
        return {
            name_job(self.hostname(node), part.part): name_job(self.hostname(node))
            for part in list_part_steps(state.step)
            for node in part.nodes
            if has_pods(part, state.traits)
        }

    def _check_job(self, state: RunState, job: str, node: str, pods: Sequence[PodFacts]) -> None:
        """UNMARKED and INVISIBLE are final: a pod that ends or is deleted may leave processes."""
        previous, is_unseen = self._sent.get(job), node in state.unseen
        finding, detail = PodFinding.MARKED, ""
        if previous is not None and previous.finding is not PodFinding.NO_POD:
            finding, detail = previous.finding, previous.detail
        if finding is not PodFinding.UNMARKED:
            if unmarked := [pod for pod in pods if pod.can_evade_guard]:
                finding, detail = PodFinding.UNMARKED, describe_unmarked_pod(unmarked[0])
            elif is_unseen and not detail and (detail := self._explain_invisible(state, node, pods)):
                finding = PodFinding.INVISIBLE
        uids: tuple[str, ...] = ()
        if finding is not PodFinding.MARKED:
            all_uids = {*(previous.pod_uids if previous else ()), *(pod.uid for pod in pods)}
            uids = tuple(sorted(filter(is_pod_uid, all_uids)))[:UIDS_LIMIT]
        elif not all(pod.marked for pod in pods):
            return
        now_s = self.clock.now_s()
        self._send_if_changed(job, ev.PodsChecked(now_s, state.step.index, node, finding, uids, detail))

    def _explain_invisible(self, state: RunState, node: str, pods: Sequence[PodFacts]) -> str:
        """Why the node's guard cannot be relied on to see these pods; empty if it can."""
        now_s = self.clock.now_s()
        limit_s = PACED_INVISIBLE_AFTER_S if state.is_paced and state.stage is Stage.APPEARING else INVISIBLE_AFTER_S
        for pod in pods:
            name = f"pod {pod.namespace}/{pod.name}"
            if pod.node and pod.hostname != self.hostname(node):
                return f"admission changed the node selector of {name}. Check node {pod.node}"
            if pod.node and pod.runtime_class:
                cause = f"admission gave {name} the runtime class {pod.runtime_class}"
                return f"{cause}, and the guard never saw it. Check the node with `crictl pods`"
            if pod.container_state != "running":
                continue
            if now_s - self._running_since_s.setdefault(pod.uid, now_s) >= limit_s:
                cause = f"{name} ran for {limit_s:g} s and the guard never saw it"
                return f"{cause}. Check the node and its container runtime with `crictl pods`"
        return ""

    def _list_jobs_without_pods(self, state: RunState, nodes: dict[str, str]) -> list[str]:
        """The Jobs that had no pod until it was too late for load to start. A Job that is missing
        from the list is not among them: it may have lost its label."""
        requested_s = state.load_since_s or 0.0
        is_too_late = self.clock.now_s() >= requested_s + START_BY_S
        if state.is_paced or state.step.has_fill:
            is_too_late = state.arrivals_until_s is None
        is_due = state.stage is Stage.ABORTING and is_too_late
        candidates = {job for job, node in nodes.items() if node in state.unseen}
        candidates -= self.jobs_with_pods | self._sent.keys()
        if not is_due or not candidates or self._gap_ended_s > requested_s:
            return []
        try:
            jobs = self.kube.list_jobs(state.plan.run, state.plan.namespace, deadline_s=JOB_LIST_DEADLINE_S)
        except KubeError:
            return []
        main_jobs = self._map_part_jobs(state)
        self.jobs_with_pods.update(_get_checked_name(state, job.name, main_jobs) for job in jobs if job.has_pods)
        candidates -= {main for part, main in main_jobs.items() if part in self.jobs_with_pods}
        listed = {_get_checked_name(state, job.name, main_jobs) for job in jobs}
        if state.is_fill_pending:
            # The step's own Jobs were never requested.
            listed = {main_jobs.get(name, name) for name in listed}
        return sorted((candidates & listed) - self.jobs_with_pods)

    def _send_if_changed(self, job: str, check: ev.PodsChecked) -> None:
        last = self._sent.get(job)
        if last is None or (last.finding, last.pod_uids) != (check.finding, check.pod_uids):
            self._sent[job] = check
            self.events.put(check)


def _get_checked_name(state: RunState, job: str, part_jobs: Container[str] = ()) -> str:
    """All paced Jobs of a node count as one, because the node gets one finding."""
    name = strip_job_number(job)
    return name if state.is_paced or name in part_jobs else job


def describe_unmarked_pod(pod: PodFacts) -> str:
    change = "removed STRESSOR_RUN and the run's volume from"
    if pod.marked is not False:
        change = f"added {', '.join(pod.restart_fields)}, which could restart or prolong the load, to"
    advice = f"Exempt pods with the label {RUN_LABEL} from that webhook or policy"
    return f"admission {change} pod {pod.namespace}/{pod.name}. {advice}"


@dataclass(slots=True)
class PodMonitor:
    """Sends PodsPending for the nodes on which the controller waits for load, and PodsChecked.

    `observe_event` runs in the controller's thread and only stores values; `report_pods` runs in the polling thread.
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

    def observe_event(self, state: RunState, _event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        """Store the current step, its nodes without load, and when it was ordered."""
        self._state, nodes = state, list_awaited_nodes(state)
        self._awaited = (state.step, nodes, state.load_since_s or 0.0) if nodes else None

    def get_started_step(self) -> Step | None:
        """Return the latest started step. A ramp runs it with other parameters than were planned."""
        state = self._state
        return state.step if state is not None and state.started else None

    def get_load_deadline_s(self) -> float | None:
        """Return when the controller stops waiting for the step's results, or None if no step holds load."""
        state = self._state
        if state is None or state.stage is not Stage.LOADING or state.load_since_s is None:
            return None
        return state.load_since_s + state.step.deadline_s

    def has_own_watch(self) -> bool:
        """Return whether a fill or a churn times its pods and checks their marks. A list a second would slow it."""
        state = self._state
        if state is None or state.stage is not Stage.LOADING or state.unseen or state.is_draining:
            return False
        is_churning = state.churn_due > 0 and not state.is_churn_over
        schedule = state.pod_schedule
        return is_churning or (schedule is not None and schedule.is_timed and state.filled_s is None)

    def needs_regular_lists(self) -> bool:
        """Return whether the pods must be listed every second, even if a watch reports no change.

        While load starts or stops, the lists show which hosts a clean scan proves (I5). Where pod startup is measured,
        they show whether a watch lags, and must already be regular when the step begins.
        """
        state = self._state
        if state is None or state.stage not in _STEADY_STAGES or state.unseen:
            return True
        if state.stage is Stage.LOADING and state.filled_s is not None and not state.is_draining:
            # Held pods rarely change, and a list of all of them is large.
            return state.is_fill_measured or self.clock.now_s() >= state.filled_s + state.step.hold_s
        for step in (state.step, *state.upcoming_steps):
            if step.kind in POD_STARTUP_KINDS or get_workload(step.kind).pacing is not None:
                return True
        return False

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

    def _allow_capacity_wait(self, cause: PendingPod, step: Step, pods: Sequence[PodFacts]) -> PendingPod:
        """A full node does not block a step that fills it on purpose, nor one that waits for the
        pods of an earlier step to release their resources."""
        if not cause.is_node_full:
            return cause
        hostname = self.hostname(cause.node)
        earlier = {build_job_name(self.plan.run, index, hostname) for index in range(step.index)}
        releasing = any(pod.job in earlier and not pod.finished for pod in pods)
        if releasing or get_workload(step.kind).get_requirements(step.params).may_wait:
            return replace(cause, blocked=False)
        return cause
