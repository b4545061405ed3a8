"""What a kind declares so that its pods are created one after another, and what such kinds share.

`run.pacing.pod_pacer` creates, observes and deletes the pods. The kind's pure functions judge them.
"""

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from statistics import median

from stressor.access.kube import pod_causes
from stressor.access.kube.capacity import FreeResources, compute_pod_capacity
from stressor.access.kube.job import MIB, LoadRequirements
from stressor.base import wire
from stressor.base.common.codes import Code
from stressor.base.common.need import START_LIMIT_S, PodStarts
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.units import parse_quantity
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import ParamValue
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    evaluate_load_only_phase,
    find_invalid_reasons,
    format_step_reasons,
)
from stressor.measure.workloads.base.pod_ledger import PacedJob, PodLedger
from stressor.measure.workloads.base.spec import (
    Params,
    ParamValidator,
    parse_int_param,
    parse_size_param,
    require_range,
)

PACED_TOPIC = "paced_pods"
"""The fact topic of a `NodeOutcome`."""
CHURN_TOPIC = "churn"
"""That of a `ChurnRecord`."""
SELF_PACED_PARAM = "self_paced"
"""Planning adds it to the steps of a search whose load the node paces."""
TOTAL_PARAM = "max_total_pods"
SANDBOX_FAILURE = "FailedCreatePodSandBox"
"""The reason of the kubelet's event when the network plug-in or the runtime cannot set a pod up."""
SANDBOX_COMPONENT = "network plug-in or container runtime"
NODE_COMPONENT = f"kubelet, {SANDBOX_COMPONENT}"
JOB_CONTROLLER, SCHEDULER = "Job controller", "scheduler"
ALLOCATABLE_COMPONENT = "node's allocatable resources"
ADDRESSES_EXHAUSTED = "pod-addresses-exhausted"
SLOT_SHARE = 0.8
"""Of a node's free slots. The rest stays free for the cluster's own pods."""
EARLIER_PODS_LIMIT_S = 25.0
"""How long a step waits for the pods of earlier steps to go. Well within the controller's limit for a start."""
STARTUP_ALLOWANCE_S = 75.0
"""A step first waits for the previous one's pods to go, and its last pod may start late."""
IDLE_POD = LoadRequirements(
    # The limit also covers the container's start, which a lower one would slow down.
    cpu_limit_cores=0.5,
    cpu_request_cores=0.001,
    memory_limit_bytes=64 * MIB,
    # About what the runtime needs for a pod, so that a node's free slots fit into its memory.
    memory_request_bytes=16 * MIB,
    scratch_bytes=MIB,
)


@dataclass(frozen=True, slots=True)
class StepFault:
    """Why a step ends before its time. `job` is the one concerned, if any.

    FAIL: the cluster missed the kind's objective. UNKNOWN: the step measured nothing. `is_margin`: the load did harm,
    so a search must not repeat its level.
    """

    verdict: Verdict
    detail: str
    job: PacedJob | None = None
    is_margin: bool = False


@dataclass(frozen=True, slots=True)
class PodObstacle:
    """What keeps a pod from starting. `reason` is Kubernetes' own, or empty if it gave none."""

    component: str
    reason: str = ""
    is_node_full: bool = False


@wire.names(optional=["is_node_full", "metrics"])
@dataclass(frozen=True, slots=True)
class NodeOutcome:
    """One node's part of a step. `pods` count for the answer. `shortfall` says why it got fewer than planned.

    `component`, `reason` and `is_node_full` are those of the `PodObstacle` of a pod that was late or never started.
    `metrics` are those of its result, if the fill itself was measured.
    """

    node: str
    pods: int
    shortfall: str = ""
    component: str = ""
    reason: str = ""
    is_node_full: bool = False
    metrics: Mapping[str, float] = field(default_factory=dict)


@wire.names(optional=["failed", "problem", "held_back"])
@dataclass(frozen=True, slots=True)
class ChurnRecord:
    """The pods of a soak's churn that ended on `node` since its last record. Each start is a time and a duration.

    `failed` pods did not start in time, the last because of `problem`. `held_back` says why some were not created.
    """

    node: str
    starts: tuple[tuple[float, float], ...]
    failed: int = 0
    problem: str = ""
    held_back: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class PodPacing:
    """The rules of one kind. The last argument of each is the time on the run's clock, unless it is a node."""

    needs_watch: bool
    """Whether a list of the pods every second is too coarse for its timings."""
    needs_free_slots: bool
    needs_node_checks: bool
    drains_at_fill_pace: bool = True
    """If not, a drain has only the fill's limits: its Jobs a second, and the pods in progress on a node."""
    find_hold_back_reason: Callable[[PodLedger, str, int, float], str]
    """Returns why a granted Job with that node and size must not be created, or ""."""
    compute_run_s: Callable[[PodLedger, str, float], float]
    """Returns how long the pods of a new Job on that node sleep."""
    compute_end_by_s: Callable[[PodLedger, str, float], float]
    """Returns when the pods of a new Job are ended, however late they start."""
    list_stuck_jobs: Callable[[PodLedger, float], list[PacedJob]] = lambda ledger, at_s: []
    """Returns the Jobs to abandon while the step goes on."""
    find_fault: Callable[[PodLedger, float], StepFault | None]
    is_complete: Callable[[PodLedger, float], bool]
    """Returns whether a step without a fault has shown all that it must."""
    count_pods: Callable[[PodLedger, str], int]
    """Returns the pods of a node that count for the answer."""
    build_metrics: Callable[[PodLedger, str], Mapping[str, float]]


def is_self_paced(params: Mapping[str, object]) -> bool:
    return params.get(SELF_PACED_PARAM) is True


def limit_total_pods(params: Params, pods: int) -> int:
    return min(pods, parse_int_param(params.get(TOTAL_PARAM, pods)))


def build_sleep_command(params: Params, run_s: float) -> tuple[str, ...]:
    return ("sleep", str(max(1, round(run_s))))


def parse_sleep_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Return the result of a single pod. A step's result comes from the ledger instead."""
    if exit_code == 0:
        return LoadResult(node, Verdict.PASS)
    problem = "the exit code is not known" if exit_code is None else f"exited with status {exit_code}"
    return LoadResult(node, Verdict.UNKNOWN, {}, (problem,))


def _parse_cores(value: ParamValue) -> float:
    cores = None if isinstance(value, bool) else parse_quantity(value)
    if cores is None:
        raise ValueError(f"is not a CPU request: {value!r}; write it like 100m")
    return cores


REQUEST_CHECKS: Mapping[str, ParamValidator] = {
    "cpu_request": require_range(_parse_cores, "1m", "64"),
    "memory_request": require_range(parse_size_param, "1MiB", "64GiB"),
}


def size_idle_pod(params: Params) -> LoadRequirements:
    """Return an idle pod with the requests in `params`. Its actual usage is negligible."""
    cpu_cores = _parse_cores(params.get("cpu_request", IDLE_POD.cpu_request_cores))
    memory_bytes = parse_size_param(params.get("memory_request", f"{IDLE_POD.memory_request_bytes // MIB}MiB"))
    return resize_idle_pod(cpu_cores, memory_bytes)


def resize_idle_pod(cpu_cores: float, memory_bytes: int) -> LoadRequirements:
    return replace(
        IDLE_POD,
        cpu_limit_cores=max(cpu_cores, IDLE_POD.cpu_limit_cores),
        cpu_request_cores=cpu_cores,
        # With limits that equal its requests, it would be Guaranteed, and be killed after the users' pods (I13).
        memory_limit_bytes=max(memory_bytes + MIB, IDLE_POD.memory_limit_bytes),
        memory_request_bytes=memory_bytes,
    )


def count_free_slots(free: FreeResources | None, pod: LoadRequirements = IDLE_POD) -> int | None:
    """Return how many more such pods fit on a node, or None if any of its limits is unknown."""
    if free is None:
        return None
    capacity = compute_pod_capacity(free, pod.cpu_request_cores, pod.memory_request_bytes)
    return None if capacity is None or capacity.unknown else capacity.pods


def find_image_fault(ledger: PodLedger) -> StepFault | None:
    """A node that cannot get the image shows nothing about the cluster's capacity."""
    for job in ledger.open_jobs:
        for pod in job.pods.values():
            cause = pod_causes.diagnose_pod(job.node, pod.facts)
            if cause is not None and pod_causes.is_pull_failure(cause):
                detail = f"{job.node} cannot get the image ({cause.reason}: {cause.message}). To fix: {cause.remedy}"
                return StepFault(Verdict.UNKNOWN, detail)
    return None


def find_obstacle(ledger: PodLedger, job: PacedJob) -> PodObstacle:
    """Return what held up a Job that was given up."""
    for pod in job.late_pods or ():
        cause = pod_causes.diagnose_pod(job.node, pod)
        reason = f"{cause.reason}: {cause.message}" if cause is not None and cause.blocked else ""
        if cause is not None and cause.is_node_full:
            return PodObstacle(ALLOCATABLE_COMPONENT, reason, is_node_full=True)
        if not pod.node:
            return PodObstacle(SCHEDULER, reason)
        if message := ledger.sandbox_errors.get(pod.name):
            return PodObstacle(
                SANDBOX_COMPONENT, f"{SANDBOX_FAILURE}: {message}", pod_causes.is_address_shortage(message)
            )
        return PodObstacle(NODE_COMPONENT, reason)
    # A pod that started late no longer shows where it waited.
    return PodObstacle("" if job.has_started else JOB_CONTROLLER)


def list_outcomes(step: StepEvidence) -> list[NodeOutcome]:
    """Return the recorded outcomes. A damaged record is left out, so it gives no explanation and no pods."""
    return step.decode_facts(PACED_TOPIC, NodeOutcome)


def count_pod_starts(step: StepEvidence) -> PodStarts | None:
    """Count the pods of a soak's churn that were created during its hold, and all that failed. None: there are none.

    In the warm-up, the other loads are starting too, and the memory load fills the node as fast as it can.
    """
    records = step.decode_facts(CHURN_TOPIC, ChurnRecord)
    from_s = math.inf if step.held is None else step.held.from_s
    durations_s = [took_s for record in records for at_s, took_s in record.starts if at_s - took_s >= from_s]
    failed = sum(record.failed for record in records)
    if not durations_s and not failed:
        return None
    late = failed + sum(took_s > START_LIMIT_S for took_s in durations_s)
    return PodStarts(len(durations_s) + failed, late, median(durations_s) if durations_s else None)


def list_step_outcomes(phase: PhaseEvidence, index: int | None) -> list[NodeOutcome]:
    return next((list_outcomes(step) for step in phase.steps if step.index == index), [])


def report_obstacle(outcome: NodeOutcome, text: str, severity: Verdict) -> Finding:
    """Report why a node got too few pods. `severity` is that of a node that is not known to be full."""
    if not outcome.is_node_full:
        advice = "check the node with `kubectl describe node`, and the logs of its kubelet and network plug-in"
        return Finding(severity, text, advice, code="pods-not-started" if outcome.reason else "pods-start-late")
    if outcome.component != SANDBOX_COMPONENT:
        return Finding(Verdict.PASS, text, "check the node with `kubectl describe node`", code=Code.FILL_LIMITED)
    advice = "give the network plug-in more pod addresses for each node, or lower the kubelet's maxPods to match them"
    return Finding(Verdict.PASS, f"no pod address was left: {text}", advice, code=ADDRESSES_EXHAUSTED)


def report_lost_pods(phase: PhaseEvidence) -> Iterator[Finding]:
    """A search goes on below a fill whose pods or node failed, but that failure still counts (I12)."""
    for step in phase.steps:
        results = step.results_before_stop if step.stopped else step.results
        if failed := [result for result in results if result.verdict is Verdict.FAIL]:
            text = f"step {step.index}: {'; '.join(failed[0].problems)}"
            advice = "check the node's kubelet, runtime and network plug-in"
            yield Finding(Verdict.FAIL, text, advice, code=Code.PODS_NOT_HELD)


def evaluate_fixed_levels(
    phase: PhaseEvidence, code: str, judge_shortfall: Callable[[StepEvidence], Iterator[Finding]]
) -> PhaseResult:
    """Evaluate a phase without a ramp. A miss fails it with `code`. `judge_shortfall` gets each valid step."""
    findings: list[Finding] = []
    invalid = {}
    for step in phase.steps:
        misses = [result for result in step.results if result.verdict is Verdict.FAIL]
        if misses:
            advice = "check the node's kubelet, runtime and network plug-in, or find the limit with a `ramp`"
            findings.append(Finding(Verdict.FAIL, "; ".join(misses[0].problems), advice, code=code))
        elif reasons := find_invalid_reasons(phase, step):
            invalid[step.index] = reasons
        else:
            findings.extend(judge_shortfall(step))
    result = replace(evaluate_load_only_phase(phase), findings=tuple(findings), reasons=format_step_reasons(invalid))
    for finding in findings:
        if finding.severity is Verdict.FAIL:
            return replace(result, verdict=Verdict.FAIL, bottleneck=finding.text)
    reasons = (*result.reasons, *(finding.text for finding in findings))
    return replace(result, verdict=Verdict.UNKNOWN, reasons=reasons) if findings else result
