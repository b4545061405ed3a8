"""What capacity searches say about a need: its headroom, or that it cannot be met.

Releases before 0.6 had no hold, so their searches and their staged soak can also meet a need.
"""

import math
from collections.abc import Sequence
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.need import START_LIMIT_S, NeedLoad
from stressor.base.common.results import Capacity, PhaseResult
from stressor.base.common.search_results import SearchSummary
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_duration, format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import format_length
from stressor.engine.controller.slow_disk import FASTER_DISK_ADVICE
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.report.results.assessment.demand import OLD_NEED_SHARE, get_share, has_published_objective
from stressor.measure.report.results.assessment.evidence import Evidence
from stressor.measure.report.results.assessment.hold import ADVICE, format_found, list_phase_blockers
from stressor.measure.report.results.assessment.model import Answer, Status
from stressor.measure.report.results.assessment.observations import Observation, is_disk_load
from stressor.measure.report.results.search.headline import describe_limit
from stressor.measure.report.results.search.phases import get_resource_name
from stressor.measure.report.results.search.text import describe_start_times, format_answer
from stressor.measure.report.results.soak.loads import describe_soak_load
from stressor.measure.workloads.base import pod_fill
from stressor.measure.workloads.base.paced_pods import SCHEDULER
from stressor.measure.workloads.base.soak_part import MAX_CHURN_PER_S

_NO_ANSWER = "the test gave no answer"
_RESOURCES = {
    "pods": "Pods held",
    "api": "API rate",
    "pod-starts": "Pod starts",
    "cpu": "CPU",
    "memory": "Memory",
    "network": "Network",
    "disk": "Disk",
}
"""The resource of each requirement's search."""
_ADVICE = {
    **{str(load): advice for load, advice in ADVICE.items()},
    "network": "give the nodes a faster network; `stressor docs network` lists what else to check",
    "disk": "give the workers faster disks",
}


def _find_capacity_phase(evidence: Evidence, name: str) -> tuple[str, PhaseResult | None]:
    """Return the newest search of a resource. A kind without a search measures its limit directly, unless paced."""
    for phase in evidence.answers:
        workload, capacity = WORKLOADS_BY_KIND.get(phase.result.kind), phase.result.capacity
        is_direct = workload and not workload.search and not (capacity and capacity.paced_at)
        if (phase.result.search or is_direct) and get_resource_name(phase.result.kind) == _RESOURCES.get(name):
            return phase.run, phase.result
    return "", None


def _choose_advice(name: str, search: SearchSummary | None) -> str:
    if search is not None and search.component == SCHEDULER:
        return "check the scheduler's log and CPU"
    return _ADVICE[name]


def describe_headroom(load: NeedLoad, evidence: Evidence) -> str:
    """A search loads one API server or one node, so it is compared with that one's need, or is a lower bound."""
    _, phase = _find_capacity_phase(evidence, load)
    capacity, search, need = phase and phase.capacity, phase and phase.search, evidence.need
    if not phase or phase.verdict is not Verdict.PASS or not search or not capacity or not capacity.carried:
        return ""
    amount: float | None
    if load in (NeedLoad.API, NeedLoad.POD_STARTS):
        server = "the cluster's endpoint" if evidence.is_managed else "one API server"
        where, amount = server if load is NeedLoad.API else "one node", need.get_rate(load)
    elif search.node not in {worker.name for worker in need.workers}:
        return ""
    elif load is NeedLoad.PODS:
        where, amount = "one worker, without requests", (need.count_pods() or 0) / len(need.workers)
    else:
        where, amount = "one worker", need.compute_in_use(load)
    if not amount:
        return ""
    times = f"{'at least ' if capacity.exceeded is None else ''}{format_number(capacity.carried / amount, 2)} times"
    return f"a search reached {times} the need on {where}"


def evaluate_rate(name: str, need: float, evidence: Evidence) -> Answer:
    """Judge a rate from its search alone. No trial ran between the search's answer and the level that it failed."""
    command = evidence.hold_command
    if name == NeedLoad.POD_STARTS and need > MAX_CHURN_PER_S:
        command = ""  # stressor cannot start pods that fast.
    run, phase = _find_capacity_phase(evidence, name)
    if phase is None:
        return Answer(Status.NOT_MEASURED, evidence.untested_text, command=command)
    capacity, search = phase.capacity, phase.search
    advice = next((finding.advice for finding in phase.findings if finding.severity is Verdict.FAIL), "")
    remedy = advice or _choose_advice(name, search)
    if search is not None and search.etcd_fsync_s is not None:
        remedy = FASTER_DISK_ADVICE
    if phase.verdict is Verdict.UNKNOWN or capacity is None:
        return Answer(Status.NOT_MEASURED, _NO_ANSWER, run, command)
    if search is None:
        return _evaluate_throughput(
            phase, capacity, need, Answer(Status.NOT_MEASURED, _NO_ANSWER, run, command), remedy
        )
    if not has_published_objective(search):
        return Answer(Status.NOT_MEASURED, "not tested with changes within 1 s", run, command)
    found = _NO_ANSWER
    if capacity.carried is not None:
        is_bound = capacity.exceeded is None
        found = format_answer(capacity) if is_bound else format_found(capacity.carried, capacity.unit, need)
        if phase.verdict is Verdict.PASS and capacity.carried >= need:
            return Answer(Status.MET, found, run)
    if capacity.exceeded is not None and need >= capacity.exceeded * _count_sharers(name, search, evidence):
        found = "the test failed" if capacity.carried is None else found
        return Answer(Status.NOT_MET, found, run, evidence=describe_limit(phase) or phase.measured, remedy=remedy)
    # A load delivers a little less than its level, so the ceiling must be above the need.
    ceiling = math.ceil(1.25 * need)
    can_go_higher = name != NeedLoad.POD_STARTS or ceiling <= pod_fill.MAX_JOBS_PER_S
    if evidence.has_old_run and capacity.carried is not None and capacity.exceeded is None and can_go_higher:
        higher = f"stressor run capacity --phases {name} --set {name}.ramp.to={ceiling}"
        command = next((finding.command for finding in phase.findings if finding.command), higher)
    return Answer(Status.NOT_MEASURED, found, run, command)


def _evaluate_throughput(phase: PhaseResult, capacity: Capacity, need: float, unknown: Answer, remedy: str) -> Answer:
    if capacity.carried is None:
        return unknown
    found = format_found(capacity.carried, capacity.unit, need)
    # Only the network phase of a capacity run is known to take all the throughput that it can get.
    if capacity.carried < need and not phase.is_objective_judged:
        return replace(unknown, found=f"at least {found}")
    status = Status.MET if capacity.carried >= need else Status.NOT_MET
    return Answer(status, found, unknown.run, evidence=phase.measured, remedy=remedy)


def _count_sharers(name: str, search: SearchSummary, evidence: Evidence) -> float:
    """Return how many servers or nodes share the rate that a search put on one. All use one etcd and one scheduler."""
    if name not in (NeedLoad.API, NeedLoad.POD_STARTS):
        return 1
    if (search.etcd_fsync_s is not None or search.component == SCHEDULER) and not search.has_several_components:
        return 1
    if name == NeedLoad.POD_STARTS:
        return len(evidence.need.workers) or math.inf
    return sum(node.is_control_plane for node in (evidence.facts.nodes if evidence.facts else ())) or math.inf


# Runs of releases before 0.6.


def evaluate_old_stages(evidence: Evidence, blocking: Sequence[Observation]) -> Answer:
    """Any soak that stands can fail the default need, and any can meet it: a lighter one withdraws nothing."""
    soaks = [phase for phase in evidence.answers if phase.result.stages and phase.is_old]
    for soak in soaks:
        has_fault = any(entry.status is Status.NOT_MET for entry in list_phase_blockers(soak, blocking))
        for stage in soak.result.stages:
            if has_fault and stage.verdict is Verdict.FAIL and get_share(stage) <= OLD_NEED_SHARE:
                return Answer(Status.NOT_MET, f"does not hold at {stage.share} of capacity", soak.run)
    for soak in soaks:
        if soak.run not in evidence.outdated and (found := _describe_passed_stage(soak.result)):
            return Answer(Status.MET, found, soak.run)
    return Answer(Status.NOT_MEASURED, evidence.untested_text, command=evidence.hold_command)


def _describe_passed_stage(phase: PhaseResult) -> str:
    # Without levels from searches, a stage is a share of the nodes, and has no API load.
    if not phase.has_finding(Code.SOAK_LEVEL_DERIVED) or not has_published_objective(phase.requests):
        return ""
    for count, stage in enumerate(phase.stages, start=1):
        if stage.verdict is not Verdict.PASS:
            break
        if get_share(stage) >= OLD_NEED_SHARE and phase.soak:
            length = format_length(phase.soak.required_s / len(phase.stages))
            # The loads may have got less than their levels, or have been left out (I12).
            totals = describe_soak_load(replace(phase.soak, stages=phase.stages[:count]))[:1]
            omitted = [f"without {title}" for title in stage.load.left_out] if stage.load else []
            return "; ".join((f"{stage.share} of capacity held for {length}", *totals, *omitted))
    return ""


def evaluate_old_writes(evidence: Evidence) -> Answer:
    runs: dict[str, str] = {}
    for phase in evidence.answers:
        result = phase.result
        if result.verdict is Verdict.PASS and has_published_objective(result.search) and not is_disk_load(result):
            runs.setdefault(get_resource_name(result.kind), phase.run)
    if not runs:
        return Answer(Status.NOT_MEASURED, evidence.untested_text, command=evidence.hold_command)
    found = f"yes, up to the capacity found for {format_name_list(reversed(runs))}"
    return Answer(Status.MET, found, next(iter(runs.values())))


def evaluate_old_starts(evidence: Evidence) -> Answer:
    command = evidence.hold_command
    run, phase = _find_capacity_phase(evidence, NeedLoad.POD_STARTS)
    search = phase.search if phase else None
    if phase is None or search is None:
        return Answer(Status.NOT_MEASURED, evidence.untested_text, command=command)
    times = search.start_times
    if phase.verdict is not Verdict.PASS or times is None or times.limit_s != START_LIMIT_S:
        return Answer(Status.NOT_MEASURED, _NO_ANSWER, run, command)
    # Release 0.5 stored pods beyond a full node's limit as late, and not whether its node was full.
    if times.slowest_s is None and phase.has_finding(Code.FILL_LIMITED):
        return Answer(Status.NOT_MEASURED, "some pods did not start, perhaps because the node was full", run, command)
    found = f"{times.timely_pods} of {times.pods} within 5 s, typically {format_duration(times.median_s)}"
    if times.slowest_s is not None and 100 * times.timely_pods >= 99 * times.pods:
        return Answer(Status.MET, found, run)
    # Among fewer than a hundred pods, one late pod neither shows 99% nor refutes it.
    if times.slowest_s is not None and times.pods - times.timely_pods == 1:
        return Answer(Status.NOT_MEASURED, f"{found}, which is too close to the limit", run, f"{command} --for 10m")
    text = "; ".join(filter(None, (describe_start_times(search), describe_limit(phase))))
    return Answer(Status.NOT_MET, found, run, evidence=text, remedy=_choose_advice(NeedLoad.POD_STARTS, search))
