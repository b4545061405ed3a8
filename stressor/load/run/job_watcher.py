"""Watch a run's Jobs through the API, for results and for pods that cannot start.

A pod that ended or vanished proves nothing about its processes (I5); only guards prove that. An unresponsive API delays
results but changes no decision.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.access.kube.evictions import EVICTED, is_memory_eviction
from stressor.access.kube.job import build_job_name
from stressor.access.kube.job_inspector import JobInspector
from stressor.access.kube.model import Kube, KubeThrottled, PodFacts, drop_surplus_pods, is_transient_error
from stressor.access.kube.priority import describe_preemption
from stressor.access.kube.throttling import get_poll_delay_s
from stressor.access.ssh.dialer import try_start_thread
from stressor.base.common.clock import Clock
from stressor.base.common.verdict import merge_verdicts
from stressor.base.errors import KubeError
from stressor.base.model.outcomes import LoadResult, Termination, Verdict
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.parts import expand_parts, format_result_source
from stressor.engine.controller.pod_start import describe_blocked_pods
from stressor.load.run.pod_list_trigger import PodListTrigger
from stressor.load.run.pod_monitor import PodMonitor
from stressor.load.run.startup_watcher import StartupWatcher
from stressor.measure.pod_startup import PodStartupRecorder
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base.driver import FactRecorder

POLL_S = 1.0
POLL_DEADLINE_S = 2.0
LOG_LIMIT_BYTES = 4 * 1024 * 1024
LOG_RETRY_LIMIT_S = 25.0
LOG_RETRY_MARGIN_S = 10.0
"""Retries end this long before the step's deadline, which would stop the whole run."""
_NORMAL_WAITING_REASONS = frozenset({"", "ContainerCreating", "PodInitializing"})
_NORMAL_EXIT_REASONS = frozenset({"", "Completed", "Error"})
"""Reasons of a container whose program exited, successfully or not."""


def apply_termination_causes(result: LoadResult, pod: PodFacts) -> LoadResult:
    """Make the result UNKNOWN at best if the pod was terminated externally, and list the cause first."""
    reasons = list_termination_causes(pod)
    if not reasons:
        return result
    verdict = merge_verdicts((result.verdict, Verdict.UNKNOWN))
    problems = (*reasons, *result.problems)
    return replace(result, verdict=verdict, problems=problems, termination=classify_termination(pod))


def apply_preemption(result: LoadResult) -> LoadResult:
    """The load gave way to another pod (I13), so its node measured nothing. A real failure stays (I12)."""
    if result.verdict is Verdict.FAIL or result.termination is not None:
        return result
    return replace(result, verdict=Verdict.UNKNOWN, problems=(describe_preemption(result.node),), is_preempted=True)


def classify_termination(pod: PodFacts) -> Termination | None:
    pod_reason, _, message = pod.ended_by.partition(": ")
    if is_memory_eviction(pod_reason, message):
        return Termination.MEMORY_EVICTION
    if pod.reason == "OOMKilled":
        return Termination.OOM_KILL
    return Termination.OTHER_EVICTION if pod_reason == EVICTED else None


def list_termination_causes(pod: PodFacts) -> tuple[str, ...]:
    """Return the API's reasons for an external termination, such as OOMKilled or Evicted.

    containerd also reports OOMKilled for a container that outlived the killed process and exited with 0.
    """
    container_reasons = (
        () if pod.reason in _NORMAL_EXIT_REASONS or pod.ended_by.startswith(pod.reason) else (pod.reason,)
    )
    return tuple(filter(None, (*container_reasons, pod.ended_by)))


@dataclass(slots=True)
class JobProgress:
    """The Job of one step on one node. `pods` is the expected count, `seen` their UIDs and `ended` their results."""

    step: Step
    node: str
    pods: int
    seen: set[str] = field(default_factory=set)
    ended: dict[str, LoadResult] = field(default_factory=dict)
    wait_reported: bool = False

    @property
    def is_complete(self) -> bool:
        return len(self.ended) >= self.pods


@dataclass(slots=True)
class JobWatcher:
    """Lists the run's pods at most once a second, and sends one LoadFinished when all pods of a Job have ended."""

    plan: Plan
    clock: Clock
    events: EventQueue
    kube: Kube
    hostname: Callable[[str], str]
    note: Callable[[str, str], None]
    record_fact: FactRecorder
    observe_pods: Callable[[float, Sequence[PodFacts]], None] = lambda at_s, pods: None
    """Receives each list of the run's pods and its arrival time, after their marks have been checked."""
    observe_preempted_pod: Callable[[float, PodFacts], None] = lambda at_s, pod: None
    """Is called from any thread, and may get a pod several times."""
    _preempted_jobs: set[str] = field(default_factory=set, init=False)
    _stopping: threading.Event = field(default_factory=threading.Event, init=False)
    monitor: PodMonitor = field(init=False)
    startup_watcher: StartupWatcher = field(init=False)
    trigger: PodListTrigger = field(init=False)
    _has_pending_work: bool = field(default=False, init=False)
    """The last poll failed, or waits for a Job's status. No pod event would cause the next poll."""
    _reported_jobs: set[str] = field(default_factory=set, init=False)
    """The Jobs whose result has been sent, and that have not been deleted."""
    _settled_steps: set[int] = field(default_factory=set, init=False)
    """Earlier steps whose pods are no longer listed."""
    _failed_log_reads: dict[str, tuple[float, LoadResult]] = field(default_factory=dict, init=False)
    """By pod UID: when reading its log first failed, and its result if no retry succeeds."""

    def __post_init__(self) -> None:
        inspector = JobInspector(self.kube, self.plan.run, self.plan.namespace, self.clock)
        self.monitor = PodMonitor(self.plan, self.clock, self.events, inspector, self.hostname)
        self.startup_watcher = StartupWatcher(self.plan, self.clock, self.kube, self.record_fact)
        self.trigger = PodListTrigger(self.plan, self.clock, self.kube, self._record_preemptions)

    def start(self) -> None:
        threading.Thread(target=self._poll_periodically, name="results", daemon=True).start()
        # Without this thread, the pods are listed every second.
        try_start_thread(partial(self.trigger.watch_until_stopped, self._stopping), "pod-changes")

    def stop(self) -> None:
        self._stopping.set()

    def _poll_periodically(self) -> None:
        expected = self.list_expected_jobs()
        startups = PodStartupRecorder(self.plan, self.kube, self.hostname, self.record_fact)
        try:
            startups.read_capacity()
        except KubeError as error:
            self.note("ceiling", str(error))
        while not self._stopping.wait(POLL_S):
            try:
                if self.is_poll_due():
                    self.poll_pods(expected, startups)
            except KubeError as error:
                self.note("results", str(error))
                self._stopping.wait(get_poll_delay_s(error))

    def is_poll_due(self) -> bool:
        if self.monitor.has_own_watch():
            return self.trigger.is_list_old()
        return self._has_pending_work or self.monitor.needs_regular_lists() or self.trigger.is_list_due()

    def list_expected_jobs(self) -> dict[str, JobProgress]:
        """Return the plan's Jobs by name. `run.pacing.paced_step` reports on paced ones."""
        return {
            build_job_name(self.plan.run, step.index, self.hostname(node), step.part): JobProgress(step, node, pods)
            for step in expand_parts(self.plan.steps)
            if get_workload(step.kind).pacing is None
            for pods in (get_workload(step.kind).get_requirements(step.params).pods,)
            for node in step.nodes
        }

    def poll_pods(self, expected: dict[str, JobProgress], startups: PodStartupRecorder) -> None:
        """Poll once and remove finished Jobs from `expected`. Raises KubeError."""
        pods_by_job: dict[str, list[PodFacts]] = defaultdict(list)
        self._has_pending_work = True
        self.trigger.begin_list()
        pods = self.kube.list_pods(
            self.plan.run, self.plan.namespace, deadline_s=POLL_DEADLINE_S, except_steps=self._settled_steps
        )
        listed_s = self.clock.now_s()
        self._record_preemptions(pods)
        self.startup_watcher.add_poll(pods)
        self._apply_ramp_level(expected)
        for pod in pods:
            pods_by_job[pod.job].append(pod)
        startups.mark_poll(self.clock.unix_s())
        for job, progress in expected.items():
            pods_by_job[job] = drop_surplus_pods(pods_by_job[job], progress.pods)
            startups.record_pods(progress.step, progress.node, pods_by_job[job])
        self.monitor.report_pods(pods)
        self.observe_pods(listed_s, pods)
        for job, progress in expected.items():
            self._collect_results(progress, pods_by_job[job])
        for job in [job for job, progress in expected.items() if progress.is_complete]:
            self._report_finished(job, expected.pop(job))
        awaiting_log = {pod.job for pod in pods if pod.uid in self._failed_log_reads}
        idle = [job for job in _list_idle_jobs(expected, pods_by_job) if job not in awaiting_log]
        for job in self._find_terminated_jobs(idle):
            self._report_finished(job, expected.pop(job))
        self._delete_held_jobs(pods)
        self._settle_steps(expected, pods)
        self._has_pending_work = bool(awaiting_log or _list_idle_jobs(expected, pods_by_job))

    def _record_preemptions(self, pods: Iterable[PodFacts]) -> None:
        """Runs in the watch's thread too."""
        for pod in pods:
            if pod.is_preempted and pod.is_owned_by_job:
                self._preempted_jobs.add(pod.job)
                self.observe_preempted_pod(self.clock.now_s(), pod)

    def _settle_steps(self, expected: Mapping[str, JobProgress], pods: Iterable[PodFacts]) -> None:
        """Stop listing the earlier steps whose pods have all finished and whose results have all been sent.

        A finished pod adds about 10 KB to every list, so a long run would load the API that it measures more and more.
        """
        current = self.monitor.get_started_step()
        if current is None:
            return
        finished, unfinished = set(), {str(progress.step.index) for progress in expected.values()}
        for pod in pods:
            # Paced Jobs are never reported here. Their step stays listed, because one of them may still get a pod.
            if pod.finished and pod.job in self._reported_jobs:
                finished.add(pod.step)
            else:
                unfinished.add(pod.step)
        settled = finished - unfinished
        for step in self.plan.steps:
            # The current step's pods are the evidence for its proof (I5).
            if step.index < current.index and str(step.index) in settled:
                self._settled_steps.add(step.index)

    def _delete_held_jobs(self, pods: Iterable[PodFacts]) -> None:
        """Delete the Jobs whose pods only a sidecar keeps running, so that the next step gets their resources.

        A Job goes only after its pods' marks were checked and its result was sent, because its pods and logs go with it
        (I5). One that cannot be deleted ends at its deadline (I2).
        """
        held = self._reported_jobs & {pod.job for pod in pods if pod.is_held_by_sidecar}
        if not held:
            return
        for job in self.kube.list_jobs(self.plan.run, self.plan.namespace, deadline_s=POLL_DEADLINE_S):
            if job.name in held:
                self.kube.delete_job(job, deadline_s=POLL_DEADLINE_S)
                self._reported_jobs.remove(job.name)
        self._reported_jobs -= held

    def _apply_ramp_level(self, expected: Mapping[str, JobProgress]) -> None:
        """Expect the number of pods of the level that the controller chose. The plan has that of the ceiling."""
        step = self.monitor.get_started_step()
        if step is None or step.phase not in self.plan.ramps:
            return
        for progress in expected.values():
            if progress.step.index == step.index:
                progress.step, progress.pods = step, get_workload(step.kind).get_requirements(step.params).pods

    def _report_finished(self, job: str, progress: JobProgress) -> None:
        result = merge_pod_results(progress.node, progress.pods, progress.ended.values())
        if add_up_pods := get_workload(progress.step.kind).add_up_pods:
            totals = add_up_pods(progress.ended.values())
            result = replace(result, metrics=totals.metrics)
            for topic, data in totals.facts.items():
                self.record_fact(progress.step.index, topic, data)
        if metrics := self.startup_watcher.finish_job(progress.step.index, progress.node, job, progress.pods):
            result = replace(result, metrics={**result.metrics, **metrics})
        if (cause := self.monitor.inspector.get_final_cause(job)) is not None:
            # The other problems only follow from this one: no output, no exit code.
            result = replace(result, problems=(describe_blocked_pods((cause,)),))
        if job in self._preempted_jobs:
            result = apply_preemption(result)
        result = replace(result, node=format_result_source(progress.node, progress.step.part))
        self.events.put(ev.LoadFinished(self.clock.now_s(), progress.step.index, result))
        self._reported_jobs.add(job)

    def _collect_results(self, progress: JobProgress, pods: Iterable[PodFacts]) -> None:
        for pod in pods:
            progress.seen.add(pod.uid)
            stuck = pod.container_state == "waiting" and pod.reason not in _NORMAL_WAITING_REASONS
            if stuck and not progress.wait_reported:
                progress.wait_reported = True
                self.note("waiting", ": ".join(filter(None, (progress.node, pod.reason, pod.message))))
            if pod.has_load_ended and pod.uid not in progress.ended:
                result = self._parse_pod_log(pod, progress.step, progress.node)
                if result is not None:
                    self._failed_log_reads.pop(pod.uid, None)
                    progress.ended[pod.uid] = apply_termination_causes(result, pod)

    def _find_terminated_jobs(self, idle: Sequence[str]) -> tuple[str, ...]:
        """Return the Jobs that ended, and deleted their remaining pods, before all pods finished."""
        if not idle:
            return ()
        jobs = self.kube.list_jobs(self.plan.run, self.plan.namespace, deadline_s=POLL_DEADLINE_S)
        ended = {job.name for job in jobs if job.condition in ("Complete", "Failed")}
        return tuple(job for job in idle if job in ended)

    def _has_time_to_retry(self, failed_s: float) -> bool:
        deadline_s = self.monitor.get_load_deadline_s()
        if deadline_s is None:
            return False
        return self.clock.now_s() < min(failed_s + LOG_RETRY_LIMIT_S, deadline_s - LOG_RETRY_MARGIN_S)

    def _parse_pod_log(self, pod: PodFacts, step: Step, node: str) -> LoadResult | None:
        """Return None if a later poll must read the log again."""
        failed_s, unread = self._failed_log_reads.get(pod.uid, (self.clock.now_s(), None))
        if unread is not None and not self._has_time_to_retry(failed_s):
            return unread
        workload = get_workload(step.kind)
        if workload.has_silent_pods and pod.exit_code == 0:
            # An idle pod prints nothing, and reading hundreds of logs would hold up the polls.
            return workload.parse_result("", 0, step.hold_s, node)
        try:
            text = self.kube.read_pod_log(
                pod.namespace, pod.name, limit_bytes=LOG_LIMIT_BYTES, deadline_s=POLL_DEADLINE_S
            )
        except KubeThrottled:
            # The output still exists, so a later poll reads it.
            raise
        except KubeError as error:
            unread = LoadResult(node, Verdict.UNKNOWN, {}, (f"its output could not be read: {error}",))
            # A failed pod is reported at once: its result may end the load on the other nodes.
            if pod.exit_code != 0 or not is_transient_error(error) or not self._has_time_to_retry(failed_s):
                return unread
            self._failed_log_reads[pod.uid] = (failed_s, unread)
            return None
        requested_s = step.warm_up_s + step.hold_s
        return workload.parse_result(text, pod.exit_code, requested_s, node)


def _list_idle_jobs(expected: Mapping[str, JobProgress], pods_by_job: Mapping[str, Collection[PodFacts]]) -> list[str]:
    """Return the Jobs that have had pods, of which none runs any more."""
    idle = []
    for job, progress in expected.items():
        if progress.seen and all(pod.has_load_ended for pod in pods_by_job[job]):
            idle.append(job)
    return idle


def merge_pod_results(node: str, pods: int, results: Collection[LoadResult]) -> LoadResult:
    """Combine a node's pod results: the worst verdict and a count per problem. A pod without a result was deleted
    early."""
    if pods == 1 and results:
        return next(iter(results))
    gone = pods - len(results)
    verdicts = [result.verdict for result in results]
    problems = Counter(problem for result in results for problem in result.problems)
    if gone > 0:
        verdicts.append(Verdict.UNKNOWN)
        problems["deleted before it finished"] = gone
    passed = verdicts.count(Verdict.PASS)
    terminations = {result.termination for result in results}
    return LoadResult(
        node,
        merge_verdicts(verdicts),
        {"pods_count": float(pods), "pods_passed_count": float(passed)},
        tuple(f"{count} of {pods} pods: {problem}" for problem, count in problems.items()),
        next((termination for termination in Termination if termination in terminations), None),
    )
