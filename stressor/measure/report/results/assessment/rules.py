"""The table of requirements: what each needs, how it is found in the results, and what to do if it is not met."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from stressor.access.kube.capacity import compute_pod_capacity
from stressor.base.common.codes import Code
from stressor.base.common.request_results import RequestSummary, RequestType
from stressor.base.common.results import PhaseResult
from stressor.base.common.search_results import SearchSummary
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_amount, format_duration, format_duration_literal
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.base.objective.render import format_length
from stressor.engine.controller.slow_disk import FASTER_DISK_ADVICE
from stressor.engine.signals.etcd import QUANTILE_MIN_COUNT
from stressor.measure.report.model import ClusterTopic, FindingState, HealthFact, PodRequirement, Requirements
from stressor.measure.report.replay.health_checks import describe_health_checks
from stressor.measure.report.results.assessment.evidence import Evidence, RunPhase
from stressor.measure.report.results.assessment.failures import HALF, get_share, is_disk_load
from stressor.measure.report.results.assessment.model import Answer, ClusterFix, Status
from stressor.measure.report.results.cluster_text import describe_finding
from stressor.measure.report.results.search.bottleneck import describe_idle_fsyncs, find_cluster_limit
from stressor.measure.report.results.search.headline import describe_limit
from stressor.measure.report.results.search.phases import get_resource_name
from stressor.measure.report.results.search.text import describe_start_times, format_answer
from stressor.measure.report.results.soak.loads import describe_soak_load
from stressor.measure.workloads.base.paced_pods import SCHEDULER
from stressor.measure.workloads.registry import WORKLOADS_BY_KIND

START_LIMIT_S = 5.0
_FSYNC_EDGE_S = 0.016
"""The first edge of etcd's histogram above 10 ms. Only a p99 beyond it is known to be over the limit."""
_FULL_RUN, _SHORT_RUN, _CAPACITY_RUN = "stressor run staging-full", "stressor run smoke", "stressor run capacity"
_LONG_SOAK_S = 12 * 3600.0
_NOT_TESTED, _NO_ANSWER = "not tested", "the test gave no answer"
_API_SLO = "based on Kubernetes' SLO for API call latency"
_START_SLO = "Kubernetes' SLO for pod startup latency"
_USER = "the requirements file"
_NODE_ADVICE = "check the kubelet's and the CNI's logs on a node, and the speed of the container runtime's disk"
_RATE_ADVICE = {
    "api": "give the control-plane nodes more CPU, or remove the limit that the evidence names",
    "pod-starts": _NODE_ADVICE,
    "network": "give the nodes a faster network; `stressor docs network` lists what else to check",
    "disk": "give the workers faster disks",
}


@dataclass(frozen=True, slots=True)
class Rule:
    """A requirement. `problem` is empty if the failures that it rests on are fixes of their own."""

    code: str
    title: str
    needed: str
    source: str
    problem: str
    evaluate: Callable[[Evidence], Answer]


def list_rules(evidence: Evidence, requirements: Requirements, failures: Sequence[ClusterFix]) -> Iterator[Rule]:
    """Yield the requirements that apply, most important first."""
    problem = "etcd's disk limits this cluster: it is too slow even at rest, and every change waits for it"
    needed = "99% of disk writes within 10 ms, at rest"
    source = "etcd's FAQ on WAL fsync latency; a p99 in its histogram's bucket of 8 to 16 ms counts as met"
    yield Rule("etcd-disk", "A fast disk for etcd, the cluster's database", needed, source, problem, _evaluate_fsync)
    if requirements.needs_declared_hypervisors or not has_undeclared_hypervisors(evidence):
        yield _build_setting_rule(ClusterTopic.QUORUM, "Survives the loss of one host", "etcd's FAQ on fault tolerance")
    evaluate = partial(_evaluate_writes, failures)
    yield Rule("writes", "Changes are accepted quickly", "99% within 1 s", _API_SLO, "", evaluate)
    needed = "holds at 50%, with 99% of changes within 1 s"
    yield Rule("half-load", "Sustained load at half of capacity", needed, _API_SLO, "", _evaluate_half_load)
    source = "the kubelet's default eviction thresholds"
    yield _build_setting_rule(ClusterTopic.MEMORY_EVICTION, "Nodes evict pods before memory runs out", source)
    yield _build_setting_rule(ClusterTopic.DISK_EVICTION, "Nodes evict pods before a disk is full", source)
    problem = "Pods start too slowly, even a few at a time"
    yield Rule("pod-startup", "Pods start quickly", "99% within 5 s", _START_SLO, problem, _evaluate_pod_startup)
    if growing := [phase for phase in evidence.phases if phase.result.has_finding(Code.MEMORY_GROWTH_UNDECIDED)]:
        found = "memory kept growing, which may be a leak"
        # Only a soak that is at least as long can rule it out.
        lengths_s = [phase.result.soak.required_s for phase in growing if phase.result.soak]
        command = f"{_FULL_RUN} --for {format_duration_literal(max((_LONG_SOAK_S, *lengths_s)))}"
        answer = Answer(Status.NOT_MEASURED, found, growing[0].run, command)
        yield Rule("leaks", "No program leaks memory", "no steady growth", "", "", lambda _: answer)
    yield from _list_user_rules(requirements)


def _list_user_rules(requirements: Requirements) -> Iterator[Rule]:
    for name in requirements.health_checks:
        needed, problem = "99% of checks pass, and never two fail in a row", f"The service {name} failed under load"
        yield Rule("health", f"The service {name} stays up", needed, _USER, problem, partial(_evaluate_health, name))
    for pods in requirements.pods:
        memory = f" and {format_amount(pods.memory_bytes, 'bytes')}" if pods.memory_bytes else ""
        title = f"Pods of {pods.cpu_millicores}m CPU{memory} fit"
        title += ", with the largest worker lost" if pods.with_one_worker_lost else ""
        problem = "The nodes have too little room for the required pods"
        yield Rule("pods", title, format_amount(pods.count, "pods"), _USER, problem, partial(_evaluate_fit, pods))
    for phase, resource, title, unit, need in (
        ("api", "API rate", "API requests", "requests/s", requirements.api_requests_per_s),
        ("pod-starts", "Pod starts", "Pod starts on one node", "pods/s", requirements.pod_starts_per_s),
        ("network", "Network", "Network speed between two pods", "Gbit/s", requirements.network_gbit_per_s),
        ("disk", "Disk", "Disk writes on one node", "IOPS", requirements.disk_iops),
    ):
        if need is not None:
            needed = format_amount(need, unit)
            problem = f"{title}: the cluster does not reach the required {needed}"
            yield Rule(phase, title, needed, _USER, problem, partial(_evaluate_rate, phase, resource, need))
    if count := requirements.burst_pods:
        needed, problem = f"{count} pods, most within 5 s", f"A burst of {count} pods starts too slowly"
        yield Rule("burst", "A burst of pods starts quickly", needed, _USER, problem, partial(_evaluate_burst, count))


def _decide(is_met: bool) -> Status:
    return Status.MET if is_met else Status.NOT_MET


def _has_published_objective(requests: SearchSummary | RequestSummary | None) -> bool:
    """Reads, or a looser objective, say nothing about writes within 1 s."""
    if requests is None or requests.judged is not RequestType.WRITES:
        return False
    objective = requests.objective
    return objective.within_s <= DEFAULT_OBJECTIVE.within_s and objective.share >= DEFAULT_OBJECTIVE.share


def _find_capacity_phase(evidence: Evidence, resource: str) -> RunPhase | None:
    """Return the newest search of a resource. A kind without a search measures its limit directly, unless paced."""
    for phase in evidence.phases:
        workload, capacity = WORKLOADS_BY_KIND.get(phase.result.kind), phase.result.capacity
        is_direct = workload and not workload.search and not (capacity and capacity.paced_at)
        if (phase.result.search or is_direct) and get_resource_name(phase.result.kind) == resource:
            return phase
    return None


def _find_command(phase: PhaseResult, default: str) -> str:
    return next((finding.command for finding in phase.findings if finding.command), default)


def _find_advice(phase: PhaseResult, default: str) -> str:
    return next((finding.advice for finding in phase.findings if finding.severity is Verdict.FAIL), "") or default


def _choose_advice(name: str, search: SearchSummary | None) -> str:
    if search is not None and search.component == SCHEDULER:
        return "check the scheduler's log and CPU"
    return _RATE_ADVICE[name]


# The published requirements.


def _evaluate_fsync(evidence: Evidence) -> Answer:
    for report in evidence.reports:
        fsyncs = report.idle_fsyncs
        p99_s = max((fsync.p99_s or 0.0 for fsync in fsyncs), default=0.0)
        if not p99_s:
            continue
        # The buckets of etcd's histogram double from 1 ms.
        lower_edge = format_duration(2 ** (math.ceil(round(math.log2(p99_s * 1000), 6)) - 1) / 1000)
        mean = format_duration(max(fsync.mean_s or 0.0 for fsync in fsyncs))
        found = f"{mean} on average, and the slowest 1% over {lower_edge}"
        if slow := [fsync.member for fsync in fsyncs if (fsync.p99_s or 0.0) > _FSYNC_EDGE_S]:
            text = f"{describe_idle_fsyncs(fsyncs)}; the p99 is over the limit on {format_name_list(slow)}"
            return Answer(Status.NOT_MET, found, report.run, evidence=text, remedy=FASTER_DISK_ADVICE)
        # The bucket of 8 to 16 ms includes the limit. That is no pass for a disk whose usual fsync is over it.
        if find_cluster_limit((), fsyncs):
            return Answer(Status.NOT_MEASURED, f"{found}, which is too close to the limit", report.run, _SHORT_RUN)
        if all(fsync.count >= QUANTILE_MIN_COUNT for fsync in fsyncs):
            return Answer(Status.MET, found, report.run)
    return Answer(Status.NOT_MEASURED, "too few of etcd's disk writes were seen", command=_FULL_RUN)


def has_undeclared_hypervisors(evidence: Evidence) -> bool:
    """Return whether only that leaves the quorum's safety unknown."""
    findings = evidence.facts.list_findings(ClusterTopic.QUORUM) if evidence.facts else []
    return {finding.code for finding in findings if finding.state is not FindingState.FINE} == {"hypervisor-unknown"}


SETTING_PROBLEMS = {
    ClusterTopic.QUORUM: "The loss of a single host would stop the whole cluster",
    ClusterTopic.MEMORY_EVICTION: "No safe eviction threshold for memory: a full node kills programs without warning",
    ClusterTopic.DISK_EVICTION: "No eviction threshold for disks: a node whose disk fills up stops working",
    ClusterTopic.SHARED_STORAGE: "etcd shares its storage, so other programs' disk load can stop the cluster",
    ClusterTopic.OVERCOMMIT: "Nodes promise programs more memory than they have",
    ClusterTopic.STORAGE_CLASS: "There is no StorageClass, so applications get no volumes on request",
}


def _build_setting_rule(topic: ClusterTopic, title: str, source: str) -> Rule:
    return Rule(topic, title, "yes", source, SETTING_PROBLEMS[topic], partial(evaluate_setting, topic))


def evaluate_setting(topic: ClusterTopic, evidence: Evidence) -> Answer:
    if evidence.facts is None:
        return Answer(Status.NOT_MEASURED, "not recorded", command=_SHORT_RUN)
    state = evidence.facts.get_state(topic)
    if state is FindingState.UNKNOWN:
        return Answer(Status.NOT_MEASURED, "could not be checked", evidence.facts_run, "stressor preflight --all")
    if state is FindingState.FINE:
        return Answer(Status.MET, "yes", evidence.facts_run)
    faults = [finding for finding in evidence.facts.list_findings(topic) if finding.state is FindingState.FAULTY]
    text = "; ".join(map(describe_finding, faults))
    remedy = "; ".join(dict.fromkeys(fault.remedy for fault in faults))
    return Answer(Status.NOT_MET, "no", evidence.facts_run, evidence=text, remedy=remedy)


def _evaluate_writes(failures: Sequence[ClusterFix], evidence: Evidence) -> Answer:
    for failure in failures:
        if failure.is_blocking and failure.code in (Code.SLOW_WRITES, Code.API_OUTAGE):
            return Answer(Status.NOT_MET, "too many failed or took longer", failure.run)
    searches = [phase for phase in evidence.phases if phase.result.search and not is_disk_load(phase.result)]
    for run, phase in searches:
        if phase.verdict is not Verdict.PASS or not _has_published_objective(phase.search):
            command = _find_command(phase, _CAPACITY_RUN) if phase.verdict is Verdict.UNKNOWN else _CAPACITY_RUN
            return Answer(Status.NOT_MEASURED, f"no answer in the test '{get_resource_name(phase.kind)}'", run, command)
    if not searches:
        return Answer(Status.NOT_MEASURED, _NOT_TESTED, command=_CAPACITY_RUN)
    resources = format_name_list(get_resource_name(phase.kind) for _, phase in reversed(searches))
    return Answer(Status.MET, f"yes, up to the capacity found for {resources}", searches[0].run)


def _evaluate_half_load(evidence: Evidence) -> Answer:
    soak = next((phase for phase in evidence.phases if phase.result.stages), None)
    if soak is None:
        return Answer(Status.NOT_MEASURED, _NOT_TESTED, command=_FULL_RUN)
    run, phase = soak
    for stage in phase.stages:
        if stage.verdict is Verdict.FAIL and get_share(stage) <= HALF:
            return Answer(Status.NOT_MET, f"does not hold at {stage.share}", run)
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
    run, phase = _find_capacity_phase(evidence, "Pod starts") or ("", None)
    search = phase.search if phase else None
    if phase is None or search is None:
        return Answer(Status.NOT_MEASURED, _NOT_TESTED, command=command)
    times = search.start_times
    if phase.verdict is not Verdict.PASS or times is None or times.limit_s != START_LIMIT_S:
        return Answer(Status.NOT_MEASURED, _NO_ANSWER, run, command)
    is_met = times.slowest_s is not None and 100 * times.timely_pods >= 99 * times.pods
    found = f"{times.timely_pods} of {times.pods} within 5 s, typically {format_duration(times.median_s)}"
    # Among fewer than a hundred pods, one late pod neither shows 99% nor refutes it.
    if not is_met and times.slowest_s is not None and times.pods - times.timely_pods == 1:
        return Answer(Status.NOT_MEASURED, f"{found}, which is too close to the limit", run, command)
    text = "; ".join(filter(None, (describe_start_times(search), describe_limit(phase))))
    return Answer(_decide(is_met), found, run, evidence=text, remedy=_choose_advice("pod-starts", search))


# The user's requirements.


def list_health_checks(evidence: Evidence) -> Iterator[tuple[str, HealthFact]]:
    """Yield the checks of each run that still counts. A newer run with other load does not replace them."""
    runs = {phase.run for phase in evidence.phases} | {evidence.reports[0].run}
    for report in evidence.reports:
        yield from ((report.run, fact) for fact in report.health_checks if fact.requests and report.run in runs)


def _evaluate_health(name: str, evidence: Evidence) -> Answer:
    checks = [(run, fact) for run, fact in list_health_checks(evidence) if fact.name == name]
    if not checks:
        return Answer(Status.NOT_MEASURED, "no test had this health check", command=_FULL_RUN)
    for run, fact in checks:
        if fact.longest_failure and (fact.longest_failure.requests > 1 or fact.failed > 0.01 * fact.requests):
            found = f"{fact.failed} of {fact.requests} failed, up to {fact.longest_failure.requests} in a row"
            remedy = f"read the log of {name} for that time"
            return Answer(Status.NOT_MET, found, run, evidence=describe_health_checks([fact]), remedy=remedy)
    failed, requests = sum(fact.failed for _, fact in checks), sum(fact.requests for _, fact in checks)
    return Answer(Status.MET, f"{failed} of {requests} failed", checks[0][0])


def _evaluate_fit(pods: PodRequirement, evidence: Evidence) -> Answer:
    if evidence.facts is None or not evidence.facts.nodes:
        return Answer(Status.NOT_MEASURED, "the nodes were not recorded", command=_SHORT_RUN)
    nodes = [node for node in evidence.facts.nodes if node.is_schedulable]
    counts, texts = [], []
    for node in nodes:
        capacity = compute_pod_capacity(node.free, pods.cpu_millicores / 1000, max(1, pods.memory_bytes))
        if capacity is not None and not capacity.unknown:
            counts.append(capacity.pods)
            texts.append(f"{capacity.pods} on {node.name}, limited by {capacity.bottleneck}")
    total = sum(counts) - (max(counts, default=0) if pods.with_one_worker_lost else 0)
    found = f"{format_amount(total, 'pods')} (computed)"
    if len(counts) < len(nodes):
        found = f"at least {found}"
        if total < pods.count:
            return Answer(Status.NOT_MEASURED, f"{found}; some nodes are unknown", evidence.facts_run, _SHORT_RUN)
    text = "; ".join(texts[:6]) + ("; ..." if texts[6:] else "") or "no node takes ordinary pods"
    remedy = "add workers, use larger ones, or lower the pods' requests"
    return Answer(_decide(total >= pods.count), found, evidence.facts_run, evidence=text, remedy=remedy)


def _evaluate_rate(name: str, resource: str, need: float, evidence: Evidence) -> Answer:
    command = f"{_CAPACITY_RUN} --phases {name}"
    run, phase = _find_capacity_phase(evidence, resource) or ("", None)
    if phase is None:
        for entry in evidence.reports[0].unmeasured:
            command = entry.command if entry.command and get_resource_name(entry.kind) == resource else command
        return Answer(Status.NOT_MEASURED, _NOT_TESTED, command=command)
    capacity, search = phase.capacity, phase.search
    is_disk_limited = search is not None and search.etcd_fsync_s is not None
    remedy = FASTER_DISK_ADVICE if is_disk_limited else _find_advice(phase, _choose_advice(name, search))
    if phase.verdict is Verdict.FAIL and (search or capacity is None or capacity.carried is None):
        return Answer(Status.NOT_MET, "the test failed", run, evidence=phase.first_cause, remedy=remedy)
    if phase.verdict is Verdict.UNKNOWN or capacity is None or capacity.carried is None:
        return Answer(Status.NOT_MEASURED, _NO_ANSWER, run, _find_command(phase, command))
    if search is None:
        found = format_amount(capacity.carried, capacity.unit)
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
    return Answer(_decide(capacity.carried >= need), format_answer(capacity), run, evidence=text, remedy=remedy)


def _evaluate_burst(count: int, evidence: Evidence) -> Answer:
    kinds = [kind for kind, workload in WORKLOADS_BY_KIND.items() if workload.analysis.measures_pod_startup]
    bursts = [phase for phase in evidence.phases if phase.result.kind in kinds]
    # A smoke test has a looser limit, and must not hide an earlier answer.
    comparable = [phase for phase in bursts if not phase.result.burst or phase.result.burst.limit_s == START_LIMIT_S]
    run, phase = next(iter(comparable or bursts), ("", None))
    burst = phase.burst if phase else None
    workers = sum(node.is_schedulable for node in evidence.facts.nodes) if evidence.facts else 0
    # The suite `density` uses up to three workers.
    pods_per_node = math.ceil(count / (burst.node_count if burst else min(3, workers or 1)))
    command = f"stressor run density --set density.params.pods={pods_per_node}"
    if phase is None or burst is None or phase.verdict is Verdict.UNKNOWN or burst.limit_s != START_LIMIT_S:
        return Answer(Status.NOT_MEASURED, _NO_ANSWER if phase else _NOT_TESTED, run, command)
    has_passed = phase.verdict is Verdict.PASS
    found = f"{burst.pods_per_node * burst.node_count} pods {'started' if has_passed else 'did not start'} in time"
    # A smaller burst that passed, or a larger one that failed, says nothing about this one.
    if burst.pods_per_node != pods_per_node and has_passed == (burst.pods_per_node < pods_per_node):
        return Answer(Status.NOT_MEASURED, found, run, command)
    return Answer(_decide(has_passed), found, run, evidence=phase.measured, remedy=_find_advice(phase, _NODE_ADVICE))
