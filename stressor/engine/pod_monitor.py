"""Report to the controller why Jobs have no running pod, and whether stored pods kept their marks.

Pod status comes from the caller's pod list. Jobs and events are listed only while a Job has no pod at all, so a healthy
start costs no further request (I10).
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from stressor.common.clock import Clock
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.events import EventQueue
from stressor.controller.pod_start import list_awaited_nodes
from stressor.controller.state import RunState
from stressor.engine.pod_checks import PodChecker
from stressor.kube import pod_causes
from stressor.kube.job import build_job_name
from stressor.kube.job_inspector import JobInspector
from stressor.kube.model import PodFacts
from stressor.model import Plan, Step
from stressor.workloads.base.driver import RunObserver
from stressor.workloads.registry import get_workload, is_podless_step

SLOW_START_S = 20.0
"""Pods that make progress are reported only after this long, to explain a later timeout."""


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
