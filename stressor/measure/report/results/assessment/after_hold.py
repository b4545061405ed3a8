"""The answers of the phases that follow the hold of a need: a required burst, network throughput and disk rate."""

import math
from collections.abc import Callable
from dataclasses import dataclass, replace

from stressor.base.common.need import START_LIMIT_S
from stressor.base.common.results import PhaseResult
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.common.units import format_amount
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.report.model import StepFact
from stressor.measure.report.results.assessment.demand import RunPhase
from stressor.measure.report.results.assessment.evidence import Evidence
from stressor.measure.report.results.assessment.model import Answer, Status
from stressor.measure.workloads.base import disk_job
from stressor.measure.workloads.base.analysis import get_number
from stressor.measure.workloads.base.need_params import MAX_BURST_PODS, MAX_RATE_MBPS, MIN_BURST_PODS

_RUN_PHASE = "stressor run readiness --phases"
_BURST_PHASE = "need-burst"
_NO_ANSWER = "the test gave no answer"
_NODE_ADVICE = "check the kubelet's and the CNI's logs on a node, and the speed of the container runtime's disk"
_BUSY_THREAD_SHARE = 0.9
"""Of a core. An iperf3 whose threads are all this busy could go no faster on any network."""


@dataclass(frozen=True, slots=True)
class _PacedLoad:
    """A load that runs at a required rate. Its rates are in `unit`, and can be set in multiples of `resolution`."""

    phase: str
    kind: str
    unit: str
    resolution: float
    maximum: float
    remedy: str
    read_rate: Callable[[StepFact], float | None]
    is_cluster_limit: Callable[[StepFact], bool]


def evaluate_network(need: float, evidence: Evidence) -> Answer | None:
    """Return None if no phase at a set rate says anything about `need`, in Gbit/s."""
    return _evaluate_rate(_NETWORK, need, evidence)


def evaluate_disk(need: float, evidence: Evidence) -> Answer | None:
    """Return None if no phase at a set rate says anything about `need`, in IOPS."""
    return _evaluate_rate(_DISK, need, evidence)


def _evaluate_rate(load: _PacedLoad, need: float, evidence: Evidence) -> Answer | None:
    """The newest phase that decides is the answer."""
    undecided = []
    has_enough_capacity = False
    for phase in evidence.answers:
        if phase.result.kind != load.kind:
            continue
        rate = _find_set_rate(load, phase)
        if rate is None:
            has_enough_capacity = has_enough_capacity or _has_capacity(phase.result, need)
        elif answer := _evaluate_paced_phase(load, need, rate, phase):
            if answer.status is not Status.NOT_MEASURED:
                return answer
            undecided.append(answer)
    if has_enough_capacity:
        return None
    return _find_left_out(load.phase, evidence) or next(iter(undecided), None)


def _has_capacity(result: PhaseResult, need: float) -> bool:
    capacity = result.capacity
    return capacity is not None and capacity.paced_at is None and (capacity.carried or 0.0) >= need


def _find_set_rate(load: _PacedLoad, phase: RunPhase) -> float | None:
    """Return None unless every step had a set rate, and the phase had to meet the published objective."""
    result = phase.result
    if result.search or not result.is_objective_judged:
        return None
    objective = result.requests.objective if result.requests else DEFAULT_OBJECTIVE
    if objective.within_s > DEFAULT_OBJECTIVE.within_s or objective.share < DEFAULT_OBJECTIVE.share:
        return None
    rates = [load.read_rate(step) or 0.0 for step in phase.steps]
    return min(rates, default=0.0) or None


def _evaluate_paced_phase(load: _PacedLoad, need: float, rate: float, phase: RunPhase) -> Answer | None:
    result, run = phase.result, phase.run
    command = f"{_RUN_PHASE} {load.phase}"
    tried = format_amount(rate, load.unit)
    if result.verdict is Verdict.FAIL:
        # A heavier load that failed says nothing about this one. Planning rounds the need up.
        if round(rate - need, 9) >= load.resolution:
            return None
        remedy = _find_advice(result, load.remedy)
        return Answer(Status.NOT_MET, f"the test failed at {tried}", run, command, result.first_cause, remedy)

    delivered = result.capacity.carried if result.capacity else None
    if result.verdict is Verdict.UNKNOWN or delivered is None:
        advised = next((finding.command for finding in result.findings if finding.command), command)
        return Answer(Status.NOT_MEASURED, _NO_ANSWER, run, advised)

    found = f"{format_amount(delivered, load.unit)} of the {tried} that were tried"
    if delivered < MIN_DELIVERED_RATIO * min(rate, need):
        if any(map(load.is_cluster_limit, phase.steps)):
            text = f"{result.phase}: {found} (minimum {MIN_DELIVERED_RATIO:.0%})"
            return Answer(Status.NOT_MET, found, run, command, text, load.remedy)
        # No command: the same load would fall short again.
        return Answer(Status.NOT_MEASURED, f"{found}, and stressor's own load may be the limit", run)
    if rate >= need:
        return Answer(Status.MET, f"holds {format_amount(delivered, load.unit)}", run)
    if rate >= load.maximum:
        return Answer(Status.NOT_MEASURED, f"holds {tried}, which is the most that stressor can generate", run)
    return None


def _read_network_rate(step: StepFact) -> float | None:
    rate_mbps = get_number(step.params, "rate_mbps")
    return rate_mbps / 1000 if rate_mbps and step.params.get("path", "pod") == "pod" else None


def _is_network_limit(step: StepFact) -> bool:
    """The network was the limit if iperf3 had CPU time to spare on both nodes."""
    threads = max((result.metrics.get("threads_count", 0.0) for result in step.results), default=0.0)
    used_cores = [result.metrics.get("cpu_ratio", math.inf) for result in step.results]
    return max(used_cores, default=math.inf) < _BUSY_THREAD_SHARE * threads


def _read_disk_rate(step: StepFact) -> float | None:
    rate_iops = get_number(step.params, "rate_iops")
    return rate_iops * (get_number(step.params, "jobs") or 1) if rate_iops else None


def _is_disk_limit(step: StepFact) -> bool:
    """The disk was the limit if the writers spent their time waiting for its syncs."""
    jobs = get_number(step.params, "jobs") or 1
    for result in step.results:
        waiting_share = result.metrics.get("write_iops", 0.0) * result.metrics.get("fdatasync_mean_s", 0.0) / jobs
        if waiting_share >= disk_job.MIN_WAITING_SHARE:
            return True
    return False


_NETWORK = _PacedLoad(
    phase="need-network",
    kind="network",
    unit="Gbit/s",
    resolution=0.001,
    maximum=MAX_RATE_MBPS / 1000,
    remedy="give the nodes a faster network; `stressor docs network` lists what else to check",
    read_rate=_read_network_rate,
    is_cluster_limit=_is_network_limit,
)
_DISK = _PacedLoad(
    phase="need-disk",
    kind=disk_job.KIND,
    unit="IOPS",
    resolution=1.0,
    maximum=disk_job.MAX_RATE_IOPS,
    remedy="give the workers faster disks",
    read_rate=_read_disk_rate,
    is_cluster_limit=_is_disk_limit,
)


def evaluate_burst(count: int, evidence: Evidence) -> Answer:
    """Any burst can answer, also that of the suite `density`."""
    kinds = [kind for kind, workload in WORKLOADS_BY_KIND.items() if workload.analysis.measures_pod_startup]
    met, missed, undecided = [], [], []
    for phase in evidence.answers:
        if phase.result.kind not in kinds:
            continue
        answer = _evaluate_burst_phase(count, phase)
        node_count = phase.result.burst.node_count if phase.result.burst else 0
        if answer.status is Status.MET:
            met.append((node_count, answer))
        elif answer.status is Status.NOT_MET:
            missed.append((node_count, answer))
        else:
            undecided.append(answer)

    # A burst that was too much for a few workers is no fault, if more of them started the required pods in time.
    most_nodes = max((node_count for node_count, _ in met), default=0)
    for node_count, answer in missed:
        if node_count >= most_nodes:
            return answer
    if met:
        return met[0][1]
    if obstacle := _find_lack_of_room(count, evidence) or _find_left_out(_BURST_PHASE, evidence):
        return obstacle
    if undecided:
        return undecided[0]
    found = "not tested with today's versions and node sizes" if evidence.outdated else "not tested"
    found = found if evidence.reports else "only load can show it"
    return Answer(Status.NOT_MEASURED, found, command=f"{_RUN_PHASE} {_BURST_PHASE}")


def _evaluate_burst_phase(count: int, phase: RunPhase) -> Answer:
    result, burst = phase.result, phase.result.burst
    undecided = Answer(Status.NOT_MEASURED, _NO_ANSWER, phase.run, f"{_RUN_PHASE} {_BURST_PHASE}")
    # A smoke test has a looser limit.
    if burst is None or result.verdict is Verdict.UNKNOWN or burst.limit_s != START_LIMIT_S:
        return undecided
    pods = burst.pods_per_node * burst.node_count
    if result.verdict is Verdict.FAIL:
        failed = replace(undecided, found=f"{pods} pods did not start in time")
        # A larger burst that failed says nothing about this one.
        if burst.pods_per_node > max(MIN_BURST_PODS, math.ceil(count / burst.node_count)):
            return failed
        remedy = _find_advice(result, _NODE_ADVICE)
        return replace(failed, status=Status.NOT_MET, evidence=result.measured, remedy=remedy)
    found = f"{pods} pods started in time"
    if pods >= count:
        return Answer(Status.MET, found, phase.run)
    if burst.pods_per_node >= MAX_BURST_PODS:
        return Answer(
            Status.NOT_MEASURED, f"{found}; stressor starts at most {MAX_BURST_PODS} on each worker", phase.run
        )
    return replace(undecided, found=found)


def _find_lack_of_room(count: int, evidence: Evidence) -> Answer | None:
    """Such a burst is left out of every run, so advice to test it would lead in a circle."""
    workers = [node for node in evidence.facts.nodes if node.is_schedulable] if evidence.facts else []
    slots = 0
    for node in workers:
        if node.free is None or node.free.pods is None:
            return None
        slots += node.free.pods
    if not workers or slots >= count:
        return None
    found = f"the workers have room for only {slots} more pods"
    remedy = "add workers, or raise the kubelets' `maxPods`"
    return Answer(Status.NOT_MET, found, evidence.newest_run, f"{_RUN_PHASE} {_BURST_PHASE}", found, remedy)


def _find_left_out(name: str, evidence: Evidence) -> Answer | None:
    """Return the answer for a phase that the newest run that had it left out."""
    for report in evidence.reports:
        if any(result.phase == name for result in report.phases):
            return None
        for entry in report.unmeasured:
            if entry.name == name:
                return Answer(Status.NOT_MEASURED, f"left out: {entry.reason}", report.run, entry.command)
    return None


def _find_advice(result: PhaseResult, default: str) -> str:
    failure = result.first_failure
    return failure.advice if failure and failure.advice else default
