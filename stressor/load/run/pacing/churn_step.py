"""Run the churn of a soak: paced pods for hours, beside the step's own load.

A pod that is late, or a Job that cannot be created, is counted and ends nothing. Each Job is forgotten once it is
deleted, so that neither etcd nor this process grows with the soak's length.
"""

from collections import Counter
from dataclasses import dataclass, field

from stressor.access.kube.priority import describe_preemption
from stressor.base import wire
from stressor.base.errors import KubeError
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.engine.controller import events as ev
from stressor.engine.controller.parts import format_result_source
from stressor.load.run.pacing.paced_step import PacedStep, is_refused
from stressor.measure.workloads.base.paced_pods import CHURN_TOPIC, ChurnRecord, StepFault, find_obstacle
from stressor.measure.workloads.base.pod_ledger import PacedJob

RECORD_PERIOD_S = 60.0
MAX_ENDED_JOBS = 50
"""No Job is added while this many have ended and could not be deleted."""
STALLED_AFTER_S = 5.0
"""A Job without a pod for this long shows a stalled Job controller. An idle one needs 0.2 s."""
_MAX_PROBLEM_CHARS = 200


@dataclass
class _NodeTally:
    """What happened on a node since the last record. `starts` are the time and the duration of each."""

    starts: list[tuple[float, float]] = field(default_factory=list)
    failed: int = 0
    problem: str = ""


@dataclass
class ChurnStep(PacedStep):
    """The controller ends it by withdrawing its grants. The pods that exist then end by themselves."""

    _tallies: dict[str, _NodeTally] = field(default_factory=dict, init=False)
    _creation_errors: dict[str, str] = field(default_factory=dict, init=False)
    _started: Counter[str] = field(default_factory=Counter, init=False)
    _recorded_s: float = field(default=0.0, init=False)

    def advance(self) -> None:
        super().advance()
        if self._has_finished:
            return
        self._forget_ended_jobs()
        if not self.is_closed:
            # The cleanup after the run is hours away, so a deletion is repeated until it succeeds.
            self._failed_deletions.clear()
        if self.is_done or self.context.clock.now_s() - self._recorded_s >= RECORD_PERIOD_S:
            self._record_tallies()

    def _order_job(self, number: int, until_s: float) -> None:
        ledger = self.ledger
        if self._is_job_controller_stalled():
            # No Job is added then. If the pod did not count as failed, a long outage could pass (I12).
            tally = self._tallies.setdefault(ledger.schedule.get_node(number), _NodeTally())
            tally.failed += 1
            tally.problem = f"the Job controller created no pod for over {STALLED_AFTER_S:g} s"
        elif len(ledger.jobs) - len(ledger.open_jobs) < MAX_ENDED_JOBS:
            super()._order_job(number, until_s)
        else:
            ledger.held_back.setdefault(ledger.schedule.get_node(number), "finished Jobs could not be deleted")

    def _is_job_controller_stalled(self) -> bool:
        due_s = self.context.clock.now_s() - STALLED_AFTER_S
        stored = [job for job in self.ledger.open_jobs if job.name in self._stored]
        return any(not job.has_all_pods and job.requested_s < due_s for job in stored)

    def _handle_failed_creation(self, job: PacedJob, error: KubeError) -> None:
        """Unless it was refused, the Job may exist. It then stays open until its deadline, and is counted then."""
        self._creation_errors[job.name] = f"its Job could not be created: {error}"
        if is_refused(error):
            self._count_job(job)
            self.ledger.remove_job(job)

    def _judge_pods(self, at_s: float) -> None:
        for job in self.ledger.open_jobs:
            if not job.has_started and at_s - job.requested_s > self.ledger.schedule.start_within_s:
                job.abandon()

    def _close(self, fault: StepFault | None) -> None:
        super()._close(None)

    def _report_nodes_without_jobs(self) -> None:
        """The step's own pods are the evidence that a guard can see the load on these nodes."""
        self._has_reported_no_pods = True

    def _forget_ended_jobs(self) -> None:
        open_names = {job.name for job in self.ledger.open_jobs}
        for job in list(self.ledger.jobs.values()):
            # The answer to a creation that is still pending may yet store the Job.
            is_gone = job.deleted_s is not None or (job.name not in self._stored and not self._requests["create"])
            if is_gone and job.name not in open_names:
                self._count_job(job)
                self.ledger.remove_job(job)

    def _count_job(self, job: PacedJob) -> None:
        tally = self._tallies.setdefault(job.node, _NodeTally())
        problem = self._creation_errors.pop(job.name, "")
        for uid in job.pods:
            self.context.report_ended_pod(job.node, uid)
        if job.is_preempted:
            # It is neither a start nor a failure. Too many leave the churn short of its rate, which cannot pass.
            self.ledger.held_back.setdefault(job.node, describe_preemption(job.node))
            return
        for pod in job.pods.values():
            # The entry point's refusal of a late start looks like a start, but has its own exit code.
            if pod.started_s is not None and not job.is_abandoned and pod.facts.exit_code in (None, 0):
                tally.starts.append((round(pod.started_s, 1), round(pod.started_s - pod.created_s, 3)))
                self._started[job.node] += 1
                return
        obstacle = find_obstacle(self.ledger, job)
        waited = f"it waited for the {obstacle.component}" if obstacle.component else "it did not run to its end"
        tally.failed += 1
        tally.problem = (problem or obstacle.reason or waited)[:_MAX_PROBLEM_CHARS]

    def _record_tallies(self) -> None:
        self._recorded_s = self.context.clock.now_s()
        for node in self.ledger.step.nodes:
            tally, held_back = self._tallies.pop(node, _NodeTally()), self.ledger.held_back.pop(node, "")
            if tally.starts or tally.failed or held_back:
                record = ChurnRecord(node, tuple(tally.starts), tally.failed, tally.problem, held_back)
                self.context.record_fact(self.ledger.step.index, CHURN_TOPIC, wire.to_dict(record))

    def _finish_when_drained(self) -> None:
        if self.ledger.open_jobs or self._requests["create"]:
            return
        self._has_finished = True
        for job in self.ledger.jobs.values():
            self._count_job(job)
        self._record_tallies()
        step = self.ledger.step
        for node in step.nodes:
            # The soak's analysis judges the records. They also exist for a run that was stopped.
            metrics = {"pods_started_count": float(self._started[node])}
            result = LoadResult(format_result_source(node, step.part), Verdict.PASS, metrics)
            self.context.events.put(ev.LoadFinished(self.context.clock.now_s(), step.index, result))
