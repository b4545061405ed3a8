"""Watch a run's Jobs through the API, for results and for pods that cannot start.

A pod that ended or vanished proves nothing about its processes (I5); only guards prove that. An unresponsive API delays
results but changes no decision.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from stressor.core import events as ev
from stressor.core.pod_start import describe_blocked_pods
from stressor.core.verdict import merge
from stressor.engine.clock import Clock
from stressor.engine.ends import judged
from stressor.engine.loop import EventQueue
from stressor.engine.pod_monitor import JobInspector, PodMonitor
from stressor.engine.startups import FactRecorder, PodStartupRecorder
from stressor.errors import KubeError
from stressor.kube.base import Kube, PodFacts
from stressor.model import LoadResult, Plan, Step, Verdict
from stressor.workloads import get_workload
from stressor.workloads.job import build_job_name

POLL_S = 1.0
POLL_DEADLINE_S = 2.0
LOG_LIMIT_BYTES = 4 * 1024 * 1024
_ON_ITS_WAY = frozenset({"", "ContainerCreating", "PodInitializing"})


@dataclass(slots=True)
class Load:
    """The Job of one step on one node. `pods` is the expected count, `seen` their UIDs and `ended` their results."""

    step: Step
    node: str
    pods: int
    seen: set[str] = field(default_factory=set)
    ended: dict[str, LoadResult] = field(default_factory=dict)
    held_up: bool = False

    @property
    def whole(self) -> bool:
        return len(self.ended) >= self.pods


@dataclass(slots=True)
class Results:
    """Polls the run's pods every second, and sends one LoadFinished when all pods of a Job have ended."""

    plan: Plan
    clock: Clock
    events: EventQueue
    kube: Kube
    hostname: Callable[[str], str]
    note: Callable[[str, str], None]
    fact: FactRecorder
    _stopping: threading.Event = field(default_factory=threading.Event, init=False)
    monitor: PodMonitor = field(init=False)

    def __post_init__(self) -> None:
        inspector = JobInspector(self.kube, self.plan.run, self.clock)
        self.monitor = PodMonitor(self.plan, self.clock, self.events, inspector, self.hostname)

    def start(self) -> None:
        threading.Thread(target=self._run, name="results", daemon=True).start()

    def stop(self) -> None:
        self._stopping.set()

    def _run(self) -> None:
        loads = self.loads()
        startups = PodStartupRecorder(self.plan, self.kube, self.hostname, self.fact)
        try:
            startups.read_capacity()
        except KubeError as error:
            self.note("ceiling", str(error))
        while not self._stopping.wait(POLL_S):
            try:
                self.look(loads, startups)
            except KubeError as error:
                self.note("results", str(error))

    def loads(self) -> dict[str, Load]:
        """Return all Jobs of the plan by name."""
        return {
            build_job_name(self.plan.run, step.index, self.hostname(node)): Load(step, node, pods)
            for step in self.plan.steps
            for pods in (get_workload(step.kind).get_requirements(step.params).pods,)
            for node in step.nodes
        }

    def look(self, loads: dict[str, Load], startups: PodStartupRecorder) -> None:
        """Poll once and remove finished Jobs from `expected`. Raises KubeError."""
        found: dict[str, list[PodFacts]] = defaultdict(list)
        pods = self.kube.list_pods(self.plan.run, deadline_s=POLL_DEADLINE_S)
        for pod in pods:
            found[pod.job].append(pod)
        startups.mark_poll(self.clock.unix_s())
        for job, load in loads.items():
            startups.record_pods(load.step, load.node, found[job])
        self.monitor.report(pods)
        for job, load in loads.items():
            self._collect(load, found[job])
        for job in [job for job, load in loads.items() if load.whole]:
            self._finish(job, loads.pop(job))
        for job in self._cut_short(loads, found):
            self._finish(job, loads.pop(job))

    def _finish(self, job: str, load: Load) -> None:
        result = together(load.node, load.pods, load.ended.values())
        if (cause := self.monitor.inspector.get_final_cause(job)) is not None:
            # The other problems only follow from this one: no output, no exit code.
            result = replace(result, problems=(describe_blocked_pods((cause,)),))
        self.events.put(ev.LoadFinished(self.clock.now_s(), load.step.index, result))

    def _collect(self, load: Load, pods: Iterable[PodFacts]) -> None:
        for pod in pods:
            load.seen.add(pod.uid)
            stuck = pod.container_state == "waiting" and pod.reason not in _ON_ITS_WAY
            if stuck and not load.held_up:
                load.held_up = True
                self.note("waiting", ": ".join(filter(None, (load.node, pod.reason, pod.message))))
            if pod.finished and pod.uid not in load.ended:
                load.ended[pod.uid] = self._result(pod, load.step, load.node)

    def _cut_short(self, loads: Mapping[str, Load], found: Mapping[str, Collection[PodFacts]]) -> tuple[str, ...]:
        """Return the Jobs that ended, and deleted their remaining pods, before all pods finished."""
        idle = [job for job, load in loads.items() if load.seen and all(pod.finished for pod in found[job])]
        if not idle:
            return ()
        jobs = self.kube.list_jobs(self.plan.run, deadline_s=POLL_DEADLINE_S)
        ended = {job.name for job in jobs if job.condition in ("Complete", "Failed")}
        return tuple(job for job in idle if job in ended)

    def _result(self, pod: PodFacts, step: Step, node: str) -> LoadResult:
        return judged(self._output(pod, step, node), pod)

    def _output(self, pod: PodFacts, step: Step, node: str) -> LoadResult:
        try:
            text = self.kube.read_pod_log(
                pod.namespace, pod.name, limit_bytes=LOG_LIMIT_BYTES, deadline_s=POLL_DEADLINE_S
            )
        except KubeError as error:
            return LoadResult(node, Verdict.UNKNOWN, {}, (f"its output could not be read: {error}",))
        requested_s = step.warm_up_s + step.hold_s
        return get_workload(step.kind).parse_result(text, pod.exit_code, requested_s, node)


def together(node: str, pods: int, results: Collection[LoadResult]) -> LoadResult:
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
    return LoadResult(
        node,
        merge(verdicts),
        {"pods_count": float(pods), "pods_passed_count": float(passed)},
        tuple(f"{count} of {pods} pods: {problem}" for problem, count in problems.items()),
    )
