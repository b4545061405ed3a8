"""What is known about the Jobs and pods of one step with paced pods. No I/O; times are on the run's clock."""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from stressor.access.kube.model import PodFacts, drop_surplus_pods
from stressor.base.model.plans import Step
from stressor.engine.controller.pod_schedule import PodSchedule

_MAX_LAG_S = 5.0
"""The time limit of a list."""


@dataclass(slots=True)
class PacedPod:
    """`created_s`, `scheduled_s` and `started_s` are when the watch or a list first showed that stage.

    `facts` are the latest. `is_gone`: one list had the pod, and a later one did not.
    """

    facts: PodFacts
    created_s: float
    scheduled_s: float | None = None
    started_s: float | None = None
    has_ended: bool = False
    is_listed: bool = False
    is_gone: bool = False

    def is_outdated(self, facts: PodFacts, at_s: float) -> bool:
        """Return whether `facts` are from before the pod's start. A list and a watch can overtake each other."""
        if self.started_s is None or facts.has_load_ended or facts.deleting:
            return False
        # A container never waits again, because it is not restarted. A pod that is no longer Ready stays so.
        return facts.container_state != "running" or (facts.is_ready is False and at_s - self.started_s < _MAX_LAG_S)


@dataclass(slots=True)
class PacedJob:
    """A Job of `size` pods, which are keyed by UID. None of them runs after `end_by_s`.

    `deleted_s` is when the API confirmed that the Job does not exist. `late_pods` is set once the Job is given up,
    and has the last facts of the pods that had not started. Deleting the Job then overwrites their status.
    `released_s` is when a drain chose the Job for deletion. `is_preempted`: one of its pods gave way to another pod.
    `position` is its index in the schedule's `requests_by_node`.
    """

    name: str
    node: str
    size: int
    requested_s: float
    end_by_s: float
    pods: dict[str, PacedPod] = field(default_factory=dict)
    deleted_s: float | None = None
    late_pods: tuple[PodFacts, ...] | None = None
    released_s: float | None = None
    is_preempted: bool = False
    position: int = 0

    @property
    def is_abandoned(self) -> bool:
        return self.late_pods is not None

    def abandon(self) -> None:
        if self.late_pods is None:
            self.late_pods = tuple(pod.facts for pod in self.pods.values() if pod.started_s is None)

    def forget_surplus_pods(self) -> None:
        if len(self.pods) > self.size:
            facts = [replace(pod.facts, deleting=True) if pod.is_gone else pod.facts for pod in self.pods.values()]
            self.pods = {pod.uid: self.pods[pod.uid] for pod in drop_surplus_pods(facts, self.size)}

    @property
    def has_all_pods(self) -> bool:
        return len(self.pods) >= self.size

    @property
    def has_started(self) -> bool:
        return self.has_all_pods and all(pod.started_s is not None for pod in self.pods.values())

    @property
    def has_ended(self) -> bool:
        return self.has_all_pods and all(pod.has_ended for pod in self.pods.values())


@dataclass(slots=True)
class PodLedger:
    """`jobs` are all that were requested, by name. `open_jobs` may still have a pod that runs or starts.

    `began_s`: when the first Job was granted. `granted`: how many were. `listed_s`: when the last pod list arrived.
    `listed_nodes`: those for which a list has shown a pod.
    `free_slots`: by node, how many of these pods fitted before the phase. `held_back`: by node, the first reason why a
    granted Job was not created. `unready_nodes` were ready before the step, and `nodes_listed_s` is the last check.
    `sandbox_errors`: the messages of FailedCreatePodSandBox events, by pod name.
    `filled_s`: when a fill was done.
    """

    step: Step
    schedule: PodSchedule
    free_slots: Mapping[str, int] = field(default_factory=dict)
    jobs: dict[str, PacedJob] = field(default_factory=dict)
    open_jobs: list[PacedJob] = field(default_factory=list)
    began_s: float | None = None
    granted: int = 0
    listed_s: float = 0.0
    listed_nodes: set[str] = field(default_factory=set)
    held_back: dict[str, str] = field(default_factory=dict)
    unready_nodes: list[str] = field(default_factory=list)
    nodes_listed_s: float = 0.0
    sandbox_errors: dict[str, str] = field(default_factory=dict)
    filled_s: float | None = None

    @property
    def latest_fill_end_s(self) -> float:
        """By then, every pod of a fill is either ready or given up."""
        if self.began_s is None:
            return math.inf
        if self.schedule.fill_s is None:
            return self.began_s + self.step.warm_up_s
        return self.began_s + self.schedule.fill_s + self.schedule.start_within_s

    @property
    def hold_end_s(self) -> float:
        """Until a fill is done, this is the latest end of its hold."""
        filled_s = self.latest_fill_end_s if self.filled_s is None else self.filled_s
        return filled_s + self.step.hold_s if self.schedule.is_held else filled_s

    def remove_job(self, job: PacedJob) -> None:
        del self.jobs[job.name]
        self.open_jobs = [other for other in self.open_jobs if other is not job]

    def find_open_position(self, node: str) -> int:
        """Return the first of the node's planned pods that has no Job. One that was never created leaves a gap."""
        taken = {job.position for job in self.iter_node_jobs(node)}
        return min(set(range(len(taken) + 1)) - taken)

    def add_job(self, job: PacedJob) -> None:
        self.jobs[job.name] = job
        self.open_jobs.append(job)

    def add_pod(self, at_s: float, facts: PodFacts) -> PacedPod | None:
        """Record one sight of a pod, or return None if it is not this step's.

        A list may be older than the last watch event, so no stage is ever taken back.
        """
        job = self.jobs.get(facts.job)
        if job is None or not facts.is_owned_by_job:
            return None
        pod = job.pods.setdefault(facts.uid, PacedPod(facts, at_s))
        if not pod.has_ended and not pod.is_outdated(facts, at_s):
            pod.facts = facts
        if pod.scheduled_s is None and facts.node:
            pod.scheduled_s = at_s
        has_run = facts.container_state == "running" or facts.times.started_unix_s is not None
        # A pod is ready when it runs, because it has no probe. One that has already ended is no longer ready.
        if pod.started_s is None and has_run and (facts.is_ready is not False or facts.exit_code == 0):
            pod.started_s = at_s
        pod.has_ended = pod.has_ended or facts.has_load_ended
        job.is_preempted = job.is_preempted or facts.is_preempted
        job.forget_surplus_pods()
        return pod

    def add_list(self, at_s: float, listed: Iterable[PodFacts]) -> None:
        """Record a list of all the run's pods."""
        self.listed_s, uids = at_s, set()
        for facts in listed:
            if (pod := self.add_pod(at_s, facts)) is not None:
                pod.is_listed = True
                uids.add(facts.uid)
                self.listed_nodes.add(self.jobs[facts.job].node)
        for job in self.open_jobs:
            for uid, pod in job.pods.items():
                if pod.is_listed and uid not in uids:
                    pod.is_gone = pod.has_ended = True
            job.forget_surplus_pods()

    def close_jobs(self, at_s: float) -> None:
        """Drop the Jobs whose load has ended, as far as the API or the deadline shows. That is no proof (I5)."""
        self.open_jobs = [job for job in self.open_jobs if not self._is_over(job, at_s)]

    def _is_over(self, job: PacedJob, at_s: float) -> bool:
        if job.has_ended or at_s >= job.end_by_s:
            return True
        is_deleted = job.deleted_s is not None and self.listed_s > job.deleted_s
        return is_deleted and all(pod.has_ended for pod in job.pods.values())

    def iter_node_jobs(self, node: str) -> Iterator[PacedJob]:
        return (job for job in self.jobs.values() if job.node == node)
