"""The table of requirements: what each needs, how it is found in the results, and what to do if it is not met."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.units import format_amount, format_duration_literal
from stressor.engine.signals.etcd import QUANTILE_MIN_COUNT
from stressor.measure.report.model import ClusterTopic, FindingState
from stressor.measure.report.replay.health_checks import describe_health_checks
from stressor.measure.report.results.assessment.after_hold import evaluate_burst, evaluate_disk, evaluate_network
from stressor.measure.report.results.assessment.etcd_disk import (
    MemberDisk,
    evaluate_disks,
    find_worst_status,
    pool_fsyncs,
)
from stressor.measure.report.results.assessment.evidence import Evidence
from stressor.measure.report.results.assessment.hold import (
    ALL_DIGITS,
    Hold,
    evaluate_starts,
    evaluate_writes,
    has_health_check,
)
from stressor.measure.report.results.assessment.model import ASSESS_COMMAND, USER_SOURCE, Answer, Rule, Status
from stressor.measure.report.results.assessment.need_rules import list_need_rules
from stressor.measure.report.results.assessment.observations import Observation
from stressor.measure.report.results.assessment.searches import evaluate_old_starts, evaluate_old_writes, evaluate_rate

_SAME_LENGTH_RATIO = 0.75
"""Two runs of one suite see about as many fsyncs, but never exactly."""
_QUORUM_SOURCE = "etcd's FAQ on fault tolerance"
_SHORT_RUN = "stressor run smoke"
_LONG_SOAK_S = 12 * 3600.0
_API_SLO = "based on Kubernetes' SLO for API call latency"
_START_SLO = "Kubernetes' SLO for pod startup latency"


def list_rules(
    evidence: Evidence, hold: Hold | None, observations: Sequence[Observation], blocking: Sequence[Observation]
) -> Iterator[Rule]:
    """Yield the requirements that apply, most important first. A provider's etcd is outside the scope.

    `blocking` are the `observations` that rule out READY and are not accepted.
    """
    requirements = evidence.need.requirements
    for name in requirements.health_checks:
        needed, problem = "99% of checks pass, and never two fail in a row", f"The service {name} failed under load"
        answer = _evaluate_health(name, evidence, hold)
        yield Rule("health", f"The service {name} stays up", needed, USER_SOURCE, problem, answer)
    yield from list_need_rules(evidence, hold, blocking)
    yield from _list_later_rules(evidence)
    if not evidence.is_managed:
        problem = "etcd's disk limits this cluster: it is too slow even at rest, and every change waits for it"
        title, needed = "A fast disk for etcd, the cluster's database", "99% of disk writes within 10 ms, at rest"
        yield Rule("etcd-disk", title, needed, "etcd's FAQ on WAL fsync latency", problem, _evaluate_fsync(evidence))
    if not evidence.is_managed and (
        requirements.needs_declared_hypervisors or not has_undeclared_hypervisors(evidence)
    ):
        answer = _evaluate_topic(ClusterTopic.QUORUM, observations, evidence)
        yield Rule(ClusterTopic.QUORUM, "Survives the loss of one host", "yes", _QUORUM_SOURCE, "", answer)
    answer = _evaluate_writes(observations, evidence, hold)
    yield Rule("writes", "Changes are accepted quickly", "99% within 1 s", _API_SLO, "", answer)
    for topic, title in (
        (ClusterTopic.MEMORY_EVICTION, "Nodes evict pods before memory runs out"),
        (ClusterTopic.DISK_EVICTION, "Nodes evict pods before a disk is full"),
    ):
        answer = _evaluate_topic(topic, observations, evidence)
        yield Rule(topic, title, "yes", "the kubelet's eviction thresholds", "", answer)
    problem, answer = "Pods start too slowly", _evaluate_pod_startup(evidence, hold)
    yield Rule("pod-startup", "Pods start quickly", "99% within 5 s", _START_SLO, problem, answer)
    if growing := [phase for phase in evidence.phases if phase.result.has_finding(Code.MEMORY_GROWTH_UNDECIDED)]:
        found = "memory kept growing, which may be a leak"
        # Only a soak that is at least as long can rule it out.
        lengths_s = [phase.result.soak.required_s for phase in growing if phase.result.soak]
        command = f"{evidence.hold_command} --for {format_duration_literal(max((_LONG_SOAK_S, *lengths_s)))}"
        answer = Answer(Status.NOT_MEASURED, found, growing[0].run, command, causes=(Code.MEMORY_GROWTH_UNDECIDED,))
        yield Rule("leaks", "No program leaks memory", "no steady growth", "", "", answer)


def _list_later_rules(evidence: Evidence) -> Iterator[Rule]:
    """Yield the requirements that get a phase of their own after the hold."""
    requirements = evidence.need.requirements
    for code, title, unit, need, evaluate in (
        ("network", "Network speed between two pods", "Gbit/s", requirements.network_gbit_per_s, evaluate_network),
        ("disk", "Disk writes on one node", "IOPS", requirements.disk_iops, evaluate_disk),
    ):
        if need is not None:
            needed = format_amount(need, unit, ALL_DIGITS)
            problem = f"{title}: the cluster does not reach the required {needed}"
            answer = evaluate(need, evidence) or evaluate_rate(code, need, evidence)
            yield Rule(code, title, needed, USER_SOURCE, problem, answer)
    if count := requirements.burst_pods:
        needed, problem = f"{count} pods, most within 5 s", f"A burst of {count} pods starts too slowly"
        answer = evaluate_burst(count, evidence)
        yield Rule("burst", "A burst of pods starts quickly", needed, USER_SOURCE, problem, answer)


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
    return replace(answer, command=ASSESS_COMMAND if answer.status is Status.NOT_MET else evidence.hold_command)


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


def _evaluate_writes(observations: Sequence[Observation], evidence: Evidence, hold: Hold | None) -> Answer:
    codes = (Code.SLOW_WRITES, Code.API_OUTAGE)
    if faults := [entry for entry in observations if entry.status is Status.NOT_MET and entry.code in codes]:
        causes = tuple(fault.code for fault in faults)
        return Answer(Status.NOT_MET, "too many failed or took longer", faults[0].run, causes=causes)
    if hold is not None:
        return evaluate_writes(hold, evidence)
    if evidence.has_old_run:
        return evaluate_old_writes(evidence)
    return Answer(Status.NOT_MEASURED, evidence.untested_text, command=evidence.hold_command)


def _evaluate_pod_startup(evidence: Evidence, hold: Hold | None) -> Answer:
    if hold is not None:
        return evaluate_starts(hold, evidence)
    if evidence.has_old_run:
        return evaluate_old_starts(evidence)
    return Answer(Status.NOT_MEASURED, evidence.untested_text, command=evidence.hold_command)


def _evaluate_health(name: str, evidence: Evidence, hold: Hold | None) -> Answer:
    checks = []
    for report in evidence.standing:
        for fact in report.health_checks:
            if fact.name == name and fact.requests and (fact.failed or report.run not in evidence.outdated):
                checks.append((report.run, fact))
    if not checks:
        return Answer(Status.NOT_MEASURED, "no test had this health check", command=evidence.hold_command)
    for run, fact in checks:
        if fact.longest_failure and (fact.longest_failure.requests > 1 or fact.failed > 0.01 * fact.requests):
            found = f"{fact.failed} of {fact.requests} failed, up to {fact.longest_failure.requests} in a row"
            remedy = f"read the log of {name} for that time"
            return Answer(Status.NOT_MET, found, run, evidence=describe_health_checks([fact]), remedy=remedy)
    has_run_under_load = has_health_check(name, hold, evidence) if hold else evidence.has_old_run
    if not has_run_under_load:
        return Answer(Status.NOT_MEASURED, "not checked while the need was held", command=evidence.hold_command)
    failed, requests = sum(fact.failed for _, fact in checks), sum(fact.requests for _, fact in checks)
    return Answer(Status.MET, f"{failed} of {requests} failed", checks[0][0])
