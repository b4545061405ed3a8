"""The table of requirements: what each needs, how it is found in the results, and what to do if it is not met."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from stressor.base.common.codes import Code
from stressor.base.common.request_results import RequestSummary, RequestType
from stressor.base.common.results import PhaseResult
from stressor.base.common.search_results import SearchSummary
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_amount, format_duration, format_duration_literal, format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.base.objective.render import format_length
from stressor.engine.controller.slow_disk import FASTER_DISK_ADVICE
from stressor.engine.signals.etcd import QUANTILE_MIN_COUNT
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.report.model import ClusterTopic, FindingState, PodRequirement, Requirements
from stressor.measure.report.replay.health_checks import describe_health_checks
from stressor.measure.report.results.assessment.demand import RunPhase, get_share
from stressor.measure.report.results.assessment.etcd_disk import (
    MemberDisk,
    evaluate_disks,
    find_worst_status,
    pool_fsyncs,
)
from stressor.measure.report.results.assessment.evidence import Evidence
from stressor.measure.report.results.assessment.fit import evaluate_fit
from stressor.measure.report.results.assessment.model import Answer, Status
from stressor.measure.report.results.assessment.observations import HALF, Observation, is_disk_load
from stressor.measure.report.results.search.headline import describe_limit
from stressor.measure.report.results.search.phases import get_resource_name
from stressor.measure.report.results.search.text import describe_start_times, format_answer
from stressor.measure.report.results.soak.loads import describe_soak_load
from stressor.measure.workloads.base.paced_pods import SCHEDULER

START_LIMIT_S = 5.0
ASSESS_COMMAND = "stressor preflight --assess"
_SAME_LENGTH_RATIO = 0.75
"""Two runs of one suite see about as many fsyncs, but never exactly."""
_QUORUM_SOURCE = "etcd's FAQ on fault tolerance"
_FULL_RUN, _SHORT_RUN, _CAPACITY_RUN = "stressor run staging-full", "stressor run smoke", "stressor run capacity"
_LONG_SOAK_S = 12 * 3600.0
_ALL_DIGITS = 15
_NO_ANSWER = "the test gave no answer"
_API_SLO = "based on Kubernetes' SLO for API call latency"
_START_SLO = "Kubernetes' SLO for pod startup latency"
USER_SOURCE = "the requirements file"
_NODE_ADVICE = "check the kubelet's and the CNI's logs on a node, and the speed of the container runtime's disk"
_RATE_ADVICE = {
    "api": "give the control-plane nodes more CPU, or remove the limit that the evidence names",
    "pod-starts": _NODE_ADVICE,
    "network": "give the nodes a faster network; `stressor docs network` lists what else to check",
    "disk": "give the workers faster disks",
}


@dataclass(frozen=True, slots=True)
class Rule:
    """A requirement. `problem` is empty if the observations that it rests on are fixes of their own."""

    code: str
    title: str
    needed: str
    source: str
    problem: str
    evaluate: Callable[[Evidence], Answer]


def list_rules(evidence: Evidence, requirements: Requirements, observations: Sequence[Observation]) -> Iterator[Rule]:
    """Yield the requirements that apply, most important first. A provider's etcd is outside the scope."""
    yield from _list_user_rules(requirements)
    if not evidence.is_managed:
        problem = "etcd's disk limits this cluster: it is too slow even at rest, and every change waits for it"
        title, needed = "A fast disk for etcd, the cluster's database", "99% of disk writes within 10 ms, at rest"
        yield Rule("etcd-disk", title, needed, "etcd's FAQ on WAL fsync latency", problem, _evaluate_fsync)
    if not evidence.is_managed and (
        requirements.needs_declared_hypervisors or not has_undeclared_hypervisors(evidence)
    ):
        evaluate = partial(_evaluate_topic, ClusterTopic.QUORUM, observations)
        yield Rule(ClusterTopic.QUORUM, "Survives the loss of one host", "yes", _QUORUM_SOURCE, "", evaluate)
    evaluate = partial(_evaluate_writes, observations)
    yield Rule("writes", "Changes are accepted quickly", "99% within 1 s", _API_SLO, "", evaluate)
    needed, evaluate = "holds at 50%, with 99% of changes within 1 s", partial(_evaluate_half_load, observations)
    yield Rule("half-load", "Sustained load at half of capacity", needed, _API_SLO, "", evaluate)
    for topic, title in (
        (ClusterTopic.MEMORY_EVICTION, "Nodes evict pods before memory runs out"),
        (ClusterTopic.DISK_EVICTION, "Nodes evict pods before a disk is full"),
    ):
        evaluate = partial(_evaluate_topic, topic, observations)
        yield Rule(topic, title, "yes", "the kubelet's eviction thresholds", "", evaluate)
    problem = "Pods start too slowly, even a few at a time"
    yield Rule("pod-startup", "Pods start quickly", "99% within 5 s", _START_SLO, problem, _evaluate_pod_startup)
    if growing := [phase for phase in evidence.phases if phase.result.has_finding(Code.MEMORY_GROWTH_UNDECIDED)]:
        found = "memory kept growing, which may be a leak"
        # Only a soak that is at least as long can rule it out.
        lengths_s = [phase.result.soak.required_s for phase in growing if phase.result.soak]
        command = f"{_FULL_RUN} --for {format_duration_literal(max((_LONG_SOAK_S, *lengths_s)))}"
        answer = Answer(Status.NOT_MEASURED, found, growing[0].run, command, causes=(Code.MEMORY_GROWTH_UNDECIDED,))
        yield Rule("leaks", "No program leaks memory", "no steady growth", "", "", lambda _: answer)


def _list_user_rules(requirements: Requirements) -> Iterator[Rule]:
    for name in requirements.health_checks:
        needed, problem = "99% of checks pass, and never two fail in a row", f"The service {name} failed under load"
        yield Rule(
            "health", f"The service {name} stays up", needed, USER_SOURCE, problem, partial(_evaluate_health, name)
        )
    if pods := requirements.pods:
        title = "Pods of " + " and of ".join(map(_describe_pods, pods)) if len(pods) <= 2 else "The required pods"
        title += " fit together" if len(pods) > 1 else " fit"
        title += ", with any one worker lost" if any(entry.with_one_worker_lost for entry in pods) else ""
        needed = format_amount(sum(entry.count for entry in pods), "pods")
        problem = "The nodes have too little room for the required pods"
        yield Rule("pods", title, needed, USER_SOURCE, problem, partial(_evaluate_fit, pods))
    for phase, resource, title, unit, need in (
        ("api", "API rate", "API requests", "requests/s", requirements.api_requests_per_s),
        ("pod-starts", "Pod starts", "Pod starts on one node", "pods/s", requirements.pod_starts_per_s),
        ("network", "Network", "Network speed between two pods", "Gbit/s", requirements.network_gbit_per_s),
        ("disk", "Disk", "Disk writes on one node", "IOPS", requirements.disk_iops),
    ):
        if need is not None:
            needed = format_amount(need, unit, _ALL_DIGITS)
            problem = f"{title}: the cluster does not reach the required {needed}"
            yield Rule(phase, title, needed, USER_SOURCE, problem, partial(_evaluate_rate, phase, resource, need))
    if count := requirements.burst_pods:
        needed, problem = f"{count} pods, most within 5 s", f"A burst of {count} pods starts too slowly"
        yield Rule(
            "burst", "A burst of pods starts quickly", needed, USER_SOURCE, problem, partial(_evaluate_burst, count)
        )


def _decide(is_met: bool) -> Status:
    return Status.MET if is_met else Status.NOT_MET


def _has_published_objective(requests: SearchSummary | RequestSummary | None) -> bool:
    """Reads, or a looser objective, say nothing about writes within 1 s."""
    if requests is None or requests.judged is not RequestType.WRITES:
        return False
    objective = requests.objective
    return objective.within_s <= DEFAULT_OBJECTIVE.within_s and objective.share >= DEFAULT_OBJECTIVE.share


def _describe_untested(evidence: Evidence) -> str:
    if not evidence.reports:
        return "only load can show it"
    return "not tested with today's versions and node sizes" if evidence.outdated else "not tested"


def _find_capacity_phase(evidence: Evidence, resource: str) -> tuple[str, PhaseResult | None]:
    """Return the newest search of a resource. A kind without a search measures its limit directly, unless paced."""
    for phase in evidence.answers:
        workload, capacity = WORKLOADS_BY_KIND.get(phase.result.kind), phase.result.capacity
        is_direct = workload and not workload.search and not (capacity and capacity.paced_at)
        if (phase.result.search or is_direct) and get_resource_name(phase.result.kind) == resource:
            return phase.run, phase.result
    return "", None


def _find_command(phase: PhaseResult, default: str) -> str:
    return next((finding.command for finding in phase.findings if finding.command), default)


def _find_advice(phase: PhaseResult, default: str) -> str:
    return next((finding.advice for finding in phase.findings if finding.severity is Verdict.FAIL), "") or default


def _choose_advice(name: str, search: SearchSummary | None) -> str:
    if search is not None and search.component == SCHEDULER:
        return "check the scheduler's log and CPU"
    return _RATE_ADVICE[name]


# The published requirements.


def find_etcd_disks(evidence: Evidence) -> tuple[str, list[MemberDisk]]:
    """Return the run whose suite decides, and its members' disks.

    Slow fsyncs stand until as many fast ones have been seen since. A suite with too few to judge is passed over.
    """
    suites = [(run, pool_fsyncs(fsyncs)) for run, fsyncs in evidence.fsyncs]
    answer, fast_count = None, 0
    for run, disks in suites:
        status, count = find_worst_status(disks), min((disk.count for disk in disks), default=0)
        is_judged = status is Status.NOT_MET or count >= QUANTILE_MIN_COUNT
        if status is Status.MET:
            fast_count += count
            answer = answer or (None if run in evidence.outdated else (run, disks))
        elif is_judged and fast_count < _SAME_LENGTH_RATIO * count:
            if status is Status.NOT_MET:
                return run, disks
            answer = answer if answer and find_worst_status(answer[1]) is not Status.MET else (run, disks)
    return answer or ("", [])


def _evaluate_fsync(evidence: Evidence) -> Answer:
    run, disks = find_etcd_disks(evidence)
    answer = evaluate_disks(disks, run)
    if answer.status is Status.NOT_MEASURED and answer.remedy:
        # More fsyncs would fall into the same bucket.
        return replace(answer, found=f"{answer.found}: use a faster disk, or accept etcd-disk", command=_SHORT_RUN)
    return replace(answer, command=ASSESS_COMMAND if answer.status is Status.NOT_MET else _FULL_RUN)


def has_undeclared_hypervisors(evidence: Evidence) -> bool:
    """Return whether only that leaves the quorum's safety unknown."""
    findings = [finding for _, finding in evidence.findings if finding.topic is ClusterTopic.QUORUM]
    return {finding.code for finding in findings if finding.state is not FindingState.FINE} == {"hypervisor-unknown"}


def _evaluate_topic(topic: ClusterTopic, observations: Sequence[Observation], evidence: Evidence) -> Answer:
    faults = [entry for entry in observations if entry.topic is topic and entry.status is Status.NOT_MET]
    if faults:
        return Answer(Status.NOT_MET, "no", faults[0].run, causes=tuple(fault.code for fault in faults))
    if evidence.facts is None:
        return Answer(Status.NOT_MEASURED, "not recorded", command=_SHORT_RUN)
    findings = evidence.facts.list_findings(topic)
    unknown = tuple(finding.code for finding in findings if finding.state is FindingState.UNKNOWN)
    if unknown or not findings:
        command = "stressor preflight --all"
        return Answer(Status.NOT_MEASURED, "could not be checked", evidence.newest_run, command, causes=unknown)
    return Answer(Status.MET, "yes", evidence.newest_run)


def _evaluate_writes(observations: Sequence[Observation], evidence: Evidence) -> Answer:
    codes = (Code.SLOW_WRITES, Code.API_OUTAGE)
    if faults := [entry for entry in observations if entry.status is Status.NOT_MET and entry.code in codes]:
        causes = tuple(fault.code for fault in faults)
        return Answer(Status.NOT_MET, "too many failed or took longer", faults[0].run, causes=causes)
    searches: dict[str, RunPhase] = {}
    for phase in evidence.answers:
        if phase.result.search and not is_disk_load(phase.result):
            searches.setdefault(get_resource_name(phase.result.kind), phase)
    for resource, phase in searches.items():
        result = phase.result
        if result.verdict is not Verdict.PASS or not _has_published_objective(result.search):
            command = _find_command(result, _CAPACITY_RUN) if result.verdict is Verdict.UNKNOWN else _CAPACITY_RUN
            if evidence.is_managed and result.search and result.search.judged is not RequestType.WRITES:
                command = f"{_CAPACITY_RUN} --accept unwatched-etcd=REASON"
            causes = _list_causes(observations, phase)
            return Answer(Status.NOT_MEASURED, f"no answer in the test '{resource}'", phase.run, command, causes=causes)
    if not searches:
        return Answer(Status.NOT_MEASURED, _describe_untested(evidence), command=_CAPACITY_RUN)
    found = f"yes, up to the capacity found for {format_name_list(reversed(searches))}"
    return Answer(Status.MET, found, next(iter(searches.values())).run)


def _list_causes(observations: Sequence[Observation], phase: RunPhase) -> tuple[str, ...]:
    own = [entry for entry in observations if (entry.run, entry.phase) == (phase.run, phase.result.phase)]
    return tuple(entry.code for entry in own if entry.status is Status.NOT_MET)


def _evaluate_half_load(observations: Sequence[Observation], evidence: Evidence) -> Answer:
    """Any soak that stands can fail it, and any can show it: a lighter one withdraws nothing."""
    soaks = [phase for phase in evidence.answers if phase.result.stages]
    for soak in soaks:
        for stage in soak.result.stages:
            if stage.verdict is Verdict.FAIL and get_share(stage) <= HALF:
                # Whatever is accepted, a soak that ended below half has not tested half.
                causes = _list_causes(observations, soak) if get_share(stage) == HALF else ()
                return Answer(Status.NOT_MET, f"does not hold at {stage.share}", soak.run, causes=causes)
    answers = [_evaluate_soak(soak.run, soak.result) for soak in soaks if soak.run not in evidence.outdated]
    untested = Answer(Status.NOT_MEASURED, _describe_untested(evidence), command=_FULL_RUN)
    return next((answer for answer in answers if answer.status is Status.MET), next(iter(answers), untested))


def _evaluate_soak(run: str, phase: PhaseResult) -> Answer:
    # Without levels from searches, a stage is a share of the nodes, and has no API load.
    if not phase.has_finding(Code.SOAK_LEVEL_DERIVED):
        return Answer(Status.NOT_MEASURED, "the load was not a share of the measured capacity", run, _FULL_RUN)
    for count, stage in enumerate(phase.stages, start=1):
        if stage.verdict is not Verdict.PASS or not _has_published_objective(phase.requests):
            break
        if get_share(stage) >= HALF and phase.soak:
            length = format_length(phase.soak.required_s / len(phase.stages))
            # The loads may have got less than their levels, or have been left out (I12).
            totals = describe_soak_load(replace(phase.soak, stages=phase.stages[:count]))[:1]
            omitted = [f"without {title}" for title in stage.load.left_out] if stage.load else []
            return Answer(Status.MET, "; ".join((f"holds for {length}", *totals, *omitted)), run)
    return Answer(Status.NOT_MEASURED, "no answer at 50%", run, _FULL_RUN)


def _evaluate_pod_startup(evidence: Evidence) -> Answer:
    command = f"{_CAPACITY_RUN} --phases pod-starts"
    run, phase = _find_capacity_phase(evidence, "Pod starts")
    search = phase.search if phase else None
    if phase is None or search is None:
        return Answer(Status.NOT_MEASURED, _describe_untested(evidence), command=command)
    times = search.start_times
    if phase.verdict is not Verdict.PASS or times is None or times.limit_s != START_LIMIT_S:
        return Answer(Status.NOT_MEASURED, _NO_ANSWER, run, command)
    # Release 0.5 stored pods beyond a full node's limit as late, and not whether its node was full.
    if times.slowest_s is None and phase.has_finding(Code.FILL_LIMITED):
        return Answer(Status.NOT_MEASURED, "some pods did not start, perhaps because the node was full", run, command)
    is_met = times.slowest_s is not None and 100 * times.timely_pods >= 99 * times.pods
    found = f"{times.timely_pods} of {times.pods} within 5 s, typically {format_duration(times.median_s)}"
    # Among fewer than a hundred pods, one late pod neither shows 99% nor refutes it.
    if not is_met and times.slowest_s is not None and times.pods - times.timely_pods == 1:
        return Answer(Status.NOT_MEASURED, f"{found}, which is too close to the limit", run, command)
    text = "; ".join(filter(None, (describe_start_times(search), describe_limit(phase))))
    return Answer(_decide(is_met), found, run, evidence=text, remedy=_choose_advice("pod-starts", search))


# The user's requirements.


def _evaluate_health(name: str, evidence: Evidence) -> Answer:
    checks = []
    for report in evidence.standing:
        for fact in report.health_checks:
            if fact.name == name and fact.requests and (fact.failed or report.run not in evidence.outdated):
                checks.append((report.run, fact))
    if not checks:
        return Answer(Status.NOT_MEASURED, "no test had this health check", command=_FULL_RUN)
    for run, fact in checks:
        if fact.longest_failure and (fact.longest_failure.requests > 1 or fact.failed > 0.01 * fact.requests):
            found = f"{fact.failed} of {fact.requests} failed, up to {fact.longest_failure.requests} in a row"
            remedy = f"read the log of {name} for that time"
            return Answer(Status.NOT_MET, found, run, evidence=describe_health_checks([fact]), remedy=remedy)
    failed, requests = sum(fact.failed for _, fact in checks), sum(fact.requests for _, fact in checks)
    return Answer(Status.MET, f"{failed} of {requests} failed", checks[0][0])


def _describe_pods(pods: PodRequirement) -> str:
    memory = f" and {format_amount(pods.memory_bytes, 'bytes')}" if pods.memory_bytes else ""
    return f"{pods.cpu_millicores}m CPU{memory}"


def _evaluate_fit(pods: Sequence[PodRequirement], evidence: Evidence) -> Answer:
    # A limit that a fill met stands like any failure, also after an upgrade.
    answer = evaluate_fit(pods, evidence.facts, [phase.result for phase in evidence.phases if phase.has_run])
    return replace(answer, run=evidence.newest_run, command=ASSESS_COMMAND)


def _evaluate_rate(name: str, resource: str, need: float, evidence: Evidence) -> Answer:
    command = f"{_CAPACITY_RUN} --phases {name}"
    run, phase = _find_capacity_phase(evidence, resource)
    if phase is None:
        for entry in evidence.reports[0].unmeasured if evidence.reports else ():
            command = entry.command if entry.command and get_resource_name(entry.kind) == resource else command
        return Answer(Status.NOT_MEASURED, _describe_untested(evidence), command=command)
    capacity, search = phase.capacity, phase.search
    is_disk_limited = search is not None and search.etcd_fsync_s is not None
    remedy = FASTER_DISK_ADVICE if is_disk_limited else _find_advice(phase, _choose_advice(name, search))
    if phase.verdict is Verdict.FAIL and (search or capacity is None or capacity.carried is None):
        return Answer(Status.NOT_MET, "the test failed", run, evidence=phase.first_cause, remedy=remedy)
    if phase.verdict is Verdict.UNKNOWN or capacity is None or capacity.carried is None:
        return Answer(Status.NOT_MEASURED, _NO_ANSWER, run, _find_command(phase, command))
    if search is None:
        found = _format_found(capacity.carried, capacity.unit, need)
        # Only the network phase of a capacity run is known to take all the throughput that it can get.
        if capacity.carried < need and not phase.is_objective_judged:
            return Answer(Status.NOT_MEASURED, f"at least {found}", run, command)
        return Answer(_decide(capacity.carried >= need), found, run, evidence=phase.measured, remedy=remedy)
    if not _has_published_objective(search):
        return Answer(Status.NOT_MEASURED, "not tested with changes within 1 s", run, command)
    if capacity.carried < need and capacity.exceeded is None:
        # A load delivers a little less than its level, so the ceiling must be above the need.
        higher = f"{command} --set {name}.ramp.to={math.ceil(1.25 * need)}"
        return Answer(Status.NOT_MEASURED, format_answer(capacity), run, _find_command(phase, higher))
    text = describe_limit(phase) or phase.measured
    found = (
        format_answer(capacity) if capacity.exceeded is None else _format_found(capacity.carried, capacity.unit, need)
    )
    return Answer(_decide(capacity.carried >= need), found, run, evidence=text, remedy=remedy)


def _format_found(found: float, unit: str, need: float) -> str:
    """Show more than three digits if rounding would put the value on the other side of the need."""
    digits = 3
    while digits < _ALL_DIGITS and (float(format_number(found, digits)) >= need) != (found >= need):
        digits += 1
    return format_amount(found, unit, digits)


def _evaluate_burst(count: int, evidence: Evidence) -> Answer:
    kinds = [kind for kind, workload in WORKLOADS_BY_KIND.items() if workload.analysis.measures_pod_startup]
    bursts = [phase for phase in evidence.answers if phase.result.kind in kinds]
    # A smoke test has a looser limit, and must not hide an earlier answer.
    comparable = [phase for phase in bursts if not phase.result.burst or phase.result.burst.limit_s == START_LIMIT_S]
    run, phase = next(((entry.run, entry.result) for entry in comparable or bursts), ("", None))
    burst = phase.burst if phase else None
    workers = sum(node.is_schedulable for node in evidence.facts.nodes) if evidence.facts else 0
    # The suite `density` uses up to three workers.
    pods_per_node = math.ceil(count / (burst.node_count if burst else min(3, workers or 1)))
    command = f"stressor run density --set density.params.pods={pods_per_node}"
    if phase is None or burst is None or phase.verdict is Verdict.UNKNOWN or burst.limit_s != START_LIMIT_S:
        return Answer(Status.NOT_MEASURED, _NO_ANSWER if phase else _describe_untested(evidence), run, command)
    has_passed = phase.verdict is Verdict.PASS
    found = f"{burst.pods_per_node * burst.node_count} pods {'started' if has_passed else 'did not start'} in time"
    # A smaller burst that passed, or a larger one that failed, says nothing about this one.
    if burst.pods_per_node != pods_per_node and has_passed == (burst.pods_per_node < pods_per_node):
        return Answer(Status.NOT_MEASURED, found, run, command)
    return Answer(_decide(has_passed), found, run, evidence=phase.measured, remedy=_find_advice(phase, _NODE_ADVICE))
