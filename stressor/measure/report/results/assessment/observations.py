"""Everything that preflight and the runs observed, each weighed by the traits of its code. Nothing is left out."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from stressor.base.common.codes import KINDS_BY_CODE, Code, Trait, get_finding_kind
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.search_results import TrialOutcome
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.misses import select_outages
from stressor.base.objective.render import describe_misses
from stressor.measure.registry import SOAK_KINDS, WORKLOADS_BY_KIND
from stressor.measure.report.model import ClusterFinding, ClusterTopic, FindingState, Requirements, RunReport
from stressor.measure.report.replay.health_checks import describe_health_checks
from stressor.measure.report.results.assessment.demand import OLD_NEED_SHARE, RunPhase, get_share
from stressor.measure.report.results.assessment.model import Status
from stressor.measure.report.results.assessment.required import Need
from stressor.measure.report.results.cluster_text import describe_finding
from stressor.measure.report.results.search.phases import get_resource_name
from stressor.measure.report.results.signal_text import describe_breach, describe_breached_component
from stressor.measure.workloads.base.requests import build_log_advice

_TEST_NAMES = {"Soak": "Sustained load", "Soak disk": "Sustained disk load", "Density": "Burst"}
_TOPIC_PROBLEMS = {
    ClusterTopic.MEMORY_EVICTION: "No safe eviction threshold for memory: a full node kills programs without warning",
    ClusterTopic.DISK_EVICTION: "No eviction threshold for disk space or inodes",
}
"""Release 0.5 stored one code for all thresholds."""


@dataclass(frozen=True, slots=True)
class Observation:
    """`status` is what it means for READY: NOT_MET, NOT_MEASURED, or MET if it does not block.

    A phase's observation has its `phase`, and one of preflight its `topic`. Neither is set for what a run saw between
    its phases. `command` is the finding's own advice on how to run again.
    """

    code: str
    status: Status
    is_remark: bool
    problem: str
    evidence: str
    remedy: str
    run: str
    phase: str = ""
    topic: ClusterTopic | None = None
    command: str = ""


def is_disk_load(phase: PhaseResult) -> bool:
    workload = WORKLOADS_BY_KIND.get(phase.kind)
    return workload is not None and workload.touches_storage and phase.kind not in SOAK_KINDS


def get_test_name(kind: str) -> str:
    name = get_resource_name(kind)
    return _TEST_NAMES.get(name, name)


def observe_phase(phase: RunPhase, need: Need) -> list[Observation]:
    return [_observe_finding(phase, finding, need) for finding in _list_phase_findings(phase)]


def observe_run(report: RunReport, requirements: Requirements) -> list[Observation]:
    """Return what the run saw outside of any one phase."""
    findings = _list_run_findings(report, requirements)
    return [_weigh_finding(finding, report.run, "Something failed during a test") for finding in findings]


def _weigh_finding(finding: Finding, run: str, default_problem: str) -> Observation:
    kind = get_finding_kind(finding.code)
    is_declared, is_note = finding.code in KINDS_BY_CODE, finding.severity is Verdict.PASS
    # Before 0.6, some serious codes also covered a harmless case, which stored results mark with the severity PASS.
    if Trait.BLOCKS not in kind.traits or (is_declared and is_note):
        status = Status.MET
    elif Trait.DOUBT in kind.traits or (not is_declared and finding.severity is Verdict.UNKNOWN):
        status = Status.NOT_MEASURED
    else:
        status = Status.NOT_MET
    # A comparison that found nothing to improve has no advice.
    is_remark = Trait.REMARK in kind.traits or (status is Status.MET and is_note and not finding.advice)
    problem = kind.problem or default_problem
    return Observation(
        finding.code, status, is_remark, problem, finding.text, finding.advice, run, command=finding.command
    )


def observe_setting(run: str, finding: ClusterFinding) -> Observation:
    is_unknown = finding.state is FindingState.UNKNOWN
    severity = Verdict.UNKNOWN if is_unknown else Verdict.FAIL
    problem = "A check without load found a fault"
    problem = (
        "A part of the cluster could not be checked" if is_unknown else _TOPIC_PROBLEMS.get(finding.topic, problem)
    )
    observation = _weigh_finding(
        Finding(severity, describe_finding(finding), finding.remedy, finding.code), run, problem
    )
    if is_unknown and observation.status is Status.NOT_MET:
        observation = replace(observation, status=Status.NOT_MEASURED, problem=problem)
    return replace(observation, topic=finding.topic)


def _observe_finding(phase: RunPhase, finding: Finding, need: Need) -> Observation:
    result = phase.result
    test = "sustained load" if result.kind in SOAK_KINDS else f"the test '{get_test_name(result.kind)}'"
    is_doubt = finding.has_trait(Trait.DOUBT) or finding.severity is Verdict.UNKNOWN
    problem = (
        f"The test '{get_test_name(result.kind)}' gave no answer" if is_doubt else f"The cluster failed under {test}"
    )
    observation = _weigh_finding(finding, phase.run, problem)
    observation = replace(observation, evidence=f"{result.phase}: {finding.text}", phase=result.phase)
    if finding.code == Code.KUBELET_STARTUP_SLOW and result.burst and result.burst.scheduler.verdict is Verdict.PASS:
        problem, evidence = (
            f"{observation.problem}, not for the scheduler",
            f"{observation.evidence}; {result.measured}",
        )
        return replace(observation, problem=problem, evidence=evidence)
    # A stage that does not pass ends the soak, so every failure belongs to the one stage that failed.
    failed = next((stage for stage in result.stages if stage.verdict is Verdict.FAIL), None)
    if failed is None or finding.severity is not Verdict.FAIL:
        return observation
    observation = replace(observation, problem=f"{observation.problem}, at {failed.share} of capacity")
    is_above_need = get_share(failed) > OLD_NEED_SHARE if phase.is_old else need.is_exceeded_by(failed.load)
    is_limit = finding.has_trait(Trait.SLOWNESS) and is_above_need
    return replace(observation, status=Status.MET) if is_limit else observation


def _classify_finding(phase: PhaseResult, finding: Finding) -> str:
    if finding.code == Code.CAPACITY_BELOW_LOWEST_LEVEL and phase.search:
        if is_disk_load(phase):
            return Code.DISK_TOO_SLOW
        has_slow_writes = any(trial.outcome is TrialOutcome.MISSED and trial.missed for trial in phase.search.trials)
        return Code.SLOW_WRITES if has_slow_writes else finding.code
    if finding.code.startswith("overlay-cause-") and finding.severity is Verdict.FAIL:
        return Code.OVERLAY_COST
    return Code.SLOW_WRITES if finding.has_trait(Trait.SLOW_WRITES) else finding.code


def _list_phase_findings(phase: RunPhase) -> list[Finding]:
    """Add what a phase observed without giving it a finding (I12)."""
    result = phase.result
    findings = [replace(finding, code=_classify_finding(result, finding)) for finding in result.findings]
    findings += (*_list_missed_requests(result), *_list_tool_failures(phase))
    failures = [finding for finding in findings if finding.severity is Verdict.FAIL]
    # A node's settings do not fail a phase, so they explain no failure.
    causes = [finding for finding in failures if finding.code != Code.NODE_EVICTION_CONFIG]
    if result.verdict is Verdict.FAIL and all(cause.has_trait(Trait.REMARK) for cause in causes):
        advice = "read the phase in `stressor report --verbose`"
        findings.append(Finding(Verdict.FAIL, result.bottleneck or result.first_cause, advice, Code.PHASE_FAILED))
    # A search without an answer loses only its headroom figure.
    code = Code.CAPACITY_NO_ANSWER if result.search else Code.NO_ANSWER
    is_explained = any(finding.has_trait(Trait.DOUBT) or finding.code == code for finding in findings)
    if result.verdict is Verdict.UNKNOWN and not is_explained:
        doubts = [finding for finding in findings if finding.severity is Verdict.UNKNOWN]
        text = "; ".join(result.reasons or [doubt.text for doubt in doubts]) or result.measured
        advised = next((doubt for doubt in doubts if doubt.advice), Finding(Verdict.UNKNOWN, ""))
        findings.append(Finding(Verdict.UNKNOWN, text, advised.advice, code, command=advised.command))
    return findings


def _list_missed_requests(phase: PhaseResult) -> Iterator[Finding]:
    """An outage counts wherever it happened, also as the limit that a search was looking for."""
    if phase.requests is None:
        return
    periods = (*phase.requests.periods, *phase.requests.expected_periods)
    outages = select_outages(periods)
    if outages and not phase.has_finding(Code.API_OUTAGE):
        text = "; ".join(describe_misses(outages, phase.requests.objective, 1))
        advice = build_log_advice(min(outage.outage_from_unix_s for outage in outages))
        yield Finding(Verdict.FAIL, text, advice, Code.API_OUTAGE)
    elif periods and not outages and not phase.has_trait(Trait.SLOW_WRITES):
        text = "; ".join(describe_misses(periods, phase.requests.objective, 2))
        advice = "keep production below the load of that test, or find the cause in the logs of that time"
        yield Finding(Verdict.PASS, text, advice, Code.REQUESTS_MISSED)


def _list_tool_failures(phase: RunPhase) -> Iterator[Finding]:
    """A tool's failure, such as memory that reads back wrong, can leave its phase merely inconclusive."""
    results = [result for step in phase.steps for result in step.results]
    texts = [f"{result.node}: {'; '.join(result.problems)}" for result in results if result.verdict is Verdict.FAIL]
    if texts and phase.result.verdict is Verdict.UNKNOWN and not phase.result.search:
        yield Finding(Verdict.FAIL, "; ".join(texts), "read the kernel's and the kubelet's logs", Code.TOOL_FAILED)


def _list_run_findings(report: RunReport, requirements: Requirements) -> Iterator[Finding]:
    yield from report.incidents
    for guard in report.guards:
        if guard.has_rebooted:
            advice = "look for a crash with `journalctl -k -b -1`"
            yield Finding(Verdict.FAIL, f"{guard.host} rebooted after the run began", advice, Code.SOAK_HOST_REBOOTED)
    for fact in report.health_checks:
        # A required one has its own row.
        if fact.failed and fact.name not in requirements.health_checks:
            text = describe_health_checks([fact])
            yield Finding(Verdict.PASS, text, f"read the log of {fact.name}", Code.HEALTH_CHECK_FAILED)
    for breach in {(breach.signal, breach.source): breach for breach in report.warnings}.values():
        # A phase file can turn the gate of an API server into a warning.
        is_outage = breach.signal == "apiserver_ready" and not breach.stale
        advice = describe_breached_component(breach)[1] or "read the warning in `stressor report --verbose`"
        code = Code.APISERVER_NOT_READY if is_outage else Code.LIMIT_WARNING
        yield Finding(Verdict.FAIL, describe_breach(breach), advice, code)
